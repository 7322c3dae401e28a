//! Random requests on a few leases and items, and the names of their results.

use lessor::{
    Command, Error, HostCommand, Instant, Item, Lease, LeaseId, LeaseOrder, Output, Proposal,
    Request, RequestError, RequestId, Response, Transaction, Ttl,
};
use test_support::fuzz::Case;

/// The request IDs of idempotent grants, each of which is used many times.
pub(crate) const REQUESTS: [RequestId; 3] = [RequestId(0), RequestId(1), RequestId(u64::MAX)];

/// The situations that the cases must reach.
pub(crate) const SITUATIONS: &[&str] = &[
    "waits",
    "granted",
    "renewed",
    "applied",
    "host command",
    "held by another",
    "done",
    "found",
    "refused",
    "not primary",
    "unknown",
    "stopped",
    "checkpoint",
    "checkpoint reset",
    "read index",
    "campaign",
    "resigns",
    "install",
    "expired",
    "many at once",
    "two primaries",
    "request within a command",
    "snapshot within a command",
    "delayed commit",
    "renew of a retired lease",
    "entries after a stop",
];

/// Draws a request, mostly on one of the member's `leases`.
pub(crate) fn request<A>(case: &Case<A>, leases: &[Lease]) -> Request {
    let any_id = || LeaseId::new(case.pick(&[-1, 1, 2, 3, 4, 5])).unwrap();
    let listed = || (!leases.is_empty() && !case.one_in(6)).then(|| case.pick(leases));
    let id = || listed().map_or_else(any_id, |lease| lease.record.id);
    let expiry = || listed().and_then(|lease| lease.expiry).unwrap_or(Instant::ZERO);
    let item = || Item::from(if case.one_in(30) { "" } else { case.pick(&["a", "b", "c", "d"]) });
    let items = || Vec::from_iter((0..case.below(5)).map(|_| item()));
    let ttl = || match case.below(25) {
        0 => Ttl::MIN,
        1 => Ttl::MAX,
        2 => Ttl::from_millis(Ttl::MAX.as_millis() + 1),
        _ => Ttl::from_millis(100 + case.below(3_000)),
    };
    // A member without leases mostly gets grants.
    match case.below(if leases.is_empty() && !case.one_in(3) { 20 } else { 100 }) {
        0..16 => {
            Request::Grant { id: (!case.one_in(4) || leases.len() >= 6).then(any_id), ttl: ttl() }
        }
        16..20 => Request::GrantOnce { request: case.pick(&REQUESTS), ttl: ttl() },
        20..26 => Request::Revoke { id: id() },
        26..50 => Request::Renew { id: id() },
        50..60 => Request::Attach { id: id(), items: items() },
        60..65 => Request::Detach { id: id(), items: items() },
        65..72 => Request::Claim { id: id(), items: items() },
        72..77 => Request::Host(HostCommand {
            lease: (!case.one_in(3)).then(id),
            items: items(),
            payload: vec![7; case.index(3)],
        }),
        77..81 => Request::Lookup { id: id() },
        81..84 => Request::TimeToLive { id: id() },
        84..87 => {
            Request::Items { id: id(), after: case.one_in(2).then(item), limit: case.index(3) }
        }
        87..93 => Request::Leases {
            order: case.pick(&[
                LeaseOrder::Id,
                LeaseOrder::Expiry,
                LeaseOrder::ExpiryUntil(expiry()),
            ]),
            after: listed().filter(|_| case.one_in(2)),
            limit: case.index(5),
        },
        93..97 => Request::LeaseOf { item: item() },
        97..99 => Request::Promote,
        _ => Request::Demote,
    }
}

pub(crate) fn situation(output: &Output) -> &'static str {
    match output {
        Output::Propose(Proposal { command: Command::Checkpoint { checkpoints }, .. }) => {
            match checkpoints.first() {
                Some(checkpoint) if checkpoint.remaining.is_some() => "checkpoint",
                Some(_) => "checkpoint reset",
                None => "nothing",
            }
        }
        Output::Propose(_) => "proposed",
        Output::Confirm(_) => "read index",
        Output::Campaign => "campaign",
        Output::Resign => "resigns",
        Output::Commit(Transaction { reset: true, .. }) => "install",
        Output::Commit(Transaction { after, applied, .. }) if applied.0 - after.0 > 1 => {
            "many at once"
        }
        Output::Commit(_) => "commit",
        Output::Expired(_) => "expired",
        Output::Waits(_) => "waits",
        Output::Answer { answer, .. } => match answer {
            Ok(Response::Granted { .. }) => "granted",
            Ok(Response::Renewed { .. }) => "renewed",
            Ok(Response::Applied { .. }) => "applied",
            Ok(Response::Host { .. }) => "host command",
            Ok(Response::Done) => "done",
            Ok(
                Response::Lookup(_)
                | Response::TimeToLive(_)
                | Response::Items(_)
                | Response::Leases(_)
                | Response::LeaseOf(_),
            ) => "found",
            Err(RequestError::Refused(Error::ItemHeld(_))) => "held by another",
            Err(RequestError::Refused(_)) => "refused",
            Err(RequestError::NotPrimary { .. }) => "not primary",
            Err(RequestError::Unknown) => "unknown",
            Err(RequestError::Stopped) => "stopped",
            Err(error) => unreachable!("{error:?}"),
        },
    }
}
