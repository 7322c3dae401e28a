//! The built-in clients' operations in scenarios, traces and the shrinker, and decoded Raft messages.

use std::sync::Arc;

use super::shrink_by;
use crate::host::{Options, Testbed};
use crate::record::report::{Report, Verdict};
use crate::record::trace::Focus;
use crate::scenario::{ScenarioError, Script};

/// Steps are given by their time and the parameters of their `inject`.
fn scenario(head: &str, steps: &[(&str, &str)]) -> Script {
    parse(head, steps).unwrap_or_else(|error| panic!("{error}"))
}

fn parse(head: &str, steps: &[(&str, &str)]) -> Result<Script, ScenarioError> {
    let step = |(at, fault): &(&str, &str)| {
        format!("[[step]]\nat = '{at}'\ninject = {{ member = 1, {fault} }}\n")
    };
    let steps: String = steps.iter().map(step).collect();
    let text = format!("schema = 2\n{head}\n{steps}");
    Script::from_toml("recipes.toml", &text)
}

/// Asserts that the trace has these lines in this order. Each entry lists the parts of one line.
#[track_caller]
fn assert_shows(report: &Report, expected: &[&[&str]]) {
    assert_eq!(report.verdict(), Verdict::Clean, "{:?}", report.violations);
    let mut lines = report.trace.lines().iter();
    for parts in expected {
        let is_shown = lines.any(|line| parts.iter().all(|part| line.words.contains(part)));
        assert!(is_shown, "{parts:?} is missing from\n{}", report.trace);
    }
}

#[test]
fn trace_shows_operations() {
    let steps = [
        ("1s", "fault = 'recipe', op = 'lock', hold = '2s'"),
        ("2s", "fault = 'recipe', client = 'app-2', op = 'lock', cancel_at = 9"),
        ("2.5s", "fault = 'recipe', client = 'app-3', op = 'try-lock'"),
        ("4s", "fault = 'recipe', op = 'campaign', name = 'e', observe = true, release = 'evict'"),
        ("6s", "fault = 'recipe', op = 'leader', name_bytes = 1025"),
    ];
    assert_shows(
        &Testbed::new().replay(&scenario("duration = '7s'", &steps)),
        &[
            &["app-1: acquires x with token", "(lease "],
            &["app-2: lock \"x\" (lease ", "cancelled"],
            &["app-3: try_lock \"x\"", "refused"],
            &["app-1: unlock \"x\"", "done"],
            &["app-1: observe election \"e\"", "leader \"app-1\""],
            &["app-1: await the loss of election \"e\"", "item was removed"],
            &["app-1: read the leader", "the limit is 1024"],
        ],
    );
}

#[test]
fn stopped_handle_ends_every_call() {
    let steps = [
        ("1s", "fault = 'recipe', op = 'lock', hold = '1h'"),
        ("1s", "fault = 'recipe', op = 'watch', hold = '1h'"),
        ("1s", "fault = 'recipe', op = 'observe', hold = '1h'"),
        ("2s", "fault = 'recipe', op = 'stop'"),
    ];
    let report = Testbed::new().replay(&scenario("duration = '4s'", &steps));
    for call in ["app-1: lock", "app-1: watch", "app-1: observe"] {
        assert_shows(&report, &[&[call, "stopped"], &["app-1: fails"], &["app-1: starts"]]);
    }
}

#[test]
fn stall_holds_up_one_task() {
    let steps = [
        ("1s", "fault = 'recipe', op = 'open', ttl = '3s'"),
        ("2.5s", "fault = 'client', action = 'stall', on = 'await', skip = 1, lasts = '5s'"),
        ("2.5s", "fault = 'recipe', op = 'lock', name = 'slow'"),
        ("3.5s", "fault = 'recipe', op = 'lock', name = 'fast'"),
    ];
    assert_shows(
        &Testbed::new().replay(&scenario("duration = '9s'", &steps)),
        &[&["one task stalled"], &["acquires fast"], &["acquires slow"]],
    );
}

#[test]
fn unknown_client_is_rejected() {
    let steps = [("1s", "fault = 'recipe', op = 'lock', client = 'app-4'")];
    let error = parse("duration = '2s'", &steps).unwrap_err();
    assert!(error.to_string().contains("app-1, app-2, app-3"), "{error}");
}

#[test]
fn bare_recipes_step_shrinks_to_one_operation() {
    let drawn = scenario("members = 1\nduration = '4s'", &[("0s", "fault = 'recipes'")]);
    let acquires = |candidate: &Script, _: &_| {
        let testbed = Testbed::new();
        // Other seeds only cost time here.
        candidate.seed == drawn.seed
            && testbed.validate(candidate).is_ok()
            && testbed.replay(candidate).trace.to_string().contains(": acquires ")
    };
    assert!(acquires(&drawn, &Arc::default()));
    let shrunk = shrink_by(&drawn, &acquires);
    let [step] = &shrunk.steps[..] else { panic!("{}", shrunk.to_toml()) };
    let text = step.action_in_words();
    // Without a `hold` or a `release`, a lock would be held until the end.
    assert!(text.starts_with("recipe = ") && text.matches(" = ").count() == 3, "{text}");
}

#[test]
fn raft_messages_are_decoded_without_changing_the_hash() {
    let head = "members = 3\nduration = '6s'\nforwards = true\n[log]\nname = 'raft'";
    let lock = |client| format!("fault = 'recipe', op = 'lock', client = 'app-{client}'");
    let locks = [1, 2, 3].map(lock);
    for (transport, fault) in [
        // The throttle is so slow that frames arrive in parts.
        ("streams", "fault = 'throttle', bytes_per_second = 1500"),
        ("datagrams", "fault = 'tune', max_log_bytes = 1000000, keep = 100, datagrams = true"),
    ] {
        let steps = [("0s", fault), ("3s", &locks[0]), ("3s", &locks[1]), ("3s", &locks[2])];
        let scenario = scenario(head, &steps);
        let focus = Focus { all: true, ..Focus::default() };
        let shown = Testbed::new().replay_with(&scenario, &Options { focus, ..Options::default() });
        assert_eq!(shown.trace.hash(), Testbed::new().replay(&scenario).trace.hash());
        assert!(!shown.trace.to_string().contains("malformed"), "{}", shown.trace);
        assert_shows(
            &shown,
            &[
                &["MsgRequestVote term 2, last entry #1 of term 1"],
                &["MsgAppend term ", "commit #", "grant lease"],
                &["MsgAppendResponse term ", "has #"],
            ],
        );
        if transport == "streams" {
            assert_shows(&shown, &[&["handshake for Raft messages"], &["handshake accepted"]]);
            assert_shows(
                &shown,
                &[&["RPC ", "grant a lease"], &["reply to RPC ", "granted lease"]],
            );
            assert_shows(&shown, &[&["bytes of a frame"]]);
        }
    }
}
