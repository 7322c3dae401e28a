//! What a scenario file leaves to its run: roles, names, ranges, downtimes and the start of its times.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor_sim::host::Testbed;
use lessor_sim::record::report::{Report, Verdict};
use lessor_sim::record::trace::Line;
use lessor_sim::scenario::Script;

pub(crate) const LOGS: [&str; 2] = ["modelled", "raft"];

/// A cluster of three. The body starts at line 6.
fn text(log: &str, body: &str) -> String {
    format!(
        "schema = 6\nmembers = 3\nduration = '12s'\ntimes_from = 'first-primary'\n\
         log = {{ name = '{log}', election_timeout = '1s' }}\n{body}"
    )
}

pub(crate) fn replay(text: &str, seed: u64) -> Report {
    let script = Script::from_toml("x.toml", text).unwrap_or_else(|error| panic!("{error}"));
    Testbed::new().replay(&script.with_seed(seed))
}

pub(crate) fn clean(text: &str, seed: u64) -> Report {
    let report = replay(text, seed);
    assert_eq!(
        (report.verdict(), findings(&report)),
        (Verdict::Clean, vec![]),
        "seed {seed} of {text}"
    );
    report
}

pub(crate) fn findings(report: &Report) -> Vec<String> {
    report.findings().collect()
}

pub(crate) fn line<'r>(report: &'r Report, words: &str) -> &'r Line {
    let found = report.trace.lines().iter().find(|line| line.words.contains(words));
    found.unwrap_or_else(|| panic!("no line has {words:?}:\n{}", report.trace))
}

fn millis_between(report: &Report, first: &str, second: &str) -> u128 {
    (line(report, second).at - line(report, first).at + Duration::from_micros(500)).as_millis()
}

#[test]
fn role_picks_its_member() {
    for (role, letter) in [("leader", 'P'), ("primary", 'P'), ("follower", 'F')] {
        let text =
            text("raft", &format!("step = [{{ at = '0s', crash = {{ member = '{role}' }} }}]"))
                .replace("12s", "1s");
        let mut crashed = BTreeSet::new();
        for seed in 0..8 {
            let report = clean(&text, seed);
            let (member, actual) = line(&report, "power lost").member.unwrap();
            assert_eq!(actual, letter, "{role}, seed {seed}");
            line(&report, &format!("\"{role}\" is member {member}"));
            crashed.insert(member);
        }
        assert!(crashed.len() > 1, "{role} was always {crashed:?}");
    }
}

#[test]
fn followers_of_one_step_differ() {
    let body = "step = [{ at = '1s', block = { from = 'follower', to = 'follower' }, as = ['a', 'b'] },\n\
        { at = '2s', kill = { member = 'a' } }, { at = '2s', kill = { member = 'b' } }]\nmay_miss = true";
    for seed in 0..8 {
        assert_eq!(clean(&text("modelled", body), seed).faults["kill"].effective, 2);
    }
}

#[test]
fn core_takes_roles() {
    let body = "ending = { at = '5s', core = ['leader', 'follower'] }\nstep = [{ at = '1s', kill = { member = 1 } }]";
    line(&clean(&text("modelled", body), 0), "all faults are over for 2, 3");
    let early = replay(&text("modelled", &body.replace("5s", "1.1s")), 0);
    assert_eq!(findings(&early), ["`core` named no majority, so all members healed"]);
}

#[test]
fn vacant_role_has_no_effect() {
    let body = "step = [{ at = '1s', kill = { member = 'leader' } },\n\
        { at = '1.1s', grant = { ttl = '9s', member = 'leader', answer = 'ok' }, as = 'next' }]\n\
        expect = [{ at = '9s', primary = 'next' }]";
    for log in LOGS {
        let report = replay(&text(log, body), 0);
        assert_eq!(report.verdict(), Verdict::Vacuous);
        let expected = [
            r#"line 7: grant = { ttl = "9s", member = "leader", answer = "ok" } had no effect: there is no leader"#,
            r#"line 8: the expectation was not checked: no member was named "next""#,
        ];
        assert_eq!(findings(&report), expected);
        clean(&text(log, &body.replace("1.1s", "8s")), 0);
    }
}

#[test]
fn downtime_counts_from_the_exit() {
    for (fault, exit) in [
        ("crash = {", "power lost"),
        ("crash = { when = 'before-propose',", "power lost"),
        ("kill = {", "process killed"),
        ("stop = {", "stopped"),
    ] {
        let body = format!(
            "step = [{{ at = '1s', {fault} member = 'leader', for = '2s' }} }}, {{ at = '5s', grant = {{ ttl = '9s' }} }}]"
        );
        for log in LOGS {
            assert_eq!(
                millis_between(&clean(&text(log, &body), 0), exit, "restarted"),
                2_000,
                "{fault}"
            );
        }
    }
}

#[test]
fn downtime_spares_a_later_process() {
    let body = "step = [{ at = '1s', kill = { member = 2, for = '5s' } },\n\
        { at = '2s', restart = { member = 2 } }, { at = '3s', kill = { member = 2 } }]";
    let report = clean(&text("modelled", body), 0);
    assert_eq!(report.trace.lines().iter().filter(|line| line.words == "restarted").count(), 1);
}

#[test]
fn primary_can_be_any_or_another() {
    for (role, at, primary, failure) in [
        ("leader", "9s", "'any'", None),
        ("leader", "9s", "{ not = 'old' }", None),
        ("leader", "1.5s", "'any'", Some("a primary, but no member is primary")),
        (
            "leader",
            "1.5s",
            "{ not = 'old' }",
            Some("a primary other than member 1, but no member is primary"),
        ),
        (
            "follower",
            "9s",
            "{ not = 1 }",
            Some("a primary other than member 1, but member 1 is primary"),
        ),
    ] {
        let body = format!(
            "step = [{{ at = '1s', kill = {{ member = '{role}' }}, as = 'old' }}]\n\
             expect = [{{ at = '{at}', primary = {primary} }}]"
        );
        let found = findings(&replay(&text("modelled", &body), 0)).pop();
        assert_eq!(
            found.as_ref().map(|it| it.split_once("expected ").unwrap().1),
            failure,
            "{body}"
        );
    }
}

#[test]
fn seed_draws_ranges() {
    for (fault, start, end) in [
        ("kill", "killed", "restarted"),
        ("pause", "paused", "resumes"),
        ("isolate", "cut off", "is over"),
    ] {
        let text = text(
            "modelled",
            &format!(
                "step = [{{ at = '1s..3s', {fault} = {{ member = 2, for = '4s..5s' }} }}]\nmay_miss = true"
            ),
        );
        let reports = Vec::from_iter((0..6).map(|seed| clean(&text, seed)));
        for (from, to, range) in
            [("times count", start, 1_000..=3_000), (start, end, 4_000..=5_000)]
        {
            let drawn = BTreeSet::from_iter(reports.iter().map(|it| millis_between(it, from, to)));
            assert!(
                drawn.len() > 4 && drawn.iter().all(|it| range.contains(it)),
                "{fault}: {drawn:?}"
            );
        }
    }
}

#[test]
fn times_count_from_the_first_primary() {
    let body = "step = [{ at = '0s', grant = { ttl = '20s', answer = 'ok' } }]\nexpect = [{ at = '12s', leases = 1 }]";
    let text = text("raft", body);
    assert_eq!(millis_between(&clean(&text, 0), "times count", "as expected"), 12_000);
    assert_eq!(replay(&text.replace("first-primary", "start"), 0).verdict(), Verdict::Safety);
}

#[test]
fn missing_first_primary_fails() {
    let report =
        replay(&text("raft", "network.loss_ppm = 1000000\ndeployment.datagrams = true"), 0);
    assert_eq!(report.verdict(), Verdict::Liveness);
    assert!(findings(&report)[0].contains("expected a primary"));
}

#[test]
fn election_timeout_applies_to_raft() {
    let body = "ending.at = '40s'\nherd = [{ leases = 2, ttl = '30s', renew_every = '1s' }]\n\
        step = [{ at = '9s', kill = { member = 'leader' } }]";
    for (timeout, range) in [("'300ms'", 250..900), ("'6s'", 5_000..18_000)] {
        let report =
            clean(&text("raft", body).replacen("'1s'", timeout, 1).replace("12s", "40s"), 1);
        let failover = millis_between(&report, "killed", "promoted, 2 leases");
        assert!(range.contains(&failover), "{timeout}: {failover} ms");
    }
}

#[test]
fn failed_expectations_come_in_order() {
    let text = "schema = 6\nduration = '9s'\n\
        expect = [{ at = '8s', lease = 7, remaining_at_least = '1m30s' },\n\
        { from = '2s', to = '4s', every = '2s', expired_at_least = 1 }]\n\
        step = [{ at = '1s', renew = { lease = 7, answer = 'ok' } }]";
    let expected = [
        "line 5: at 1.001 expected the answer ok, but renew lease 7 was answered not-found",
        "line 4: at 4.000 expected at least 1 expiries, but 0 leases expired from 2s to 4s",
        "line 3: at 8.001 expected lease 7 to have at least 90s left, but a lookup gave: no such lease",
    ];
    assert_eq!(findings(&replay(text, 0)), expected);
}

#[test]
fn clients_pass_a_stale_leader_and_its_follower() {
    let text = "schema = 6\nmembers = 5\nduration = '40s'\nlog.election_timeout = '1s'\n\
        herd = [{ leases = 2, ttl = '12s', renew_every = '3s', timeout = '1s' }]\n\
        step = [{ at = '5s', partition = { side = [1, 2] } },\n\
        { at = '6s', lookup = { lease = 1000, member = 1, timeout = '1s', answer = 'ok' } }]\n\
        expect = [{ at = '39s', leases = 2 }]";
    clean(text, 0);
}

#[test]
fn herds_get_free_names_and_ids() {
    let text = "schema = 6\nduration = '9s'\nstep = [{ at = '1s', grant = { lease = 1001, ttl = '9s' } }]\n\
        herd = [{ leases = 1500, ttl = '9s' }, { leases = 1, ttl = '9s' }, { leases = 1, ttl = '9s', first_lease = 4000 }]";
    let written: toml::Table = Script::from_toml("x", text).unwrap().to_toml().parse().unwrap();
    let herds = written["herd"].as_array().unwrap().iter();
    let found = Vec::from_iter(
        herds.map(|it| (it["name"].as_str().unwrap(), it["first_lease"].as_integer().unwrap())),
    );
    assert_eq!(found, [("herd-1", 2_000), ("herd-2", 5_000), ("herd-3", 4_000)]);
}

#[test]
fn mistakes_are_refused() {
    let named = "{ at = '1s..3s', kill = { member = 'leader' }, as = 'old' }";
    for (body, message) in [
        (
            "step = [{ at = '1s', kill = { member = 'leeder' } }]",
            "there is no member \"leeder\"; use a number, \"leader\"",
        ),
        (
            "step = [{ at = '1s', kill = { member = 1099511627776 } }]",
            "there is no member 1099511627776",
        ),
        (
            "step = [{ at = '1s', kill = { member = 1 }, as = 'old' }]",
            "`as` needs one name for each role",
        ),
        (
            "step = [{ at = '1s', kill = { member = 'any', as = 'old' } }]",
            "`as` belongs to the step",
        ),
        ("step = [{ at = '1s', kill = { member = 'any' }, as = 'leader' }]", "a name in `as` has"),
        (
            "step = [{ at = '1s', kill = { member = 1, for = 5 } }]",
            "`for` in kill must be a number and a unit",
        ),
        (
            "step = [{ at = '2s..1s', kill = { member = 1 } }]",
            "`at` is \"2s..1s\", but a range has",
        ),
        ("step = [{ at = '2s..1m', kill = { member = 1 } }]", "`at` is 60s, after the end"),
        (
            "step = [{ at = '1s', block = { from = 'leader', to = 'leader' } }]",
            "a link has two ends",
        ),
        (
            "step = [{ at = '1s', join = { member = 'follower' } }]",
            "`member` in join applies from the start",
        ),
        ("clock = [{ member = 'leader' }]", "`member` in clock applies from the start"),
        ("expect = [{ at = '1s', primary = true }]", "`primary` must be"),
        (&format!("step = [{named}, {named}]"), "line 6 gives the name \"old\" already"),
        (
            &format!("expect = [{{ at = '2s', primary = 'old' }}]\nstep = [{named}]"),
            "\"old\" is used at 2s, but line 7",
        ),
    ] {
        let error = Script::from_toml("x", &text("raft", body)).unwrap_err().to_string();
        assert!(error.starts_with(&format!("x:6: {message}")), "{body}: {error}");
    }
    let error = |text: &str| Script::from_toml("x", text).unwrap_err().to_string();
    assert!(error("duration = '1s'").ends_with("schema = 13"));
    assert!(error(&text("raft", "").replace("'1s'", "'99ms'")).ends_with("must be 100ms to 60s"));
}
