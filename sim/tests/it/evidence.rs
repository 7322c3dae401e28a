//! What the report of a failure shows, and how it leads to a debugger.

use crate::cli_usability::{command, file, printed, sim};

/// A lease of 10 s on three members, with these steps, which is expected to be gone at 39 s.
fn scenario(settings: &str, steps: &[(&str, &str)]) -> String {
    let steps = [("1s", "grant = { lease = 7, ttl = '10s' }")].iter().chain(steps);
    let steps: String =
        steps.map(|(at, step)| format!("[[step]]\nat = '{at}'\n{step}\n")).collect();
    let expect = "[[expect]]\nat = '39s'\nlease = 7\npresent = false\n";
    format!("schema = 4\nmembers = 3\nduration = '40s'\n{settings}\n{steps}{expect}")
}

pub(crate) fn demoted() -> String {
    scenario("", &[("4s", "demote = { member = 1 }"), ("35s", "promote = { member = 1 }")])
}

/// The lines of evidence that a command prints for a failing scenario.
fn evidence(verb: &str, scenario: &str) -> Vec<String> {
    let (_directory, path) = file("failing.toml", scenario);
    let (code, text, errors) = sim(&[verb, &path]);
    assert_eq!(code, 1, "{text}{errors}");
    text.lines().filter_map(|line| line.strip_prefix("  | ")).map(str::to_owned).collect()
}

fn has(lines: &[String], part: &str) -> bool {
    lines.iter().any(|line| line.contains(part))
}

#[test]
fn demotion_explains_a_lasting_lease() {
    let lines = evidence("run", &demoted());
    for part in ["demote: done", "demoted", "promoted, 1 lease", "lease 7 has 11s left (promote)"] {
        assert!(has(&lines, part), "{part}: {lines:#?}");
    }
    assert!(!has(&lines, "F  apply") && !has(&lines, "commit"), "{lines:#?}");
}

#[test]
fn missed_count_shows_an_expired_lease() {
    let scenario = "schema = 6\nduration = '20s'\nexpect = [{ at = '19s', leases = 1 }]\n\
        step = [{ at = '1s', grant = { lease = 7, ttl = '5s' } }, { at = '3s', renew = { lease = 7 } }]";
    let lines = evidence("run", scenario);
    assert!(has(&lines, "renew lease 7") && has(&lines, "lease 7 has 5s left"), "{lines:#?}");
}

#[test]
fn missing_leader_is_named_with_its_reason() {
    let crashes = [("4s", "crash = { member = 1 }"), ("4s", "crash = { member = 2 }")];
    let lines = evidence("run", &scenario("", &crashes[..1]));
    assert!(
        has(
            &lines,
            "no leader since 4.000; this log holds an election only with `election_timeout`"
        ),
        "{lines:#?}"
    );

    let lines = evidence("run", &scenario("", &[("4s", "isolate = { member = 1 }")]));
    assert!(has(&lines, "has no quorum since") && has(&lines, "only with"), "{lines:#?}");

    let electing = "[log]\nelection_timeout = '1s'";
    let lines = evidence("run", &scenario(electing, &crashes));
    assert!(has(&lines, "no leader since 4.000") && !has(&lines, "only with"), "{lines:#?}");

    let elected = scenario(electing, &crashes[..1]).replace("present = false", "present = true");
    assert!(!has(&evidence("run", &elected), "no leader"));
}

#[test]
fn replay_ends_with_the_evidence_of_run() {
    let lines = evidence("replay", &demoted());
    assert!(has(&lines, "demote: done"), "{lines:#?}");
    assert_eq!(lines, evidence("run", &demoted()));
    let (code, text, _) = sim(&["replay", "scenarios/grant-renew-expire.toml"]);
    assert!(code == 0 && !text.contains("  | "), "{text}");
}

#[test]
fn pending_call_is_compared_with_the_last_success() {
    let steps = [
        ("2s", "renew = { lease = 7 }"),
        ("3s", "pause = { member = 1, for = '60s' }"),
        ("4s", "renew = { lease = 7, member = 1, answer = 'ok' }"),
    ];
    let lines = evidence("run", &scenario("", &steps).replace("present = false", "present = true"));
    assert!(
        has(&lines, "missing after the renew of 4.000: the member receives it; the one of 2.000"),
        "{lines:#?}"
    );
}

#[test]
fn failure_names_the_debug_build() {
    let (directory, path) = file("failing.toml", &demoted());
    let advice = format!("\n  cargo sim-debug replay {path}\n");
    assert!(sim(&["run", &path]).1.contains(&advice));
    let elsewhere = command(&["run", &path]).current_dir(directory.path()).output().unwrap();
    assert!(!printed(elsewhere).1.contains("cargo sim-debug"));
}

#[test]
fn breakpoint_must_exist() {
    let clean = "scenarios/grant-renew-expire.toml";
    for (at, error) in [
        ("violation", "the run does not fail"),
        ("1 no such text", "no line with \"no such text\" from 1.000"),
        ("soon", "a breakpoint is `violation`, or a time"),
    ] {
        let (code, _, errors) = sim(&["replay", clean, "--break", at]);
        assert!(code == 2 && errors.contains(error), "{errors}");
    }
}

/// The test build has symbols, but no variables; `.ci/builds` checks those.
#[test]
#[cfg(target_os = "linux")]
fn gdb_stops_before_an_input() {
    let Some(gdb) = gdb() else { return };
    let (_directory, path) = file("failing.toml", &demoted());
    let mut replay = command(&["replay", &path, "--break", "  |  4.000  1 F  role  demoted"]);
    let (_, text, errors) = printed(
        replay.env("LESSOR_SIM_DEBUGGER", gdb).stdin(std::process::Stdio::null()).output().unwrap(),
    );
    assert!(errors.contains("stopping before 4.000 1 F role demoted"), "{errors}");
    assert!(text.contains("hit Breakpoint 1") && text.contains("Driver"), "{text}{errors}");
}

/// A debugger that prints the stack at the breakpoint.
#[cfg(target_os = "linux")]
pub(crate) fn gdb() -> Option<&'static str> {
    test_support::machine::requested_program("LESSOR_TEST_GDB")?;
    Some(
        r#""$LESSOR_TEST_GDB" -batch -ex "break $(nm "$1" | grep -o '_.*8debugger10breakpoint.*')" -ex run -ex backtrace --args"#,
    )
}
