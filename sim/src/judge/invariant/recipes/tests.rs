//! A canary for each rule, beside the nearest history that it must accept.

use std::num::NonZeroU32;

use lessor::driver::WatchEvent;
use lessor::{Command, Config, Instant, MemberId, Proposal, Request, Term, Ttl};

use super::super::harness::fails;
use super::*;
use crate::judge::RecipeEvent::{Acquired, Opened, Queued, Released, Waits, Watched};
use crate::model::State;

/// Methods return whether the checker fails.
struct Run<R>(Recipe<R>, u64);

impl<R: Rule> Run<R> {
    /// Clients `a` and `b` are queued in this order, with leases 1 and 2, at index 2.
    fn new() -> Self {
        let mut run = Self(Recipe::default(), 0);
        for (client, id) in [("a", lease(1)), ("b", lease(2))] {
            run.commit(Command::Grant { id, ttl: Ttl::from_secs(5) });
            assert!(
                ![Opened(id), Waits { is_election: false, is_try: false }, Queued]
                    .iter()
                    .any(|it| run.tell(client, it))
            );
        }
        run
    }

    fn tell(&mut self, client: &str, event: &RecipeEvent<'_>) -> bool {
        let now = Duration::from_secs(self.1);
        fails::<Recipe<R>>(&self.0.on_cluster_event(now, &ClusterEvent::Recipe(client, event)))
    }

    fn event(&mut self, secs: u64, kind: Kind<'_>) -> bool {
        let event =
            Event { now: Duration::from_secs(secs), member: None, clock: Instant::ZERO, kind };
        fails::<Recipe<R>>(&self.0.on_event(&event))
    }

    /// A fact of a member with one permit.
    fn fact(&mut self, secs: u64, fact: &Fact<'_>) {
        let (now, mut config) = (Duration::from_secs(secs), Config::default());
        config.queue = NonZeroU32::MIN;
        let scene = Scene {
            now,
            lessees: now,
            clocks_hold: true,
            clocks_steady: true,
            healed: None,
            bound_ppm: 0,
            member: MemberId(1),
            clock: Instant::ZERO,
            has_queue: true,
            latest: Instant::ZERO,
            renewed_and_gone: &BTreeSet::new(),
            state: &State::default(),
            config: &config,
        };
        assert!(!self.0.on_fact(&scene, fact).is_failure());
    }

    fn commit(&mut self, command: Command) {
        self.1 += 1;
        let revoked = if let Command::Revoke { id } = command { Some(id) } else { None };
        let proposal = Some(Proposal { term: Term(1), sequence: self.1, command });
        let entry = Entry { index: LogIndex(self.1), term: Term(1), proposal };
        self.0.on_agreed(Duration::from_secs(self.1), &entry, revoked);
    }
}

fn lease(id: i64) -> LeaseId {
    LeaseId::new(id).unwrap()
}

fn healthy_end() -> End {
    End { primary: Some(MemberId(1)), owed: true, ..End::default() }
}

#[test]
fn a_second_holder_needs_the_first_revoked() {
    let mut run = Run::<locks::Exclusion>::new();
    assert!(!run.tell("a", &Acquired(LogIndex(1))) && run.tell("b", &Acquired(LogIndex(2))));
    run.commit(Command::Revoke { id: lease(1) });
    assert!(!run.tell("b", &Acquired(LogIndex(2))));
    assert!(run.tell("b", &RecipeEvent::ReadLeader(None)));
}

#[test]
fn a_token_must_not_repeat() {
    let mut run = Run::<locks::Tokens>::new();
    assert!(!run.tell("a", &Acquired(LogIndex(4))) && run.tell("b", &Acquired(LogIndex(4))));
    assert!(!run.tell("b", &Acquired(LogIndex(5))));
}

#[test]
fn only_a_cancelled_waiter_may_be_overtaken() {
    let mut run = Run::<locks::Fairness>::new();
    assert!(run.tell("b", &Acquired(LogIndex(2))));
    assert!(!run.tell("a", &Released) && !run.tell("b", &Acquired(LogIndex(2))));
}

#[test]
fn a_watch_must_not_skip_a_change() {
    for (next, is_wrong) in [("y", false), ("x", true)] {
        let mut run = Run::<watch::WatchOrder>::new();
        run.commit(Command::Attach { id: lease(1), items: vec!["y".into(), "x".into()] });
        let mut report = |client, index, event| {
            run.tell(
                client,
                &Watched { key: b"", is_prefix: true, index: LogIndex(index), event: &event },
            )
        };
        assert!(
            !report("a", 2, WatchEvent::Holders(Vec::new()))
                && report("b", 3, WatchEvent::Holders(Vec::new()))
        );
        assert_eq!(report("a", 3, WatchEvent::Attached(next.into(), lease(1))), is_wrong);
    }
}

#[test]
fn neither_waiters_nor_their_items_may_remain() {
    let end = healthy_end();
    let mut run = Run::<wake_up::WakeUp>::new();
    assert!(!run.event(10, Kind::Ended(&end)) && run.event(60, Kind::Ended(&end)));
    assert!(
        !run.tell("a", &Released) && !run.tell("b", &Released) && !run.event(60, Kind::Ended(&end))
    );
    run.commit(Command::Attach { id: lease(1), items: vec!["lessor.queue/left".into()] });
    assert!(run.event(60, Kind::Ended(&end)));
}

#[test]
fn only_a_sessions_timeout_behind_a_full_queue_excuses_a_waiter() {
    let detach = |id| Request::Detach { id: lease(id), items: Vec::new() };
    let renew = Request::Renew { id: lease(9) };
    for (ahead, request, secs, is_wrong) in [
        (detach(9), detach(1), 41, false),
        (detach(9), detach(1), 40, true),
        (detach(9), detach(8), 41, true),
        (renew, detach(1), 41, true),
    ] {
        let mut run = Run::<wake_up::WakeUp>::new();
        run.fact(30, &Fact::Sent { call: 1, request: &ahead });
        run.fact(30, &Fact::Sent { call: 2, request: &request });
        run.fact(secs, &Fact::GivenUp { call: 2, request: &request });
        assert_eq!(run.event(60, Kind::Ended(&healthy_end())), is_wrong, "{request} at {secs} s");
    }
}
