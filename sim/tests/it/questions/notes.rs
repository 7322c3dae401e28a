//! Files with stated times that could mislead, each beside the most similar one that does not.

use super::{edited, fuzz, on, schema_8, short};
use crate::file_campaign::Directory;

const LAPSED: &str = "expect = [{ at = '20s', lapsed = 0 }]";

/// Asserts that a clean file gets the note, and that each edit removes it.
#[track_caller]
fn assert_note(body: &str, note: &str, edits: &[(&str, &str)]) {
    let text = schema_8(&format!(
        "herd = [{{ leases = 2, ttl = '2m', client = 'etcd' }}]\n{body}\n{LAPSED}"
    ));
    assert_note_of_file(&text, note, edits);
}

#[track_caller]
fn assert_note_of_file(text: &str, note: &str, edits: &[(&str, &str)]) {
    let printed = fuzz(text, 1, 0);
    assert!(printed.contains(note), "{printed}");
    for (from, to) in edits {
        let printed = fuzz(&edited(text, from, to), 1, 0);
        assert!(!printed.contains(note), "{to}: {printed}");
    }
}

#[test]
fn network_spares_clients() {
    assert_note(
        "network.latency = '0s..9ms'",
        "only between members",
        &[("lapsed = 0", "leases = 2")],
    );
}

#[test]
fn fixed_start_time() {
    let edits = [("'9s'", "'8s..9s'"), ("client = 'etcd'", "renew_every = '2s', over = '2s'")];
    assert_note(
        "step = [{ at = '9s', kill = { member = 2, for = '1s' } }]",
        "with at = \"9s\" in line 7",
        &edits,
    );
}

#[test]
fn fixed_start_time_for_a_lock() {
    let text = short(
        "step = [{ recipe = { op = 'campaign' } }, { recipe = { client = 'app-2', op = 'campaign' } },\n\
         { at = '+8s', client = { client = 'app-1', action = 'kill' } }]\nexpect = [{ lock = 'x', holder = 'app-2' }]",
    );
    let note = "with at = \"+8s\" in line 3, every seed hits app-1 at the same moment";
    assert_note_of_file(&text, note, &[("+8s", "+8s..12s"), ("at = '+8s', ", "")]);
}

#[test]
fn answer_names_its_server() {
    let text = short(
        "members = 1\nherd = [{ leases = 1, ttl = '15s', renew_every = '1s', writes = true }]\n\
         step = [{ slow-disk = { member = 1, by = '1s', for = '2s' } }]\nexpect = [{ lapsed = 0 }]",
    );
    let kill = ("slow-disk = { member = 1, by = '1s',", "kill = { member = 1,");
    assert_note_of_file(&text, "the `slow-disk` in line 4, etcd loses more sessions", &[kill]);
    let modelled = ("members = 1", "members = 1\nlog.name = 'modelled'");
    assert_note_of_file(
        &text,
        "\n  predicts: what lessor-server would do; etcd can differ\n",
        &[modelled],
    );
}

#[test]
fn slow_client_is_not_failing() {
    let text = short(
        "members = 1\nherd = [{ leases = 4, ttl = '12s', renew_every = '2s', writes = true, timeout = '5s' }]\n\
         step = [{ slow-disk = { member = 1, by = '2s' } }]\nexpect = [{ lapsed = 0 }]",
    );
    let printed = fuzz(&text, 6, 0);
    assert!(!printed.contains("may lapse later"), "{printed}");
    let stopped = edited(
        &text,
        "} }]\nexpect = [{",
        "} }, { at = '+30s', pause = { member = 1 } }]\nexpect = [{ within = '3s',",
    );
    assert!(fuzz(&edited(&stopped, "'12s'", "'60s'"), 1, 6).contains("still failing to renew"));
}

#[test]
fn modelled_leader_stays_for_any_named_primary() {
    let text = schema_8(
        "step = [{ at = '2s', slow-disk = { member = 'leader', by = '8s' }, as = 'slow' },\n\
         { at = '3s', grant = { ttl = '1m' } }]\nexpect = [{ at = '19s', primary = 'slow' }]",
    );
    assert_note_of_file(
        &text,
        "the modelled leader stays",
        &[("primary = 'slow'", "primary = 'any'")],
    );
}

#[test]
fn no_renew_since_the_fault() {
    let text = schema_8(&format!(
        "herd = [{{ leases = 2, ttl = '2m', client = 'etcd' }}]\nstep = [{{ at = '9s', crash = {{ member = 2 }} }}]\n{LAPSED}"
    ));
    assert!(fuzz(&text, 1, 6).contains("had not renewed since"));
    for (from, to) in [
        ("2 } }", "2, for = '3s' } }"),
        ("} }]", "} }, { at = '12s', restart = { member = 2 } }]"),
        ("client = 'etcd'", "renew_every = '2s'"),
    ] {
        fuzz(&edited(&text, from, to), 1, 0);
    }
}

#[test]
fn modelled_leader_stays() {
    let body = "step = [{ at = '2s', slow-disk = { member = 'leader', by = '8s', for = '9s' } }, { at = '3s', grant = { ttl = '1m' } }]";
    assert_note(
        body,
        "the modelled leader stays",
        &[
            ("'leader'", "'follower'"),
            ("log = { ", "log = { name = 'raft', "),
            ("lapsed = 0", "primary = 'any'"),
        ],
    );
}

#[test]
fn raised_ttl_is_noted_only_for_a_named_file() {
    let here = Directory::with(&[(
        "a.toml",
        "schema = 8\nduration = '1s'\nherd = [{ leases = 1, ttl = '1s' }]",
    )]);
    assert!(here.sim("run a.toml", 0).contains("raised to 2s, the default `min_ttl`"));
    assert!(!here.sim("run .", 0).contains("note:"));
}

#[test]
fn each_failover_has_its_own_time() {
    let text = schema_8(
        "step = [{ at = '2s', isolate = { member = 'leader', for = '5s' } },\n\
         { at = '12s', isolate = { member = 'leader', for = '5s' } }]\nexpect = [{ at = '20s', primary = 'any' }]",
    );
    let printed = fuzz(&text, 3, 0);
    assert_eq!(printed.matches(", median 1.").count(), 2, "{printed}");
}

#[test]
fn condition_that_stays_true_has_no_time() {
    let text = schema_8(
        "step = [{ at = '2s', kill = { member = 'follower' }, as = 'old' }]\nexpect = [{ at = '9s', primary = { not = 'old' } }]",
    );
    assert!(!fuzz(&text, 1, 0).contains("became true"));
    assert!(fuzz(&edited(&text, "follower", "leader"), 1, 0).contains("became true"));
}

#[test]
fn timeout_below_the_round_trip_is_no_violation() {
    let text = on(
        "raft",
        &schema_8(
            "network.latency = '100ms'\nending.at = '20s'\nexpect = [{ at = '9s', primary = 'any' }]",
        ),
    );
    assert!(!fuzz(&text, 1, 0).contains("(liveness)"));
    let printed = Directory::with(&[("a.toml", &edited(&text, "\"1s\"", "'100ms'"))])
        .sim("fuzz a.toml --seeds 1 --verbose", 1);
    assert!(printed.contains(" L6 0,") && !printed.contains("safety"), "{printed}");
}

#[test]
fn each_herd_has_its_share_of_a_range() {
    let text = schema_8(&format!(
        "herd = [{{ leases = 1, ttl = '3s', renew_every = '1s' }}, {{ leases = 2, ttl = '1m', renew_every = '1s' }}]\n\
         step = [{{ at = '2s', kill = {{ member = 'all', for = '5s..9s' }} }}]\n{LAPSED}"
    ));
    let printed = fuzz(&text, 1, 1);
    assert!(
        printed.contains("; clients that lapsed: 1 of 1 (100.0%) in herd-1, 0 of 2 in herd-2"),
        "{printed}"
    );
}
