//! Files with stated times that could mislead, each beside the most similar one that does not.

use super::{edited, fuzz, on, schema_8};
use crate::file_campaign::Directory;

const LAPSED: &str = "expect = [{ at = '20s', lapsed = 0 }]";

/// Asserts that a clean file gets the note, and that each edit removes it.
#[track_caller]
fn assert_note(body: &str, note: &str, edits: &[(&str, &str)]) {
    let text = schema_8(&format!(
        "herd = [{{ leases = 2, ttl = '2m', client = 'etcd' }}]\n{body}\n{LAPSED}"
    ));
    let printed = fuzz(&text, 1, 0);
    assert!(printed.contains(note), "{printed}");
    for (from, to) in edits {
        let printed = fuzz(&edited(&text, from, to), 1, 0);
        assert!(!printed.contains(note), "{to}: {printed}");
    }
}

#[test]
fn ending_cuts_a_fault() {
    for fault in ["kill", "crash", "pause"] {
        let body = format!(
            "step = [{{ at = '2s', {fault} = {{ member = 2, for = '1s..1m' }} }}]\nending.at = '9s'"
        );
        assert_note(&body, "the ending at 9s cuts", &[("1m", "7s"), ("at = '20s'", "at = '9s'")]);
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
fn fixed_moment() {
    let edits = [("'9s'", "'8s..9s'"), ("client = 'etcd'", "renew_every = '2s', over = '2s'")];
    assert_note(
        "step = [{ at = '9s', kill = { member = 2 } }]",
        "with at = \"9s\" in line 7",
        &edits,
    );
}

#[test]
fn no_renew_since_the_fault() {
    let edits = [
        ("2 } }", "2, for = '3s' } }"),
        ("} }]", "} }, { at = '12s', restart = { member = 2 } }]"),
        ("client = 'etcd'", "renew_every = '2s'"),
    ];
    assert_note("step = [{ at = '9s', crash = { member = 2 } }]", "had not renewed since", &edits);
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
    assert!(fuzz(&text, 1, 0).contains("liveness checked in 1"));
    let printed = fuzz(&edited(&text, "\"1s\"", "'100ms'"), 1, 1);
    assert!(printed.contains("liveness checked in 0") && !printed.contains("safety"), "{printed}");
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
