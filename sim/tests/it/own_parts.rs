//! A host with any combination of its own store, its own replication and the tap.
//!
//! `LESSOR_SIM_SEEDS=500` runs the correct host for longer.

use std::time::Duration;

use lessor::backend::{Backend, BackendError, MemoryBackend, RedbBackend, Stored};
use lessor::driver::{Driver, Log, LogError, LogEvent, Observer, Runtime};
use lessor::{
    Confirmation, Instant, LogIndex, Member, MemberInput, Output, Proposal, Role, StateAt,
    Transaction,
};
use lessor_raft::{RaftLog, Settings};
use lessor_sim::env::journal::JournalBackend;
use lessor_sim::host::{Guarantees, Host, HostError, Seat, Tap, Testbed};
use lessor_sim::judge::{Checker, PropertyDef};
use lessor_sim::record::report::{Report, Verdict};
use lessor_sim::scenario::Script;

#[derive(Clone, Copy, Debug)]
struct Parts {
    store: Store,
    replication: Replication,
    tap: Tapping,
    bug: Option<Bug>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Store {
    Seat,
    Own,
    /// Empty at each start.
    Volatile,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Replication {
    Seat,
    /// raft-rs on the seat's network.
    Own,
    /// A single member, whose store is its log.
    Standalone,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Tapping {
    None,
    Full,
    /// Only the required methods of `Observer`.
    WithoutOpened,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    /// A leader never steps down, and confirms without a quorum.
    StaleLeader,
    /// The host's own store loads its index without its leases.
    LostLeases,
    /// A snapshot is labelled with a later index.
    SnapshotIndex,
    /// A follower never learns its role, which is harmless while the leader stays and clients know it.
    NoFollowerRole,
}

impl Host for Parts {
    async fn run(&self, seat: Seat) -> Result<(), HostError> {
        match self.store {
            Store::Seat => self.run_on_store(seat.open_backend().await?, seat).await,
            Store::Own => {
                let journal = when_unlocked(&seat, || JournalBackend::new(seat.disk())).await?;
                self.run_on_store(FaultyStore { inner: journal, bug: self.bug }, seat).await
            }
            Store::Volatile => self.run_on_store(MemoryBackend::new(), seat).await,
        }
    }

    fn guarantees(&self) -> Guarantees {
        let all = Guarantees::default();
        match (self.store, self.replication) {
            (Store::Volatile, Replication::Standalone) => {
                all.without_replication().without_durability()
            }
            (_, Replication::Standalone) => all.without_replication(),
            // A single member may get the local log, which cannot refill a store.
            (Store::Volatile, Replication::Seat) => all.with_members(2..),
            _ => all,
        }
    }
}

impl Parts {
    async fn run_on_store(
        self,
        store: impl Backend + 'static,
        mut seat: Seat,
    ) -> Result<(), HostError> {
        match self.replication {
            Replication::Seat => self.drive(store, seat.log()?, seat).await,
            Replication::Standalone => {
                self.drive(store, lessor::driver::LocalLog::new(), seat).await
            }
            Replication::Own => {
                let open = || RedbBackend::with_storage(seat.file("raft"));
                let file = when_unlocked(&seat, open).await?.database();
                let settings = Settings {
                    member: seat.member(),
                    founders: seat.members().collect(),
                    group: 1,
                    election_ticks: 10,
                    keep: if self.store == Store::Volatile { 1 << 30 } else { 4 },
                    seed: madsim::rand::random(),
                };
                let log = RaftLog::open(seat.runtime(), seat.network(), file, settings, TICK)?;
                self.drive(store, log, seat).await
            }
        }
    }

    async fn drive(
        self,
        store: impl Backend + 'static,
        log: impl Log,
        seat: Seat,
    ) -> Result<(), HostError> {
        let log = FaultyLog { inner: log, bug: self.bug, confirmation: None };
        // The testbed cannot know a salt that the host chooses.
        let config = if self.store == Store::Seat && self.tap != Tapping::Full {
            seat.config()
        } else {
            seat.config().with_id_salt(madsim::rand::random::<u64>())
        };
        let (handle, driver) = Driver::open(&config, seat.runtime(), store, log).await?;
        seat.serve(handle);
        let driver = match self.tap {
            Tapping::None => driver,
            Tapping::Full => driver.observe(seat.tap()),
            Tapping::WithoutOpened => driver.observe(WithoutOpened(seat.tap())),
        };
        Ok(driver.run().await?)
    }

    fn testbed(self) -> Testbed {
        Testbed::new().host("own", self)
    }

    fn replay(self, bug: Option<Bug>, steps: &[(u32, &str)]) -> Report {
        Self { bug, ..self }.testbed().replay(&scenario(steps))
    }
}

const TICK: Duration = Duration::from_millis(100);

/// Opens a file, which the commit of an aborted engine may still hold.
async fn when_unlocked<T>(
    seat: &Seat,
    open: impl Fn() -> Result<T, BackendError>,
) -> Result<T, BackendError> {
    let runtime = seat.runtime();
    loop {
        match open() {
            Err(BackendError::Locked { .. }) => {}
            opened => return opened,
        }
        runtime.sleep_until(runtime.now() + TICK).await;
    }
}

struct WithoutOpened(Tap);

impl Observer for WithoutOpened {
    fn before(&mut self, now: Instant, input: &MemberInput) {
        self.0.before(now, input);
    }

    fn after(&mut self, now: Instant, member: &Member) {
        self.0.after(now, member);
    }

    fn output(&mut self, output: &Output) {
        self.0.output(output);
    }
}

struct FaultyStore {
    inner: JournalBackend,
    bug: Option<Bug>,
}

impl Backend for FaultyStore {
    fn load(&mut self) -> Result<Stored, BackendError> {
        let stored = self.inner.load()?;
        let empty = Stored { applied: stored.applied, ..Stored::default() };
        Ok(if self.bug == Some(Bug::LostLeases) { empty } else { stored })
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.inner.commit(transaction)
    }
}

struct FaultyLog<L> {
    inner: L,
    bug: Option<Bug>,
    confirmation: Option<Confirmation>,
}

impl<L: Log> Log for FaultyLog<L> {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        self.inner.start(applied)
    }

    fn propose(&mut self, proposal: Proposal) {
        self.inner.propose(proposal);
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        if self.bug == Some(Bug::StaleLeader) {
            self.confirmation = Some(confirmation);
        } else {
            self.inner.confirm(confirmation);
        }
    }

    fn applied(&mut self, applied: LogIndex) {
        self.inner.applied(applied);
    }

    fn campaign(&mut self) {
        self.inner.campaign();
    }

    fn resign(&mut self) {
        self.inner.resign();
    }

    fn state(&mut self, state: StateAt) {
        self.inner.state(state);
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        if let Some(confirmation) = self.confirmation.take() {
            return Ok(LogEvent::Confirmed { confirmation, committed: Some(LogIndex(0)) });
        }
        loop {
            match (self.inner.next().await?, self.bug) {
                (LogEvent::Role(Role::Follower { leader: None }), Some(Bug::StaleLeader)) => {}
                (LogEvent::Role(Role::Follower { .. }), Some(Bug::NoFollowerRole)) => {}
                (LogEvent::Installed(mut state), Some(Bug::SnapshotIndex)) => {
                    state.applied.0 += 100;
                    return Ok(LogEvent::Installed(state));
                }
                (event, _) => return Ok(event),
            }
        }
    }

    async fn close(&mut self) {
        self.inner.close().await;
    }
}

fn combinations(stores: &[Store], replications: &[Replication], taps: &[Tapping]) -> Vec<Parts> {
    let mut all = Vec::new();
    for &store in stores {
        for &replication in replications {
            all.extend(taps.iter().map(|&tap| Parts { store, replication, tap, bug: None }));
        }
    }
    all
}

const DURABLE: &[Store] = &[Store::Seat, Store::Own];
const REPLICATED: &[Replication] = &[Replication::Seat, Replication::Own];
const TAP_OR_NOT: &[Tapping] = &[Tapping::None, Tapping::Full];
const TAPPED: &[Tapping] = &[Tapping::Full, Tapping::WithoutOpened];

/// Member 1 of three leads and grants lease 7, and then these steps follow at their seconds.
fn scenario(steps: &[(u32, &str)]) -> Script {
    let start = [
        (3, "promote = { member = 1 }"),
        (5, "grant = { lease = 7, ttl = '60s', member = 1, answer = 'ok' }"),
    ];
    let steps =
        start.iter().chain(steps).map(|(at, step)| format!("[[step]]\nat = '{at}s'\n{step}\n"));
    let head = "schema = 2\nmembers = 3\nduration = '16s'\nhost = 'own'\nstore = 'journal'\n";
    Script::from_toml("x.toml", &format!("{head}{}", String::from_iter(steps)))
        .expect("it is valid")
}

const RESTART: [(u32, &str); 2] = [(6, "crash = { member = 2 }"), (7, "restart = { member = 2 }")];

fn violated(report: &Report) -> Option<&str> {
    report.violations.first().map(lessor_sim::judge::Violation::id)
}

fn assert_seeds_are_clean(hosts: &[Parts]) {
    let mut failures = Vec::new();
    for parts in hosts {
        let testbed = parts.testbed();
        for seed in test_support::seeds::or(2..3) {
            let report = testbed.replay(&testbed.scenario(seed));
            if report.verdict() != Verdict::Clean {
                failures.push(format!("{parts:?}, seed {seed}: {:?}", report.findings().next()));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn seeds_are_clean_on_seat_log() {
    assert_seeds_are_clean(&combinations(DURABLE, &[Replication::Seat], TAP_OR_NOT));
}

#[test]
fn seeds_are_clean_on_own_replication() {
    assert_seeds_are_clean(&combinations(DURABLE, &[Replication::Own], TAP_OR_NOT));
}

#[test]
fn seeds_are_clean_on_volatile_store() {
    assert_seeds_are_clean(&combinations(&[Store::Volatile], REPLICATED, &[Tapping::Full]));
}

#[test]
fn seeds_are_clean_without_opened() {
    assert_seeds_are_clean(&combinations(&[Store::Own], REPLICATED, &[Tapping::WithoutOpened]));
}

#[test]
fn seeds_are_clean_standalone() {
    let stores = [Store::Seat, Store::Own, Store::Volatile];
    assert_seeds_are_clean(&combinations(&stores, &[Replication::Standalone], TAP_OR_NOT));
}

/// A campaign is vacuous if it never checks a property that is not hidden.
#[test]
fn canary_checker_that_always_skips() {
    struct Idle {
        applies: bool,
    }

    impl Checker for Idle {
        const PROPERTY: PropertyDef = PropertyDef::safety("IDLE", "idle");

        fn applies(&self) -> bool {
            self.applies
        }
    }

    for parts in combinations(
        &[Store::Own],
        &[Replication::Seat, Replication::Own],
        &[Tapping::None, Tapping::Full],
    ) {
        for applies in [true, false] {
            let report =
                parts.testbed().with_checker(move |_| Idle { applies }).replay(&scenario(&[]));
            assert_eq!(report.hidden.contains("IDLE"), !applies, "{parts:?}");
            assert!(report.hidden.contains("S4d") && !report.hidden.contains("kill"), "{parts:?}");
        }
    }
}

#[test]
fn expectation_on_a_store_needs_the_tap() {
    let text = scenario(&[]).to_toml() + "[[expect]]\nat = '9s'\nlease = 7\npresent = false";
    for (tap, verdict) in [(Tapping::None, Verdict::Vacuous), (Tapping::Full, Verdict::Safety)] {
        let parts = Parts { store: Store::Own, replication: Replication::Seat, tap, bug: None };
        assert_eq!(
            parts.testbed().replay(&Script::from_toml("x", &text).unwrap()).verdict(),
            verdict
        );
    }
}

#[test]
fn canary_stale_leader() {
    let steps = [
        (6, "isolate = { member = 1 }"),
        (11, "promote = { member = 2 }"),
        (13, "revoke = { lease = 7, member = 2, answer = 'ok' }"),
        (14, "renew = { lease = 7, member = 1 }"),
    ];
    for parts in combinations(DURABLE, REPLICATED, TAP_OR_NOT) {
        assert_eq!(parts.replay(None, &steps).verdict(), Verdict::Clean, "{parts:?}");
        let expected = match (parts.tap, parts.replication) {
            (Tapping::None, Replication::Seat) => "S14",
            (Tapping::None, _) => "S39",
            _ => "S9b",
        };
        assert_eq!(
            violated(&parts.replay(Some(Bug::StaleLeader), &steps)),
            Some(expected),
            "{parts:?}"
        );
    }
}

#[test]
fn canary_own_store_loses_leases() {
    for parts in combinations(&[Store::Own], REPLICATED, TAPPED) {
        let steps = [RESTART[0], RESTART[1], (9, "renew = { lease = 7, member = 2 }")];
        let report = parts.replay(None, &steps);
        assert_eq!(report.verdict(), Verdict::Clean, "{parts:?}");
        for id in ["S4", "S4a", "S4b", "S5", "S6b", "S11", "S14", "SPEC"] {
            assert!(report.judged.by_id().any(|it| it.0 == id && it.1 > 0), "{parts:?}: {id}");
        }
        assert!(
            ["S4d", "S12a", "rot"].iter().all(|name| report.hidden.contains(name)),
            "{parts:?}"
        );
        assert_eq!(
            violated(&parts.replay(Some(Bug::LostLeases), &steps)),
            Some("S4b"),
            "{parts:?}"
        );
    }
}

#[test]
fn first_input_may_change_the_state() {
    let steps = [RESTART[0], (7, "revoke = { lease = 7, member = 1 }"), (8, RESTART[1].1)];
    for (store, start) in [(Store::Own, ", 1 lease"), (Store::Volatile, "#0, 0 leases")] {
        let bug = Some(Bug::NoFollowerRole);
        let parts =
            Parts { store, replication: Replication::Seat, tap: Tapping::WithoutOpened, bug };
        // The first input after the restart has entries, or a snapshot if the log compacts.
        for log in ["[log]", "[log]\ncompact_every = 1"] {
            let text = scenario(&steps).to_toml().replace("[log]", log);
            let scenario = Script::from_toml("x", &text).unwrap();
            let report = parts.testbed().replay(&scenario);
            assert_eq!(report.verdict(), Verdict::Clean, "{parts:?}: {:?}", report.violations);
            let last = report.trace.lines().iter().rfind(|line| line.kind == "boot").unwrap();
            assert!(last.words.ends_with(start), "{}", report.trace);
        }
    }
}

#[test]
fn canary_snapshot_index() {
    let mut steps = vec![RESTART[0]];
    steps.extend([(9, "grant = { ttl = '60s', member = 1 }"); 20]);
    steps.extend([(11, "grant = { ttl = '60s', member = 1 }"), (12, RESTART[1].1)]);
    for parts in combinations(DURABLE, &[Replication::Own], &[Tapping::Full]) {
        assert_eq!(parts.replay(None, &steps).verdict(), Verdict::Clean, "{parts:?}");
        assert_eq!(
            violated(&parts.replay(Some(Bug::SnapshotIndex), &steps)),
            Some("S5"),
            "{parts:?}"
        );
    }
}

/// The events of a host that shows no roles.
pub(crate) fn events_without_the_tap() -> String {
    let testbed = combinations(&[Store::Own], &[Replication::Own], &[Tapping::None])
        .into_iter()
        .next()
        .unwrap()
        .testbed();
    let scenario = scenario(&RESTART);
    testbed.events(&scenario, &testbed.replay(&scenario))
}

#[test]
fn evidence_names_what_ran() {
    let unmet = (9, "renew = { lease = 8, member = 1, answer = 'ok' }");
    let scenario = scenario(&[RESTART[0], RESTART[1], (8, "kill = { member = 3 }"), unmet]);
    for parts in combinations(DURABLE, REPLICATED, &[Tapping::None]) {
        let testbed = parts.testbed();
        let report = testbed.replay(&scenario);
        let trace = report.trace.to_string();
        assert_eq!(trace.contains("store"), parts.store == Store::Seat, "{parts:?}\n{trace}");
        assert_eq!(
            trace.contains(" log "),
            parts.replication == Replication::Seat,
            "{parts:?}\n{trace}"
        );
        assert_eq!(
            report.hidden.contains("S5"),
            parts.replication == Replication::Own,
            "{parts:?}"
        );
    }
}
