//! Finding the moment that decided a failure, with a store that loses its data when it is reopened.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use crate::campaign::why::{measure, steepest};
use crate::host::{Fork, Options, Testbed};
use crate::record::trace::Trace;
use crate::scenario::Script;
use crate::tests::generate;
use lessor::backend::MemoryBackend;

#[test]
fn deciding_moment_is_deterministic() {
    let testbed = Testbed::new().backend("forgetful", |_| Ok(MemoryBackend::default()));
    let text = "schema = 1\nstore = \"forgetful\"\nduration = \"30s\"\n\
        [[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"20s\" }\n\
        [[step]]\nat = \"2s\"\nlookup = { lease = 7 }\n\
        [[step]]\nat = \"3s\"\nkill = { member = 1 }\n\
        [[step]]\nat = \"4s\"\nrestart = { member = 1 }\n";
    let scenario = Script::from_toml("tale.toml", text).expect("it is well-formed");
    let first = testbed.replay(&scenario);
    let interrupted = Arc::new(AtomicBool::new(false));
    let look = || measure(&testbed, &scenario, &first, None, &interrupted, || {}).moments;
    let moments = look();
    let (before, after) = steepest(&moments).expect("a deciding moment");
    let kill = Duration::from_secs(3);
    assert!(before.at < kill && after.at == kill, "{before:?} {after:?}");
    assert!(before.share() < 50 && after.share() == 100, "{before:?} {after:?}");
    assert_eq!(moments, look());
}

#[test]
fn continuation_diverges_at_fork() {
    let testbed = Testbed::new();
    let scenario = generate(5);
    let at = scenario.duration / 2;
    let fork = |seed| {
        let options =
            Options { fork: Some(Fork { at, seed, skips_harm: false }), ..Options::default() };
        testbed.replay_with(&scenario, &options).trace
    };
    let run = testbed.replay(&scenario).trace;
    let one = fork(1);
    let other = fork(2);
    let before = |trace: &Trace| -> Vec<String> {
        let lines = trace.lines().iter().filter(|line| line.at <= at);
        lines.map(ToString::to_string).collect()
    };
    assert!(before(&run).len() > 50);
    assert_eq!(before(&run), before(&one));
    assert_eq!(before(&one), before(&other));
    assert_ne!(one.hash(), other.hash());
    assert_eq!(one.hash(), fork(1).hash(), "a future is determined");
}

#[test]
fn cancelled_moment_is_not_reported() {
    let text =
        "schema = 1\nstore = \"memory\"\nduration = \"2s\"\n[[expect]]\nat = \"1s\"\nleases = 9\n";
    let scenario = Script::from_toml("tale.toml", text).expect("it is well-formed");
    let cancel = Arc::new(AtomicBool::new(false));
    let replays = Arc::new(AtomicU32::new(0));
    let flag = cancel.clone();
    let opened = replays.clone();
    let testbed = Testbed::new().backend("memory", move |_| {
        flag.store(opened.fetch_add(1, Ordering::Relaxed) > 0, Ordering::Relaxed);
        Ok(MemoryBackend::default())
    });
    let first = testbed.replay(&scenario);
    assert_eq!(measure(&testbed, &scenario, &first, Some(1), &cancel, || {}).moments, []);
    assert_eq!(replays.load(Ordering::Relaxed), 2);
}
