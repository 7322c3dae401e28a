//! The properties that are checked from the clients' history alone, on any host.
//!
//! Each is a necessary condition of linearizability for one lease or item, so none needs a search.

use lessor::{Item, LeaseId, Request, Response, Ttl};

use super::{Call, Evidence, History, Interval};

pub const RULES: [Rule; 5] = [
    Rule { id: "S38", title: "lasting lease", check: lasting_lease },
    Rule { id: "S39", title: "lasting revoke", check: lasting_revoke },
    Rule { id: "S40", title: "single holder", check: single_holder },
    Rule { id: "S41", title: "token order", check: token_order },
    Rule { id: "S42", title: "valid grant", check: valid_grant },
];

pub struct Rule {
    pub id: &'static str,
    pub title: &'static str,
    /// Checks a response that the history has recorded. The TTLs are the minimum of each member.
    pub check: fn(&History, Call<'_>, &[Ttl]) -> Verdict,
}

/// `None` if there was nothing to check.
type Verdict = Option<Result<(), Contradiction>>;

/// What a response should have shown.
pub struct Contradiction {
    pub expected: String,
    pub lease: LeaseId,
    /// The call whose response it contradicts.
    pub earlier: Option<Interval>,
}

/// After an acknowledged grant or renew, no response shows the lease missing until its TTL has passed on the client's
/// clock, less drift, unless a client may have revoked it. Crashes and failovers change nothing about that.
fn lasting_lease(history: &History, call: Call<'_>, _: &[Ttl]) -> Verdict {
    all(call.evidence().filter_map(|evidence| match evidence {
        Evidence::Exists(id) => history.promise(id, call.during).map(|_| Ok(())),
        Evidence::Missing(id) => history.promise(id, call.during).map(|(promised, ttl)| {
            let expected =
                format!("lease {id} to last {ttl} from its grant or renew at {promised}");
            contradiction(expected, id, promised)
        }),
        Evidence::Holder(..) => None,
    }))
}

/// Once a response has shown that a lease has ended, no later response shows the lease, unless a client may have granted
/// it again. Nor does a response show the lease with an item that it held before its end or has detached, unless a
/// client may have attached that item again.
fn lasting_revoke(history: &History, call: Call<'_>, _: &[Ttl]) -> Verdict {
    all(call.evidence().filter_map(|evidence| match evidence {
        Evidence::Missing(id) => final_end(history, id, call).map(|_| Ok(())),
        Evidence::Exists(id) => final_end(history, id, call).map(|end| {
            contradiction(format!("lease {id} to stay gone, as it was at {end}"), id, end)
        }),
        Evidence::Holder(item, holder) => {
            let id = holder?;
            let release = final_release(history, item, id, call)?;
            let expected = format!("lease {id} to stay without {item}, as it was at {release}");
            Some(contradiction(expected, id, release))
        }
    }))
}

/// An earlier call which showed that the lease had ended, and which no grant can follow.
fn final_end(history: &History, id: LeaseId, call: Call<'_>) -> Option<Interval> {
    history.ends(id, call.during).find(|end| !history.may_be_granted_after(id, *end))
}

/// An earlier call which showed that the lease had lost the item, and which no attach can follow.
fn final_release(history: &History, item: &Item, id: LeaseId, call: Call<'_>) -> Option<Interval> {
    let detaches = history.detaches(item, call.during).filter(|(_, from)| *from == id);
    let mut releases = detaches.map(|(detach, _)| detach).chain(history.ends(id, call.during));
    releases.find(|release| !history.may_be_attached_after(item, id, *release))
}

/// Once a response has shown that a lease holds an item, no other lease's claim of it succeeds, and no read shows it
/// free or with another lease. That holds while the lease must exist, unless a client may have detached or moved the item.
fn single_holder(history: &History, call: Call<'_>, _: &[Ttl]) -> Verdict {
    all(call.evidence().filter_map(|evidence| {
        let Evidence::Holder(item, shown) = evidence else { return None };
        let holders = history.holders(item, call.during);
        let bound =
            holders.filter_map(|(_, id)| Some((history.must_hold(item, id, call.during)?, id)));
        let mut bound = bound.peekable();
        bound.peek()?;
        Some(bound.find(|(_, id)| shown != Some(*id)).map_or(Ok(()), |(held, id)| {
            contradiction(format!("lease {id} to hold {item}, as it did at {held}"), id, held)
        }))
    }))
}

/// A claim's fencing token exceeds that of every claim of the same item that was acknowledged before it was sent.
fn token_order(history: &History, call: Call<'_>, _: &[Ttl]) -> Verdict {
    let (Request::Claim { id, items }, Ok(Response::Applied { index })) =
        (call.request, call.answer)
    else {
        return None;
    };
    all(items.iter().filter_map(|item| {
        let (claimed, token) = history.tokens(item, call.during).max_by_key(|(_, it)| *it)?;
        if *index > token {
            return Some(Ok(()));
        }
        let expected = format!("a token above {token}, which {item} got at {claimed}");
        Some(contradiction(expected, *id, claimed))
    }))
}

/// A grant returns the requested ID, or else one that no other grant without an ID has returned. Its TTL is the
/// requested one, raised to a member's minimum.
fn valid_grant(history: &History, call: Call<'_>, min_ttls: &[Ttl]) -> Verdict {
    let (&Request::Grant { id: named, ttl: asked }, &Ok(Response::Granted { id, ttl, .. })) =
        (call.request, call.answer)
    else {
        return None;
    };
    let expected = match named {
        Some(named) if named != id => "the requested ID",
        None if history.times_generated(id) > 1 => "an ID that was not generated before",
        _ if min_ttls.iter().all(|min| ttl != asked.max(*min)) => {
            "the requested TTL, or `min_ttl` if that is longer"
        }
        _ => return Some(Ok(())),
    };
    Some(Err(Contradiction { expected: expected.to_owned(), lease: id, earlier: None }))
}

fn contradiction(expected: String, lease: LeaseId, earlier: Interval) -> Result<(), Contradiction> {
    Err(Contradiction { expected, lease, earlier: Some(earlier) })
}

/// Returns the first failure, if there is one.
fn all(checks: impl Iterator<Item = Result<(), Contradiction>>) -> Verdict {
    checks.reduce(Result::and)
}
