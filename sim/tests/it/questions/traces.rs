//! A trace shows each event at its true time, and calls it what it is.

use std::collections::BTreeMap;

use lessor_sim::host::{Options, Testbed};
use lessor_sim::record::trace::{Focus, Line};
use lessor_sim::scenario::Script;

use super::{Directory, clean, line, shipped, short};

const CRASH: &str = "step = [{ at = '1s', grant = { lease = 7, ttl = '10s' } },\n\
    { at = '3s', crash = { member = 'leader', for = '1s' } }]";

fn is_fsync(line: &Line) -> bool {
    line.kind == "disk" && line.words.contains("fsync")
}

#[test]
fn times_never_fall_and_grants_follow_an_fsync() {
    let testbed = Testbed::new().with_log("raft").unwrap();
    let focus = Focus { kinds: ["disk".to_owned()].into(), ..Focus::default() };
    let mut grants = 0;
    for seed in 0..24 {
        let options = Options { focus: focus.clone(), ..Options::default() };
        let report = testbed.replay_with(&testbed.scenario(seed), &options);
        let lines = report.trace.lines();
        assert!(lines.is_sorted_by_key(|line| line.at), "seed {seed}");
        // The journal store has no disk lines.
        let mut fsyncs = 0;
        let mut sent = BTreeMap::new();
        for line in lines.iter().filter(|_| lines.iter().any(is_fsync)) {
            fsyncs += usize::from(is_fsync(line));
            if line.kind != "request" || !line.words.starts_with("grant lease") {
                continue;
            }
            match line.words.split_once(": granted") {
                Some((request, _)) => {
                    assert!(sent[request] < fsyncs, "seed {seed}: {line}");
                    grants += 1;
                }
                None => {
                    let request = line.words.split(" [").next().unwrap();
                    sent.entry(request).or_insert(fsyncs);
                }
            }
        }
    }
    assert!(grants > 10, "{grants}");
}

#[test]
fn quorum_fsyncs_before_the_response() {
    let here = Directory::with(&[("a.toml", &short(CRASH))]);
    let output = here.sim("replay a.toml --kind request --kind disk", 0);
    let (_, sent) = output.split_once("grant lease 7").expect(&output);
    let (in_flight, _) = sent.split_once(": granted").expect(&output);
    assert!(in_flight.matches("fsync").count() >= 2, "{output}");
}

#[test]
fn deferred_commit_says_so_and_no_ops_are_hidden() {
    let report = clean(&short(CRASH), 0);
    assert_eq!(line(&report, "put lease 7").kind, "defer");
    line(&report, "flushes");
    let here = Directory::with(&[("a.toml", &short(CRASH))]);
    assert!(!here.sim("replay a.toml", 0).contains("no-op"));
    assert!(here.sim("replay a.toml --all", 0).contains("no-op"));
}

#[test]
fn crash_hits_during_the_commit() {
    let report = clean(
        &short(
            "step = [{ crash = { member = 'leader', when = 'during-commit', for = '1s' } },\n\
             { at = '+0s', grant = { lease = 7, ttl = '10s' } }]",
        ),
        0,
    );
    let crash = line(&report, "power lost");
    let commit = line(&report, "flushes what it has deferred up to #6");
    assert_eq!((crash.at.as_millis(), crash.member), (commit.at.as_millis(), commit.member));
}

#[test]
fn split_vote_is_shown() {
    let has_split = |text: &str| {
        let report = Testbed::new().replay(&Script::from_toml("x", text).unwrap());
        report.trace.lines().iter().any(|it| it.words.starts_with("split vote in term"))
    };
    assert!(has_split(&shipped("found/split-vote-after-slow-saves")));
    assert!(!has_split(&short(CRASH)));
}
