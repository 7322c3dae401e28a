//! What clients have asked and been told, checked against the committed log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{Error, Instant, LeaseId, RequestError, Response, Ttl};

pub(super) const MIN_TTL: Ttl = Ttl::from_millis(450);

/// Each grant has a TTL of its own, which tells leases with one ID apart.
pub(super) type Leases = BTreeMap<LeaseId, Ttl>;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Ask {
    Grant(Option<LeaseId>, Ttl),
    Revoke(LeaseId),
    Renew(LeaseId),
    Read,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) ask: Ask,
    pub(super) member: usize,
    sent: Instant,
    /// The length of the log when the call was sent, and when it had a definite result.
    began: usize,
    ended: usize,
    pub(super) result: Option<Result<Response, RequestError>>,
}

pub(super) struct History {
    pub(super) calls: Vec<Call>,
    /// The leases after each number of entries.
    states: Vec<Leases>,
    granted: BTreeSet<Ttl>,
    issued: BTreeSet<LeaseId>,
    pub(super) last_issued: i64,
    /// The calls before this one went to a cluster that was wiped or restored.
    first_call: usize,
    /// The leases of each converted backup that this cluster descends from, by its number of entries.
    retired: BTreeMap<usize, Leases>,
    converted_at: Instant,
    /// Until this time, a client of an earlier cluster may hold a lock that the converted backup lacks.
    held_until: Instant,
}

impl History {
    pub(super) fn new() -> Self {
        Self {
            calls: Vec::new(),
            states: vec![Leases::new()],
            granted: [].into(),
            issued: [].into(),
            last_issued: 0,
            first_call: 0,
            retired: [].into(),
            converted_at: Instant::ZERO,
            held_until: Instant::ZERO,
        }
    }

    pub(super) fn leases(&self) -> &Leases {
        self.states.last().unwrap()
    }

    pub(super) fn handle_call(&mut self, sent: Instant, member: usize, ask: Ask) -> usize {
        let began = self.states.len() - 1;
        self.calls.push(Call { ask, member, sent, began, ended: usize::MAX, result: None });
        self.calls.len() - 1
    }

    pub(super) fn handle_commit(&mut self, leases: Leases) {
        for (id, ttl) in &leases {
            let is_new = self.leases().get(id) != Some(ttl);
            assert!(!is_new || self.granted.insert(*ttl), "the grant of {ttl} has applied twice");
        }
        self.states.push(leases);
    }

    /// A new cluster starts from the state after this many entries. Without a conversion, it owes the old one's clients
    /// only new IDs.
    pub(super) fn handle_restore(&mut self, entries: usize) {
        self.states.truncate(entries + 1);
        self.retired.retain(|converted, _| *converted <= entries);
        self.first_call = self.calls.len();
        self.held_until = Instant::ZERO;
    }

    pub(super) fn handle_conversion(&mut self, now: Instant) {
        self.converted_at = now;
        self.retired.insert(self.states.len() - 1, self.leases().clone());
        for call in &self.calls {
            if let Some(Ok(Response::Granted { ttl, .. } | Response::Renewed { ttl })) = call.result
            {
                self.held_until = self.held_until.max(call.sent + ttl.as_duration());
            }
        }
    }

    /// Whether this state has the lease from a converted backup.
    pub(super) fn is_retired(&self, state: &Leases, id: LeaseId) -> bool {
        state.get(&id).is_some_and(|ttl| self.retired.values().any(|it| it.get(&id) == Some(ttl)))
    }

    /// `applied` is the number of entries that the responding member has applied.
    pub(super) fn handle_response(
        &mut self,
        now: Instant,
        number: usize,
        applied: usize,
        result: Result<Response, RequestError>,
    ) {
        let call = &self.calls[number];
        let held_until = self.held_until;
        assert!(
            result.is_err() || now >= held_until,
            "{call:?} is served at {now}, but a lost lock may be held until {held_until}"
        );
        let calls = &self.calls[self.first_call..];
        let mut during = self.states[call.began..].iter();
        let is_right = match (call.ask, &result) {
            (_, Err(RequestError::NotPrimary { .. } | RequestError::Unknown)) => true,
            (Ask::Grant(chosen, asked), Ok(Response::Granted { id, ttl, .. })) => {
                if chosen.is_none() {
                    assert!(self.issued.insert(*id), "an ID is issued twice: {id}");
                    self.last_issued = id.get();
                }
                // A retired lease keeps its ID until it is revoked or has expired.
                let is_revoked = calls.iter().any(|it| it.ask == Ask::Revoke(*id));
                let is_young = |ttl: &Ttl| now < self.converted_at + ttl.as_duration();
                let first = &self.states[call.began];
                let is_taken = self.is_retired(first, *id) && first.get(id).is_some_and(is_young);
                *ttl == asked.max(MIN_TTL)
                    && chosen.is_none_or(|it| it == *id)
                    && (is_revoked || !is_taken)
            }
            (Ask::Renew(id), Ok(Response::Renewed { ttl })) => {
                during.any(|it| it.get(&id) == Some(ttl) && !self.is_retired(it, id))
            }
            (Ask::Renew(id), Err(RequestError::Refused(Error::LeaseNotFound))) => {
                // An entry that replaces a lease leaves its ID free in between.
                let before = self.states[call.began].get(&id);
                before.is_none()
                    || during.any(|it| it.get(&id) != before || self.is_retired(it, id))
            }
            (Ask::Read, Ok(Response::Done)) => applied >= call.began,
            // One entry can revoke and grant an ID, so only the lease from before the call is sure to be gone.
            (
                Ask::Revoke(id),
                Ok(Response::Applied { .. }) | Err(RequestError::Refused(Error::LeaseNotFound)),
            ) => self.states[call.began]
                .get(&id)
                .is_none_or(|ttl| during.any(|it| it.get(&id) != Some(ttl))),
            (Ask::Grant(Some(id), ttl), Err(RequestError::Refused(Error::LeaseExists))) => {
                // One entry can grant and revoke an ID, so no state need have the lease.
                let overlaps = |it: &Call| {
                    matches!(it.ask, Ask::Grant(other, its) if other.is_none_or(|it| it == id) && its != ttl)
                        && it.ended > call.began
                };
                during.any(|it| it.contains_key(&id)) || calls.iter().any(overlaps)
            }
            _ => false,
        };
        assert!(is_right && call.result.is_none(), "{call:?} gets {result:?}");
        let call = &mut self.calls[number];
        call.ended = match result {
            Err(RequestError::Unknown) => usize::MAX,
            Err(_) => 0,
            Ok(_) => self.states.len() - 1,
        };
        call.result = Some(result);
    }

    pub(super) fn check(&self, now: Instant, timeout: Duration) {
        let calls = &self.calls[self.first_call..];
        for call in calls {
            match (call.ask, &call.result) {
                (_, None) => assert!(now < call.sent + timeout, "{call:?} is overdue"),
                (_, &Some(Ok(Response::Granted { id, ttl, .. })))
                | (Ask::Renew(id), &Some(Ok(Response::Renewed { ttl }))) => {
                    let revokes = |it: &Call| it.ask == Ask::Revoke(id) && it.ended > call.began;
                    if self.leases().get(&id) == Some(&ttl) || calls.iter().any(revokes) {
                        continue;
                    }
                    let end = call.sent + ttl.as_duration();
                    assert!(
                        now >= end,
                        "lease {id} has ended by {now}, within the TTL of {call:?}"
                    );
                    let was_timely = |it: &&Call| {
                        it.ask == Ask::Renew(id) && it.began >= call.ended && it.sent < end
                    };
                    let not_found = Some(Err(Error::LeaseNotFound.into()));
                    let failed = calls.iter().filter(was_timely).find(|it| it.result == not_found);
                    assert!(
                        failed.is_none(),
                        "a lease has expired during a timely renew: {failed:?}"
                    );
                }
                (Ask::Grant(_, ttl), Some(Err(error))) if *error != RequestError::Unknown => {
                    assert!(!self.granted.contains(&ttl), "{call:?} has taken effect");
                }
                _ => {}
            }
        }
    }
}
