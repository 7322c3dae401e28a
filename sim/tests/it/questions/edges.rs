//! The edges of the definitions. Each case stands beside the most similar one that it must spare.

use lessor_sim::record::report::Verdict;
use lessor_sim::scenario::Script;

use super::{LOGS, assert_missed, clean, edited, file, findings, on, replay, schema_8};
use crate::file_campaign::Directory;

fn sim(command: &str, text: &str, code: i32) -> String {
    Directory::with(&[("a.toml", text)]).sim(&format!("{command} a.toml"), code)
}

fn fuzz(text: &str, code: i32) -> String {
    sim("fuzz --start 1 --seeds 2", text, code)
}

/// app-1 holds a lock, and app-2 waits. The further steps start at line 8.
fn contest(steps: &str, expects: &str) -> String {
    file(&format!(
        "step = [{{ at = '0s', recipe = {{ op = 'lock', ttl = '6s', hold = '1h' }} }},\n\
         {{ at = '1s', recipe = {{ client = 'app-2', op = 'lock', hold = '1h' }} }},\n{steps}]\nexpect = [{expects}]\n"
    ))
}

#[test]
fn hold_lasts_through_the_last_check() {
    let text = contest("", "{ from = '3s', to = '20s', lock = 'x', holder = 'app-1' }");
    for seed in 0..6 {
        clean(&text, seed);
        let audited = clean(&format!("{text}ending.at = '20s'\nclocks.bound_ppm = 9000"), seed);
        assert!(audited.is_liveness_checked());
    }
}

#[test]
fn ending_is_no_takeover() {
    let fault = "{ at = '5s', client = { client = 'app-1', action = 'cut-off', lasts = '1s' } }";
    let text = contest(fault, "{ at = '7s', lock = 'x', holder = 'app-2' }") + "ending.at = '18s'";
    let printed = fuzz(&text, 1);
    assert!(
        printed.contains("still false at the ending") && !printed.contains("became true"),
        "{printed}"
    );
    let late = fuzz(&edited(&text, "cut-off", "kill"), 1);
    assert!(!late.contains("still false") && late.contains("became true"), "{late}");
}

#[test]
fn deleted_session_has_lapsed() {
    let jump = "{ at = '5s', jump = { member = 'leader', by = '1h' } }";
    let herds = "herd = [{ leases = 1, ttl = '30s', keep_alive = true }, { leases = 1, ttl = '30s', renew_every = '2s' }]";
    clean(&(contest(jump, "{ at = '19s', lapsed = 4 }") + herds), 0);
    for release in ["close", "revoke"] {
        let text = contest("", "{ at = '19s', lapsed = 0 }");
        for log in LOGS {
            clean(&on(log, &edited(&text, "'1h'", &format!("'2s', release = '{release}'"))), 0);
        }
    }
}

#[test]
fn frozen_primary_does_not_count() {
    let text = file(
        "step = [{ at = '5s', crash = { member = 'follower' } }, { at = '5s', pause = { member = 'leader', for = '9s' } }]\n\
         expect = [{ from = '1s', to = '19s', primary = 'any' }]",
    );
    for log in LOGS {
        let text = on(log, &text);
        assert_missed(&text, "no member is primary");
        clean(&edited(&text, "'9s'", "'300ms'"), 0);
        let aimed =
            edited(&text, "step = [", "step = [{ at = '8s', kill = { member = 'primary' } }, ");
        assert_eq!(replay(&aimed, 0).faults["kill"].effective, 1);
    }
}

#[test]
fn unfinished_outage_is_vacuous() {
    let outage = "{ at = '1s', pause = { member = 'all', for = '1m' } }";
    for (herd, step) in [
        (", renew_every = '1s'", ""),
        (", keep_alive = true", ""),
        (", client = 'etcd'", ""),
        ("", "{ at = '0s', recipe = { op = 'open', ttl = '30s' } },"),
    ] {
        let text = schema_8(&format!(
            "herd = [{{ leases = 1, ttl = '30s'{herd} }}]\nstep = [{step} {outage}]\nexpect = [{{ at = '20s', lapsed = 0 }}]"
        ));
        assert!(sim("run", &text, 6).contains("still failing to renew"), "{text}");
        sim("run", &edited(&text, "'1m'", "'12s'"), 0);
        let untested = edited(&text, "'30s'", "'90s'").replace("y = '1s'", "y = '30s'");
        assert!(sim("run", &untested, 6).contains("had not renewed since"), "{text}");
    }
}

#[test]
fn lock_without_a_contender_is_vacuous() {
    let text = contest("", "{ from = '3s', to = '19s', lock = 'x', holders_at_most = 1 }");
    assert!(!sim("run", &text, 0).contains("note:"));
    assert!(sim("run", &edited(&text, "'1h'", "'0s'"), 6).contains("no more than 0 clients held"));
    assert!(
        fuzz(&edited(&text, "'6s', hold = '1h'", "'6s'"), 6)
            .contains("in 2, no more than 1 client held")
    );
}

#[test]
fn idle_step_says_why() {
    let text = contest("{ at = '5s', client = { action = 'partition', lasts = '9s' } }", "");
    assert_eq!(replay(&text, 0).verdict(), Verdict::Vacuous);
    assert!(fuzz(&text, 6).contains("`cut-off` separates"));
    let text = file(
        "step = [{ at = '1s', descriptors = { member = 1, limit = 60000, for = '5s' } }, { at = '2s', mistakes = { member = 1 } }]",
    );
    assert!(fuzz(&on("raft", &text), 6).contains("never had that many"));
    fuzz(&on("raft", &edited(&text, "60000", "100")), 0);
}

#[test]
fn changed_settings_and_spared_clients_are_named() {
    let guards = "herd = [{ leases = 1, ttl = '5s', keep_alive = true }]\nstep = [{ at = '1s', lose-requests = { member = 1 } }]";
    for (body, note, from, to) in [
        ("herd = [{ leases = 1, ttl = '300ms' }]", "raised to 2s", "300ms", "2s"),
        (guards, "does not hit the renews of herd-1", "keep_alive = true", "renew_every = '1s'"),
    ] {
        let text = format!("schema = 7\nduration = '3s'\n{body}");
        let code = if body == guards { 6 } else { 0 };
        assert!(sim("run", &text, code).contains(note), "{text}");
        assert!(!sim("run", &edited(&text, from, to), 0).contains("note:"), "{text}");
    }
}

#[test]
fn checkpoints_can_be_off() {
    let body = "config.checkpoint_interval = '0s'\nending.at = '19s'\nexpect = [{ at = '18s', leases = 1 }]\n\
        step = [{ at = '0s', grant = { ttl = '12s' } }, { at = '9s', kill = { member = 'leader' } }]";
    let rewritten = |text: &str| Script::from_toml("x", text).unwrap().to_toml();
    assert!(
        Script::from_toml("x", &schema_8(body)).unwrap_err().to_string().contains("write \"off\"")
    );
    assert!(rewritten(&rewritten(&file(body))).contains("checkpoint_interval = \"1ms\""));
    clean(&rewritten(&edited(&schema_8(body), "l = '0s'", "l = 'off'")), 0);
    assert_eq!(findings(&replay(&edited(&schema_8(body), "l = '0s'", "l = '1s'"), 0)).len(), 1);
}

#[test]
fn time_runs_from_the_step_that_broke_the_condition() {
    let faults = "{ at = '5s', client = { client = 'app-1', action = 'kill', lasts = '1h' } },\n\
        { at = '9s', stop = { member = 'follower', for = '3s' } }";
    let printed = fuzz(&contest(faults, "{ at = '19s', lock = 'x', holder = 'any' }"), 0);
    assert!(
        printed.contains("fault in line 8: least 5.") && !printed.contains("fault in line 9"),
        "{printed}"
    );
    let printed = fuzz(&contest(faults, "{ at = '19s', lock = 'x', holder = 'app-2' }"), 0);
    assert!(
        printed.contains("line 8: least 5.") && printed.contains("line 9: least 1."),
        "{printed}"
    );
    let twice = "{ at = '3s', kill = { member = 'leader', for = '3s' } },\n{ at = '9s', kill = { member = 'leader' } }";
    let printed = fuzz(&contest(twice, "{ at = '19s', primary = 'any' }"), 0);
    assert!(
        printed.contains("line 8: least 1.") && printed.contains("line 9: least 1."),
        "{printed}"
    );
}

#[test]
fn condition_that_became_true_before_the_fault_is_not_still_false() {
    let text = file(
        "step = [{ at = '0s', grant = { lease = 7, ttl = '5s' } }, { at = '1s..9s', crash = { member = 'leader' } }]\n\
         expect = [{ at = '4s', lease = 7, present = false }]",
    );
    let printed = sim("fuzz --seeds 8", &text, 1);
    assert!(
        printed.contains("crash in line 6, in ") && !printed.contains("still false"),
        "{printed}"
    );
}
