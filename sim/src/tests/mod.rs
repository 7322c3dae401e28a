//! Tests of several layers that need private items. Those in `tests/it` use only the public API and the command line.

use std::sync::Arc;
use std::time::Duration;

use crate::campaign::shrink::{Budget, Fails, shrink_failure, shrink_script};
use crate::host::Testbed;
use crate::scenario::Script;

mod bug_baselines;
mod custom_checker;
mod custom_coverage;
mod custom_fault;
mod failures;
mod guided;
mod host_limits;
mod liveness;
mod machine;
mod operations;
mod properties;
#[cfg(all(tokio_unstable, target_os = "linux"))]
mod randomness;
mod recipes;
mod recording;
mod shrink;
mod why;

fn generate(seed: u64) -> Script {
    Testbed::new().scenario(seed)
}

fn unlimited() -> Budget {
    Budget { time: Duration::MAX, jobs: Some(1), interrupted: Arc::default() }
}

/// Shrinks a scenario that fails with this fingerprint.
fn shrink(testbed: &Testbed, scenario: &Script, goal: &str) -> Script {
    shrink_failure(testbed, scenario, goal, false, &unlimited(), &|_| {}).scenario
}

fn shrink_by(scenario: &Script, fails: Fails<'_>) -> Script {
    shrink_script(scenario, &unlimited(), fails, &|_| {}).scenario
}

/// Nothing observable may depend on the index's hash key, which a real host picks at random.
#[test]
fn hash_key_does_not_affect_trace() {
    let text = include_str!("../../../scenarios/promote-spreads-pileup.toml");
    let mut scenario = Script::from_toml("pileup", text).unwrap().drawn();
    let hash = |scenario: &Script| Testbed::new().replay(scenario).trace.hash();
    let first = hash(&scenario);
    scenario.config.all.hash_key = Some(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
    assert!(scenario.ranges.is_none(), "a draw would discard the key");
    assert_eq!(hash(&scenario), first);
}
