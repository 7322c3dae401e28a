//! The fuzzer's requests, and the rules for their outcomes. Each request carries a number of its own, which identifies it.
#![expect(clippy::disallowed_methods, reason = "the runtime's clock is paused")]

use std::sync::mpsc;
use std::time::Duration;

use futures_util::FutureExt as _;
use lessor::driver::{CallError, Handle, RejectionKind};
use lessor::{HostCommand, Item, LeaseId, LeaseOrder, Request, RequestError, RequestId, Ttl};
use test_support::fuzz::Case;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::cluster::OVER_LIMIT;
use crate::remote::server::Outcome;

/// How late a timer may fire.
pub(super) const TIMER_SLACK: Duration = Duration::from_millis(5);

pub(super) struct Call {
    pub(super) id: LeaseId,
    pub(super) request: Request,
    pub(super) start: Instant,
    /// How many connections the client had dialled before the call.
    pub(super) dialled: usize,
    causes: mpsc::Receiver<RejectionKind>,
    task: JoinHandle<(Outcome, Instant)>,
}

/// Why a call has returned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Answer,
    Timeout,
    /// A write has failed with `Unknown` before its timeout, which only a broken connection justifies.
    Disconnect,
}

impl Call {
    pub(super) fn start(client: &Handle, request: Request, dialled: usize) -> Self {
        let (sender, causes) = mpsc::channel();
        let client = client.clone().on_rejection(move |cause| sender.send(cause.kind()).unwrap());
        let sent = request.clone();
        let task = tokio::spawn(async move {
            let outcome = match client.request(sent).await {
                Err(CallError::Rejected(why)) if why.kind() == RejectionKind::Limit => {
                    Err(OVER_LIMIT)
                }
                result => result.map_err(Into::into),
            };
            (outcome, Instant::now())
        });
        Self {
            id: call_id(&request).unwrap(),
            request,
            start: Instant::now(),
            dialled,
            causes,
            task,
        }
    }

    pub(super) fn cancel(self) {
        self.task.abort();
    }

    /// Returns the outcome if there is one, and checks it against the members' `answers`.
    pub(super) fn poll(
        &mut self,
        answers: &[Outcome],
        timeout: Duration,
    ) -> Option<(Outcome, Ending)> {
        let request = &self.request;
        let result = (&mut self.task).now_or_never().map(Result::unwrap);
        let time = result.as_ref().map_or_else(Instant::now, |(_, end)| *end) - self.start;
        assert!(
            time <= timeout + TIMER_SLACK,
            "expected `{request}` to return within {timeout:?}, but it has waited {time:?}"
        );
        let (outcome, _) = result?;
        let is_final = |outcome: &&Outcome| is_write(request) || !is_transient(outcome);
        let mut finals = answers.iter().filter(is_final);
        let ending = if finals.clone().any(|answer| *answer == outcome) {
            Ending::Answer
        } else if time >= timeout && is_transient(&outcome) {
            Ending::Timeout
        } else if is_write(request) && outcome == Err(RequestError::Unknown) {
            Ending::Disconnect
        } else {
            let expected =
                finals.next_back().map_or(format!("keep trying for {timeout:?}"), |answer| {
                    format!("return {}", describe(answer))
                });
            panic!(
                "expected `{request}` to {expected}, but after {time:?} it returns {}",
                describe(&outcome)
            );
        };
        if outcome == Err(OVER_LIMIT) {
            let causes = Vec::from_iter(self.causes.try_iter());
            assert!(
                causes == [RejectionKind::Limit],
                "expected the member's cause [Limit] for `{request}`, but the handler gets {causes:?}"
            );
        }
        Some((outcome, ending))
    }
}

pub(super) fn draw_write<A>(case: &Case<A>, id: LeaseId, item: Item) -> Request {
    let items = vec![item];
    let ttl = Ttl::from_secs(9);
    match case.below(8) {
        0 => Request::Grant { id: Some(id), ttl },
        1 => Request::GrantOnce { request: RequestId(id.get().cast_unsigned()), ttl },
        2 => Request::Revoke { id },
        3 => Request::Detach { id, items },
        4 => Request::Claim { id, items },
        5 => Request::Host(HostCommand { lease: Some(id), items, payload: vec![1] }),
        _ => Request::Attach { id, items },
    }
}

/// A read or a renew.
pub(super) fn draw_read<A>(case: &Case<A>, id: LeaseId) -> Request {
    match case.below(10) {
        0 => Request::Lookup { id },
        1 => Request::TimeToLive { id },
        2 => Request::Items { id, after: None, limit: 1 },
        3 => Request::LeaseOf { item: id.to_string().into() },
        4 => Request::Leases {
            order: LeaseOrder::Id,
            after: None,
            limit: id.get().try_into().unwrap(),
        },
        _ => Request::Renew { id },
    }
}

/// The number of a caller's request; `None` for the client's own probe.
pub(super) fn call_id(request: &Request) -> Option<LeaseId> {
    if let Request::GrantOnce { request, .. } = request {
        LeaseId::new(request.0.cast_signed())
    } else if let Request::Leases { limit, .. } = request {
        LeaseId::new((*limit).try_into().unwrap())
    } else if let Request::LeaseOf { item } = request {
        LeaseId::new(str::from_utf8(item.key()).unwrap().parse().unwrap())
    } else {
        request.lease()
    }
}

pub(super) fn is_write(request: &Request) -> bool {
    use Request::{Attach, Claim, Detach, Grant, GrantOnce, Host, Revoke};
    matches!(
        request,
        Grant { .. }
            | GrantOnce { .. }
            | Revoke { .. }
            | Attach { .. }
            | Detach { .. }
            | Claim { .. }
            | Host(_)
    )
}

pub(super) fn describe(outcome: &Outcome) -> String {
    match outcome {
        Ok(response) => format!("{response:?}"),
        Err(OVER_LIMIT) => "a rejection".to_owned(),
        Err(error) => format!("the error \"{error}\""),
    }
}

fn is_transient(outcome: &Outcome) -> bool {
    matches!(outcome, Err(RequestError::Unknown | RequestError::NotPrimary { .. }))
}
