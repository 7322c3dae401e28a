//! What a file in the short form leaves out.

use lessor_sim::scenario::{Script, Span};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::{assert_missed, clean, edited, fuzz, line, replay, shipped, short};
use crate::file_campaign::Directory;

const HERD: &str = "herd = [{ leases = 3, ttl = '6s', renew_every = '1s' }]";
const KILL: &str = "{ kill = { member = 'leader', for = '3s' } }";

#[test]
fn summary_says_what_was_assumed() {
    let twice = format!("{HERD}\nstep = [{KILL}, {KILL}]");
    for (body, assumed) in [
        (
            &*twice,
            "a cluster of 3; log raft as in lessor-server; election timeout 1s; clients start within 1s; end at 25s..32s\n",
        ),
        (
            &format!("{HERD}\nstep = [{{ pause = {{ member = 'all' }} }}]"),
            "within 1s; end at 19s..22s\n",
        ),
        (
            &format!("{twice}\nexpect = [{{ within = '40s', leases = 3 }}]"),
            "end after the last check\n",
        ),
        // The TTL is raised to 6 s.
        (
            "log.election_timeout = '4s'\nherd = [{ leases = 1, ttl = '1s', client = 'etcd' }]",
            "within 2s; end at 34s\n",
        ),
        (
            "herd = [{ leases = 1, ttl = '3s..6s', client = 'etcd' }]",
            "within 1s..2s; end at 12s..19s\n",
        ),
        ("step = [{ depose = {} }]", "log modelled; election timeout 1s; end at 25s..26s"),
        ("log.name = 'local'", "assumed: a cluster of 1; end at 25s\n"),
    ] {
        let printed = fuzz(&short(body), 1, 0);
        assert!(printed.contains(assumed), "{printed}");
    }
}

#[test]
fn within_counts_from_the_last_step() {
    let text = short(&format!(
        "{HERD}\nstep = [{KILL}, {KILL}]\nexpect = [{{ within = '6s', primary = 'any' }}]"
    ));
    clean(&text, 0);
    assert_missed(&edited(&text, "within = '6s'", "within = '300ms'"), "no member is primary");
    assert!(fuzz(&text, 1, 0).contains("expect = { within = \"6s\", primary = \"any\" } was met"));
    clean(&short(&format!("{HERD}\nexpect = [{{ lease = 1000, remaining_at_least = '4s' }}]")), 0);
}

#[test]
fn member_that_joins_is_added_to_the_founders() {
    let text = short(&format!(
        "{HERD}\nstep = [{{ join = {{ member = 4 }} }}, {{ leave = {{ member = 'leader' }} }}]\nexpect = [{{ lapsed = 0 }}]"
    ));
    for text in [&text, &edited(&text, "schema = 13", "schema = 9")] {
        assert!(fuzz(text, 1, 0).contains("assumed: a cluster of 3;"));
    }
    for refused in [format!("{text}\nmembers = 3"), edited(&text, "join", "crash")] {
        let error = Script::from_toml("x", &refused).unwrap_err().to_string();
        assert!(error.contains("there is no member 4"), "{error}");
    }
}

#[test]
fn run_of_one_file_says_that_it_was_one_draw() {
    let drawn = short(&format!("step = [{KILL}]"));
    let stated = edited(&drawn, "{ kill", "{ at = '1s', kill");
    let here = Directory::with(&[("a.toml", &drawn), ("b.toml", &stated)]);
    for arguments in ["a.toml", "run a.toml"] {
        let printed = here.sim(arguments, 0);
        let command = printed.split_once("one draw").unwrap().1.lines().nth(1).unwrap();
        assert!(command.ends_with("lessor-sim fuzz a.toml"), "{printed}");
    }
    for arguments in ["run b.toml", "run ."] {
        assert!(!here.sim(arguments, 0).contains("one draw"));
    }
}

#[test]
fn lock_is_held_until_the_end() {
    let text =
        short("step = [{ recipe = { op = 'lock' } }]\nexpect = [{ lock = 'x', holder = 'app-1' }]");
    clean(&text, 0);
    for keys in ["'lock', hold = '0s'", "'lock', release = 'drop'"] {
        assert_missed(&edited(&text, "'lock'", keys), "no client holds x");
    }
}

#[test]
fn time_that_could_precede_a_step_is_refused() {
    for (rest, message) in [
        ("]\nexpect = [{ at = '9s', lapsed = 0 }]", "x:3: `at` is a fixed time"),
        ("]\nexpect = [{ from = '1s', to = '9s', lapsed = 0 }]", "x:3: `from` is a fixed time"),
        ("]\nending.at = '9s'", "x:3: `at` is a fixed time"),
        ("]\nherd = [{ leases = 1, ttl = '9s', until = '9s' }]", "x:3: `until` is a fixed time"),
        (", { at = '9s', heal = {} }]", "x:2: `at` is a fixed time"),
        ("]\nduration = '1500ms'", "x:3: `duration` is 1.5s"),
    ] {
        let text = short(&format!("step = [{KILL}{rest}"));
        let error = Script::from_toml("x", &text).unwrap_err().to_string();
        assert!(error.starts_with(message), "{error}");
        Script::from_toml("x", &edited(&text, "{ kill", "{ at = '0s', kill")).unwrap();
    }
}

#[test]
fn key_without_a_default_is_asked_for() {
    for (body, message) in [
        ("expect = [{ within = '1s', leases = 0 }]", "it needs a step"),
        ("step = [{ heal = {} }]\nexpect = [{ within = 1, leases = 0 }]", "`within` must be"),
        ("herd = [{ leases = 1, ttl = '9s..20d' }]", "give a `duration`"),
        ("step = [{ client = { action = 'clock-back' } }]", "`lasts` is missing"),
        ("log.election_timeout = '1s..2m'", "on raft it must be"),
        ("herd = [{ leases = 1, ttl = '9s', client = 'etcd', endpoints = 2 }]", "can only be 1"),
        (
            "herd = [{ leases = 1, ttl = '9s', keep_alive = true, endpoints = 1 }]",
            "`endpoints` needs client",
        ),
        (
            "forwards = false\nherd = [{ leases = 1, ttl = '9s', client = 'etcd', endpoints = 1 }]",
            "add forwards",
        ),
    ] {
        let error = Script::from_toml("x", &short(body)).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

/// Stored files rely on these values.
#[test]
fn fixture_keeps_its_defaults() {
    let report = replay(include_str!("../../fixtures/scenario-9.toml"), 0);
    line(
        &report,
        "3 members on the built-in host, with the log \"raft\" and the store \"redb\"; followers forward requests; the store commits after the log",
    );
    line(&report, "keeps 10000 entries or 33554432 bytes");
    line(&report, "is paused for the rest of the run");
    assert!(report.is_liveness_checked() && report.violations.is_empty());
    assert_eq!(report.unmet.len(), 1);
}

#[test]
fn longer_run_has_no_further_lapse() {
    let seeds = test_support::seeds::or(0..8);
    let mut with_lapses = 0;
    for seed in seeds.clone() {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut pick = |all: &[&'static str]| all[random.next_u32() as usize % all.len()];
        let client = pick(&[
            "client = 'etcd'",
            "client = 'etcd', pings = true",
            "client = 'etcd', endpoints = 1",
            "renew_every = '1s'",
            "renew_every = '1s', writes = true",
            "keep_alive = true",
        ]);
        let steps = (0..=seed % 2).map(|_| {
            let fault = pick(&["crash", "kill", "stop", "pause", "isolate", "lose-requests"]);
            format!(
                "{{ {fault} = {{ member = '{}', for = '1s..15s' }} }},",
                pick(&["leader", "follower", "all"])
            )
        });
        let text = short(&format!(
            "herd = [{{ leases = 6, ttl = '2s..15s', {client} }}]\nstep = [{}]\nexpect = [{{ lapsed = 0 }}]",
            String::from_iter(steps)
        ));
        let derived = replay(&text, seed);
        // A stated duration must cover the steps of every seed.
        let duration = Span((2 * derived.virtual_time).max(std::time::Duration::from_secs(75)));
        let longer = replay(&format!("{text}\nduration = '{duration}'"), seed);
        assert_eq!(
            line(&derived, "as expected").words,
            line(&longer, "as expected").words,
            "seed {seed} of {text}"
        );
        with_lapses += derived.unmet.len();
    }
    assert!((1..seeds.count()).contains(&with_lapses), "{with_lapses}");
}

#[test]
fn seed_of_the_file_does_not_change_a_campaign() {
    let hashes = |seed| {
        let here = Directory::with(&[(
            "a.toml",
            &short(&format!("seed = {seed}\n{HERD}\nstep = [{KILL}]")),
        )]);
        here.sim("fuzz a.toml --seeds 2 --json a.json", 0);
        let seeds = &here.json("a.json")["files"][0]["tally"]["seeds"];
        [0, 1].map(|it| seeds[it]["hash"].as_str().unwrap().to_owned())
    };
    assert_eq!(hashes(0), hashes(1));
}

#[test]
fn miss_is_brief_and_shows_its_cause() {
    let here = Directory::with(&[("a.toml", &edited(&shipped("failover"), ", pings = true", ""))]);
    let output = here.sim("fuzz a.toml --seeds 6", 1);
    let summary = output.split_inclusive('\n').filter(|it| !it.starts_with("lessor-sim: "));
    let printed = String::from_iter(summary);
    assert!(
        printed.lines().count() <= 30 && printed.matches("expectation failed").count() == 1,
        "{printed}"
    );
    assert_eq!(printed.matches(" replay ").count(), 1, "{printed}");
    let answer =
        "\nexpectation failed: 6 of 6 seeds failed; expect = { lapsed = 0 } was missed in 6\n";
    assert!(
        printed.ends_with(answer) && printed.contains("a range: ttl = \"30s..90s\""),
        "{printed}"
    );
    assert_eq!(printed.matches("could not renew in time").count(), 1, "{printed}");
    let after = |start| printed.split_once(start).unwrap().1.split_whitespace().next().unwrap();
    let saved = after("for example in ");
    for key in [
        "schema = 13",
        "members = 3",
        "name = \"raft\"",
        "over = \"10s\"",
        "\nduration = ",
        "\nwait = ",
    ] {
        assert!(here.read(saved).contains(key), "{key}");
    }
    let trace = here.sim(
        &format!("replay {saved} --lease {} --events a.jsonl", after("the holder of lease ")),
        1,
    );
    let trace = String::from_iter(trace.lines().filter(|it| !it.starts_with("  |")));
    for text in [&printed, &trace, &here.read("a.jsonl")] {
        assert!(
            ["power lost", ": unacknowledged", ": gave up"].iter().all(|it| text.contains(it)),
            "{text}"
        );
    }
}
