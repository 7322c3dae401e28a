//! A canary for each cluster checker, beside the nearest history that it must accept.

use std::time::Duration;

use lessor::backend::Stored;
use lessor::{Instant, LogIndex, MemberId, MemberInput, RequestError, Role, Term};
use lessor_raft::simulation::Stats;

use super::super::harness::{entry, fails, granted, renew};
use super::availability::{Availability, Service};
use super::{backup, catch_up, handover, membership, redirect, resources, stability};
use crate::env::raft::Note;
use crate::judge::{Asker, Checker, ClusterEvent, Event, Health, Kind, Severity};
use crate::model::State;
use crate::scenario::{Fault, Scenario};

const ONE: MemberId = MemberId(1);
const TWO: MemberId = MemberId(2);

/// Each method returns whether the checker fails.
struct Run<C>(C);

impl<C: Checker> Run<C> {
    /// After six calm seconds under member 1.
    fn new(new: fn(&Scenario) -> C) -> Self {
        let text = "schema = 2\nmembers = 3\nforwards = true\nduration = '60s'\nlog.name = 'raft'";
        let mut run = Self(new(&Scenario::parse("x", text).unwrap()));
        assert!(run.0.applies() && !run.health(0, &calm()) && !run.health(6, &calm()));
        run
    }

    fn event(&mut self, secs: u64, kind: Kind<'_>) -> bool {
        let now = Duration::from_secs(secs);
        fails::<C>(&self.0.on_event(&Event { now, member: Some(ONE), clock: Instant::ZERO, kind }))
    }

    fn cluster(&mut self, secs: u64, event: &ClusterEvent<'_>) -> bool {
        fails::<C>(&self.0.on_cluster_event(Duration::from_secs(secs), event))
    }

    fn health(&mut self, secs: u64, health: &Health) -> bool {
        self.cluster(secs, &ClusterEvent::Health(health))
    }
}

fn calm() -> Health {
    let (quorum, severity) = ([1, 2, 3].map(MemberId).into(), Severity::Calm);
    Health {
        quorum,
        severity,
        primary: Some(ONE),
        voters: 3,
        max_log_bytes: 1_000,
        ..Health::default()
    }
}

#[test]
fn canary_a_failed_leader_is_not_replaced() {
    let mut run = Run::new(Availability::new);
    let hung = Health { quorum: vec![TWO, MemberId(3)], ..calm() };
    assert!(!run.health(7, &hung) && !run.health(16, &hung));
    assert!(!run.health(18, &Health { primary: Some(TWO), ..hung.clone() }));
    assert!(run.health(18, &hung));
}

#[test]
fn canary_a_healthy_majority_fails_a_renew() {
    for (secs, is_owed) in [(9, false), (11, true)] {
        let (request, sent, answer) =
            (&renew(7), Duration::from_secs(secs), &Err(RequestError::Unknown));
        let answered = Kind::Answered {
            call: 1,
            by: Asker::Expectation,
            request,
            sent,
            elsewhere: false,
            answer,
        };
        assert_eq!(Run::new(Service::new).event(20, answered), is_owed);
    }
}

#[test]
fn canary_a_stopped_leader_leaves_an_election() {
    for member in [ONE, TWO] {
        let mut run = Run::new(handover::Handover::new);
        run.event(7, Kind::Struck { fault: &Fault::Stop { member }, members: &[] });
        assert_eq!(run.health(8, &Health::default()), member == ONE);
    }
}

#[test]
fn canary_slow_followers_depose_the_leader() {
    for (severity, is_owed) in [(Severity::SlowFollowers, true), (Severity::Connected, false)] {
        let mut run = Run::new(stability::Stability::new);
        run.health(7, &Health { severity, ..calm() });
        assert_eq!(run.event(8, Kind::Log(&Note::Deposed { leader: ONE, term: Term(1) })), is_owed);
    }
}

#[test]
fn canary_a_member_gets_one_snapshot_after_another() {
    for (entries, is_needless) in [(2, true), (20, false)] {
        let mut run = Run::new(catch_up::CatchUp::new);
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
fn canary_a_request_waits_for_the_old_leader() {
    let mut run = Run::new(redirect::Redirect::new);
    run.event(7, Kind::Input(&MemberInput::Role(Role::Follower { leader: None })));
    let returned = ClusterEvent::ForwardReturned { member: ONE, leader: TWO, sent: Duration::ZERO };
    assert!(!run.cluster(7, &returned) && run.cluster(8, &returned));
}

#[test]
fn canary_a_resource_grows_without_bound() {
    let (mut run, none) = (Run::new(resources::Resources::new), Stats::default());
    let mut sample =
        |stats| run.cluster(7, &ClusterEvent::Resources { stats, max_log_bytes: 1 << 20 });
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
fn canary_a_membership_change_loses_the_quorum() {
    assert!(Run::new(membership::Membership::new).event(7, Kind::GroupChanged { joins: true }));
    for (voters, is_lost) in [(2, true), (3, false)] {
        let mut run = Run::new(membership::Membership::new);
        run.health(7, &Health { cut_off: vec![TWO], voters, changing: 1, ..calm() });
        let fault = &Fault::Leave { member: ONE, loses_disk: false, gets_copy: false };
        run.event(7, Kind::Fault { fault, words: "" });
        assert_eq!(run.event(8, Kind::GroupChanged { joins: false }), is_lost);
    }
}

#[test]
fn canary_a_restore_repeats_fencing_tokens() {
    let mut run = Run::new(backup::Backup::new);
    run.event(7, Kind::Committed(&entry(5, granted(7, 1_000))));
    for (applied, persisted, is_wrong) in [(6, 0, false), (4, 0, true), (6, 1, true)] {
        let (stored, expected) =
            (&Stored { applied: LogIndex(applied), ..Stored::default() }, &State::default());
        assert_eq!(
            run.cluster(
                8,
                &ClusterEvent::Restored { stored, expected, persisted: LogIndex(persisted) }
            ),
            is_wrong
        );
    }
}
