//! A canary for each check, beside the nearest history that it must accept.

use std::num::NonZeroU32;

use lessor::concurrency::Error;
use lessor::driver::{CallError, WatchEvent};
use lessor::{
    Command, Config, Instant, Item, LogIndex, MemberId, Proposal, RequestError, Term, Transaction,
    Ttl,
};

use super::super::harness::fails;
use super::leader::CurrentLeader;
use super::results::JustifiedResults;
use super::*;
use crate::model::queue::Queue;
use crate::model::recipe::Outcome::{Acquired, Done, Failed, Refused, Watched};
use crate::model::recipe::{Call, Leader, Method};

/// Clients `app-1` and `app-2`, with leases 1 and 2. Methods return whether the checker fails.
struct Run<R> {
    checker: Recipe<R>,
    state: State,
    last_call: u64,
    /// The message of the last check.
    message: String,
}

impl<R: Rule> Run<R> {
    /// Opens a session for each client, which leaves the log at index 2.
    fn new() -> Self {
        let (checker, state, message) = Default::default();
        let mut run = Self { checker, state, last_call: 0, message };
        for client in [1, 2] {
            run.commit(Command::Grant { id: lease(client), ttl: Ttl::from_secs(5) });
            let open = run.begin(client, Method::Open(Ttl::from_secs(5)));
            assert!(!run.returns(open, &Outcome::Opened(lease(client))));
        }
        run
    }

    fn report(&mut self, client: i64, event: &RecipeEvent<'_>) -> bool {
        let now = Duration::from_secs(self.state.applied.0);
        let client = format!("app-{client}");
        let kind = Kind::Recipe(&client, event);
        let check =
            self.checker.on_event(&Event { now, member: None, clock: lessor::Instant::ZERO, kind });
        self.message = format!("{check:?}");
        fails::<Recipe<R>>(&check)
    }

    fn begin(&mut self, client: i64, method: Method) -> (i64, u64) {
        self.last_call += 1;
        let call = Call { method, lease: Some(lease(client)) };
        assert!(!self.report(client, &RecipeEvent::Began(self.last_call, &call)));
        (client, self.last_call)
    }

    fn queued(&mut self, (client, id): (i64, u64)) {
        assert!(!self.report(client, &RecipeEvent::Queued(id)));
    }

    fn end(&mut self, (client, id): (i64, u64)) {
        assert!(!self.report(client, &RecipeEvent::Ended(id)));
    }

    fn returns(&mut self, call: (i64, u64), outcome: &Outcome<'_>) -> bool {
        self.returns_after(call, outcome, 0)
    }

    fn returns_after(&mut self, call: (i64, u64), outcome: &Outcome<'_>, secs: u64) -> bool {
        self.report(call.0, &RecipeEvent::Returned(call.1, outcome, Duration::from_secs(secs)))
    }

    /// Begins a call that returns at once.
    fn call(&mut self, client: i64, method: Method, outcome: &Outcome<'_>) -> bool {
        let call = self.begin(client, method);
        self.returns(call, outcome)
    }

    /// Passes the checker a fact about a member that has one permit.
    fn fact(&mut self, secs: u64, fact: &Fact<'_>) {
        let now = Duration::from_secs(secs);
        let mut config = Config::default();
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
            renewed_and_gone: &std::collections::BTreeSet::new(),
            state: &State::default(),
            config: &config,
        };
        assert!(!self.checker.on_fact(&scene, fact).is_failure());
    }

    fn commit(&mut self, command: Command) -> LogIndex {
        let index = self.state.applied.0 + 1;
        let proposal = Some(Proposal { term: Term(1), sequence: index, command });
        let entry = Entry { index: LogIndex(index), term: Term(1), proposal };
        self.checker.on_agreed(Duration::from_secs(index), &entry, &self.state.apply(&entry));
        entry.index
    }

    fn claim(&mut self, client: i64, item: &Item) -> LogIndex {
        self.commit(Command::Claim { id: lease(client), items: vec![item.clone()] })
    }

    fn detach(&mut self, client: i64, items: &[Item]) {
        self.commit(Command::Detach { id: lease(client), items: items.to_vec() });
    }

    /// Returns the leader, with its ticket and its announcement.
    fn elect(&mut self, client: i64) -> (Leader, [Item; 2]) {
        let token = LogIndex(self.state.applied.0);
        let items = [format!("ticket/{:020}", token.0), format!("leader/{:020}/v", token.0)]
            .map(|path| Item::from(format!("lessor.queue/election/1:x/{path}")));
        for item in &items {
            self.claim(client, item);
        }
        (Leader { token, lease: lease(client), value: "v".into() }, items)
    }

    #[track_caller]
    fn assert_names(&self, parts: &[&str]) {
        assert!(parts.iter().all(|part| self.message.contains(part)), "{}", self.message);
    }
}

fn lease(id: i64) -> LeaseId {
    LeaseId::new(id).unwrap()
}

fn lock() -> Queue {
    Queue { is_election: false, name: "x".into() }
}

fn election() -> Queue {
    Queue { is_election: true, ..lock() }
}

fn arrival(client: i64) -> Item {
    format!("lessor.queue/lock/1:x/arrival/{client}.0").into()
}

fn ticket(token: LogIndex) -> Item {
    format!("lessor.queue/lock/1:x/ticket/{:020}", token.0).into()
}

const NO_LEADER: Outcome<'_> = Outcome::Leader(None);

#[test]
fn second_holder_needs_revoke() {
    let mut run = Run::<locks::Exclusion>::new();
    assert!(!run.call(1, Method::Lock(lock()), &Acquired(LogIndex(1))));
    assert!(!run.call(2, Method::Campaign(election(), "v".into()), &Acquired(LogIndex(2))));
    let second = run.begin(2, Method::Lock(lock()));
    assert!(run.returns(second, &Acquired(LogIndex(3))));
    run.assert_names(&["app-1", "lease 1", "token #1", "app-2", "lease 2", r#"lock \"x\""#]);
    run.commit(Command::Revoke { id: lease(1) });
    assert!(!run.returns(second, &Acquired(LogIndex(3))));
    assert!(run.call(2, Method::TryLock(lock()), &Acquired(LogIndex(4))), "of one session");
    assert!(run.call(1, Method::Leader(election()), &NO_LEADER));
}

#[test]
fn evicted_holder_excludes_no_one() {
    let mut run = Run::<locks::Exclusion>::new();
    assert!(!run.call(1, Method::Lock(lock()), &Acquired(LogIndex(1))));
    let evict = run.begin(1, Method::Evict);
    run.end(evict);
    assert!(!run.call(1, Method::Lock(lock()), &Acquired(LogIndex(2))));
    assert!(run.call(2, Method::Lock(lock()), &Acquired(LogIndex(3))));
}

#[test]
fn token_must_rise() {
    let mut run = Run::<locks::Tokens>::new();
    assert!(!run.call(1, Method::Lock(lock()), &Acquired(LogIndex(4))));
    assert!(run.call(2, Method::Lock(lock()), &Acquired(LogIndex(4))));
    assert!(!run.call(2, Method::Lock(lock()), &Acquired(LogIndex(5))));
    let observe = run.begin(1, Method::Observe(election()));
    let (leader, _) = run.elect(2);
    assert!(!run.returns(observe, &Outcome::Leader(Some(&leader))));
    assert!(run.returns(observe, &Outcome::Leader(Some(&leader))));
}

#[test]
fn only_cancelled_waiter_is_overtaken() {
    let mut run = Run::<locks::Fairness>::new();
    let first = run.begin(1, Method::Lock(lock()));
    run.queued(first);
    let second = run.begin(2, Method::Lock(lock()));
    assert!(run.returns(second, &Acquired(LogIndex(2))));
    run.end(first);
    assert!(!run.returns(second, &Acquired(LogIndex(2))));
}

#[test]
fn equal_calls_of_one_session_differ_in_the_message() {
    let mut run = Run::<locks::Fairness>::new();
    let first = run.begin(1, Method::Lock(lock()));
    run.queued(first);
    let second = run.begin(1, Method::Lock(lock()));
    assert!(run.returns(second, &Acquired(LogIndex(2))));
    run.assert_names(&[
        "[call 3, begun at 2.000], which was queued first",
        "[call 4, begun at 2.000]: acquired",
    ]);
}

#[test]
fn no_leader_needs_vacancy() {
    for method in [Method::Leader, Method::Observe] {
        let mut run = Run::<CurrentLeader>::new();
        let early = run.begin(2, method(election()));
        let (_, items) = run.elect(1);
        assert!(!run.returns(early, &NO_LEADER));
        assert!(run.call(2, method(election()), &NO_LEADER));
        run.assert_names(&["app-2", "no leader", "lease 1"]);
        let slow = run.begin(2, method(election()));
        run.detach(1, &items);
        run.elect(1);
        assert!(!run.returns(slow, &NO_LEADER));
    }
}

#[test]
fn leader_must_be_current() {
    let mut run = Run::<CurrentLeader>::new();
    let (first, items) = run.elect(1);
    let slow = run.begin(2, Method::Leader(election()));
    let other_value = Leader { value: "w".into(), ..first.clone() };
    assert!(run.call(2, Method::Leader(election()), &Outcome::Leader(Some(&other_value))));
    assert!(run.call(1, Method::Campaign(election(), "w".into()), &Acquired(first.token)));
    run.detach(1, &items);
    assert!(!run.returns(slow, &Outcome::Leader(Some(&first))));
    // A delayed copy of the claim.
    run.claim(1, &items[1]);
    assert!(run.call(2, Method::Leader(election()), &Outcome::Leader(Some(&first))));
    assert!(!run.call(2, Method::Leader(election()), &NO_LEADER));
}

#[test]
fn observation_moves_forward() {
    for (resigns, is_wrong) in [(true, false), (false, true)] {
        let mut run = Run::<CurrentLeader>::new();
        let observe = run.begin(2, Method::Observe(election()));
        let (leader, items) = run.elect(1);
        assert!(!run.returns(observe, &Outcome::Leader(Some(&leader))));
        if resigns {
            run.detach(1, &items);
        }
        assert_eq!(run.returns(observe, &NO_LEADER), is_wrong);
        assert!(is_wrong || run.returns(observe, &NO_LEADER), "it reports only changes");
    }
}

#[test]
fn refusal_needs_earlier_contender() {
    // Whether the contender arrives before or after, and how long the call takes.
    for (before, after, secs, is_wrong) in [
        (false, false, 5, true),
        (true, false, 0, false),
        (false, true, 0, true),
        (false, true, 1, false),
    ] {
        let mut run = Run::<JustifiedResults>::new();
        let call = run.begin(1, Method::TryLock(lock()));
        if before {
            run.claim(2, &arrival(2));
            run.detach(2, &[arrival(2)]);
        }
        let token = run.claim(1, &arrival(1));
        if after {
            run.claim(2, &arrival(2));
        }
        run.queued(call);
        run.claim(1, &ticket(token));
        assert_eq!(run.returns_after(call, &Refused, secs), is_wrong, "{before} {after} {secs}");
    }
}

#[test]
fn error_needs_its_cause() {
    let gone = CallError::from(RequestError::from(lessor::Error::LeaseNotFound));
    type Cause = fn(&mut Run<JustifiedResults>);
    let causes: [(Error, Cause); 4] = [
        (Error::SessionClosed, |run| _ = run.begin(1, Method::Close)),
        (Error::LockLost, |run| _ = run.begin(1, Method::Evict)),
        (Error::SessionLost(gone), |run| _ = run.commit(Command::Revoke { id: lease(1) })),
        (Error::Call(RequestError::Stopped.into()), |run| _ = run.begin(1, Method::Stop)),
    ];
    for (error, cause) in causes {
        let mut run = Run::new();
        assert!(run.call(1, Method::Lock(lock()), &Failed(&error)), "{error}");
        cause(&mut run);
        assert!(!run.call(1, Method::Lock(lock()), &Failed(&error)), "{error}");
        assert!(run.call(2, Method::Lock(lock()), &Failed(&error)), "{error}");
    }
    let mut run = Run::<JustifiedResults>::new();
    let open = run.begin(1, Method::Open(Ttl::from_secs(5)));
    let unavailable = Failed(&Error::Unavailable(RequestError::Unknown.into()));
    assert!(run.returns_after(open, &unavailable, 29));
    assert!(!run.returns_after(open, &unavailable, 30));
}

#[test]
fn limits_hold_both_ways() {
    let mut run = Run::<JustifiedResults>::new();
    let named = |bytes| Method::Lock(Queue { name: vec![b'x'; bytes].into(), ..lock() });
    assert!(!run.call(1, named(0), &Failed(&Error::EmptyName)));
    assert!(run.call(1, named(1), &Failed(&Error::EmptyName)));
    assert!(!run.call(1, named(1_024), &Acquired(LogIndex(1))));
    assert!(run.call(1, named(1_025), &Acquired(LogIndex(1))));
}

#[test]
fn release_returns_after_commit() {
    let mut run = Run::<JustifiedResults>::new();
    let token = LogIndex(2);
    run.claim(1, &ticket(token));
    let unlock = run.begin(1, Method::Unlock(lock(), token));
    let close = run.begin(2, Method::Close);
    assert!(run.returns(unlock, &Done) && run.returns(close, &Done));
    run.detach(1, &[ticket(token)]);
    run.commit(Command::Revoke { id: lease(2) });
    assert!(!run.returns(unlock, &Done) && !run.returns(close, &Done));
    assert!(run.returns(close, &Outcome::StillValid));
    assert!(run.call(2, Method::TryLock(lock()), &Refused), "a closed session must fail");
}

#[test]
fn watch_skips_no_change() {
    for (next, is_wrong) in [("y", false), ("x", true)] {
        let mut run = Run::<watch::WatchOrder>::new();
        run.commit(Command::Attach { id: lease(1), items: vec!["y".into(), "x".into()] });
        let all = Method::Watch { key: "".into(), is_prefix: true };
        let none = WatchEvent::Holders(Vec::new());
        assert!(run.call(2, all.clone(), &Watched(LogIndex(3), &none)));
        run.assert_names(&["app-2", "x of lease 1", "no holders at #3"]);
        let watch = run.begin(1, all);
        assert!(!run.returns(watch, &Watched(LogIndex(2), &none)));
        let attached = WatchEvent::Attached(next.into(), lease(1));
        assert_eq!(run.returns(watch, &Watched(LogIndex(3), &attached)), is_wrong);
    }
}

#[test]
fn early_lag_needs_a_snapshot() {
    let mut run = Run::<watch::WatchOrder>::new();
    let lag = |member, since| RecipeEvent::LaggedEarly {
        member: MemberId(member),
        since: LogIndex(since),
    };
    assert!(run.report(1, &lag(1, 1)));
    let after = LogIndex(0);
    let applied = LogIndex(2);
    let transaction = &Transaction {
        after,
        applied,
        digest: Default::default(),
        reset: true,
        changes: Vec::new(),
    };
    run.fact(
        3,
        &Fact::TransactionSubmitted { transaction, revoked: &[], deletes: &[], difference: None },
    );
    assert!(!run.report(1, &lag(1, 1)));
    assert!(run.report(1, &lag(1, 3)) && run.report(1, &lag(2, 1)));
}

#[test]
fn quota_fails_only_a_waiting_call() {
    let mut run = Run::<JustifiedResults>::new();
    let queue = Queue { is_election: false, name: "x".into() };
    let quota = lessor::driver::Rejection::new(lessor::driver::RejectionKind::Quota, "");
    let error = Error::Call(quota.into());
    let call = run.begin(1, Method::Lock(queue));
    assert!(run.returns(call, &Failed(&error)));
    let items = vec!["lessor.queue/lock/1:x/arrival/1.0".into()];
    run.report(1, &RecipeEvent::OverQuota(&lessor::Request::Claim { id: lease(1), items }));
    assert!(!run.returns(call, &Failed(&error)));
    assert!(!run.returns(call, &Acquired(LogIndex(3))));
    assert!(run.returns(call, &Failed(&error)));
}

#[test]
fn restore_keeps_what_clients_have_ended() {
    let stopped = Error::Call(RequestError::Stopped.into());
    for (method, error) in [(Method::Close, Error::SessionClosed), (Method::Stop, stopped)] {
        let mut run = Run::<JustifiedResults>::new();
        run.begin(1, method);
        let kind = Kind::BeganAnew { config: &crate::scenario::Configs::default(), entries: &[] };
        let event = Event { now: Duration::ZERO, member: None, clock: Instant::ZERO, kind };
        assert!(!run.checker.on_event(&event).is_failure());
        assert!(!run.call(1, Method::TryLock(lock()), &Failed(&error)));
        assert!(run.call(2, Method::TryLock(lock()), &Failed(&error)));
    }
}
