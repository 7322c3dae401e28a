//! A host of `lessor-test` under the simulator, in a campaign that is a test.

use std::path::Path;
use std::time::Duration;

use lessor::{Config, Instant, Request};
use lessor_sim::host::{Guarantees, HostError, RequestKind, Testbed};
use lessor_sim::record::report::Verdict;
use lessor_sim::scenario::Script;
use lessor_sim::{Campaign, Failure};
use lessor_test::{Call, Host};
use test_support::standby::{self, Alone, CORRECT, Standby};

use crate::busy::{Busy, Punctuality};

fn testbed<H: Host + 'static>() -> Testbed {
    Testbed::new().test_host::<H>("mine")
}

fn run<H: Host + 'static>(seeds: u64) -> Result<(), Failure> {
    let regressions = tempfile::tempdir().unwrap();
    Campaign::new(testbed::<H>())
        .seeds(0..seeds)
        .regressions(regressions.path())
        .shrink_time(Duration::ZERO)
        .try_run()
}

#[test]
fn correct_host_is_clean() {
    run::<Standby<CORRECT>>(100).unwrap();
}

/// Declares only grants, renews, revokes, the time to live, and perhaps claims.
struct Serves<const CLAIMS: bool>(Alone<CORRECT>);

impl<const CLAIMS: bool> Host for Serves<CLAIMS> {
    fn guarantees() -> Guarantees {
        use RequestKind::{Grant, Renew, Revoke, TimeToLive};
        let is_served = |kind: &RequestKind| {
            [Grant, Renew, Revoke, TimeToLive].contains(kind)
                || CLAIMS && *kind == RequestKind::Claim
        };
        Alone::<CORRECT>::guarantees()
            .without_requests(RequestKind::ALL.into_iter().filter(|it| !is_served(it)))
    }

    fn start(now: Instant, config: &Config, directory: &Path) -> Result<Self, HostError> {
        Alone::start(now, config, directory).map(Self)
    }

    fn turn(&mut self, now: Instant, calls: Vec<Call>) -> Result<(), HostError> {
        self.0.turn(now, calls)
    }

    fn deadline(&self) -> Option<Instant> {
        self.0.deadline()
    }
}

#[test]
fn only_a_host_with_claims_needs_their_properties() {
    run::<Serves<false>>(100).unwrap();
    let is_hidden = |testbed: Testbed| {
        let idle = Script::from_toml("x", "schema = 13\nduration = '1s'").unwrap();
        testbed.replay(&idle).hidden.contains("S40")
    };
    assert!(is_hidden(testbed::<Serves<false>>()) && !is_hidden(testbed::<Serves<true>>()));
}

#[test]
fn panic_has_its_place() {
    struct Panics;

    impl Host for Panics {
        fn start(_: Instant, _: &Config, _: &Path) -> Result<Self, HostError> {
            Ok(Self)
        }

        fn turn(&mut self, _: Instant, _: Vec<Call>) -> Result<(), HostError> {
            panic!("no turn")
        }

        fn deadline(&self) -> Option<Instant> {
            None
        }
    }

    let finding = run::<Panics>(1).unwrap_err().to_string();
    assert!(finding.contains("panicked at ") && finding.contains("test_host.rs:"), "{finding}");
}

fn busy<H: Host + 'static>() -> Testbed {
    testbed::<H>().with_fault::<Busy>("busy").with_checker(Punctuality::new)
}

#[test]
fn each_mistake_is_found() {
    for (position, (testbed, is_correct)) in [
        (busy::<Alone<CORRECT>>(), true),
        (busy::<Alone<{ standby::LATE_RENEWS }>>(), false),
        (busy::<Alone<{ standby::STARVED_TIMER }>>(), false),
        (testbed::<Alone<{ standby::NO_STORAGE }>>(), false),
        (testbed::<Alone<{ standby::EARLY_RESPONSE }>>(), false),
        (testbed::<Alone<{ standby::STORED_DEADLINE }>>(), false),
        (testbed::<Alone<{ standby::SECOND_TRANSACTION }>>(), false),
        (testbed::<Alone<{ standby::TIME_LEFT_IS_FROZEN }>>(), false),
        (testbed::<Standby<{ standby::NO_LOCK }>>(), false),
    ]
    .into_iter()
    .enumerate()
    {
        let mut reports = (0..100).map(|seed| testbed.replay(&testbed.scenario(seed)));
        let failure = reports.find(|report| report.verdict() != Verdict::Clean);
        let found = failure.map(|report| (report.seed, report.violations[0].to_string()));
        assert_eq!(found.is_none(), is_correct, "host {position}: {found:?}");
    }
}

#[test]
fn standby_is_paused_after_it_has_read_its_clock() {
    let is_clean = |testbed: Testbed| {
        (6..11).all(|at| {
            let file = format!(
                "schema = 11\nduration = '20s'\nstep = [
                {{ at = '{at}s', grant = {{ lease = 7, ttl = '5s', member = 'primary', answer = 'ok' }} }},
                {{ at = '{at}.5s', kill = {{ member = 'primary', for = '1s' }} }},
                {{ at = '{}.5s', lookup = {{ lease = 7 }} }}]",
                at + 4
            );
            testbed.replay(&Script::from_toml("x", &file).unwrap()).verdict() == Verdict::Clean
        })
    };
    assert!(is_clean(testbed::<Standby<CORRECT>>()));
    assert!(!is_clean(testbed::<Standby<{ standby::STALE_TIME }>>()));
}

#[test]
fn file_for_a_cluster_judges_one_process() {
    // The host gets one member, whose power loss is an outage.
    let file = include_str!("../../../scenarios/failover.toml").replace("25s", "2s");
    let report = testbed::<Alone<CORRECT>>().replay(&Script::from_toml("x", &file).unwrap());
    assert_eq!(report.verdict(), Verdict::Clean);
}

#[test]
fn failure_is_shrunk_saved_and_names_the_loss() {
    let regressions = tempfile::tempdir().unwrap();
    let campaign =
        |testbed| Campaign::new(testbed).regressions(regressions.path()).shrink_time(Duration::MAX);
    let buggy = testbed::<Standby<{ standby::NO_DIRECTORY_SYNC }>>;
    let failure = campaign(buggy()).try_run().unwrap_err();
    let script = Script::from_file(failure.scenario().unwrap()).unwrap();
    let events_of_timeline = buggy().events(&script, &buggy().replay(&script));
    for text in [failure.to_string(), events_of_timeline] {
        assert!(
            text.contains("was renamed to `state`, and its directory was not synced"),
            "{failure}"
        );
    }
    let saved = std::fs::read_to_string(failure.scenario().unwrap()).unwrap();
    assert!(saved.matches("[[step]]").count() <= 5, "{saved}");
    assert_eq!(campaign(buggy()).seeds(0..0).try_run().unwrap_err().scenario(), failure.scenario());
    campaign(testbed::<Standby<CORRECT>>()).seeds(0..0).run();
}

#[test]
fn time_budget_runs_at_least_one_seed() {
    let regressions = tempfile::tempdir().unwrap();
    let campaign = |testbed| {
        Campaign::new(testbed)
            .regressions(regressions.path())
            .shrink_time(Duration::ZERO)
            .time(Duration::ZERO)
    };
    campaign(testbed::<Standby<CORRECT>>()).run();
    let failure = campaign(testbed::<Flawed<BREAKS_INVARIANT>>()).try_run().unwrap_err();
    assert!(
        failure.to_string().contains("H7") && failure.to_string().contains("a key outlives"),
        "{failure}"
    );
}

#[test]
fn roles_follow_a_takeover_and_both_members_lose_power() {
    let file = "schema = 11\nduration = '9s'\nstep = [
        { at = '1s', kill = { member = 'primary', for = '1s' } },
        { at = '4s', crash = { member = 'primary', for = '1s' } },
        { at = '7s', grant = { lease = 7, ttl = '9s', answer = 'ok' } }]";
    let report = testbed::<Standby<CORRECT>>().replay(&Script::from_toml("x", file).unwrap());
    let trace = report.trace.to_string();
    assert_eq!(report.verdict(), Verdict::Clean, "{trace}");
    assert!(["1 P  role", "2 P  role"].iter().all(|it| trace.contains(it)), "{trace}");
    assert_eq!(trace.matches("power lost").count(), 2, "{trace}");
}

const BREAKS_INVARIANT: u8 = 0;
const DROPS_ATTACH: u8 = 1;
const DECLARES_NO_ATTACH: u8 = 2;

struct Flawed<const FLAW: u8>(Standby<CORRECT>);

impl<const FLAW: u8> Host for Flawed<FLAW> {
    fn guarantees() -> Guarantees {
        Standby::<CORRECT>::guarantees()
            .without_requests((FLAW == DECLARES_NO_ATTACH).then_some(RequestKind::Attach))
    }

    fn start(now: Instant, config: &Config, directory: &Path) -> Result<Self, HostError> {
        Standby::start(now, config, directory).map(Self)
    }

    fn turn(&mut self, now: Instant, mut calls: Vec<Call>) -> Result<(), HostError> {
        let attaches =
            calls.extract_if(.., |call| matches!(call.request, Request::Attach { .. })).count();
        assert!(attaches == 0 || FLAW != DECLARES_NO_ATTACH);
        self.0.turn(now, calls)
    }

    fn deadline(&self) -> Option<Instant> {
        self.0.deadline()
    }

    fn invariant(&self) -> Result<(), HostError> {
        if FLAW == BREAKS_INVARIANT { Err("a key outlives its lease".into()) } else { Ok(()) }
    }
}

#[test]
fn request_that_never_succeeds_is_named_unless_declared() {
    let failure = run::<Flawed<DROPS_ATTACH>>(100).unwrap_err().to_string();
    assert!(failure.starts_with("vacuous: the request Attach never succeeded"), "{failure}");
    run::<Flawed<DECLARES_NO_ATTACH>>(100).unwrap();
}
