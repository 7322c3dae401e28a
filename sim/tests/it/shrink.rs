//! Shrinking and mutation: cancellation, the first cut, and results that load and reproduce.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use lessor_sim::campaign::guided::Corpus;
use lessor_sim::campaign::shrink::{Budget, shrink, shrink_by};
use lessor_sim::host::{Host, HostError, Options, Seat, Testbed};
use lessor_sim::scenario::{Action, Fault, Scenario};

fn unlimited() -> Budget {
    Budget { time: Duration::MAX, jobs: Some(1), interrupted: Arc::default() }
}

fn generated(seed: u64, log: &str) -> Scenario {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_lessor-sim"));
    let output =
        command.args(["replay", &seed.to_string(), "--scenario", "--log", log]).output().unwrap();
    Scenario::parse("generated.toml", str::from_utf8(&output.stdout).unwrap()).unwrap()
}

fn reload(scenario: &Scenario) -> Scenario {
    let text = scenario.to_toml();
    let loaded = Scenario::parse(format!("{}.toml", scenario.name), &text);
    loaded.unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// A search can be stopped at any time, so each intermediate result must load as well.
#[test]
fn shrunk_scenarios_load_and_reproduce() {
    let faults = |scenario: &Scenario| -> Vec<_> {
        let kinds = scenario.steps.iter().filter_map(|step| match &step.action {
            Action::Fault(fault) => Some(Fault::kind(fault)),
            Action::Ask { .. } => None,
        });
        kinds.collect()
    };
    let testbed = Testbed::new();
    let seeds = ["modelled", "raft", "local"]
        .into_iter()
        .flat_map(|log| (0..2).map(move |seed| (seed, log)));
    for (seed, log) in seeds.chain([(88_456_000_489, "raft")]) {
        let scenario = generated(seed, log);
        for needed in std::collections::BTreeSet::from_iter(faults(&scenario)) {
            let fails = |candidate: &Scenario, _: &_| faults(candidate).contains(&needed);
            let check = |best: &Scenario| assert_eq!(reload(best), *best, "seed {seed} on {log}");
            let short = shrink_by(&scenario, &unlimited(), fails, check).scenario;
            assert_eq!(short.steps.len(), 1, "seed {seed} on {log}: {needed:?}");
            assert_eq!(
                testbed.replay(&reload(&short)).trace.hash(),
                testbed.replay(&short).trace.hash()
            );
        }
    }
}

#[test]
fn mutated_scenarios_load() {
    for log in ["modelled", "raft", "local"] {
        let mut corpus = Corpus::default();
        for scenario in (0..6).map(|seed| generated(seed, log)) {
            let options = Options { until: Some(Duration::from_secs(5)), ..Options::default() };
            corpus.learn(&scenario, &Testbed::new().replay_with(&scenario, &options));
        }
        let mutated: Vec<_> = (0..80).filter_map(|seed| corpus.mutated(seed)).collect();
        assert!(mutated.len() > 40, "{log}: {}", mutated.len());
        for scenario in mutated {
            assert_eq!(reload(&scenario), scenario);
        }
    }
}

#[test]
fn story_with_control_characters_loads() {
    let scenario = Scenario { story: "key a\0b".to_owned(), ..generated(0, "modelled") };
    assert_eq!(reload(&scenario).story, "key a\u{fffd}b");
}

#[test]
fn first_step_truncates_after_failure() {
    let text = "schema = 1\nduration = \"1h\"\n\
        [[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"9s\" }\n\
        [[expect]]\nat = \"2s\"\nleases = 0\n\
        [[step]]\nat = \"50s\"\nkill = { member = 1 }\n\
        [[expect]]\nat = \"40s\"\nleases = 0\n";
    let scenario = Scenario::parse("late.toml", text).unwrap();
    let changes = RefCell::new(Vec::new());
    let note = |best: &Scenario| changes.borrow_mut().push((best.steps.len(), best.duration));
    shrink(&Testbed::new(), &scenario, "expectation", &unlimited(), note);
    assert_eq!(changes.borrow()[0], (1, Duration::from_secs(3)));
}

/// A renew that is sent before the first election, or just before the end, gets another wrong answer.
#[test]
fn unmet_expectation_keeps_its_result() {
    let text = "schema = 1\nmembers = 3\nduration = \"10s\"\n\
        [[step]]\nat = \"1s\"\npromote = { member = 2 }\n\
        [[step]]\nat = \"3s\"\nrenew = { lease = 1, answer = \"ok\" }\n";
    let scenario = Scenario::parse("renew.toml", text).unwrap();
    let testbed = Testbed::new();
    let short = shrink(&testbed, &scenario, "expectation", &unlimited(), |_| {}).scenario;
    assert_eq!(short.steps.len(), 1);
    let words = &testbed.replay(&short).unmet[0].words;
    assert!(words.contains("was answered not-found"), "{words}");
}

/// Returns what `shrink` prints about a file that misses an expectation.
fn shrunk(body: &str) -> String {
    let text = format!("schema = 8\nduration = '9s'\n{body}");
    crate::file_campaign::Directory::with(&[("a.toml", &text)])
        .sim("shrink a.toml -o b.toml --time 1h", 1)
}

#[test]
fn missed_holder_keeps_its_clients() {
    let printed = shrunk(
        "step = [{ at = '1s', recipe = { client = 'app-1', op = 'lock', hold = '1h' } },\n\
         { at = '2s', recipe = { client = 'app-2', op = 'lock', hold = '1h' } },\n\
         { at = '2s', recipe = { client = 'app-3', op = 'lock', name = 'y' } },\n\
         { at = '3s', client = { client = 'app-1', action = 'kill', lasts = '1h' } }]\n\
         expect = [{ at = '4s', lock = 'x', holder = 'app-2' }]",
    );
    assert!(printed.contains("4 steps → 3 steps"), "{printed}");
    assert_eq!(printed.matches("hold = \"1h\"").count(), 2, "{printed}");
}

#[test]
fn result_has_answers_and_keeps_clear_of_start_up() {
    let printed = shrunk(
        "step = [{ at = '3s', grant = { lease = 7, ttl = '9s' } },\n\
         { at = '5s', revoke = { lease = 7, answer = 'not-found' } }]",
    );
    assert!(!printed.contains("at = \"0s") && !printed.contains("ms\"\ngrant"), "{printed}");
    assert_eq!(printed.matches("answer = \"ok\"").count(), 1, "{printed}");
    assert!(printed.contains("fails on 20 of 20 other seeds\n"), "{printed}");
}

/// Stays runnable, and cancels the replay on its 100th poll.
#[derive(Clone, Default)]
struct BusyHost {
    polls: Arc<AtomicU32>,
    cancel: Arc<AtomicBool>,
}

impl Host for BusyHost {
    fn run(&self, _: Seat) -> impl Future<Output = Result<(), HostError>> {
        std::future::poll_fn(|cx| {
            let polls = self.polls.fetch_add(1, Ordering::Relaxed) + 1;
            self.cancel.store(polls >= 100, Ordering::Relaxed);
            if polls < 10_000 {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
    }
}

#[test]
fn cancellation_stops_busy_host() {
    let host = BusyHost::default();
    let scenario =
        Scenario::parse("busy.toml", "schema = 1\nhost = \"busy\"\nduration = \"1h\"").unwrap();
    let options = Options { give_up: Some(host.cancel.clone()), ..Options::default() };
    let _ = Testbed::new().host("busy", host.clone()).replay_with(&scenario, &options);
    assert_eq!(host.polls.load(Ordering::Relaxed), 100);
}
