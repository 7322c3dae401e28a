//! Starts an engine on one file again and again: after a stop, during a wait, or with an older copy put back.
//!
//! Some seeds call `lessor::open`. The others give its driver a clock that is slow, or was set back.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use lessor::backend::{
    Backend as _, BackendError, RedbBackend, announce_recovery, announce_recovery_at,
};
use lessor::driver::{Driver, Handle, LocalLog, Runtime as _, TokioRuntime};
use lessor::{Config, Error, Instant, LeaseId, LogIndex};
use test_support::fuzz::{Case, Fuzzer, when};

use super::recovery::SetClock;

const FUZZER: Fuzzer = Fuzzer {
    seeds: 24,
    steps: 30,
    situations: &[
        "`open` on a copy",
        "a clock behind the store",
        "a recovery on a clock that is seconds behind",
        "a refused recovery",
        "a resumed wait",
        "a retired lease",
    ],
};
/// No lease expires during a case, or prolongs the wait.
const TTL: Duration = Duration::from_secs(86_400);
/// In microseconds.
const SECOND: u64 = 1_000_000;
const WAIT: Duration = Duration::from_secs(62);
/// How much of a wait a restart may repeat.
const UNSAVED: Duration = Duration::from_secs(5);

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(run(case));
    });
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Start,
    /// Starts, and is cancelled during the wait.
    Interrupt,
    Lock,
    Stop,
    Copy,
    PutBack,
    Announce,
    SetClockBack,
}

/// What a file holds.
#[derive(Clone, Default)]
struct Content {
    /// Whether each lease is retired. Each holds the item with its ID.
    leases: BTreeMap<LeaseId, bool>,
    /// The least and the most that an announced recovery has still to wait.
    wait: Option<(Duration, Duration)>,
    token: LogIndex,
}

struct Machine {
    path: PathBuf,
    /// The microseconds since 1970. `None` is the system's clock.
    micros: Option<u64>,
    engine: Option<Handle>,
    content: Content,
    /// A file, with its content and the clock when it was taken.
    copy: Option<(Vec<u8>, Content, Option<u64>)>,
    /// The highest token that any copy has given since the clock was set back.
    token: LogIndex,
    ids: BTreeSet<LeaseId>,
}

async fn run(case: &mut Case<Step>) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("leases.redb");
    drop(RedbBackend::open(&path).unwrap());
    let mut machine = Machine {
        path,
        micros: case.one_in(2).then_some(1 << 50),
        engine: None,
        content: Content::default(),
        copy: None,
        token: LogIndex(0),
        ids: BTreeSet::new(),
    };
    while let Some(step) = case.next(|offers| {
        let is_up = machine.engine.is_some();
        let may_interrupt = machine.content.wait.is_some_and(|(least, _)| least > WAIT / 2);
        offers.add(when(!is_up, 6), Step::Start);
        offers.add(when(may_interrupt, 4), Step::Interrupt);
        offers.add(when(is_up, 6), Step::Lock);
        offers.add(when(is_up, 6), Step::Stop);
        offers.add(when(!is_up, 2), Step::Copy);
        offers.add(when(!is_up && machine.copy.is_some(), 4), Step::PutBack);
        offers.add(when(!is_up, 2), Step::Announce);
        offers.add(when(!is_up && machine.micros.is_some(), 1), Step::SetClockBack);
    }) {
        case.say(|| format!("{step:?}"));
        machine.take(case, step).await;
    }
}

impl Machine {
    async fn take(&mut self, case: &Case<Step>, step: Step) {
        match step {
            Step::Start => self.start(case).await,
            Step::Interrupt => {
                let time = Duration::from_millis(500 + 1_000 * case.below(30));
                let opened = tokio::time::timeout(time, self.open()).await;
                assert!(opened.is_err(), "expected a wait of over {time:?}, but the engine serves");
                let (least, most) = self.content.wait.unwrap();
                self.content.wait = Some((least - time, most + UNSAVED - time));
                case.reach("a resumed wait", time > UNSAVED);
            }
            Step::Lock => self.lock().await,
            Step::Stop => self.engine.take().unwrap().stop().await.unwrap(),
            Step::Copy => {
                self.copy =
                    Some((std::fs::read(&self.path).unwrap(), self.content.clone(), self.micros));
            }
            Step::PutBack => {
                let (bytes, content, micros) = self.copy.clone().unwrap();
                std::fs::write(&self.path, bytes).unwrap();
                self.content = content;
                // The snapshot of a virtual machine has its clock too. Only the salt then keeps IDs apart.
                if micros.is_some() && case.one_in(2) {
                    self.micros = micros;
                    self.token = LogIndex(0);
                }
            }
            Step::Announce => {
                // A restore is often on another machine.
                if case.one_in(2) {
                    self.set_clock_back(case);
                }
                self.announce(case);
            }
            Step::SetClockBack => self.set_clock_back(case),
        }
    }

    /// Only the file then keeps the tokens rising.
    fn set_clock_back(&mut self, case: &Case<Step>) {
        if let Some(micros) = &mut self.micros {
            *micros -= case.pick(&[20 * SECOND, 20 * SECOND, 86_400 * SECOND]);
            self.token = LogIndex(0);
        }
    }

    /// The recovery is refused if the store is new, or over a minute ahead of the clock.
    fn announce(&mut self, case: &Case<Step>) {
        let mut store = RedbBackend::open(&self.path).unwrap();
        let before = store.load().unwrap();
        self.micros = self.micros.map(|micros| micros + SECOND);
        let result = match self.micros {
            Some(micros) => announce_recovery_at(&mut store, LogIndex(micros)),
            None => announce_recovery(&mut store),
        };
        let is_new = self.micros.is_none() && before.applied == LogIndex(0);
        let is_ahead = |by| self.micros.is_some_and(|micros| before.applied.0 >= micros + by);
        let after = store.load().unwrap();
        match result {
            Ok(()) => {
                assert!(!is_new && !is_ahead(60 * SECOND), "expected a refusal");
                // The original may have gone on as far as a clock that is a minute faster.
                let least =
                    self.micros.map_or(0, |it| it + if is_ahead(0) { 60 * SECOND } else { 0 });
                assert!(
                    after.applied > before.applied && after.applied.0 >= least,
                    "the index is {}",
                    after.applied
                );
                case.reach("a recovery on a clock that is seconds behind", is_ahead(0));
                self.content.wait = Some((WAIT, WAIT));
            }
            Err(error) => {
                let is_expected = matches!(error, BackendError::Unused if is_new)
                    || matches!(error, BackendError::AheadOfClock { .. } if is_ahead(60 * SECOND));
                assert!(
                    is_expected && after == before,
                    "expected no such refusal or change: {error}"
                );
                case.reach("a refused recovery", !is_new);
            }
        }
    }

    async fn open(&mut self) -> Handle {
        let Some(micros) = &mut self.micros else {
            return lessor::open(&self.path, Config::default()).await.unwrap();
        };
        *micros += SECOND;
        let runtime = SetClock(TokioRuntime::new(), Some(*micros));
        let store = RedbBackend::open(&self.path).unwrap();
        let opened = Driver::open(&Config::default(), runtime, store, LocalLog::new()).await;
        let (handle, driver) = opened.unwrap();
        tokio::spawn(driver.run());
        handle
    }

    async fn start(&mut self, case: &Case<Step>) {
        let clock = TokioRuntime::new();
        let engine = self.open().await;
        let waited = clock.now() - Instant::ZERO;
        if self.content.wait.is_some() {
            self.content.leases.values_mut().for_each(|is_retired| *is_retired = true);
        }
        let (least, most) = self.content.wait.take().unwrap_or_default();
        // Each of tokio's timers may take a millisecond longer.
        let expected = least..=most + Duration::from_millis(100);
        assert!(expected.contains(&waited), "expected a wait of {expected:?}, but got {waited:?}");
        for (&id, &is_retired) in &self.content.leases {
            let refusal = engine.renew(id).await.err().map(|error| error.refusal());
            let expected = is_retired.then_some(Some(Error::LeaseNotFound));
            assert_eq!(refusal, expected, "the refusal of a renew");
            let refusal = engine.grant(Some(id), TTL).await.unwrap_err().refusal();
            assert_eq!(refusal, Some(Error::LeaseExists), "the refusal of a second grant");
            assert_eq!(engine.lease_of(id.to_string()).await, Ok(Some(id)), "the item's holder");
            case.reach("a retired lease", is_retired);
        }
        let is_behind = self.micros.is_some_and(|micros| micros < self.content.token.0);
        case.reach("a clock behind the store", is_behind);
        case.reach("`open` on a copy", self.micros.is_none() && self.content.token < self.token);
        self.engine = Some(engine);
    }

    async fn lock(&mut self) {
        let engine = self.engine.as_ref().unwrap();
        let id = engine.grant(None, TTL).await.unwrap().id;
        assert!(self.ids.insert(id), "expected a new lease ID, but got an earlier one");
        assert!(
            (1..1 << 53).contains(&id.get()),
            "expected an ID that a double holds, but got {id}"
        );
        let token = engine.claim(id, [id.to_string()]).await.unwrap();
        let highest = self.token.max(self.content.token);
        assert!(token > highest, "expected a token above {highest}, but got {token}");
        self.content.leases.insert(id, false);
        self.content.token = token;
        // Tokens that are ahead of the clock come again after a copy is put back.
        if self.micros.is_none_or(|micros| token.0 < micros + SECOND) {
            self.token = token;
        }
    }
}
