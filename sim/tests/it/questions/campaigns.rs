//! What `fuzz FILE` and `shrink` make of a file's steps and expectations.

use serde_json::Value;

use super::{edited, file, fuzz, on, short};
use crate::file_campaign::Directory;

#[test]
fn second_fault_of_a_kind_needs_its_own_effect() {
    let work = "{ at = '2s', recipe = { op = 'lock' } }, { at = '4s', recipe = { op = 'close' } }";
    for fault in [
        "slow-disk = { member = 1, by = '9ms', for = '2s' }",
        "throttle-disk = { member = 1, bytes_per_second = 9000000, for = '2s' }",
        "late-commit = { member = 2, for = '2s' }",
        "fail-sync = { member = 2, count = 1 }",
        "repeat = { member = 1, count = 1 }",
        "client = { action = 'pause', on = 'acquire', lasts = '1s' }",
    ] {
        let text =
            file(&format!("step = [{work}, {{ at = '1s', {fault} }}, {{ at = '15s', {fault} }}]"));
        let printed = fuzz(&text, 1, 6);
        assert_eq!(printed.matches("counted in 0 of 1").count(), 1, "{printed}");
        fuzz(&format!("may_miss = true\n{text}"), 1, 0);
    }
}

#[test]
fn fault_of_an_idle_disk_says_what_is_missing() {
    for fault in [
        "slow-disk = { by = '7s',",
        "fail-sync = { count = 1,",
        "throttle-disk = { bytes_per_second = 9000,",
    ] {
        let text = short(&format!(
            "members = 1\nherd = [{{ leases = 2, ttl = '15s', client = 'etcd' }}]\nstep = [{{ {fault} member = 1 }} }}]"
        ));
        assert!(
            fuzz(&text, 1, 6).contains("why not: nothing wrote to the disk; add a herd"),
            "{fault}"
        );
        let writer = edited(
            &text,
            "herd = [",
            "herd = [{ leases = 1, ttl = '15s', renew_every = '1s', writes = true }, ",
        );
        assert!(!fuzz(&writer, 1, 0).contains("no effect"), "{fault}");
    }
}

#[test]
fn vacuous_only_if_an_expectation_is_never_checked() {
    let text = file(
        "step = [{ at = '1s', grant = { lease = 7, ttl = '1h' } }, { at = '5s', pause = { member = 'leader', for = '1m' } }]\n\
         expect = [{ at = '5.5s', lease = 7, remaining_at_least = '1s' }]",
    );
    assert!(fuzz(&text, 2, 6).contains("was not checked in 2"));
    assert!(
        Directory::with(&[("a.toml", &text)])
            .sim("run a.toml", 6)
            .contains("its lookup was never answered")
    );
    // The pause must precede some check, or no seed would count.
    let early = edited(
        &edited(&text, "5.5s", "4s..6s"),
        "}]\nexpect = [",
        "}]\nexpect = [{ at = '9s', leases = 1 }, ",
    );
    assert!(fuzz(&early, 8, 0).contains("was not checked in"));
}

#[test]
fn absent_lease_names_its_refused_grant() {
    let text = on(
        "raft",
        &file(
            "step = [{ at = '500ms', grant = { lease = 7, ttl = '2s' } }]\nexpect = [{ at = '9s', lease = 7, present = false }]",
        ),
    );
    assert!(!fuzz(&text, 1, 0).contains("never existed"));
    let printed = fuzz(&edited(&text, "first-primary", "start"), 1, 6);
    assert!(
        printed.contains("lease 7 never existed: the grant in line 6 was answered not-primary"),
        "{printed}"
    );
}

#[test]
fn shrunk_failover_has_a_new_primary() {
    for fault in ["member = 'leader'", "member = 'leader', for = '3s'"] {
        let text = file(&format!(
            "store = 'journal'\nstep = [{{ at = '1s', grant = {{ lease = 7, ttl = '10s' }} }}, {{ at = '9s', kill = {{ {fault} }} }}]\n\
             expect = [{{ at = '15s', lease = 7, present = false }}]"
        ));
        let here = Directory::with(&[("a.toml", &text)]);
        here.sim("shrink a.toml --time 1h -o short.toml", 1);
        let trace = here.sim("replay short.toml", 1);
        assert!(
            here.read("short.toml").contains("members = 3") && trace.contains("promoted, 1 lease"),
            "{trace}"
        );
    }
}

/// The restart is no fault, and a missed seed has its time too.
#[test]
fn failover_time_agrees_with_the_events() {
    let text = file(
        "store = 'journal'\nstep = [{ at = '2s', kill = { member = 1 } }, { at = '2.5s', restart = { member = 1 } }]\n\
         expect = [{ at = '3.5s', primary = 'any' }, { at = '9s', leases = 0 }]",
    );
    let here = Directory::with(&[("a.toml", &text)]);
    let printed = here.sim("fuzz a.toml --seeds 7 --json all.json", 1);
    let mut times = Vec::from_iter((0..7).map(|seed| {
        let report = super::replay(&text, seed);
        let promoted = report.trace.lines().iter().rfind(|line| line.words.starts_with("promoted"));
        let time = promoted.unwrap().at - super::line(&report, "process killed").at;
        (u64::try_from(time.as_millis()).unwrap(), seed)
    }));
    times.sort_unstable();
    let delays = &here.json("all.json")["files"][0]["expectations"][0]["became_true"][0];
    let figures =
        ["least_ms", "median_ms", "most_ms", "slowest_seed"].map(|it| delays[it].as_u64().unwrap());
    assert_eq!(figures, [times[0].0, times[3].0, times[6].0, times[6].1]);
    assert_eq!(
        printed.matches("became true after the kill in line 7: least 1.").count(),
        1,
        "{printed}"
    );
}

/// A lease outlives a check at 6 s exactly if its TTL does, whenever an unrelated pause begins.
#[test]
fn misses_are_counted_by_part_of_a_range() {
    let text = file(
        "store = 'journal'\nherd = [{ name = '<b>', leases = 1, ttl = '1s..10s' }]\n\
         step = [{ at = '1s..5s', pause = { member = 2, for = '1s' } }]\nexpect = [{ at = '6s', leases = 1 }]",
    );
    let here = Directory::with(&[("a.toml", &text)]);
    let printed = here.sim("fuzz a.toml --seeds 30 --json all.json --html all.html", 1);
    assert!(printed.contains("by `ttl` of <b>:") && !printed.contains("`at` of"), "{printed}");
    assert!(printed.contains("note: a TTL of 1s is raised to 2s"), "{printed}");
    assert!(!fuzz(&edited(&text, "1s..10s", "7s..10s"), 1, 0).contains("raised"));
    let whole = &here.json("all.json")["files"][0];
    let ttls = &whole["expectations"][0]["depends_on"][1];
    let millis = |it: &Value| it.as_u64().unwrap();
    assert!(
        millis(&ttls["missed_ms"][1]) <= 6_000 && 5_980 <= millis(&ttls["met_ms"][0]),
        "{ttls}"
    );
    let drawn = whole["ranges"][1]["ms_by_seed"].as_object().unwrap();
    let low = drawn.values().filter(|it| millis(it) < 2_800).count();
    let high = drawn.values().filter(|it| millis(it) >= 8_200).count();
    assert!(
        printed.contains(&format!("1s to 2.8s: missed in {low} of {low} (100.0%)\n")),
        "{printed}"
    );
    assert!(printed.contains(&format!("8.2s to 10s: missed in 0 of {high}\n")), "{printed}");
    assert!(printed.contains("to confirm a value"), "{printed}");
    let page = here.read("all.html");
    assert!(
        page.find("<rect class=\"missed\"").unwrap() < page.find("<details>").unwrap()
            && !page.contains("<b>")
    );

    here.sim("fuzz a.toml --seeds 30 --shard 1/2 --json 1.json", 1);
    here.sim("fuzz a.toml --seeds 30 --shard 2/2 --json 2.json", 1);
    here.sim("merge 2.json 1.json --json merged.json", 1);
    for field in ["raised_ttl", "ranges", "expectations"] {
        assert_eq!(here.json("merged.json")["files"][0][field], whole[field]);
    }
}
