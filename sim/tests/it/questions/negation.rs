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
        let old = edited(&text, "schema = 13", "schema = 11");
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

/// Each subject, with values that exclude each other. The first two leave no third possibility if the flag is set.
const QUESTIONS: [(&str, &[&str], bool); 15] = [
    ("lease = 7, present = ", &["true", "false"], true),
    ("key = 'a', present = ", &["true", "false"], true),
    ("item = 'a', holder = ", &["7", "'none'", "8"], true),
    ("lease = 7, items = ", &["['a']", "[]", "['a', 'b']"], false),
    ("lease = 7, remaining_at_", &["least = '3s'", "most = '2s'"], false),
    ("leases = ", &["1", "0", "2"], false),
    ("primary = ", &["'any'", "'none'"], true),
    ("primary = ", &["1", "2", "3", "'none'"], false),
    ("lapsed = ", &["0", "1"], true),
    ("lock = 'x', holder = ", &["'app-1'", "'none'"], true),
    ("renew = { lease = 7, answer = ", &["'ok'", "{ not = 'ok' }"], true),
    ("renew = { lease = 7, answer = ", ANSWERS, false),
    ("renew = { until = 'any', lease = 7, answer = ", ANSWERS, false),
    ("grant = { lease = 9, ttl = '5s', answer = ", ANSWERS, false),
    ("revoke = { lease = 7, answer = ", ANSWERS, false),
];
const ANSWERS: &[&str] =
    &["'ok'", "'not-found'", "'exists'", "'not-primary'", "'unknown'", "'none'"];

#[test]
fn values_that_exclude_each_other_share_their_run() {
    let mut met = [0; 2];
    for seed in test_support::seeds::or(0..45) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut pick = |all: &[&'static str]| all[random.next_u32() as usize % all.len()];
        let steps = String::from_iter((0..=seed % 4 % 3).map(|_| {
            pick(&[
                "{ crash = { member = 'leader', for = '1s..4s' } },",
                "{ kill = { member = 'all', for = '1s..8s' } },",
                "{ isolate = { member = 'follower', for = '1s..8s' } },",
                "{ lose-answers = { member = 'all', for = '1s' } },",
                "{ demote = { for = '2s' } },",
                "{ revoke = { lease = 7 } },",
                "{ wait = '1s..6s', renew = { lease = 7 } },",
                "{ detach = { lease = 7, items = ['a'] } },",
            ])
        }));
        let time = pick(&["", "", "eventually = true,", "within = '3s',", "wait = '2s',"]);
        let log = pick(&["modelled", "raft"]);
        let (subject, values, is_exhaustive) =
            QUESTIONS[usize::try_from(seed).unwrap() % QUESTIONS.len()];
        let needs_client = subject.starts_with("lapsed") || subject.starts_with("lock");
        let client = if needs_client { "{ recipe = { op = 'lock', ttl = '3s' } }," } else { "" };
        let reports = Vec::from_iter(values.iter().map(|value| {
            let check = if subject.contains("answer") {
                format!("{{ at = '+0s', {subject}{value} }} }}]")
            } else {
                format!("]\nexpect = [{{ {time} {subject}{value} }}]")
            };
            let text = format!(
                "log.name = '{log}'\nstep = [{client}{{ grant = {{ lease = 7, ttl = '5s' }} }},
                {{ attach = {{ lease = 7, items = ['a'] }} }}, {steps} {check}"
            );
            replay(&short(&text), seed)
        }));
        let what = format!("seed {seed}: {steps} {time} {subject}");
        assert!(reports.iter().all(|it| it.violations.is_empty()), "{what}");
        let missed = Vec::from_iter(reports.iter().filter_map(|it| it.unmet.first()));
        let times_met = reports.len() - missed.len();
        assert!(times_met <= 1 && (times_met == 1 || !is_exhaustive), "{what}: {missed:?}");
        for report in &reports[1..] {
            assert_eq!(
                until_check(report, missed[0].at),
                until_check(&reports[0], missed[0].at),
                "{what}"
            );
        }
        met[usize::from(reports[0].unmet.is_empty())] += 1;
    }
    assert!(met.iter().all(|count| *count > 0) || met[0] + met[1] < 20, "{met:?}");
}
