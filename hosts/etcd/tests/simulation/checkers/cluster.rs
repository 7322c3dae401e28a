//! Headers, the member list, and the figures for monitoring.

use lessor_etcd::proto::etcdserverpb::{Member, MemberListResponse, ResponseHeader};
use lessor_etcd::{Error, Usage};

use super::{Call, TERM};
use crate::model::{Model, sample};
use crate::property::Property::{Membership, Quota};
use crate::property::{Violation, violated};
use crate::spec::{KeySpace, LEASE_BYTES};

pub(crate) fn header(model: &Model, call: &Call, header: ResponseHeader) -> Result<(), Violation> {
    let is_right = header.member_id == call.settings.member.0
        && (header.raft_term == TERM || model.process(call.process).server.is_some())
        && call.local_states(model).iter().any(|it| it.cluster_id == header.cluster_id);
    Membership.require(is_right, || format!("member {} sends {header:?}", call.settings.member))
}

pub(crate) fn member_list(
    model: &Model,
    call: &Call,
    is_linearizable: bool,
    result: &Result<MemberListResponse, Error>,
) -> Result<(), Violation> {
    let states = if is_linearizable { call.states(model) } else { call.local_states(model) };
    let is_right = result
        .as_ref()
        .is_ok_and(|response| states.iter().any(|it| it.members.values().eq(&response.members)));
    Membership.require(is_right, || {
        format!("got {result:?}, while the members are {:?}", model.latest().members)
    })
}

/// A change of the member list has succeeded, and what it asked for held at some moment.
pub(crate) fn change(
    model: &Model,
    call: &Call,
    result: Result<(), Error>,
    holds: impl Fn(&[&Member]) -> bool,
) -> Result<(), Violation> {
    let mut states = call.states(model).iter().skip(1);
    let is_right = result.is_ok() && states.any(|it| holds(&Vec::from_iter(it.members.values())));
    Membership.require(is_right, || {
        format!("a change got {result:?}, and the members are {:?}", model.latest().members)
    })
}

/// The alarm is on while a grant would be refused, and after a refused write until space is freed. A member does not
/// know of refusals before its start or its last snapshot.
pub(crate) fn usage(
    model: &Model,
    call: &Call,
    result: Result<Usage, Error>,
) -> Result<(), Violation> {
    let forgotten = model.states[model.process(call.process).loaded.unwrap_or(0)].refusals;
    let expected = |state: &KeySpace| {
        let has_refused = state.refusals > forgotten
            && state.refused_at.is_some_and(|bytes| state.live_bytes() >= bytes);
        (
            state.keys().count() as u64,
            state.live_bytes() + state.history_bytes(),
            state.compacted.max(0),
            has_refused || !state.has_room(LEASE_BYTES, call.settings.quota),
        )
    };
    let expected = Vec::from_iter(call.local_states(model).iter().map(expected));
    let is_right =
        result.is_ok_and(|it| expected.contains(&(it.keys, it.bytes, it.compacted, it.is_full)));
    Quota.require(is_right, || format!("got {result:?}, expected one of {expected:?}"))
}

#[test]
fn canary_wrong_member_list() {
    let check = |members| {
        let response = MemberListResponse { header: None, members };
        violated(member_list(&sample(), &Call::at(0), true, &Ok(response)))
    };
    assert_eq!([check(Vec::new()), check(vec![Member::default()])], [None, Some(Membership)]);
}
