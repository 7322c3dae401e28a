//! When the steps of the short form begin, and how the summary says so.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor_sim::scenario::{Script, span};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::{assert_missed, clean, edited, fuzz, replay, short};
use crate::file_campaign::Directory;

const HERD: &str = "herd = [{ leases = 10, ttl = '9s', client = 'etcd' }]";
const LAPSED: &str = "expect = [{ lapsed = 0 }]";

#[track_caller]
fn assert_contains(printed: &str, parts: &[&str]) {
    for part in parts {
        assert!(printed.contains(part), "{part:?} is not in {printed}");
    }
}

#[test]
fn later_fault_can_follow_at_once() {
    let steps = [1, 2, 3].map(|it| format!("{{ crash = {{ member = {it}, for = '10s' }} }}"));
    let text = short(&format!(
        "herd = [{{ leases = 20, ttl = '30s', client = 'etcd' }}]\nstep = [{}]\n{LAPSED}",
        steps.join(", ")
    ));
    assert_contains(
        &fuzz(&text, 16, 1),
        &["16, at 20s..50s\n", "16, 0s..40s after the second crash in line 3 is over\n"],
    );
    fuzz(&edited(&edited(&text, "crash", "stop"), "30s", "10s"), 8, 0);
}

#[test]
fn faults_overlap_only_if_the_file_says_so() {
    let text = short(&format!(
        "{HERD}\nstep = [{{ kill = {{ member = 'leader', for = '30s' }} }},\n\
         {{ kill = {{ member = 'follower', for = '30s' }} }}]\n{LAPSED}"
    ));
    assert_contains(&fuzz(&text, 2, 0), &["2 of 2, 0s..12s after the kill in line 3 is over\n"]);
    let with = |at| edited(&text, "\n{ kill", &format!("\n{{ at = '{at}', kill"));
    assert_contains(&fuzz(&with("+0s"), 2, 1), &["together with the kill in line 3\n", "20 of 20"]);
    assert_contains(
        &fuzz(&with("+0s..40s"), 8, 1),
        &[
            "0s..40s after the kill in line 3 took effect\n",
            "by `at` of kill in line 4:",
            "a margin",
        ],
    );
}

#[test]
fn relative_time_is_validated() {
    let text = short("step = [{ heal = {} }, { at = '+5s', heal = {} }]");
    for valid in ["+5s", "+0s..+5s"] {
        Script::from_toml("x", &edited(&text, "+5s", valid)).unwrap();
    }
    // No step is drawn here, so a fixed time can follow.
    let fixed = edited(&text, "[{ heal", "[{ at = '1s', heal") + "\nending.at = '9s'";
    Script::from_toml("x", &fixed).unwrap();
    for (invalid, message) in [
        (edited(&text, "+5s", "+soon"), "must be `+` and then"),
        (edited(&text, "+5s", "+5s..1s"), "the lower first"),
        (edited(&text, "+5s", "+31d"), "more than 30d"),
        (edited(&text, "+5s", "5s"), "write at = \"+5s\""),
        (format!("{text}\nending.at = '9s'"), "`at` is a fixed time"),
    ] {
        let error = Script::from_toml("x", &invalid).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn first_fault_comes_while_the_lease_lasts() {
    let expect = "expect = [{ within = '5s', lease = 7, present = true }]";
    let crash = "{ crash = { member = 'leader' } }";
    let text =
        short(&format!("step = [{{ grant = {{ lease = 7, ttl = '10s' }} }}, {crash}]\n{expect}"));
    assert_contains(
        &fuzz(&text, 12, 0),
        &["is sent at 1s\n", "0s..1s after the grant in line 2\n"],
    );
    fuzz(
        &edited(
            &text,
            "within = '5s', lease = 7, present = true",
            "lease = 7, present = false, eventually = true",
        ),
        4,
        0,
    );
    let herd = "herd = [{ leases = 1, first_lease = 7, ttl = '9s' }]";
    assert_contains(
        &fuzz(&short(&format!("{herd}\nstep = [{crash}]\n{expect}")), 4, 0),
        &["at 3s..4s\n"],
    );
}

#[test]
fn run_outlasts_a_stated_hold() {
    let text = short(
        "step = [{ recipe = { op = 'lock', hold = '1m' } }, { recipe = { client = 'app-2', op = 'lock' } }]\n\
         expect = [{ lock = 'x', holder = 'app-2' }]",
    );
    let printed = fuzz(&text, 1, 0);
    assert!(printed.contains("end at 87s\n") && !printed.contains("note:"), "{printed}");
    assert_contains(
        &fuzz(&edited(&text, "1m", "1h"), 1, 1),
        &["end at 27s\n", "give a `duration`"],
    );
    let endless = fuzz(&edited(&text, ", hold = '1m'", ""), 1, 1);
    assert!(endless.contains("end at 27s\n") && !endless.contains("`hold`"), "{endless}");
    assert!(!endless.contains("30d"), "{endless}");
    assert_contains(&fuzz(&edited(&text, "1m", "30d"), 1, 1), &["hold = \"30d\""]);
}

#[test]
fn times_name_their_steps_on_a_shared_line() {
    let text = short(
        "step = [{ recipe = { op = 'lock' } }, { recipe = { client = 'app-2', op = 'lock' } }, \
         { crash = { member = 'leader' } }, { client = { client = 'app-1', action = 'kill' } }]\n\
         expect = [{ within = '15s', lock = 'x', holder = 'app-2' }]",
    );
    let parts = [
        "after the second recipe in line 2\n",
        "13.332s after the crash in line 2\n",
        "was met in 2 of 2, checked 15s after the client fault in line 2\n",
        "became true after the crash in line 2: ",
        "became true after the client fault in line 2: ",
    ];
    assert_contains(&fuzz(&text, 2, 0), &parts);
}

#[test]
fn within_names_the_repair_from_which_it_counts() {
    let text = "schema = 9\nstep = [{ kill = { member = 'leader' }, as = 'old' },\n{ restart = { member = 'old' } }]\n\
        expect = [{ within = '200ms', primary = 'any' }]";
    let parts = ["checked 200ms after the restart in line 3\n", "true after the kill in line 2: "];
    assert_contains(&fuzz(text, 2, 0), &parts);
}

#[test]
fn within_sees_two_holders_at_any_time() {
    let text = short(
        "step = [{ recipe = { op = 'lock' } }, { recipe = { client = 'app-2', op = 'lock' } },\n\
         { client = { client = 'app-1', action = 'pause', lasts = '20s' } }]\n\
         expect = [{ within = '30s', lock = 'x', holders_at_most = 1 }]",
    );
    assert_missed(&text, "app-1 and app-2 hold x");
    clean(&edited(&text, "20s", "3s"), 0);
    clean(&edited(&text, "30s", "0s"), 0);
    assert_contains(
        &fuzz(&text, 1, 1),
        &["{ within = \"30s\", lock", "checked for 30s from the client fault"],
    );
}

#[test]
fn step_for_all_members_has_one_line() {
    let printed = fuzz(
        &short(&format!("{HERD}\nstep = [{{ stop = {{ member = 'all', for = '1s' }} }}]")),
        1,
        0,
    );
    assert_eq!(printed.matches("  line ").count(), 1, "{printed}");
    assert_contains(
        &printed,
        &["stop = { member = \"all\", for = \"1s\" } took effect in 1 of 1, at 6s..15s\n"],
    );
}

#[test]
fn summary_gives_each_kind_of_start_time() {
    let parts = [
        "a cluster of 3;",
        "1 of 1, at 2s..3s\n",
        "1 of 1, 416ms..1.666s after the recipe in line 4\n",
        "1 of 1, 0s..2s after the crash in line 5 took effect\n",
        "together with the kill in line 6\n",
        "0s..8s after the earlier steps are over",
        "end at 29.416s..40.666s\n",
    ];
    assert_contains(&fuzz(include_str!("../../fixtures/scenario-10.toml"), 1, 1), &parts);
}

/// The `at` or `wait` of the step of a saved failure that has this number as its `member` or `lease`.
fn saved_time(saved: &toml::Table, number: i64) -> (&'static str, Duration) {
    let has_number = |step: &&toml::Value| {
        let mut actions = step.as_table().unwrap().values();
        actions.any(|it| it.get("member").or(it.get("lease")) == Some(&number.into()))
    };
    let step = saved["step"].as_array().unwrap().iter().find(has_number).unwrap();
    let text = step.get("wait").or(step.get("at")).unwrap().as_str().unwrap();
    let kind = match text.strip_prefix('+') {
        _ if step.get("wait").is_some() => "wait",
        Some(_) => "gap",
        None => "fixed",
    };
    (kind, span(text.trim_start_matches('+')).unwrap())
}

#[test]
fn seeds_keep_to_the_printed_start_times_and_replay_from_their_files() {
    let mut kinds = BTreeSet::new();
    for seed in test_support::seeds::or(0..12) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut pick = |all: &[&'static str]| all[random.next_u32() as usize % all.len()];
        let herd = pick(&["", "herd = [{ leases = 2, ttl = '3s..9s', renew_every = '1s..2s' }]"]);
        let steps = String::from_iter((1..=4).map(|number| {
            let at = match number {
                1 => pick(&["", "", "at = '1s..9s',"]),
                _ => pick(&["", "", "wait = '1s..2s',", "at = '+0s',", "at = '+1s..8s',"]),
            };
            let action = pick(&[
                "grant = { lease = N, ttl = '4s' }",
                "grant = { lease = N, ttl = '2s..12s' }",
                "isolate = { member = N, for = '3s' }",
                "kill = { member = N, for = '1s..6s' }",
                "heal = { member = N }",
            ]);
            format!("{{ {at} {} }},\n", action.replace('N', &number.to_string()))
        }));
        let text = format!(
            "schema = 12\nstep = [\n{steps}]\n{herd}\nmembers = 4\nmay_miss = true\nlog.name = 'modelled'\n\
             store = 'journal'\nexpect = [{{ leases = 99 }}]"
        );
        let here = Directory::with(&[("a.toml", &text)]);
        let printed = here.sim(&format!("fuzz a.toml --start {seed} --seeds 1"), 1);
        let saved =
            here.read(printed.split_once("for example in ").unwrap().1.lines().next().unwrap());
        assert_eq!(replay(&saved, seed).trace.hash(), replay(&text, seed).trace.hash(), "{text}");

        let saved: toml::Table = saved.parse().unwrap();
        for number in 2..=4 {
            let line = printed.split_once(&format!("\n  line {}: ", number + 2)).unwrap().1;
            let line = line.lines().next().unwrap();
            let start_time = line.split_once(" of 1, ").or(line.split_once(" is sent ")).unwrap().1;
            let range = start_time.replace("together", "0s");
            let range = range.split(' ').next().unwrap();
            let (least, most) = range.split_once("..").unwrap_or((range, range));
            let (kind, time) = saved_time(&saved, number);
            let is_gap = start_time.ends_with("took effect") || start_time.starts_with("together");
            let allowed = span(least).unwrap()..=span(most).unwrap();
            assert!(
                allowed.contains(&time) && is_gap == (kind == "gap"),
                "{line} is saved as {kind} {time:?} in seed {seed} of {text}"
            );
            kinds.insert(kind);
        }
    }
    assert_eq!(kinds, ["gap", "wait"].into());
}
