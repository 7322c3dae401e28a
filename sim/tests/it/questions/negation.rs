//! The expected value decides neither the moment of a check nor the run before it.

use std::time::Duration;

use lessor_sim::record::report::Report;
use lessor_sim::scenario::Script;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::{assert_missed, clean, edited, findings, replay, short};

const STEPS: &str =
    "step = [{ grant = { lease = 7, ttl = '10s' } }, { attach = { lease = 7, items = ['a'] } },
    { crash = { member = 'leader', for = '2s' } }]";

#[test]
fn miss_advises_eventually() {
    for absence in ["lease = 7, present = false", "item = 'a', holder = 'none'", "leases = 0"] {
        let text = short(&format!("{STEPS}\nexpect = [{{ {absence} }}]"));
        assert_missed(&text, "s left; to ask whether it expires, add `eventually = true`");
        let advised = edited(&text, absence, &format!("{absence}, eventually = true"));
        let old = edited(&text, "schema = 12", "schema = 11");
        assert_eq!(clean(&advised, 0).trace.hash(), clean(&old, 0).trace.hash());
        let timed = edited(&advised, "true", "true, within = '1s'");
        assert!(Script::from_toml("x", &timed).unwrap_err().to_string().contains("no other time"));
    }
    let other = replay(&short(&format!("{STEPS}\nexpect = [{{ leases = 2 }}]")), 0);
    assert!(!findings(&other).concat().contains("eventually"));
}

#[test]
fn run_ends_after_its_last_check() {
    let steps = edited(STEPS, "'10s'", "'1m'");
    let text = short(&format!("{steps}\nexpect = [{{ lease = 7, present = true }}]"));
    let answered = short(&edited(&steps, "} }]", "} }, { renew = { lease = 7, answer = 'ok' } }]"));
    for text in [&text, &edited(&text, "true", "false"), &answered] {
        assert!(replay(text, 0).virtual_time < Duration::from_secs(15), "{text}");
    }
    let premise = short(&edited(&steps, "'1m'", "'1m', answer = 'ok'"));
    for text in [format!("{text}\nduration = '61s'"), format!("{text}\nending = {{}}"), premise] {
        assert!(clean(&text, 0).virtual_time > Duration::from_secs(60), "{text}");
    }
}

#[test]
fn rebuild_waits_and_leaves_clients_running() {
    let text = short(
        "step = [{ recipe = { op = 'lock' } }, { recipe = { op = 'lock', client = 'app-2' } },
        { rebuild = { member = 'leader', from_backup = true } }]
        expect = [{ within = '60s', primary = 'none' }, { primary = 'any' }, { lapsed = 2 }, { lock = 'x', holders_at_most = 1 }]",
    );
    clean(&text, 0);
    assert_missed(&format!("{text}\nconfig.lock_ttl = '20s'"), "expected no member to be primary");
}

/// The lines of a run up to a check at this time, without its result.
fn until_check(report: &Report, at: Duration) -> Vec<String> {
    let lines = report.trace.lines().iter().filter(|it| it.at <= at && it.kind != "expect");
    lines.map(|it| format!("{:?} {}", it.at, it.words)).collect()
}

#[test]
fn question_and_negation_share_their_run() {
    let seeds = test_support::seeds::or(0..40);
    let mut met = [0; 2];
    for seed in seeds {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut pick = |all: &[&'static str]| all[random.next_u32() as usize % all.len()];
        let steps = String::from_iter((0..=seed % 3).map(|_| {
            pick(&[
                "{ crash = { member = 'leader', for = '1s..4s' } },",
                "{ kill = { member = 'all', for = '1s..8s' } },",
                "{ isolate = { member = 'follower', for = '1s..8s' } },",
                "{ demote = { for = '2s' } },",
                "{ revoke = { lease = 7 } },",
                "{ wait = '1s..6s', renew = { lease = 7 } },",
                "{ detach = { lease = 7, items = ['a'] } },",
            ])
        }));
        let time = pick(&["", "", "eventually = true,", "within = '3s',", "wait = '2s',"]);
        let question = pick(&[
            "lease = 7, present = |true|false",
            "key = 'a', present = |true|false",
            "item = 'a', holder = |7|'none'",
            "leases = |1|0",
            "primary = |'any'|'none'",
            "answer = |'ok'|{ not = 'ok' }",
            "answer = |'unknown'|{ not = 'unknown' }",
        ]);
        let log = pick(&["modelled", "raft"]);
        let [subject, one, other] = Vec::from_iter(question.split('|'))[..] else { unreachable!() };
        let reports = [one, other].map(|value| {
            let check = if subject.starts_with("answer") {
                format!("{{ at = '+0s', renew = {{ lease = 7, {subject}{value} }} }}]")
            } else {
                format!("]\nexpect = [{{ {time} {subject}{value} }}]")
            };
            let text = format!(
                "log.name = '{log}'\nstep = [{{ grant = {{ lease = 7, ttl = '5s' }} }},
                {{ attach = {{ lease = 7, items = ['a'] }} }}, {steps} {check}"
            );
            replay(&short(&text), seed)
        });
        let what = format!("seed {seed}: {steps} {time} {question}");
        assert!(reports.iter().all(|it| it.violations.is_empty()), "{what}");
        let [is_met, is_negation_met] = reports.each_ref().map(|it| it.unmet.is_empty());
        assert_ne!(is_met, is_negation_met, "{what}");
        let checked_at = reports[usize::from(is_met)].unmet[0].at;
        let [trace, negated_trace] = reports.each_ref().map(|it| until_check(it, checked_at));
        assert_eq!(trace, negated_trace, "{what}");
        met[usize::from(is_met)] += 1;
    }
    assert!(met.iter().all(|count| *count > 0) || met[0] + met[1] < 20, "{met:?}");
}
