//! Checks what a member reports about itself: its status, its alarm, its hash and its health.

use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::{
    AlarmMember, AlarmResponse, AlarmType, HashKvResponse, StatusResponse,
};
use test_support::etcd::spec::{KeySpace, LEASE_BYTES};

use super::{Call, cluster};
use crate::server::model::{Model, sample};
use crate::server::property::Property::{Agreement, Monitoring, Quota};
use crate::server::property::{Violation, violated};

pub(crate) const VERSION: &str = "3.5.16";

/// The alarm is on while a grant would be refused, and after a refused write until space is freed. A member does not
/// know of refusals before its start or its last snapshot, which may come during the call.
pub(super) fn may_be_full(model: &Model, call: &Call, state: &KeySpace, is_full: bool) -> bool {
    let loaded = model.process(call.process).loaded.unwrap_or(0);
    let has_refused = state.refused_at.is_some_and(|bytes| state.live_bytes() >= bytes);
    let remembers = state.refusals > model.states[loaded].refusals;
    let lacks_room = !state.has_room(LEASE_BYTES, call.settings.quota);
    if is_full {
        lacks_room || has_refused && (remembers || loaded > call.applied)
    } else {
        !(lacks_room || has_refused && remembers)
    }
}

pub(crate) fn status(
    model: &mut Model,
    call: &Call,
    result: &Result<StatusResponse, Error>,
) -> Result<(), Violation> {
    let describe = || format!("the status is {result:?}");
    let Ok(status) = result else { return Monitoring.require(false, describe) };
    let has = |error: Error| status.errors.contains(&error.to_string());
    let used = |state: &KeySpace| state.live_bytes() + state.history_bytes();
    let is_full = has(Error::NoSpace);
    let fits = |state: &KeySpace| {
        status.db_size_in_use.cast_unsigned() == used(state)
            && may_be_full(model, call, state, is_full)
    };
    let states = call.local_states(model);
    Quota.require(states.iter().any(fits), || {
        format!(
            "the status has {} bytes in use and {} alarm, but the model has one of {:?} bytes with a quota of {}",
            status.db_size_in_use,
            if is_full { "an" } else { "no" },
            Vec::from_iter(states.iter().map(used)),
            call.settings.quota,
        )
    })?;
    let is_right = status.version == VERSION
        && has(Error::NoLeader) == (status.leader == 0)
        && status.raft_applied_index <= status.raft_index
        && !(status.is_learner && status.leader == call.settings.member.0);
    Monitoring.require(is_right, describe)?;
    if status.leader == 0 {
        Ok(())
    } else {
        cluster::leader(model, status.raft_term, status.leader)
    }
}

pub(crate) fn alarms(
    model: &Model,
    call: &Call,
    result: &Result<AlarmResponse, Error>,
) -> Result<(), Violation> {
    let full =
        [AlarmMember { member_id: call.settings.member.0, alarm: AlarmType::Nospace.into() }];
    let is_right = result.as_ref().is_ok_and(|AlarmResponse { alarms, .. }| {
        (alarms.is_empty() || *alarms == full)
            && call.states(model).iter().any(|it| may_be_full(model, call, it, !alarms.is_empty()))
    });
    Quota.require(is_right, || format!("the alarms are {result:?}"))
}

/// At the same compaction revision, all members have the same hash for a revision, and different revisions have
/// different hashes.
pub(crate) fn hash(
    model: &mut Model,
    states: std::ops::RangeInclusive<usize>,
    revision: i64,
    result: &Result<HashKvResponse, Error>,
) -> Result<(), Violation> {
    let expected = |state: &KeySpace| match revision {
        ..=0 => Ok((state.compacted, state.revision())),
        _ if revision > state.revision() => Err(Error::FutureRevision),
        _ if revision < state.compacted => Err(Error::Compacted),
        _ => Ok((state.compacted, revision)),
    };
    let found = result.map(|it| (it.compact_revision, it.hash_revision));
    let describe = || format!("the hash at revision {revision} is {result:?}");
    Agreement.require(model.states[states].iter().any(|it| expected(it) == found), describe)?;
    let (Ok(place), Ok(HashKvResponse { hash, .. })) = (found, result) else { return Ok(()) };
    model.hashes.entry(place).or_insert(*hash);
    let mut others = model.hashes.range((place.0, 0)..=(place.0, i64::MAX));
    let conflict = others.find(|(at, other)| (**at == place) != (*other == hash));
    Agreement.require(conflict.is_none(), || format!("{}, after {conflict:?}", describe()))
}

/// A member is healthy only once clients can find it in the member list.
pub(crate) fn healthy(model: &Model, call: &Call) -> Result<(), Violation> {
    let member = call.settings.member;
    let is_listed = |it: &KeySpace| it.members.get(&member.0).is_some_and(|it| !it.name.is_empty());
    Monitoring.require(model.states[..=model.applied(call.process)].iter().any(is_listed), || {
        format!("member {member} is healthy before it has applied its entry of the member list")
    })
}

#[test]
fn canary_wrong_hashes() {
    let mut model = sample();
    let mut check = |hash_revision, value| {
        let response =
            HashKvResponse { header: None, hash: value, compact_revision: -1, hash_revision };
        violated(hash(&mut model, 4..=4, hash_revision, &Ok(response)))
    };
    assert_eq!([check(2, 7), check(2, 7), check(3, 8)], [None; 3]);
    assert_eq!([check(2, 9), check(4, 7), check(6, 1)], [Some(Agreement); 3]);
}

#[test]
fn canary_false_alarm_and_health() {
    let model = sample();
    let call = Call::at(0);
    let full = vec![AlarmMember { member_id: 1, alarm: AlarmType::Nospace.into() }];
    let check =
        |it| violated(alarms(&model, &call, &Ok(AlarmResponse { header: None, alarms: it })));
    assert_eq!([check(Vec::new()), check(full)], [None, Some(Quota)]);
    assert_eq!(violated(healthy(&model, &call)), Some(Monitoring));
}
