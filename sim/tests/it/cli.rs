//! The command line: arguments, output and exit codes.

use std::path::Path;
use std::process::{Command, Output};

fn sim(arguments: &[&str]) -> Output {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("sim is in the workspace");
    let mut command = Command::new(env!("CARGO_BIN_EXE_lessor-sim"));
    // As `cargo sim` sets it.
    command.env("CARGO_PKG_NAME", "lessor-sim");
    command.current_dir(root).args(arguments).output().expect("the simulator runs")
}

fn code(output: &Output) -> i32 {
    output.status.code().expect("it was not killed")
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("it writes UTF-8")
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).expect("it writes UTF-8")
}

/// Writes a scenario to a temporary directory, replays it, and returns the message without the directory.
fn refused(text: &str) -> (i32, String) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("bad.toml");
    std::fs::write(&path, text).expect("it is written");
    let output = sim(&["run", path.to_str().expect("a path in UTF-8")]);
    assert_eq!(std::fs::read_to_string(&path).expect("it is still there"), text);
    assert_eq!(directory.path().read_dir().expect("it can be read").count(), 1);
    let directory = format!("{}/", directory.path().display());
    let printed = stderr(&output).replace(&directory, "");
    let (begin, refusal) = printed.split_once('\n').expect("a progress line");
    assert_eq!(begin, "lessor-sim: replaying 1 scenario, each twice, 1 at a time");
    (code(&output), refusal.to_owned())
}

#[test]
fn saved_failure_warns_of_faults_without_effect() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("saved.toml");
    let crash = "schema = 3\nmay_miss = true\nduration = '5s'\n\
        [[step]]\nat = '2s'\ncrash = { member = 1, when = 'before-propose' }\n";
    let proposal = "[[step]]\nat = '3s'\ngrant = { ttl = '1h' }\n";
    let known = "# Known to have no effect: 1 of 1 `crash`\n";
    for (first, last, is_stale) in [("", "", true), ("", proposal, false), (known, "", false)] {
        std::fs::write(&path, format!("{first}{crash}{last}")).unwrap();
        let output = sim(&["run", path.to_str().unwrap()]);
        let printed = stdout(&output) + &stderr(&output);
        assert_eq!(code(&output), 0, "{printed}");
        assert_eq!(printed.contains(known), is_stale, "{printed}");
    }
}

#[test]
fn invalid_scenario_exits_2() {
    let head = "schema = 1\nmembers = 3\nduration = \"9s\"\n[[step]]\nat = \"1s\"\n";
    let cases = [
        (
            "renew = { lease = 7, foo = 1 }",
            "bad.toml:6: unknown field `foo` in renew; allowed: lease, member",
        ),
        (
            "renew = { lease = true }",
            "bad.toml:6: `lease` in renew is the boolean `true`, but must be",
        ),
        (
            "elect = { member = 9 }",
            "bad.toml:6: there is no member 9; the scenario has members 1 to 3",
        ),
        (
            "pause = { member = 1, for = \"-5s\" }",
            "bad.toml:6: `for` in pause is the string \"-5s\", but must be",
        ),
    ];
    for (step, message) in cases {
        let (code, found) = refused(&format!("{head}{step}\n"));
        assert_eq!(code, 2, "{found}");
        assert!(found.starts_with(&format!("lessor-sim: {message}")), "{found}");
        assert_eq!(found.lines().count(), 1, "{found}");
    }
}

#[test]
fn unsupported_schema_rejected() {
    let (code, message) = refused("schema = 14\n");
    assert_eq!(code, 125);
    assert!(message.contains("schema 14, but this version replays schemas 1 to 13"), "{message}");
}

#[test]
fn missing_file_and_empty_directory() {
    assert_eq!(code(&sim(&["run", "no/such/file.toml"])), 2);
    assert_eq!(code(&sim(&["replay", "no/such/file.toml"])), 2);
    assert_eq!(code(&sim(&["run", "--no-such-flag"])), 2);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let output = sim(&["run", directory.path().to_str().expect("a path in UTF-8")]);
    assert_eq!(code(&output), 4);
    assert!(stderr(&output).contains("no scenario (*.toml) in"), "{}", stderr(&output));
}

#[test]
fn piped_output_is_plain_text() {
    let file = "scenarios/grant-renew-expire.toml";
    let summary = sim(&["run", file]);
    let trace = sim(&["replay", file]);
    assert_eq!((code(&summary), code(&trace)), (0, 0));
    assert!(stdout(&summary).contains("clean: 1 scenario passed;"), "{}", stdout(&summary));
    assert!(stdout(&trace).contains("granted lease 7, ttl 10s"), "{}", stdout(&trace));
    assert!(!stdout(&summary).contains('\u{1b}') && !stdout(&trace).contains('\u{1b}'));
}

/// A fresh process has different addresses and hash keys.
#[test]
fn hashes_match_across_processes() {
    let files = ["scenarios/torn-write-recovery.toml", "scenarios/stale-primary.toml"];
    let records = || {
        let output = sim(&["run", files[0], files[1], "--json", "-"]);
        let mut json: serde_json::Value =
            serde_json::from_slice(&output.stdout).expect("the standard output is JSON alone");
        for record in json["scenarios"].as_array_mut().expect("a list") {
            record["wall_ms"].take();
            assert_eq!(record["hash"].as_str().map(str::len), Some(32), "{record}");
            assert_eq!(record["verdict"], "clean");
        }
        assert_eq!((&json["schema"], &json["exit_code"]), (&1.into(), &0.into()));
        assert_eq!(json["scenarios"][1]["name"], "stale-primary");
        json
    };
    assert_eq!(records(), records());
}

fn json(output: &Output) -> serde_json::Value {
    serde_json::from_slice(&output.stdout).expect("the standard output is JSON alone")
}

/// The parts of a campaign's result that do not depend on the wall clock.
fn without_timings(mut tally: serde_json::Value) -> serde_json::Value {
    tally["wall_ms"].take();
    for outcome in tally["seeds"].as_array_mut().expect("a list") {
        outcome["wall_us"].take();
    }
    tally
}

#[test]
fn merged_shards_equal_campaign() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let files: Vec<_> = (1..=3)
        .map(|shard| {
            let file = directory.path().join(format!("{shard}.json"));
            let file = file.to_str().expect("a path in UTF-8").to_owned();
            let shard = format!("{shard}/3");
            let output = sim(&["fuzz", "--seeds", "8", "--shard", &shard, "--json", &file]);
            assert_eq!(code(&output), 0, "{}", stdout(&output));
            file
        })
        .collect();
    let joined = sim(&["merge", &files[2], &files[0], &files[1], "--json", "-"]);
    let whole = sim(&["fuzz", "--seeds", "8", "--jobs", "1", "--json", "-"]);
    assert_eq!((code(&joined), code(&whole)), (0, 0));
    assert_eq!(json(&whole)["seeds"].as_array().map(Vec::len), Some(8));
    assert_eq!(without_timings(json(&joined)), without_timings(json(&whole)));
    let twice = sim(&["merge", &files[0], &files[0]]);
    assert_eq!(code(&twice), 2);
    assert!(stderr(&twice).contains("shard 1 of 3 is also in another file"), "{}", stderr(&twice));
}

#[test]
fn seed_matches_printed_scenario() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("seed-5.toml");
    let printed = sim(&["replay", "0x5", "--scenario"]);
    std::fs::write(&path, stdout(&printed)).expect("it is written");
    let of_seed = json(&sim(&["replay", "5", "--json", "-"]));
    let of_file = json(&sim(&["replay", path.to_str().expect("a path in UTF-8"), "--json", "-"]));
    assert_eq!(of_seed["hash"], of_file["hash"]);
    assert_eq!((&of_seed["trace"], &of_seed["seed"]), (&of_file["trace"], &5.into()));
}

#[test]
fn bundle_replay_compares_run() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("x.zip");
    let bundle = path.to_str().expect("a path in UTF-8");
    let packed = sim(&["bundle", "scenarios/stale-primary.toml", "-o", bundle]);
    assert_eq!(code(&packed), 0, "{}", stderr(&packed));
    let bytes = std::fs::read(&path).expect("it exists");
    sim(&["bundle", "scenarios/stale-primary.toml", "-o", bundle]);
    assert_eq!(std::fs::read(&path).expect("it exists"), bytes, "the same run, the same bytes");

    let same = sim(&["replay", bundle]);
    assert_eq!(code(&same), 0, "{}", stderr(&same));
    let trace = stdout(&sim(&["replay", "scenarios/stale-primary.toml"]));
    assert!(stdout(&same).contains("the same run as in the bundle"), "{}", stdout(&same));
    assert!(trace.lines().all(|line| stdout(&same).contains(line)));
    let other = stdout(&sim(&["replay", bundle, "--seed", "7"]));
    assert!(other.contains("a different run from that in the bundle, which has hash"), "{other}");

    std::fs::write(&path, &bytes[..bytes.len() / 2]).expect("it is written");
    let corrupted = sim(&["replay", bundle]);
    assert_eq!(code(&corrupted), 2);
    assert!(stderr(&corrupted).contains("name a file written by `bundle`"));
    assert_eq!(stderr(&corrupted).lines().count(), 1, "{}", stderr(&corrupted));
}

#[test]
fn replay_filters_by_actor_and_time() {
    let file = "scenarios/stale-primary.toml";
    let output = sim(&["replay", file, "--kind", "role", "--from", "5", "--to", "9s"]);
    let text = stdout(&output);
    let lines: Vec<_> = text.lines().filter(|line| line.starts_with(' ')).collect();
    assert!(lines.iter().any(|line| line.contains("promoted")), "{text}");
    for line in lines.iter().filter(|line| !line.contains('…')) {
        let at: f32 = line.trim().split(' ').next().and_then(|at| at.parse().ok()).expect("a time");
        assert!((5.0..=9.0).contains(&at) && line.contains(" role "), "{line}");
    }
}

/// A partitioned leader keeps leading, its successor extends the lease, and the renew never completes.
#[test]
fn lanes_show_leaders_and_ttls() {
    for columns in ["80", "100"] {
        let window = ["--from", "4", "--to", "30", "--columns", columns];
        let replay = ["replay", "scenarios/stale-primary.toml", "--lanes"];
        let text = stdout(&sim(&[&replay[..], &window].concat()));
        let most: usize = columns.parse().expect("a number");
        let mut drawing = text.lines().filter(|line| !line.starts_with("note: "));
        assert!(drawing.all(|line| line.chars().count() <= most), "{text}");
        let row = |name: &str| {
            let mut lines = text.lines().skip_while(|line| !line.starts_with("lease 7"));
            let found = lines.find_map(|line| line.strip_prefix(name));
            found.unwrap_or_else(|| panic!("no {name} in {text}")).trim()
        };
        let is_down = |digits: &str| digits.as_bytes().is_sorted_by(|a, b| a >= b || *b == b'_');
        let one = row("  ttl, member 1");
        let two = row("  ttl, member 2");
        assert!(one.starts_with('8') && one.ends_with('_') && is_down(one), "{text}");
        assert!(two.starts_with('9') && two.ends_with('0') && is_down(two), "{text}");
        assert!(row("lease 7").starts_with("R-") && row("lease 7").ends_with("-?"), "{text}");
        assert!(row("  replicas").starts_with('3') && row("  replicas").ends_with('1'), "{text}");
        for shown in ["PRIMARY 1", "PRIMARY 2", "isolate~", "^2 elected, term 2", "  found expired"]
        {
            assert!(text.contains(shown), "{shown}: {text}");
        }
    }
}

#[test]
fn invalid_campaign_rejected() {
    for wrong in [["--shard", "0/4"], ["--shard", "5/4"], ["--time", "soon"], ["--start", "x"]] {
        assert_eq!(code(&sim(&["fuzz", wrong[0], wrong[1]])), 2, "{wrong:?}");
    }
    assert_eq!(code(&sim(&["fuzz", "--seeds", "2", "--shard", "3/3"])), 4);
    assert_eq!(code(&sim(&["merge", "no/such/file.json"])), 2);
}

#[test]
fn canary_differing_trace() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let other = directory.path().join("other");
    let script = "#!/bin/sh\necho '{\"hash\": \"0\", \"trace\": [\"something else\"]}'\n";
    std::fs::write(&other, script).expect("it is written");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&other, mode).expect("it can be run");
    let other = other.to_str().expect("a path in UTF-8");
    let output = sim(&["determinism", "--seeds", "2", "--against", other]);
    let text = stdout(&output);
    assert_eq!(code(&output), 5, "{text}");
    assert!(text.contains("there: something else"), "{text}");
    let output = sim(&["determinism", "--seeds", "2"]);
    assert_eq!(code(&output), 0, "{}", stdout(&output));
}

#[test]
fn diff_shows_divergence() {
    let same = sim(&["diff", "3", "3"]);
    assert_eq!(code(&same), 0);
    assert!(stdout(&same).starts_with("the same: hash "), "{}", stdout(&same));
    let other = sim(&["diff", "scenarios/stale-primary.toml", "scenarios/leader-cut-off.toml"]);
    assert_eq!(code(&other), 1);
    let text = stdout(&other);
    let parted = |sign: &str| text.lines().filter(|line| line.starts_with(sign)).count();
    assert!(parted("-") > 0 && parted("+") > 0, "{text}");
}

#[test]
fn partial_replay_skips_final_checks() {
    let whole = stdout(&sim(&["replay", "scenarios/renew-waits-for-revoke.toml"]));
    let begun = sim(&["replay", "scenarios/renew-waits-for-revoke.toml", "--until", "4s"]);
    assert_eq!(code(&begun), 0, "{}", stderr(&begun));
    let begun = stdout(&begun);
    let (events, _) = begun.split_once("hash ").expect("it ends with a hash");
    assert!(events.lines().count() > 3, "{begun}");
    assert!(whole.starts_with(events) && !whole[events.len()..].starts_with("hash"), "{begun}");
    assert_eq!(code(&sim(&["replay", "3", "--until", "soon"])), 2);
}

#[test]
fn member_logs_use_virtual_time() {
    let plain = sim(&["replay", "scenarios/stale-primary.toml"]);
    let logged = sim(&["replay", "scenarios/stale-primary.toml", "--tracing", "debug"]);
    assert_eq!(stdout(&plain), stdout(&logged));
    assert!(!stderr(&plain).contains("committing"), "{}", stderr(&plain));
    assert!(stderr(&logged).contains("committing applied=1"), "{}", stderr(&logged));
}

#[test]
fn list_properties() {
    let table = stdout(&sim(&["properties"]));
    let rate_limit = "expiry rate limit (S10)\n    needs a clock that does not step back\n    \
                      detects past reports and injected bugs: etcd #9360, #9496, #9699, #11495; bug 15, 16, 47, 49\n";
    assert!(table.contains(rate_limit), "{table}");
    let json = stdout(&sim(&["properties", "--json", "-"]));
    let json: serde_json::Value = serde_json::from_str(&json).expect("it is JSON");
    let ids: Vec<&str> = json["properties"]
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(|p| p["id"].as_str())
        .collect();
    assert!(["S1", "SPEC", "L13"].iter().all(|id| ids.contains(id)), "{ids:?}");
    assert!(ids.iter().all(|id| table.contains(&format!(" ({id})\n"))), "{table}");
}

#[test]
fn custom_bugs_injected_in_copy() {
    if !test_support::machine::has_program("git") {
        return;
    }
    let repository = tempfile::tempdir().expect("a temporary directory");
    let mine = repository.path().join("mine");
    let write = |name: &str, text: &str| {
        let path = mine.join(name);
        std::fs::create_dir_all(path.parent().expect("a parent directory")).expect("it is made");
        std::fs::write(path, text).expect("it is written");
    };
    let git = Command::new("git").args(["init", "--quiet"]).current_dir(&repository).status();
    assert!(git.expect("git runs").success());
    write("src/lib.rs", "fn sum(a: u32, b: u32) -> u32 {\n    a + b\n}\n");
    let patch = |before: &str| {
        format!(
            "title = \"It takes away\"\norigin = \"a test\"\nbreaks = [\"S4\"]\nsites = [\"sum\"]\n\n\
             diff --git a/mine/src/lib.rs b/mine/src/lib.rs\n--- a/mine/src/lib.rs\n\
             +++ b/mine/src/lib.rs\n@@ -1,3 +1,3 @@\n fn sum(a: u32, b: u32) -> u32 {{\n\
             -    {before}\n+    a - b\n }}\n"
        )
    };
    let check = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lessor-sim"));
        let command = command.args(["bugs", "--folder", "bugs", "--check"]).current_dir(&mine);
        command.output().expect("the simulator runs")
    };
    let none = check();
    assert_eq!(code(&none), 2, "{}", stderr(&none));
    write("bugs/01-it-takes-away.patch", &patch("a + b"));
    let fits = check();
    assert_eq!(stdout(&fits), "1 patch: all apply in the right place\n", "{}", stderr(&fits));
    assert_eq!(code(&fits), 0);
    write("bugs/01-it-takes-away.patch", &patch("a * b"));
    let stale = check();
    assert_eq!(code(&stale), 6, "{}", stderr(&stale));
    assert!(stderr(&stale).contains("does not apply"), "{}", stderr(&stale));
}
