//! Shrinking and mutation: cancellation, the first cut, and results that load and reproduce.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use super::{shrink, unlimited};
use crate::campaign::guided::Corpus;
use crate::campaign::shrink::{shrink_failure, shrink_script};
use crate::host::{Host, HostError, Options, Seat, Testbed};
use crate::scenario::{Fault, Script};

fn generated(seed: u64, log: &str) -> Script {
    Testbed::new().with_log(log).unwrap().scenario(seed)
}

fn reload(scenario: &Script) -> Script {
    let text = scenario.to_toml();
    let loaded = Script::from_toml(format!("{}.toml", scenario.name), &text);
    loaded.unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// A search can be stopped at any time, so each intermediate result must load as well.
#[test]
fn shrunk_scenarios_load_and_reproduce() {
    let faults = |scenario: &Script| -> Vec<_> {
        scenario.steps.iter().filter_map(|step| step.action.fault()).map(Fault::kind).collect()
    };
    let testbed = Testbed::new();
    let seeds = ["modelled", "raft", "local"]
        .into_iter()
        .flat_map(|log| (0..2).map(move |seed| (seed, log)));
    for (seed, log) in seeds.chain([(88_456_000_489, "raft")]) {
        let scenario = generated(seed, log);
        for needed in std::collections::BTreeSet::from_iter(faults(&scenario)) {
            let fails = |candidate: &Script, _: &_| faults(candidate).contains(&needed);
            let check = |best: &Script| assert_eq!(reload(best), *best, "seed {seed} on {log}");
            let short = shrink_script(&scenario, &unlimited(), &fails, &check).scenario;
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
            corpus.add(&scenario, &Testbed::new().replay_with(&scenario, &options));
        }
        let mutated: Vec<_> = (0..80).filter_map(|seed| corpus.mutate(seed)).collect();
        assert!(mutated.len() > 40, "{log}: {}", mutated.len());
        for scenario in mutated {
            assert_eq!(reload(&scenario), scenario);
        }
    }
}

#[test]
fn description_with_control_characters_loads() {
    let scenario = Script { story: "key a\0b".to_owned(), ..generated(0, "modelled") };
    assert_eq!(reload(&scenario).story, "key a\u{fffd}b");
}

#[test]
fn first_step_truncates_after_failure() {
    let text = "schema = 1\nduration = \"1h\"\n\
        [[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"9s\" }\n\
        [[expect]]\nat = \"2s\"\nleases = 0\n\
        [[step]]\nat = \"50s\"\nkill = { member = 1 }\n\
        [[expect]]\nat = \"40s\"\nleases = 0\n";
    let scenario = Script::from_toml("late.toml", text).unwrap();
    let changes = RefCell::new(Vec::new());
    let note = |best: &Script| changes.borrow_mut().push((best.steps.len(), best.duration));
    shrink_failure(&Testbed::new(), &scenario, "expectation", false, &unlimited(), &note);
    assert_eq!(changes.borrow()[0], (1, Duration::from_secs(3)));
}

/// A renew that is sent before the first election, or just before the end, gets another wrong answer.
#[test]
fn unmet_expectation_keeps_its_result() {
    let text = "schema = 1\nmembers = 3\nduration = \"10s\"\n\
        [[step]]\nat = \"1s\"\npromote = { member = 2 }\n\
        [[step]]\nat = \"3s\"\nrenew = { lease = 1, answer = \"ok\" }\n";
    let scenario = Script::from_toml("renew.toml", text).unwrap();
    let testbed = Testbed::new();
    let short = shrink(&testbed, &scenario, "expectation");
    assert_eq!(short.steps.len(), 1);
    let words = &testbed.replay(&short).unmet[0].words;
    assert!(words.contains("was answered not-found"), "{words}");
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
        Script::from_toml("busy.toml", "schema = 1\nhost = \"busy\"\nduration = \"1h\"").unwrap();
    let options = Options { give_up: Some(host.cancel.clone()), ..Options::default() };
    let _ = Testbed::new().host("busy", host.clone()).replay_with(&scenario, &options);
    assert_eq!(host.polls.load(Ordering::Relaxed), 100);
}

#[test]
fn candidate_that_hangs_is_rejected() {
    let opens = Arc::new(AtomicU32::new(0));
    let counted = opens.clone();
    let testbed = Testbed::new().backend("forgetful", move |_| {
        // The original runs twice, and each run opens its store twice. So this is in a candidate.
        if counted.fetch_add(1, Ordering::Relaxed) == 4 {
            let (_sender, never) = std::sync::mpsc::channel::<()>();
            never.recv().unwrap_err();
        }
        Ok(lessor::backend::MemoryBackend::default())
    });
    let text = "schema = 8\nstore = 'forgetful'\nduration = '9s'\nstep = [{ at = '1s', grant = { ttl = '20s' } },
        { at = '2s', leases = { limit = 1 } }, { at = '3s', kill = { member = 1, for = '1s' } }]";
    let scenario = Script::from_toml("x", text).unwrap();
    let goal = crate::campaign::fingerprint(&testbed.replay(&scenario));
    let short = shrink(&testbed, &scenario, &goal);
    assert!(short.steps.len() < 3 && opens.load(Ordering::Relaxed) > 5, "{}", short.to_toml());
}
