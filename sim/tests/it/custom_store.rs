//! A custom store that loses its data.

use std::sync::Arc;

use lessor::backend::{Backend, BackendError, MemoryBackend, Stored};
use lessor::{StateAt, Transaction};
use lessor_sim::host::Testbed;
use lessor_sim::scenario::Script;

/// Accepts every commit, but loads no leases. The `Arc`'s count shows whether the store has been dropped.
#[derive(Default)]
struct Forgetful(MemoryBackend, #[expect(dead_code, reason = "it is counted")] Arc<()>);

impl Backend for Forgetful {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.0.load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.0.commit(transaction)
    }

    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        let mut state = self.0.whole_state()?;
        state.snapshot.leases.clear();
        Ok(state)
    }
}

#[test]
fn canary_wrong_read_before_restart() {
    let testbed = Testbed::new().backend("forgetful", |_| Ok(Forgetful::default()));
    let scenario = "schema = 1\nstore = \"forgetful\"\nduration = \"9s\"\n\
                    [[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"60s\" }\n";
    let scenario = Script::from_toml("forgetful.toml", scenario).expect("it is well-formed");
    let report = testbed.replay(&scenario);
    let [violation] = &report.violations[..] else { panic!("{:?}", report.violations) };
    assert_eq!(violation.id(), "S4");
    assert!(violation.message().contains("read back"), "{violation}");
}

/// With a leak, a campaign of thousands of seeds would run out of memory.
#[test]
fn run_leaks_nothing() {
    let count = Arc::new(());
    let counted = count.clone();
    let store = move |_| Ok(Forgetful(MemoryBackend::default(), counted.clone()));
    let testbed = Testbed::new().backend("counted", store);
    let scenario = "schema = 1\nstore = \"counted\"\nmembers = 3\nduration = \"9s\"\n\
                    [[step]]\nat = \"1s\"\nlookup = { lease = 7 }\n";
    let scenario = Script::from_toml("counted.toml", scenario).expect("it is well-formed");
    assert!(testbed.replay(&scenario).violations.is_empty());
    drop(testbed);
    assert_eq!(Arc::strong_count(&count), 1);
}

/// The seeds with a late commit are clean, and fail once their store no longer waits for it.
#[test]
fn canary_unfenced_store_fails_a_campaign() {
    let testbed = Testbed::new();
    let scenarios = (0..2_000).map(|seed| testbed.scenario(seed).to_toml());
    let late = Vec::from_iter(scenarios.filter(|text| text.contains("late-commit")).take(10));
    assert_eq!(late.len(), 10);
    let fails = |text: &str| {
        let scenario = Script::from_toml("late.toml", text).expect("it is well-formed");
        !testbed.replay(&scenario).violations.is_empty()
    };
    assert!(!late.iter().any(|text| fails(text)));
    let unfenced = |text: &&String| {
        fails(&text.replace("late-commit = {", "late-commit = { unfenced = true,"))
    };
    assert!(late.iter().filter(unfenced).count() >= 3);
}
