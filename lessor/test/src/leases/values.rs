//! Checks the values in a response, beyond whether a lease exists.

use std::time::Duration;

use lessor::{Error, Item, LeaseId, LeaseRecord, Request, RequestError, Response, Ttl};

use crate::history::{Call, History};
use crate::model::GRACE;

/// A host may refuse a longer TTL, or a key that has anything but lower-case letters.
pub(super) const PLAIN_TTL: Ttl = Ttl::from_secs(60);

/// Returns what was expected, if a response does not fit its request.
pub(super) fn misfit(call: Call<'_>) -> Option<String> {
    let is_plain =
        |item: &Item| !item.key().is_empty() && item.key().iter().all(u8::is_ascii_lowercase);
    let fits = match (call.request, call.answer) {
        (
            Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. },
            Err(RequestError::Refused(error)),
        ) if *error != Error::LeaseExists => *ttl > PLAIN_TTL,
        (
            Request::Attach { items, .. } | Request::Claim { items, .. },
            Err(RequestError::Refused(Error::EmptyItem)),
        ) => !items.iter().all(is_plain),
        (Request::GrantOnce { request, .. }, Ok(Response::Granted { id, .. })) => {
            *id == request.lease()
        }
        (_, Err(_))
        | (Request::Grant { .. }, Ok(Response::Granted { .. }))
        | (Request::Renew { .. }, Ok(Response::Renewed { .. }))
        | (Request::Lookup { .. }, Ok(Response::Lookup(_)))
        | (Request::TimeToLive { .. }, Ok(Response::TimeToLive(_)))
        | (Request::LeaseOf { .. }, Ok(Response::LeaseOf(_)))
        | (Request::Claim { .. }, Ok(Response::Applied { .. }))
        | (Request::Revoke { .. } | Request::Attach { .. } | Request::Detach { .. }, Ok(_))
        | (Request::Leases { .. } | Request::Promote | Request::Demote | Request::Host(_), Ok(_)) => {
            true
        }
        (Request::Items { limit, .. }, Ok(Response::Items(items))) => {
            items.as_ref().is_none_or(|items| items.len() <= *limit)
        }
        _ => false,
    };
    (!fits).then(|| "a response that fits the request".to_owned())
}

/// Returns what was expected, if a response tells something false of a lease that exists. `ttls` are
/// those that it may have, and `latest_end` is when it must end.
pub(super) fn untruth(
    history: &History,
    call: Call<'_>,
    id: LeaseId,
    ttls: &[Ttl],
    latest_end: Duration,
) -> Option<String> {
    let held = || {
        history
            .known_items()
            .into_iter()
            .filter(|it| history.must_hold(it, id, call.during).is_some())
    };
    let lacking = |listed: &[Item]| {
        held().find(|item| !listed.contains(item)).map(|item| format!("lease {id} to have {item}"))
    };
    let wrong_ttl =
        |ttl| (!ttls.contains(&ttl)).then(|| format!("lease {id} to have the TTL of its grant"));
    let wrong_time = |record: LeaseRecord, remaining: Duration| {
        let promised =
            history.promise(id, call.during).map(|(at, ttl)| at.sent.saturating_add(ttl.into()));
        let least = promised.unwrap_or_default().saturating_sub(call.during.answered);
        let most = latest_end.saturating_sub(call.during.sent);
        if record.id != id {
            Some(format!("the record of lease {id}"))
        } else if remaining.saturating_add(GRACE) < least {
            Some(format!("lease {id} to have at least {least:?} left"))
        } else if remaining > most.saturating_add(GRACE) {
            Some(format!("lease {id} to have at most {most:?} left"))
        } else {
            None
        }
    };
    match (call.request, call.answer.as_ref().ok()?) {
        (_, Response::Renewed { ttl } | Response::Granted { ttl, .. }) => wrong_ttl(*ttl),
        (_, Response::Lookup(Some(it))) => wrong_ttl(it.record.ttl)
            .or_else(|| wrong_time(it.record, it.remaining))
            .or_else(|| lacking(&it.items)),
        (_, Response::TimeToLive(Some(it))) => {
            wrong_ttl(it.record.ttl).or_else(|| wrong_time(it.record, it.remaining)).or_else(|| {
                (it.items < held().count())
                    .then(|| format!("lease {id} to have {} items", held().count()))
            })
        }
        (Request::Items { after: None, limit, .. }, Response::Items(Some(items)))
            if items.len() < *limit =>
        {
            lacking(items)
        }
        _ => None,
    }
}
