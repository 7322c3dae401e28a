//! Checks response headers, the member list, and the leader of each term.

use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::{Member, MemberListResponse, ResponseHeader};
use test_support::etcd::spec::KeySpace;

use super::Call;
use crate::server::model::{Known, Model, sample};
use crate::server::property::Property::Membership;
use crate::server::property::{Violation, violated};

/// A response header names its member and its cluster, and a term that never falls.
pub(crate) fn header(
    model: &mut Model,
    process: usize,
    known: Known,
    header: Option<ResponseHeader>,
) -> Result<(), Violation> {
    let member = model.process(process).member;
    let latest = model.latest();
    let is_right = header.is_some_and(|it| {
        it.member_id == member.0
            && [known.cluster_id, latest.cluster_id].contains(&it.cluster_id)
            && it.raft_term >= known.term
            && it.revision <= latest.revision()
    });
    let term = &mut model.process_mut(process).term;
    *term = header.map_or(0, |it| it.raft_term).max(*term);
    Membership.require(is_right, || {
        format!("after term {}, member {member} sends {header:?}", known.term)
    })
}

/// A term has one leader.
pub(crate) fn leader(model: &mut Model, term: u64, leader: u64) -> Result<(), Violation> {
    let first = *model.leaders.entry(term).or_insert(leader);
    Membership.require(first == leader, || format!("term {term} is led by {first} and by {leader}"))
}

/// Each member is listed once, with what it has published. Raft says who the members are, which the audit checks.
pub(crate) fn member_list(
    model: &Model,
    call: &Call,
    is_linearizable: bool,
    result: &Result<MemberListResponse, Error>,
) -> Result<(), Violation> {
    let states = if is_linearizable { call.states(model) } else { call.local_states(model) };
    let is_right = result.as_ref().is_ok_and(|MemberListResponse { members, .. }| {
        let is_published = |state: &KeySpace, it: &Member| {
            let known = state.members.get(&it.id).cloned().unwrap_or_default();
            (&known.name, &known.client_ur_ls) == (&it.name, &it.client_ur_ls)
                && (known.peer_ur_ls.is_empty() || known.peer_ur_ls == it.peer_ur_ls)
                && it.peer_ur_ls.iter().all(|url| url.starts_with("http://"))
        };
        members.is_sorted_by(|one, next| one.id < next.id)
            && states.iter().any(|state| members.iter().all(|it| is_published(state, it)))
    });
    Membership.require(is_right, || {
        format!("got {result:?}, while the members are {:?}", model.latest().members)
    })
}

#[test]
fn canary_wrong_member_list() {
    let check = |name: &str| {
        let members = vec![Member { name: name.into(), ..Member::default() }];
        let response = MemberListResponse { header: None, members };
        violated(member_list(&sample(), &Call::at(0), true, &Ok(response)))
    };
    assert_eq!([check(""), check("unpublished")], [None, Some(Membership)]);
}

#[test]
fn canary_wrong_headers() {
    let check = |member_id, raft_term| {
        let sent = ResponseHeader { member_id, raft_term, ..ResponseHeader::default() };
        violated(header(&mut sample(), 0, Known { cluster_id: 0, term: 2 }, Some(sent)))
    };
    assert_eq!([check(1, 2), check(2, 2), check(1, 1)], [None, Some(Membership), Some(Membership)]);
}
