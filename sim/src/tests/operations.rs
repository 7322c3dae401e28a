//! Settings, clients' operations, operators' actions and faults, in files, traces and the shrinker.

use std::sync::Arc;

use super::shrink_by;
use crate::host::{Options, Testbed};
use crate::record::report::Verdict;
use crate::scenario::Script;

const RAFT: &str = "schema = 3\nmembers = 3\nduration = '14s'\nlog.name = 'raft'\n";

fn parse(text: &str) -> Script {
    Script::from_toml("x.toml", text).unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn trace_has_sentences() {
    let report =
        Testbed::new().replay(&parse(include_str!("../../tests/fixtures/scenario-3.toml")));
    let lines = report.trace.lines();
    assert!(lines[0].words.ends_with("the store \"redb\"; the store commits after the log"));
    for line in [
        ("setup", "trigger from 6s, on commit at member 1: kill, restart after 1s"),
        ("fault", "its connections carry 8000 bytes/s, for 3s"),
        ("admin", "an operator rehearses a rebuild from its backup"),
    ] {
        assert!(lines.iter().any(|it| (it.kind, &*it.words) == line), "{line:?}\n{}", report.trace);
    }
    assert!(lines.iter().all(|line| !line.words.contains(" = ")), "{}", report.trace);
}

#[test]
fn shrinking_keeps_settings() {
    // Seed 1 implies deferred commits, and seed 2 does not.
    let original = parse(&format!("seed = 1\n{RAFT}"));
    let fails = |it: &Script, _: &_| it.seed == 2 && it.to_toml().contains("defers_commits = true");
    let shrunk = shrink_by(&original, &fails);
    assert!(fails(&parse(&shrunk.to_toml()), &Arc::default()), "{}", shrunk.to_toml());
}

#[test]
fn client_fault_excuses_no_member() {
    let pause = |at| {
        format!(
            "[[step]]\nat = '{at}s'\nclient = {{ action = 'pause', client = 'app-1', lasts = '1s' }}\n"
        )
    };
    let checks = |steps: String| {
        let open = "[[step]]\nat = '0s'\nrecipe = { op = 'open' }\n";
        let report = Testbed::new().replay(&parse(&format!("{RAFT}{open}{steps}")));
        report.judged.by_id().find(|(id, _)| *id == "L13").unwrap().1
    };
    let calm = checks(String::new());
    let paused = checks((1..14).step_by(2).map(pause).collect());
    assert!(
        calm > 0 && 2 * paused > calm,
        "{calm} checks without the pauses, and {paused} with them"
    );
}

#[test]
fn hung_flush_counts_from_next_write() {
    // The flush follows the grant after 100 ms.
    let hang = "schema = 6\nmembers = 3\nduration = '18s'\nstore = 'redb'\nlog.name = 'raft'\n\
                times_from = 'first-primary'\ndeployment = { defers_commits = true, election_ticks = 3 }\n\
                [[step]]\nat = '6s'\ngrant = { lease = 1, ttl = '60s', answer = 'ok' }\n\
                [[step]]\nat = '6050ms'\nslow-disk = { member = 'leader', by = '18s', for = '1s' }\n\
                [[step]]\nat = '12s'\nrenew = { lease = 1, answer = 'ok' }\n";
    let checks = |steps: &str| {
        let script = Script::from_toml("x.toml", &format!("{hang}{steps}")).unwrap();
        let report = Testbed::new().replay(&script);
        assert_eq!(report.verdict(), Verdict::Clean, "{:?}", Vec::from_iter(report.findings()));
        report.judged.by_id().find(|(id, _)| *id == "L13").unwrap().1
    };
    let idle = checks("");
    let written = checks("[[step]]\nat = '7s'\ngrant = { lease = 2, ttl = '60s' }\n");
    assert!(written > idle + 10, "{idle} checks without the write, and {written} with it");
}

#[test]
fn unfired_crash_is_vacuous() {
    let crash = "[[step]]\nat = '2s'\ncrash = { member = 1, when = 'before-propose' }";
    let head = "schema = 3\nduration = '5s'\nending.at = '4s'\n[[step]]\nat = '1s'\ngrant = { ttl = '1h' }\n";
    let verdict = |text: &str| Testbed::new().replay(&parse(text)).verdict();
    assert_eq!(verdict(head), Verdict::Clean);
    assert_eq!(verdict(&format!("{head}{crash}")), Verdict::Vacuous);
}

#[test]
fn invalid_operations() {
    for (step, expected) in [
        ("client = { action = 'cut-off', from = 4, lasts = '1s' }", "there is no member 4"),
        ("reset = {}", "`member`"),
        ("reset = { member = 4 }", "there is no member 4"),
        ("reset = { member = 1, often = true }", "often"),
        ("recipe = { member = 1, op = 'lock' }", "takes no `member`"),
        ("descriptors = { member = 1, limit = 5 }", "the members need 24"),
    ] {
        let error = Script::from_toml("x.toml", &format!("{RAFT}[[step]]\nat = '1s'\n{step}"))
            .unwrap_err()
            .to_string();
        assert!(error.starts_with("x.toml:7:") && error.contains(expected), "{error}");
    }
}

#[test]
fn knob_changes_the_run() {
    let grant = "[[step]]\nat = '5s'\ngrant = { lease = 7, ttl = '2s' }";
    let journal_writes = |knobs: &str| {
        let scenario = parse(&format!("{RAFT}deployment.knobs = {{ {knobs} }}\n{grant}"));
        assert_eq!(parse(&scenario.to_toml()), scenario);
        let mut options = Options::default();
        options.focus.all = true;
        let report = Testbed::new().replay_with(&scenario, &options);
        let late = report.trace.lines().iter().filter(|line| line.at.as_secs() >= 5);
        late.filter(|line| line.words.starts_with("journal: ")).count()
    };
    assert!(journal_writes("") > 0);
    assert_eq!(journal_writes("MAX_RECORD_BYTES = 1"), 0);
}

#[test]
fn invalid_knobs() {
    for (knob, hint) in [("CALL_BATCH = 0", "use 1 to 256"), ("BATCH = 1", "CALL_BATCH, ")] {
        let scenario = parse(&format!("{RAFT}deployment.knobs.{knob}"));
        let error = Testbed::new().validate(&scenario).unwrap_err().to_string();
        assert!(error.contains(hint), "{error}");
    }
}
