//! When liveness is checked, and how a run says that it was not.

use std::time::Duration;

use lessor_sim::host::Testbed;
use lessor_sim::record::report::{Report, Verdict};
use lessor_sim::scenario::Script;

fn replay(settings: &str, steps: &[(&str, &str)]) -> Report {
    let steps = steps.iter().map(|(at, what)| format!("[[step]]\nat = '{at}'\n{what}\n"));
    let text = format!("schema = 2\nmay_miss = true\n{settings}\n{}", steps.collect::<String>());
    let report = Testbed::new().replay(&Script::from_toml("x.toml", &text).expect("it is valid"));
    assert_eq!(report.verdict(), Verdict::Clean, "{:?}", report.violations);
    report
}

fn audit_lines(report: &Report) -> Vec<&str> {
    let lines = report.trace.lines().iter().filter(|line| line.kind == "audit");
    lines.map(|line| line.words.as_str()).collect()
}

const THREE: &str = "members = 3\nduration = '10s'\nending.at = '5s'";

#[test]
fn audit_ends_once_nothing_is_pending() {
    for log in ["modelled", "raft"] {
        let report = replay(&format!("{THREE}\nlog.name = '{log}'"), &[]);
        assert_eq!(audit_lines(&report), ["begins at members 1, 2, 3", "nothing is pending"]);
        assert!(report.is_liveness_checked() && report.virtual_time < Duration::from_secs(15));
        // Five requests through each member, the lease that is left to expire, and the read-back.
        assert_eq!(report.acknowledged, 3 * 5 + 1 + 4);
    }
}

#[test]
fn later_fault_postpones_the_audit() {
    let hang = ("9.9s", "slow-disk = { member = 2, by = '200s', for = '1s' }");
    let report = replay(
        THREE,
        &[hang, ("9.9s", "grant = { ttl = '1s' }"), ("10s", "elect = { member = 3 }")],
    );
    assert!(report.is_liveness_checked() && report.virtual_time > Duration::from_secs(200));
}

#[test]
fn audit_leaves_out_the_minority() {
    let report = replay(&format!("{THREE}\nending.core = [2, 3]"), &[]);
    assert_eq!(audit_lines(&report), ["begins at members 2, 3", "nothing is pending"]);
}

#[test]
fn lost_majority_is_reported_as_unchecked() {
    let settings = "members = 2\nduration = '10s'\nending.at = '9s'\nlog.name = 'raft'";
    let report = replay(settings, &[("6s", "leave = { member = 2, loses_disk = true }")]);
    assert_eq!(audit_lines(&report), ["liveness not checked: no majority is left"]);
    assert!(!report.is_liveness_checked());
}

#[test]
fn run_without_an_ending_needs_a_long_healthy_end() {
    for (secs, is_checked) in [(10, false), (100, true)] {
        let report = replay(&format!("duration = '{secs}s'"), &[]);
        assert_eq!(report.virtual_time, Duration::from_secs(secs));
        assert_eq!(report.is_liveness_checked(), is_checked);
    }
}
