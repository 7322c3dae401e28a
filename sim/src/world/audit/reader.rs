//! The audit's last client, without I/O. It reads the leases and items that other clients have seen, so that the
//! history shows a loss, and reads an unrenewed lease again until it is gone.

use std::collections::VecDeque;
use std::time::Duration;

use lessor::{MemberId, Request, RequestError, Response};

use super::stages::back_off;
use crate::judge::PropertyDef;
use crate::judge::obligation::{EVENTUAL_EXPIRY, Obligation};
use crate::model::text;

pub(crate) struct ReadBack {
    /// The members, in rotation so that each serves some reads. The first gets the next request.
    members: VecDeque<MemberId>,
    /// The leader named in the last redirect.
    redirect: Option<MemberId>,
    reads: VecDeque<Read>,
    /// When the read at the front of the queue got its turn.
    since: Duration,
    /// How the last attempt of that read failed.
    failure: Option<String>,
    /// Leases that are due after this time are not awaited.
    horizon: Duration,
}

struct Read {
    request: Request,
    /// When the lease is due, if an earlier read has found it.
    due: Option<Duration>,
}

impl ReadBack {
    pub(crate) fn new(
        now: Duration,
        members: &[MemberId],
        requests: impl Iterator<Item = Request>,
        horizon: Duration,
    ) -> Self {
        let reads = requests.map(|request| Read { request, due: None }).collect();
        let members = members.iter().copied().collect();
        Self { members, redirect: None, reads, since: now, failure: None, horizon }
    }

    /// The next request and its recipient; `None` once all are done.
    pub(crate) fn request(&self) -> Option<(MemberId, Request)> {
        Some((self.redirect.unwrap_or(self.members[0]), self.reads.front()?.request.clone()))
    }

    /// Returns when to send the next request. `due` is the deadline of the lease in the response, if it has one.
    pub(crate) fn handle_response(
        &mut self,
        now: Duration,
        response: &Result<Response, RequestError>,
        due: Option<Duration>,
    ) -> Duration {
        let was_redirected = self.redirect.take().is_some();
        if let (Err(RequestError::NotPrimary { leader: Some(leader) }), false) =
            (response, was_redirected)
        {
            self.redirect = Some(*leader);
            return now;
        }
        self.members.rotate_left(1);
        self.failure = response.is_err().then(|| text::answer(response).to_string());
        if response.is_err() {
            return back_off(now, self.since);
        }
        let Read { request, due: was_due } = self.reads.pop_front().expect("a read is in flight");
        match (due.filter(|due| *due <= self.horizon), was_due) {
            (Some(due), Some(_)) => {
                self.reads.push_front(Read { request, due: Some(due) });
                return back_off(now, self.since).max(due);
            }
            (Some(due), None) => self.reads.push_back(Read { request, due: Some(due) }),
            (None, _) => {}
        }
        self.since = self.reads.front().and_then(|next| next.due).unwrap_or(now).max(now);
        self.since
    }

    /// The obligation that the read-back waits for; `None` once it is done.
    pub(crate) fn obligation(&self) -> Option<Obligation> {
        let Read { request, due } = self.reads.front()?;
        let obligation = match (request.lease().zip(*due), &self.failure) {
            (Some((lease, due)), None) => {
                let expected = format!("the unrenewed lease {lease} to end");
                Obligation::new(EVENTUAL_EXPIRY, due.max(self.since), expected)
            }
            (_, failure) => {
                let last = failure.as_ref().map(|failure| format!(" (last response: {failure})"));
                let expected = format!("a member to serve {request}{}", last.unwrap_or_default());
                Obligation::new(PropertyDef::L12, self.since, expected)
            }
        };
        Some(obligation.about(request.lease()))
    }
}
