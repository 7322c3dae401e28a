//! A scenario file answers its question truly: about locks, lapses, periods and a failover's timing.

use lessor_sim::record::report::Verdict;
use lessor_sim::scenario::Script;

use crate::file_campaign::Directory;
use crate::roles::{LOGS, clean, findings, line, replay};

mod answers;
mod campaigns;
mod clients;
mod defaults;
mod edges;
mod negation;
mod notes;
mod plain;
mod properties;
mod ranges;
mod relevance;
mod start_times;
mod step_scheduler;
mod traces;
mod vacuity;

/// A cluster of three on the modelled log. The body starts at line 6.
fn file(body: &str) -> String {
    format!(
        "schema = 7\nmembers = 3\nduration = '20s'\ntimes_from = 'first-primary'\n\
         log = {{ election_timeout = \"1s\" }}\n{body}"
    )
}

fn schema_8(body: &str) -> String {
    edited(&file(body), "schema = 7", "schema = 8")
}

fn short(body: &str) -> String {
    format!("schema = 13\n{body}")
}

fn on(log: &str, text: &str) -> String {
    if !text.contains("log = { ") {
        return format!("{text}\nlog.name = '{log}'");
    }
    edited(text, "log = { ", &format!("log = {{ name = '{log}', "))
}

fn edited(text: &str, from: &str, to: &str) -> String {
    assert!(text.contains(from), "{from} is not in {text}");
    text.replace(from, to)
}

fn fuzz(text: &str, seeds: u32, code: i32) -> String {
    Directory::with(&[("a.toml", text)]).sim(&format!("fuzz a.toml --seeds {seeds}"), code)
}

fn shipped(name: &str) -> String {
    std::fs::read_to_string(format!("{}/../scenarios/{name}.toml", env!("CARGO_MANIFEST_DIR")))
        .unwrap()
}

#[track_caller]
fn assert_missed(text: &str, found: &str) {
    let report = replay(text, 0);
    assert!(report.violations.is_empty(), "{:?}", findings(&report));
    let is_found = report.unmet.iter().any(|unmet| unmet.words.contains(found));
    assert!(is_found, "{found:?} is not in {:?} of {text}", findings(&report));
}

#[test]
fn shipped_questions_fail_when_staged() {
    for (name, (from, to), found) in [
        ("failover", (", pings = true", ""), "could not renew in time"),
        ("patroni-outage", ("1s..4s", "15s"), "could not renew in time"),
        ("client-go-outage", ("1s..4s", "15s"), "could not renew in time"),
        ("which-ttl-survives", ("20s..30s", "2s..2.1s"), "could not renew in time"),
        ("standby-takes-over", ("ttl = \"10s\"", "ttl = \"40s\""), "no client holds x"),
        ("rolling-restart", (", for = \"3s\"", ""), "no client holds x"),
        ("two-holders", ("most = 2", "most = 1"), "app-1 and app-2 hold x"),
        ("failover-extends-a-lease", ("\"5s\"", "\"1s\""), "lease 7 is absent"),
    ] {
        assert!(shipped(name).lines().count() <= 20, "{name}");
        for log in LOGS {
            let text = on(log, &shipped(name));
            clean(&text, 0);
            assert_missed(&edited(&text, from, to), found);
        }
    }
}

#[test]
fn holder_ends_at_release_death_or_loss() {
    for op in ["lock", "campaign"] {
        for (hold, fault, overlaps) in [
            ("3s", "action = 'pause', lasts = '1s'", false),
            ("1h", "action = 'kill', lasts = '9s'", false),
            ("1h", "action = 'cut-off', lasts = '9s'", false),
            ("1h", "action = 'pause', lasts = '9s'", true),
        ] {
            let text = file(&format!(
                "step = [{{ at = '0s', recipe = {{ op = '{op}', ttl = '3s', hold = '{hold}' }} }},\n\
                 {{ at = '1s', recipe = {{ op = '{op}', client = 'app-2', hold = '1h' }} }},\n\
                 {{ at = '2s', client = {{ client = 'app-1', {fault} }} }}]\n\
                 expect = [{{ at = '0s', lock = 'x', holder = 'none' }}, {{ at = '15s', lock = 'x', holder = 'app-2' }},\n\
                 {{ at = '9s', lock = 'x', holder = 'app-2' }}, {{ from = '0s', to = '19s', lock = 'x', holders_at_most = 1 }}]"
            ));
            let lines = Vec::from_iter(replay(&text, 0).unmet.iter().map(|unmet| unmet.line));
            assert_eq!(lines, if overlaps { vec![10, 10] } else { vec![] }, "{text}");
        }
    }
}

#[test]
fn only_a_renewing_client_lapses() {
    let outage = "{ at = '3s', partition = { side = [1], for = '6s' } }, { at = '3s', isolate = { member = 2, for = '6s' } }";
    let session = "{ at = '0s', recipe = { op = 'open', ttl = '4s' } },";
    for (herd, steps, lapsed) in [
        ("ttl = '4s', renew_every = '1s'", "", 2),
        ("ttl = '4s', keep_alive = true", "", 2),
        ("ttl = '4s', keep_alive = true", session, 3),
        ("ttl = '18s', renew_every = '1s'", "", 0),
        ("ttl = '4s', renew_every = '1s', until = '4s'", "", 0),
        ("ttl = '4s', keep_alive = true, until = '4s'", "", 0),
        ("ttl = '4s'", &format!("{session} {{ at = '2s', recipe = {{ op = 'close' }} }},"), 0),
        (
            "ttl = '4s'",
            &format!("{session} {{ at = '2s', client = {{ action = 'kill', lasts = '1s' }} }},"),
            0,
        ),
    ] {
        let body = format!(
            "may_miss = true\nherd = [{{ leases = 2, {herd} }}]\nstep = [{steps} {outage}]\n\
             expect = [{{ at = '5s', lapsed = 0 }}, {{ at = '19s', lapsed = {lapsed} }}]"
        );
        clean(&file(&body), 0);
    }
    let unrenewed =
        file("herd = [{ leases = 2, ttl = '4s' }]\nexpect = [{ at = '9s', lapsed = 0 }]");
    assert_eq!(replay(&unrenewed, 0).verdict(), Verdict::Vacuous);
}

#[test]
fn period_sees_a_short_gap() {
    let text = file(
        "step = [{ at = '0s', grant = { lease = 7, ttl = '1h' } }, { at = '5s', revoke = { lease = 7 } },\n\
         { at = '5.01s', grant = { lease = 7, ttl = '1h' } }]\n\
         expect = [{ from = '1s', to = '9s', lease = 7, present = true }]",
    );
    assert_missed(&text, "at 5.01");
    clean(&edited(&text, "to = '9s'", "to = '5s'"), 0);
    clean(&edited(&text, "from = '1s'", "from = '6s'"), 0);
}

#[test]
fn without_a_leader_a_running_member_is_read() {
    let text = file(
        "step = [{ at = '1s', grant = { lease = 7, ttl = '5s' } },\n\
         { at = '2s', crash = { member = 'leader' } }, { at = '15s', crash = { member = 'leader' } }]\n\
         expect = [{ at = '19s', lease = 7, present = true }]",
    );
    assert_missed(&text, "lease 7 is absent");
    clean(&edited(&text, "present", "member = 1, present"), 0);
}

#[test]
fn outage_hides_no_lease() {
    let text = short(
        "step = [{ at = '1s', grant = { lease = 7, ttl = '20s', answer = 'ok' } },\n\
         { at = '1.5s', crash = { member = 'all', for = '2s' } }]\n\
         expect = [{ from = '1.2s', to = '15s', lease = 7, present = true }]",
    );
    for seed in 0..4 {
        clean(&text, seed);
    }
    assert_missed(&edited(&text, "present", "member = 1, present"), "lease 7 is absent");
}

#[test]
fn primary_without_a_quorum_does_not_count() {
    let text = file(
        "step = [{ at = '5s', crash = { member = 'follower' } }, { at = '5s', crash = { member = 'follower' } }]\n\
         expect = [{ at = '5.5s', primary = 'any' }, { from = '8s', to = '19s', primary = 'none' }]",
    );
    for log in LOGS {
        clean(&on(log, &text), 0);
    }
    let aimed = edited(&text, "step = [", "step = [{ at = '9s', kill = { member = 'primary' } }, ");
    line(&clean(&aimed, 0), "process killed");
}

#[test]
fn election_waits_for_its_timeout() {
    let text = file(
        "store = 'journal'\nstep = [{ at = '1s', kill = { member = 'leader' } }]\n\
         expect = [{ from = '1s', to = '2s', primary = 'none' }, { at = '3.1s', primary = 'any' }]",
    );
    for seed in 0..10 {
        clean(&text, seed);
    }
}

#[test]
fn role_can_exclude_earlier_members() {
    let text = file(
        "store = 'journal'\nstep = [{ at = '1s', kill = { member = 'follower', for = '1s' }, as = 'a' },\n\
         { at = '5s', stop = { member = { role = 'follower', not = 'a' }, for = '1s' }, as = 'b' },\n\
         { at = '9s', crash = { member = { role = 'any', not = ['a', 'b'] } } }]",
    );
    for seed in 0..8 {
        let report = clean(&text, seed);
        let mut hit = ["process killed", "graceful stop", "power lost"]
            .map(|it| line(&report, it).member.unwrap().0.0);
        hit.sort_unstable();
        assert_eq!(hit, [1, 2, 3]);
    }
    assert_eq!(replay(&edited(&text, "'any'", "'follower'"), 0).verdict(), Verdict::Vacuous);
}

#[test]
fn only_schema_7_derives_settings() {
    for (head, min_ttl, extend) in [
        ("schema = 7", 8, 5),
        ("schema = 7\nconfig.min_ttl = '2s'", 2, 5),
        ("schema = 7\nconfig.extend = '1s'", 8, 1),
        ("schema = 6", 2, 1),
    ] {
        let scenario = Script::from_toml(
            "x",
            &format!("{head}\nduration = '1s'\nlog.election_timeout = '5s'"),
        )
        .unwrap();
        let config = &scenario.config().all;
        assert_eq!(
            (config.min_ttl.as_duration().as_secs(), config.extend.as_secs()),
            (min_ttl, extend)
        );
        assert_eq!(Script::from_toml("x", &scenario.to_toml()).unwrap(), scenario);
    }
}

#[test]
fn only_schema_7_opens_a_session_with_the_ttl_of_a_lock() {
    let text = file("step = [{ at = '0s', recipe = { op = 'lock', ttl = '3s' } }]");
    line(&clean(&text, 0), "ttl 3s");
    line(&clean(&edited(&text, "schema = 7", "schema = 6"), 0), "ttl 10s");
}

#[test]
fn mistakes_are_refused() {
    let steps = "step = [{ at = '0s', recipe = { op = 'lock' } }, { at = '0s', recipe = { op = 'lock', name = 'both' } },\
        { at = '0s', recipe = { op = 'campaign', name = 'both' } }]";
    for (expect, message) in [
        ("at = '1s', lock = 'y', holder = 'none'", "no `recipe` step locks"),
        ("at = '1s', lock = 'both', holder = 'none'", "\"both\" is both"),
        ("at = '1s', lock = 'x', holder = 'app-2'", "`holder` is \"app-2\", which never"),
        ("at = '1s', lock = 'x', holder = 7", "`lock` needs either"),
        ("at = '1s', lock = 'x', holder = 'any', holders_at_most = 1", "`lock` needs either"),
        ("at = '1s', item = 'x', holder = 'app-1'", "the `holder` of an item"),
        ("at = '1s', to = '2s', lapsed = 0", "`lapsed` needs `at`"),
        ("from = '1s', to = '2s', lease = 7, remaining_at_least = '1s'", "the time left is read"),
        ("at = '1s', leases = 1, member = { not = 'a' }", "to exclude members"),
        ("at = '1s', leases = 1, member = { role = 'any', not = 'a' }", "there is no member \"a\""),
    ] {
        let text = file(&format!("expect = [{{ {expect} }}]\n{steps}"));
        let error = Script::from_toml("x", &text).unwrap_err().to_string();
        assert!(error.starts_with(&format!("x:6: {message}")), "{expect}: {error}");
    }
    let endless = file("herd = [{ leases = 1, ttl = '1s..200000d' }]");
    assert!(
        Script::from_toml("x", &endless).unwrap_err().to_string().contains("refuses more than")
    );
}
