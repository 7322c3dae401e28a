//! The Lease service. The simulator's own properties check when a lease may expire.

use std::cmp::Ordering;

use lessor_etcd::Error;
use lessor_etcd::internal::knobs::ENDED_LEASES;
use lessor_etcd::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use test_support::etcd::spec::{self, KeySpace, LEASE_BYTES, RESERVED_LEASE};

use super::Call;
use crate::server::model::{Model, sample};
use crate::server::property::Property::{Leases, Quota};
use crate::server::property::{Violation, violated};

const MIN_TTL: i64 = 2;
pub(crate) const MAX_TTL: i64 = 9_000_000_000;

pub(crate) fn grant(
    model: &Model,
    call: &Call,
    request: LeaseGrantRequest,
    result: &Result<LeaseGrantResponse, Error>,
) -> Result<(), Violation> {
    let describe = || format!("{request:?} got {result:?}");
    if request.id == RESERVED_LEASE {
        return Leases.require(*result == Err(Error::LeaseExists), describe);
    }
    // The member checks the quota against its local state.
    let quota = call.settings.quota;
    let is_refused = *result == Err(Error::NoSpace);
    let mut local = call.local_states(model).iter();
    Quota.require(local.any(|it| it.has_room(LEASE_BYTES, quota) != is_refused), describe)?;
    let states = call.states(model);
    let is_right = match result {
        Ok(LeaseGrantResponse { id, ttl: granted, .. }) => {
            let grants =
                |it: &[KeySpace]| (ttl(&it[0], *id), ttl(&it[1], *id)) == (None, Some(*granted));
            [0, *id].contains(&request.id)
                && *granted == request.ttl.max(MIN_TTL)
                && states.windows(2).any(grants)
        }
        Err(Error::LeaseExists) => states.iter().any(|it| ttl(it, request.id).is_some()),
        Err(Error::TtlTooLarge) => request.ttl > MAX_TTL,
        Err(_) => is_refused,
    };
    Leases.require(is_right, describe)
}

/// The header has the revision of the revoke. A member that cannot apply the revoke in time, or no longer remembers it,
/// reports the latest revision that it knows.
pub(crate) fn revoke(
    model: &Model,
    call: &Call,
    id: i64,
    result: &Result<LeaseRevokeResponse, Error>,
) -> Result<(), Violation> {
    let describe = || format!("the revoke of {id} got {result:?}");
    let Ok(LeaseRevokeResponse { header }) = result else {
        let is_missing = call.states(model).iter().any(|it| ttl(it, id).is_none());
        return Leases.require(*result == Err(Error::LeaseNotFound) && is_missing, describe);
    };
    let states = &model.states;
    let ends = (call.start + 1..states.len())
        .filter(|at| states[*at].leases.len() < states[at - 1].leases.len());
    let ends = Vec::from_iter(ends);
    let own = ends.iter().filter(|at| ttl(&states[*at - 1], id) != ttl(&states[**at], id));
    let revision = header.unwrap().revision;
    let known = states[call.applied].revision().max(call.revealed);
    let is_current = (known..=model.latest().revision()).contains(&revision);
    let may_lag = !model.is_calm || call.took >= call.settings.limits.apply_timeout;
    let may_forget = model.process(call.process).loaded.is_none_or(|at| at > call.applied)
        || ends.len() > ENDED_LEASES.get();
    let fits = |at: &usize| match revision.cmp(&states[*at].revision()) {
        Ordering::Less => is_current && may_lag,
        Ordering::Equal => true,
        // A member that lags learns later revisions from the responses to its other writes.
        Ordering::Greater => is_current && (may_lag || may_forget),
    };
    Leases.require(own.clone().any(fits), || {
        let revisions = Vec::from_iter(own.map(|at| states[*at].revision()));
        format!("{}; it ended at {revisions:?}, and the member knew {known}", describe())
    })
}

/// A watch from after the header's revision sees the deletions when a renewed lease ends.
pub(crate) fn keep_alive(
    model: &Model,
    call: &Call,
    id: i64,
    result: &Result<LeaseKeepAliveResponse, Error>,
) -> Result<(), Violation> {
    let is_right = result.as_ref().is_ok_and(|response| {
        let fits = |it: &KeySpace| {
            // A slow response deducts its age.
            let is_slow = call.took > call.settings.limits.renew_age;
            let age = if is_slow { i64::try_from(call.took.as_secs()).unwrap() + 1 } else { 0 };
            ttl(it, id).map_or(0..=0, |ttl| (ttl - age).max(1)..=ttl).contains(&response.ttl)
                && it.revision() >= response.header.unwrap().revision
        };
        response.id == id && call.states(model).iter().any(fits)
    });
    Leases.require(is_right, || format!("the keep-alive of {id} got {result:?}"))
}

pub(crate) fn time_to_live(
    model: &Model,
    call: &Call,
    request: LeaseTimeToLiveRequest,
    result: &Result<LeaseTimeToLiveResponse, Error>,
) -> Result<(), Violation> {
    let states = call.states(model);
    let id = request.id;
    let is_right = result.as_ref().is_ok_and(|response| {
        let granted = (response.ttl >= 0).then_some(response.granted_ttl);
        let has_keys = |it: &KeySpace| {
            let keys = it.keys().filter(|kv| request.keys && granted.is_some() && kv.lease == id);
            keys.map(|kv| &kv.key).eq(&response.keys)
        };
        // The keys are read first.
        let first = states.iter().position(has_keys).unwrap_or(states.len());
        response.id == id
            && response.ttl >= -1
            && states[first..].iter().any(|it| ttl(it, id) == granted)
    });
    Leases.require(is_right, || {
        let keys = Vec::from_iter(model.latest().keys().filter(|kv| kv.lease == id));
        let granted = ttl(model.latest(), id);
        format!("{request:?} got {result:?}, but the lease has the TTL {granted:?} and the keys {keys:?}")
    })
}

pub(crate) fn leases(
    model: &Model,
    call: &Call,
    result: &Result<LeaseLeasesResponse, Error>,
) -> Result<(), Violation> {
    let is_right = result.as_ref().is_ok_and(|response| {
        call.states(model).iter().any(|state| {
            let visible = state.leases.keys().filter(|id| **id != RESERVED_LEASE);
            visible.eq(response.leases.iter().map(|it| &it.id))
        })
    });
    Leases.require(is_right, || format!("the list of leases is {result:?}"))
}

fn ttl(state: &KeySpace, id: i64) -> Option<i64> {
    state.leases.get(&id).copied().filter(|_| id != RESERVED_LEASE)
}

#[test]
fn canary_wrong_keep_alives() {
    let check = |start, revision, ttl| {
        let response = LeaseKeepAliveResponse { header: spec::header(revision), id: 7, ttl };
        violated(keep_alive(&sample(), &Call::at(start), 7, &Ok(response)))
    };
    assert_eq!([check(2, 3, 2), check(2, 3, 0)], [None; 2]);
    assert_eq!([check(3, 3, 2), check(2, 4, 2), check(2, 3, 9)], [Some(Leases); 3]);
}

#[test]
fn canary_wrong_revision_of_a_revoke() {
    let check = |is_calm, revision| {
        let mut model = sample();
        model.is_calm = is_calm;
        model.process_mut(0).loaded = Some(0);
        let response = LeaseRevokeResponse { header: spec::header(revision) };
        violated(revoke(&model, &Call::at(2), 7, &Ok(response)))
    };
    assert_eq!([3, 4, 5].map(|it| check(true, it)), [Some(Leases), None, Some(Leases)]);
    assert_eq!([3, 5, 6].map(|it| check(false, it)), [None, None, Some(Leases)]);
}
