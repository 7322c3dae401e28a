//! The sans-IO client with which the audit probes one member: it writes, locks, renews, reads and watches.

use lessor::{Error, Item, LeaseId, MemberId, Request, RequestError, Response, Ttl};

#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) member: MemberId,
    stage: Stage,
    /// The holder of the probe's item, as the member's watch last reported it.
    watched: Option<LeaseId>,
    has_watch: bool,
    /// The leader named in the member's last redirect.
    redirect: Option<MemberId>,
    /// How the last attempt failed.
    failure: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Takes a lease of the minimum TTL, and leaves it to expire.
    Abandon,
    Grant,
    Lock(LeaseId),
    Renew(LeaseId),
    Read(LeaseId),
    WatchLock(LeaseId),
    Revoke(LeaseId),
    WatchRelease,
    Done,
}

impl Probe {
    pub(crate) fn new(member: MemberId, abandons_lease: bool, has_watch: bool) -> Self {
        let stage = if abandons_lease { Stage::Abandon } else { Stage::Grant };
        Self { member, stage, watched: None, has_watch, redirect: None, failure: None }
    }

    pub(crate) fn item(&self) -> Item {
        format!("lessor.audit/{}", self.member).into()
    }

    /// Returns the next request and its recipient, or `None` if the probe waits for its watch or is done.
    pub(crate) fn request(&self) -> Option<(MemberId, Request)> {
        let request = match self.stage {
            Stage::Abandon => Request::Grant { id: None, ttl: Ttl::from_millis(1) },
            Stage::Grant => Request::Grant { id: None, ttl: Ttl::from_secs(86_400) },
            Stage::Lock(id) => Request::Claim { id, items: vec![self.item()] },
            Stage::Renew(id) => Request::Renew { id },
            Stage::Read(_) => Request::LeaseOf { item: self.item() },
            Stage::Revoke(id) => Request::Revoke { id },
            Stage::WatchLock(_) | Stage::WatchRelease | Stage::Done => return None,
        };
        Some((self.redirect.unwrap_or(self.member), request))
    }

    /// Returns whether to send the next request at once, rather than after a pause.
    pub(crate) fn handle_response(&mut self, response: &Result<Response, RequestError>) -> bool {
        let was_redirected = self.redirect.take().is_some();
        self.stage = match (self.stage, response) {
            (Stage::Abandon, Ok(_)) => Stage::Grant,
            (Stage::Grant, Ok(Response::Granted { id, .. })) => Stage::Lock(*id),
            (Stage::Lock(id), Ok(_)) => Stage::Renew(id),
            (Stage::Renew(id), Ok(_)) => Stage::Read(id),
            (Stage::Read(id), Ok(_)) => Stage::WatchLock(id),
            // An earlier attempt may have applied.
            (Stage::Revoke(_), Ok(_) | Err(RequestError::Refused(Error::LeaseNotFound))) => {
                Stage::WatchRelease
            }
            (_, Err(RequestError::NotPrimary { leader: Some(leader) })) if !was_redirected => {
                self.redirect = Some(*leader);
                return true;
            }
            (_, response) => {
                self.failure = Some(crate::model::text::answer(response).to_string());
                return false;
            }
        };
        self.failure = None;
        self.pass_watch_stage();
        true
    }

    /// Handles a watch event, and returns whether the probe advanced.
    pub(crate) fn handle_watch(&mut self, holder: Option<LeaseId>) -> bool {
        self.watched = holder;
        self.pass_watch_stage()
    }

    /// Describes what the probe waits for; `None` once it is done.
    pub(crate) fn pending(&self) -> Option<String> {
        let member = self.member;
        let item = self.item();
        Some(match (self.stage, self.request(), &self.failure) {
            (Stage::Done, ..) => return None,
            (_, None, _) => format!("a watch at member {member} to report the change of {item}"),
            (_, Some((_, request)), None) => format!("member {member} to serve {request}"),
            (_, Some((_, request)), Some(failure)) => {
                format!("member {member} to serve {request} (last response: {failure})")
            }
        })
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    fn pass_watch_stage(&mut self) -> bool {
        let shows = |holder| !self.has_watch || self.watched == holder;
        self.stage = if let Stage::WatchLock(id) = self.stage
            && shows(Some(id))
        {
            Stage::Revoke(id)
        } else if self.stage == Stage::WatchRelease && shows(None) {
            Stage::Done
        } else {
            return false;
        };
        true
    }
}

#[cfg(test)]
mod tests {
    use lessor::LogIndex;

    use super::*;

    const ONE: MemberId = MemberId(1);
    const TWO: MemberId = MemberId(2);

    #[test]
    fn one_redirect_per_attempt() {
        let mut probe = Probe::new(ONE, false, true);
        let redirect = Err(RequestError::NotPrimary { leader: Some(TWO) });
        let recipient = |probe: &Probe| probe.request().unwrap().0;
        assert!(probe.handle_response(&redirect));
        assert_eq!(recipient(&probe), TWO);
        assert!(!probe.handle_response(&redirect));
        assert_eq!(recipient(&probe), ONE);
    }

    #[test]
    fn probe_waits_for_watch() {
        let mut probe = Probe::new(ONE, false, true);
        let id = LeaseId::new(7).unwrap();
        let index = LogIndex(1);
        probe.handle_response(&Ok(Response::Granted { id, ttl: Ttl::MAX, index }));
        while probe.request().is_some() {
            probe.handle_response(&Ok(Response::Applied { index }));
        }
        assert!(probe.pending().unwrap().contains("watch") && !probe.handle_watch(None));
        assert!(probe.handle_watch(Some(id)));
        assert_eq!(probe.request(), Some((ONE, Request::Revoke { id })));
        probe.handle_response(&Ok(Response::Applied { index }));
        assert!(!probe.is_done() && probe.handle_watch(None) && probe.is_done());
    }
}
