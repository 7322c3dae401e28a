//! A canary for each cluster checker, beside the nearest history that it must accept.

use std::time::Duration;

use lessor::backend::Stored;
use lessor::{Error, Instant, LogIndex, MemberId, MemberInput, Request, RequestError, Role, Term};
use lessor_raft::internal::Stats;
use lessor_raft::{GroupError, MemberState, Remedy, Status};
use serde_json::json;

use super::super::harness::{entry, fails, granted, lease, renew};
use super::administration::{Administration, MembershipProgress};
use super::availability::{Availability, Service};
use super::eviction::Eviction;
use super::status::TruthfulStatus;
use super::{backup, catch_up, handover, membership, redirect, resources, stability, votes};
use crate::env::packet::{Content, Packet};
use crate::env::raft::Note;
use crate::judge::{AdminCall, Asker, Checker, Event, Exchange, Health, Kind};
use crate::model::State;
use crate::scenario::{Fault, Script};

const ONE: MemberId = MemberId(1);
const TWO: MemberId = MemberId(2);

/// A checker under test. Each method returns whether the checker fails.
struct Run<C>(C);

impl<C: Checker> Run<C> {
    /// Starts after six fault-free seconds with member 1 as leader.
    fn new(new: fn(&Script) -> C) -> Self {
        let text = "schema = 2\nmembers = 3\nforwards = true\nduration = '60s'\nlog.name = 'raft'";
        let mut run = Self(new(&Script::from_toml("x", text).unwrap()));
        assert!(run.0.applies() && !run.health(0, &healthy()) && !run.health(6, &healthy()));
        run
    }

    fn event(&mut self, secs: u64, kind: Kind<'_>) -> bool {
        let now = Duration::from_secs(secs);
        fails::<C>(&self.0.on_event(&Event { now, member: Some(ONE), clock: Instant::ZERO, kind }))
    }

    fn health(&mut self, secs: u64, health: &Health) -> bool {
        self.event(secs, Kind::Health(health))
    }

    fn sample(&mut self, secs: u64, stats: Stats, status: &Status) -> bool {
        self.event(secs, Kind::Sample { member: ONE, stats: Stats { voters: 3, ..stats }, status })
    }
}

/// The status of member 1, which leads three voters.
fn status() -> Status {
    let voter = |member| json!({ "member": member, "votes": true, "is_heard": true, "behind": 0 });
    let status = json!({
        "member": 1, "leader": 1, "term": 0, "committed": 5, "applied": 5,
        "members": [voter(1), voter(2), voter(3)], "state": "voter",
        "last_term": 0, "last_index": 5,
    });
    serde_json::from_value(status).unwrap()
}

fn healthy() -> Health {
    Health {
        quorum: [1, 2, 3].map(MemberId).into(),
        connected_since: Some(Duration::ZERO),
        unimpaired_since: Some(Duration::ZERO),
        is_settled: true,
        is_stable: true,
        primary: Some(ONE),
        voters: 3,
        max_log_bytes: 1_000,
        ..Health::default()
    }
}

#[test]
fn canary_failed_leader_not_replaced() {
    let mut run = Run::new(Availability::new);
    let quorum_since = Duration::from_secs(7);
    let hung = Health { quorum: vec![TWO, MemberId(3)], quorum_since, ..healthy() };
    assert!(!run.health(7, &hung) && !run.health(10, &hung));
    assert!(run.health(11, &hung));
}

/// Only a late message that the leader has sent to the majority restarts the failover time.
#[test]
fn canary_gap_after_late_message() {
    // The leader steps down at 8 s.
    for (sent, heard, to, restarts) in
        [(7, 9, TWO, true), (7, 7, TWO, false), (9, 10, TWO, false), (7, 9, MemberId(4), false)]
    {
        let mut run = Run::new(Availability::new);
        let term = Term(2);
        let barrier = LogIndex(1);
        let elected = Note::Elected { leader: ONE, term, barrier, in_flight: 0, survived: 0 };
        let deposed = Note::Deposed { leader: ONE, term };
        let packet = Packet { number: 1, content: Content::Bytes { from: ONE, to, bytes: vec![] } };
        let deaf = Health { quorum: vec![TWO, MemberId(3)], ..healthy() };
        assert!(!run.event(6, Kind::Log(&elected)) && !run.health(7, &deaf));
        let mut events = [
            (sent, Kind::Posted(&packet)),
            (8, Kind::Log(&deposed)),
            (heard, Kind::Heard(&packet)),
        ];
        events.sort_by_key(|(secs, _)| *secs);
        assert!(events.into_iter().all(|(secs, kind)| !run.event(secs, kind)));
        assert_eq!(run.health(11, &deaf), !restarts, "sent at {sent} s, heard at {heard} s");
        assert!(run.health(13, &deaf));
    }
}

#[test]
fn canary_later_gap_too_long() {
    let mut run = Run::new(Availability::new);
    let leaderless = Health { primary: None, ..healthy() };
    assert!(!run.health(20, &leaderless) && !run.health(23, &healthy()));
    assert!(!run.health(30, &leaderless) && !run.health(33, &leaderless));
    assert!(run.health(34, &leaderless));
}

#[test]
fn canary_healthy_majority_fails_renew() {
    for (secs, primary, is_owed) in [(3, ONE, false), (5, ONE, true), (5, TWO, false)] {
        let request = &renew(7);
        let sent = Duration::from_secs(secs);
        let answer = &Err(RequestError::Unknown);
        let answered = Kind::Answered {
            call: 1,
            by: Asker::Expectation,
            request,
            sent,
            elsewhere: false,
            answer,
        };
        let mut run = Run::new(Service::new);
        assert!(!run.event(20, answered));
        assert_eq!(run.health(21, &Health { primary: Some(primary), ..healthy() }), is_owed);
    }
}

#[test]
fn canary_request_waits_for_a_timer() {
    for (answered_at, is_settled, is_late) in [(7, true, false), (8, true, true), (8, false, false)]
    {
        let request = &renew(7);
        let mut run = Run::new(super::latency::ResponseTime::new);
        run.event(7, Kind::Sent { call: 1, request });
        run.health(7, &Health { is_settled, ..healthy() });
        let sent = Duration::from_secs(7);
        let answer = &Err(RequestError::Refused(Error::LeaseNotFound));
        let answered = Kind::Answered {
            call: 1,
            by: Asker::Expectation,
            request,
            sent,
            elsewhere: false,
            answer,
        };
        assert_eq!(run.event(answered_at, answered), is_late);
    }
}

#[test]
fn canary_stop_without_handover() {
    for member in [ONE, TWO] {
        let mut run = Run::new(handover::Handover::new);
        run.event(7, Kind::Struck { fault: &Fault::Stop { member }, members: &[] });
        assert_eq!(run.health(8, &Health::default()), member == ONE);
    }
}

#[test]
fn canary_slow_followers_depose_leader() {
    for is_stable in [true, false] {
        let mut run = Run::new(stability::Stability::new);
        run.health(7, &Health { is_settled: false, is_stable, ..healthy() });
        assert_eq!(
            run.event(8, Kind::Log(&Note::Deposed { leader: ONE, term: Term(1) })),
            is_stable
        );
    }
}

fn catch_up_in_term_2(barrier: LogIndex) -> Run<catch_up::CatchUp> {
    let mut run = Run::new(catch_up::CatchUp::new);
    let elected = Note::Elected { leader: ONE, term: Term(2), barrier, in_flight: 0, survived: 0 };
    run.event(7, Kind::Log(&elected));
    run
}

#[test]
fn canary_needless_second_snapshot() {
    for (entries, is_needless) in [(2, true), (20, false)] {
        let mut run = catch_up_in_term_2(LogIndex(0));
        for index in 1..=entries {
            run.event(7, Kind::Committed(&entry(index, granted(7, 1_000))));
        }
        let mut install = |index| {
            run.event(8, Kind::Log(&Note::Installed { member: TWO, index: LogIndex(index) }))
        };
        assert_eq!((install(1), install(entries)), (false, is_needless));
    }
}

#[test]
fn earlier_leader_snapshot_is_ignored() {
    let barrier = LogIndex(1);
    let mut run = catch_up_in_term_2(barrier);
    for index in [barrier, barrier.next()] {
        assert!(!run.event(8, Kind::Log(&Note::Installed { member: TWO, index })));
    }
}

#[test]
fn next_leader_may_send_a_snapshot_before_it_commits() {
    let follows = |leader| MemberInput::Role(Role::Follower { leader: Some(leader) });
    let deposed = |leader| Note::Deposed { leader, term: Term(2) };
    let installed = |index| Note::Installed { member: TWO, index: LogIndex(index) };
    for (change, is_needless) in [
        (Kind::Input(&follows(ONE)), true),
        (Kind::Input(&follows(MemberId(3))), false),
        (Kind::Log(&deposed(MemberId(3))), true),
        (Kind::Log(&deposed(ONE)), false),
    ] {
        let mut run = catch_up_in_term_2(LogIndex(0));
        run.event(7, change);
        assert!(!run.event(8, Kind::Log(&installed(1))));
        assert_eq!(run.event(8, Kind::Log(&installed(2))), is_needless);
    }
}

#[test]
fn canary_forward_waits_for_old_leader() {
    let mut run = Run::new(redirect::Redirect::new);
    run.event(7, Kind::Input(&MemberInput::Role(Role::Follower { leader: None })));
    let returned = || Kind::ForwardReturned { member: ONE, leader: TWO, sent: Duration::ZERO };
    assert!(!run.event(7, returned()) && run.event(8, returned()));
}

#[test]
fn canary_resource_exceeds_bound() {
    let mut run = Run::new(resources::Resources::new);
    let none = Stats::default();
    run.health(7, &Health { max_log_bytes: 1 << 20, ..healthy() });
    let mut sample = |stats| run.sample(7, stats, &status());
    assert!(!sample(Stats {
        log_bytes: 2 << 20,
        unsaved_bytes: 1 << 18,
        largest_message: 1 << 13,
        ..none
    }));
    assert!(sample(Stats { log_bytes: 4 << 20, ..none }));
    assert!(sample(Stats { unsaved_bytes: 1 << 19, ..none }));
    assert!(sample(Stats { largest_message: 1 << 14, ..none }));
}

#[test]
fn canary_membership_change_loses_quorum() {
    assert!(Run::new(membership::Membership::new).event(7, Kind::GroupChanged { joins: true }));
    for (voters, is_lost) in [(2, true), (3, false)] {
        let mut run = Run::new(membership::Membership::new);
        run.health(7, &Health { cut_off: vec![TWO], voters, changing: 1, ..healthy() });
        let fault = &Fault::Leave { member: ONE, loses_disk: false, gets_copy: false };
        run.event(7, Kind::Fault { fault, words: "" });
        assert_eq!(run.event(8, Kind::GroupChanged { joins: false }), is_lost);
    }
}

#[test]
fn canary_restore_repeats_fencing_tokens() {
    let mut run = Run::new(backup::Backup::new);
    run.event(7, Kind::Committed(&entry(5, granted(7, 1_000))));
    for (applied, persisted, is_wrong) in [(6, 0, false), (4, 0, true), (6, 1, true)] {
        let stored = &Stored { applied: LogIndex(applied), ..Stored::default() };
        let expected = &State::default();
        assert_eq!(
            run.event(8, Kind::Restored { stored, expected, persisted: LogIndex(persisted) }),
            is_wrong
        );
    }
}

#[test]
fn canary_wrong_status() {
    let corruptions: [fn(&mut Status); 9] = [
        |status| status.member = TWO,
        |status| status.applied = LogIndex(6),
        |status| status.leader = Some(TWO),
        |status| status.term = Term(2),
        |status| status.state = MemberState::Learner,
        |status| (status.committed, status.applied) = (LogIndex(4), LogIndex(4)),
        |status| status.members.truncate(2),
        |status| status.members[1].is_heard = false,
        |status| status.members[1].votes = false,
    ];
    let mut run = Run::new(TruthfulStatus::new);
    run.event(6, Kind::Committed(&entry(5, granted(7, 1_000))));
    assert!(!run.health(7, &healthy()) && !run.sample(7, Stats::default(), &status()));
    for corrupt in corruptions {
        let mut status = status();
        corrupt(&mut status);
        assert!(run.sample(7, Stats::default(), &status), "{status:?}");
    }
    let stats = Stats { voters: 4, ..Stats::default() };
    assert!(run.event(7, Kind::Sample { member: ONE, stats, status: &status() }));
}

#[test]
fn canary_down_member_reported_responsive() {
    let mut run = Run::new(TruthfulStatus::new);
    let now = Duration::from_secs(7);
    let kind = Kind::Down { all: false };
    let _ = run.0.on_event(&Event { now, member: Some(TWO), clock: Instant::ZERO, kind });
    run.health(7, &Health { quorum: vec![ONE, MemberId(3)], is_settled: false, ..healthy() });
    assert!(!run.sample(8, Stats::default(), &status()));
    assert!(run.sample(9, Stats::default(), &status()));
}

#[test]
fn canary_wrong_remedy() {
    let failed = |remedy| Kind::Remedied { error: "no log", remedy, has_lost_its_log: true };
    let mut run = Run::new(TruthfulStatus::new);
    assert!(!run.event(7, failed(Remedy::Replace)) && run.event(7, failed(Remedy::Restart)));
}

#[test]
fn canary_invalid_admin_call_succeeds() {
    let refusals = [
        (AdminCall::RemoveItself, ONE, Some(GroupError::Leads)),
        (AdminCall::AddRemoved(TWO), ONE, Some(GroupError::Removed(TWO))),
        (AdminCall::AddItself, TWO, Some(GroupError::NotLeader { leader: Some(ONE) })),
        (AdminCall::WrongGroup, TWO, None),
    ];
    for (call, at, refusal) in refusals {
        let mut run = Run::new(Administration::new);
        let sent = Duration::from_secs(7);
        let returned = |result| Kind::AdminReturned { call, at, sent, result };
        assert!(!run.event(7, returned(Err(refusal))) && run.event(7, returned(Ok(()))));
        // During a fault, only a handshake has a certain result.
        run.health(7, &Health { unimpaired_since: None, ..healthy() });
        assert_eq!(run.event(8, returned(Ok(()))), refusal.is_none());
    }
}

#[test]
fn canary_membership_change_stalls() {
    for (is_unimpaired, is_removal_due) in [(true, false), (false, true), (false, false)] {
        let mut run = Run::new(MembershipProgress::new);
        let unimpaired_since = is_unimpaired.then_some(Duration::ZERO);
        let changing = Health { changing: 1, unimpaired_since, is_removal_due, ..healthy() };
        assert!(!run.health(17, &changing));
        assert_eq!(run.health(19, &changing), is_unimpaired || is_removal_due);
    }
}

#[test]
fn canary_two_votes_in_term() {
    let mut run = Run::new(votes::Votes::new);
    let mut vote =
        |term, candidate| run.event(7, Kind::Voted { member: ONE, term: Term(term), candidate });
    assert!(!vote(1, ONE) && !vote(2, TWO) && !vote(2, TWO));
    assert!(vote(2, ONE));
}

#[test]
fn canary_restart_loses_vote() {
    let mut run = Run::new(votes::Votes::new);
    run.event(7, Kind::Voted { member: ONE, term: Term(1), candidate: TWO });
    assert!(run.sample(8, Stats::default(), &status()));
    run.event(9, Kind::Exchanged(Exchange::Empty));
    assert!(!run.sample(10, Stats::default(), &status()));
}

#[test]
fn canary_empty_store_not_evicted() {
    for ends in [true, false] {
        let mut run = Run::new(Eviction::new);
        let fault = &Fault::Leave { member: ONE, loses_disk: true, gets_copy: false };
        run.event(7, Kind::Ordered { step: 0, fault });
        run.event(7, Kind::Down { all: false });
        run.event(7, Kind::Exchanged(Exchange::Empty));
        if ends {
            run.event(8, Kind::Down { all: false });
        }
        assert_eq!(run.health(13, &Health::default()), !ends);
    }
}

#[test]
fn canary_outdated_store_not_evicted() {
    let leave = |member, lost| Fault::Leave { member, loses_disk: lost, gets_copy: lost };
    for is_current in [true, false] {
        let mut run = Run::new(Eviction::new);
        run.event(6, Kind::Ordered { step: 0, fault: &Fault::CopyDisk { member: ONE } });
        if !is_current {
            run.event(6, Kind::Ordered { step: 1, fault: &leave(MemberId(4), false) });
        }
        assert!(!run.health(7, &healthy()) && !run.health(13, &healthy()));
        run.event(14, Kind::Ordered { step: 2, fault: &leave(ONE, true) });
        run.event(14, Kind::Exchanged(Exchange::Older));
        assert_eq!(run.health(20, &Health::default()), is_current);
    }
}

#[test]
fn canary_detached_store_loses_entries() {
    let left = |applied, difference| Kind::LeftGroup {
        applied: LogIndex(applied),
        persisted: LogIndex(5),
        difference,
    };
    let mut run = Run::new(backup::Backup::new);
    assert!(!run.event(8, left(5, None)) && run.event(8, left(4, None)));
    assert!(run.event(8, left(5, Some("lease 7 is missing"))));
    run.event(9, Kind::Proposed(entry(6, granted(7, 1_000)).proposal.as_ref().unwrap()));
    assert!(!run.event(9, left(6, Some("lease 7 is new"))));
}

#[test]
fn canary_small_request_rejected_as_oversized() {
    for key in ["", "key"] {
        let request = &Request::Attach { id: lease(7), items: vec![key.into()] };
        let answer = &Err(RequestError::Refused(Error::EmptyItem));
        let answered = Kind::Answered {
            call: 1,
            by: Asker::Expectation,
            request,
            sent: Duration::ZERO,
            elsewhere: false,
            answer,
        };
        assert_eq!(Run::new(resources::Resources::new).event(7, answered), !key.is_empty());
    }
}
