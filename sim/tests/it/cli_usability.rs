//! The command line's usability: progress, verdicts, unwritable results, Ctrl-C and invalid arguments.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use lessor_sim::scenario::{MOST_BYTES, ScenarioError, Script};
use tempfile::TempDir;
use test_support::machine;

const CLEAN: &str = "scenarios/grant-renew-expire.toml";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("sim is in the workspace")
}

pub(crate) fn command<A: AsRef<OsStr>>(arguments: &[A]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_lessor-sim"));
    // As `cargo sim` sets it.
    command.env("CARGO_PKG_NAME", "lessor-sim");
    command.current_dir(root()).args(arguments);
    command
}

/// The exit code, the standard output and the standard error.
pub(crate) fn sim<A: AsRef<OsStr>>(arguments: &[A]) -> (i32, String, String) {
    printed(command(arguments).output().expect("the simulator runs"))
}

pub(crate) fn printed(output: Output) -> (i32, String, String) {
    let text = |bytes| String::from_utf8(bytes).expect("it writes UTF-8");
    let code = output.status.code().expect("it was not killed");
    (code, text(output.stdout), text(output.stderr))
}

/// Runs the simulator with its standard output on a full disk.
fn sim_on_a_full_disk(arguments: &[&str]) -> (i32, String) {
    let full = File::create("/dev/full").expect("there is such a device");
    let mut command = command(arguments);
    let output = command.stdout(full).stderr(Stdio::piped()).output().expect("the simulator runs");
    let (code, _, errors) = printed(output);
    (code, errors)
}

fn last_line(text: &str) -> &str {
    text.lines().last().unwrap_or_default()
}

fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).expect("it is JSON alone")
}

/// A temporary directory with one file.
pub(crate) fn file(name: &str, text: &str) -> (TempDir, String) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join(name);
    fs::write(&path, text).expect("it is written");
    let path = path.to_str().expect("a path in UTF-8").to_owned();
    (directory, path)
}

/// A scenario that fails with exit code 1.
const FAILING: &str =
    "schema = 1\nduration = \"9s\"\n[[expect]]\nat = \"5s\"\nprimary = \"none\"\n";

// Progress

#[test]
fn progress_is_shown_immediately() {
    let config = fs::read_to_string(root().join(".cargo/config.toml")).expect("it exists");
    let alias = config.lines().find(|line| line.starts_with("sim = ")).expect("there is an alias");
    assert!(!alias.contains("--quiet"), "{alias}");
    let (directory, wrong) = file("wrong.toml", FAILING);
    let short = directory.path().join("short.toml").display().to_string();
    let cases: [(&[&str], &str); 6] = [
        (&["run", CLEAN], "replaying 1 scenario, each twice, 1 at a time"),
        (&["replay", "17"], "replaying seed-17, seed 17: "),
        (&["fuzz", "--seeds", "2", "--jobs", "1"], "replaying seeds 0 to 1, 1 at a time"),
        (&["diff", "3", "3"], "replaying seed-3 and seed-3"),
        (&["determinism", "--seeds", "1"], "replaying seeds 0 to 0, each in 5 ways"),
        (
            &["shrink", &wrong, "--time", "1", "-o", &short],
            "shrinking wrong, 0 steps, for at most 1 s",
        ),
    ];
    for (arguments, message) in cases {
        let (_, _, errors) = sim(arguments);
        let first = errors.lines().next().unwrap_or_default();
        assert!(first.starts_with(&format!("lessor-sim: {message}")), "{arguments:?}: {first}");
    }
}

// Verdicts

/// Returns a seed with a fault that has no effect. Which seeds have one changes with the generator.
fn seed_with_miss() -> String {
    let has_miss = |seed: &String| {
        let report = json(&sim(&["replay", seed, "--json", "-"]).1);
        report["misses"].as_array().is_some_and(|misses| !misses.is_empty())
    };
    (0..100).map(|seed| seed.to_string()).find(has_miss).expect("many seeds have one")
}

#[test]
fn seed_and_file_share_verdict() {
    let seed = seed_with_miss();
    let (_, text, _) = sim(&["replay", &seed, "--scenario"]);
    assert!(text.contains("\nmay_miss = true\n"), "{text}");
    let (_directory, path) = file(&format!("seed-{seed}.toml"), &text);
    let by_seed = sim(&["replay", &seed, "--json", "-"]);
    let by_file = sim(&["replay", &path, "--json", "-"]);
    let seed = json(&by_seed.1);
    let of_file = json(&by_file.1);
    assert_eq!((by_seed.0, by_file.0), (0, 0));
    assert_eq!((&seed["verdict"], &of_file["verdict"]), (&"clean".into(), &"clean".into()));
    assert_eq!((&seed["hash"], &seed["findings"]), (&of_file["hash"], &of_file["findings"]));
    assert_eq!(sim(&["run", &path]).0, 0);
    // A hand-written scenario still fails if it is vacuous.
    let (_directory, path) = file("written.toml", &text.replace("may_miss = true\n", ""));
    assert_eq!((sim(&["replay", &path]).0, sim(&["run", &path]).0), (6, 6));
}

#[test]
fn stopped_replay_is_not_clean() {
    let arguments = ["replay", "scenarios/renew-waits-for-revoke.toml", "--until", "4s"];
    let (code, text, _) = sim(&arguments);
    assert_eq!(code, 0);
    assert!(text.contains("renew-waits-for-revoke: stopped\n"), "{text}");
    assert!(text.contains("no failure up to 4.000"), "{text}");
    let (_, text, _) = sim(&[&arguments[..], &["--json", "-"]].concat());
    assert_eq!(json(&text)["verdict"], "stopped");
    // An earlier violation still fails the run, and a run that reaches its end does not count as stopped.
    let (_directory, wrong) = file("wrong.toml", FAILING);
    assert_eq!(sim(&["replay", &wrong, "--until", "6"]).0, 1);
    let (_, text, _) = sim(&["replay", CLEAN, "--until", "1d"]);
    assert!(text.contains("grant-renew-expire: clean\n"), "{text}");
    let (_directory, unaudited) = file("unaudited.toml", "schema = 2\nduration = \"1s\"\n");
    let (_, text, _) = sim(&["replay", &unaudited]);
    assert!(text.contains("unaudited: clean (liveness not checked)\n"), "{text}");
}

// Shards

#[test]
fn merge_rejects_incomplete_shards() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let shard = |name: &str, arguments: &[&str]| {
        let file = directory.path().join(name).display().to_string();
        let (code, ..) = sim(&[&["fuzz", "--json", &file], arguments].concat());
        (code, file)
    };
    let (_, first) = shard("1.json", &["--seeds", "2", "--shard", "1/3"]);
    let (_, second) = shard("2.json", &["--seeds", "2", "--shard", "2/3"]);
    let (idle, third) = shard("3.json", &["--seeds", "2", "--shard", "3/3"]);
    let (_, other) = shard("o.json", &["--seeds", "2", "--start", "9", "--shard", "3/3"]);
    assert_eq!(idle, 4, "it reports that it has nothing to do");
    let written = json(&fs::read_to_string(&second).expect("it exists"));
    assert_eq!((&written["shards"], &written["campaign"]["of"]), (&[2].into(), &3.into()));
    assert_eq!(sim(&["merge", &first, &second, &third]).0, 0);
    let cases: [(&[&str], &str); 3] = [
        (&[&first, &third], "the campaign has 3 shards, but these are missing: 2;"),
        (&[&first, &second, &second], "shard 2 of 3 is also in another file"),
        (&[&first, &second, &other], "it starts at 9, not 0"),
    ];
    for (files, sentence) in cases {
        let (code, _, errors) = sim(&[&["merge"], files].concat());
        assert_eq!((code, errors.lines().count()), (2, 1), "{errors}");
        assert!(errors.contains(sentence), "{errors}");
    }
}

#[test]
fn seed_range_ends_at_max() {
    let last = u64::MAX.to_string();
    for verb in ["fuzz", "determinism"] {
        let (code, _, errors) = sim(&[verb, "--start", &last, "--seeds", "2"]);
        assert_eq!(code, 2, "{errors}");
        assert!(errors.contains("to 2^64 - 1 there are only 1"), "{errors}");
    }
    let (code, text, _) = sim(&["fuzz", "--start", &last, "--json", "-"]);
    let seeds = json(&text)["seeds"].as_array().map(Vec::len);
    assert_eq!((code, seeds), (0, Some(1)));
}

// Results

#[test]
fn unwritable_result_fails_early() {
    let nowhere = "/proc/no/such/folder.json";
    let cases: [&[&str]; 5] = [
        &["run", CLEAN, "--json", nowhere],
        &["replay", "17", "--json", nowhere],
        &["fuzz", "--seeds", "1", "--json", nowhere],
        &["shrink", "17", "-o", nowhere],
        &["properties", "--json", nowhere],
    ];
    for arguments in cases {
        let (code, text, errors) = sim(arguments);
        assert_eq!((code, text.as_str()), (2, ""), "{arguments:?}");
        assert!(errors.contains("folder.json: cannot write to it: "), "{errors}");
        assert!(!errors.contains("replaying") && !errors.contains("shrinking"), "{errors}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
fn full_disk_prints_result() {
    let (_directory, wrong) = file("wrong.toml", FAILING);
    for (file, expected) in [(wrong.as_str(), 1), (CLEAN, 2)] {
        let (code, text, errors) = sim(&["run", file, "--json", "/dev/full"]);
        assert_eq!(code, expected, "{errors}");
        assert!(text.contains("\"schema\": 1"), "{text}");
        assert!(errors.contains("/dev/full: cannot write the result: "), "{errors}");
        assert!(errors.contains("; printing it instead\n"), "{errors}");
        let (code, errors) = sim_on_a_full_disk(&["run", file]);
        assert_eq!(code, expected, "{errors}");
        assert!(errors.contains("cannot write to standard output: "), "{errors}");
    }
    for arguments in [&["--help"][..], &["properties"], &["replay", CLEAN], &["bugs", "--list"]] {
        assert_eq!(sim_on_a_full_disk(arguments).0, 2, "{arguments:?}");
    }
}

#[test]
fn result_directory_creation_and_cleanup() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (_directory, wrong) = file("wrong.toml", FAILING);
    let short = path("some/folders/short.toml");
    assert_eq!(sim(&["shrink", &wrong, "-o", &short, "--time", "1h"]).0, 1);
    assert!(
        Script::from_file(Path::new(&short))
            .is_ok_and(|short| short.to_toml().contains("may_miss = true"))
    );
    let result = path("more/result.json");
    assert_eq!(sim(&["run", CLEAN, "--json", &result]).0, 0);
    let before = fs::read_to_string(&result).expect("it exists");
    assert_eq!(sim(&["run", "no/such/file.toml", "--json", &result]).0, 2);
    assert_eq!(fs::read_to_string(&result).expect("it is still there"), before);
    let never = path("never.toml");
    assert_eq!(sim(&["shrink", CLEAN, "-o", &never]).0, 2);
    assert!(!Path::new(&never).exists());
}

/// Without the grant the second expectation would not be met, which is another failure.
#[test]
fn shrinking_preserves_failed_expectation() {
    let (_directory, wrong) = file(
        "wrong.toml",
        "schema = 1\nduration = \"5s\"\n\
        [[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"60s\" }\n\
        [[expect]]\nat = \"2s\"\nlease = 7\npresent = false\n\
        [[expect]]\nat = \"3s\"\nleases = 1\n",
    );
    let directory = tempfile::tempdir().expect("a temporary directory");
    let short = directory.path().join("short.toml").display().to_string();
    let (code, text, errors) = sim(&["shrink", &wrong, "-o", &short, "--time", "1h"]);
    assert_eq!(code, 1, "{errors}");
    assert!(text.contains("expected lease 7 to be absent, but lease 7 is present"), "{text}");
    let short = fs::read_to_string(short).expect("it is written");
    assert_eq!(["[[step]]", "[[expect]]"].map(|table| short.matches(table).count()), [1, 1]);
}

/// The excerpt ends with the unexpected event.
#[test]
fn failed_expectation_shows_context() {
    let (_directory, wrong) = file(
        "wrong.toml",
        "schema = 1\nduration = \"60s\"\n\
        [[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"5s\" }\n\
        [[expect]]\nat = \"2s\"\nlease = 7\npresent = false\n\
        [[step]]\nat = \"20s\"\ngrant = { lease = 8, ttl = \"5s\" }\n",
    );
    let (code, text, errors) = sim(&["run", &wrong]);
    assert_eq!(code, 1, "{errors}");
    let shown = text + &errors;
    assert!(shown.contains("lease 7 is present: NOT as expected"), "{shown}");
    assert!(shown.contains("grant lease 7, ttl 5s") && !shown.contains("grant lease 8"), "{shown}");
}

// Ctrl-C

/// Long enough to be interrupted: thousands of clients for an hour.
const LONG: &str = "schema = 1\nstore = \"journal\"\nduration = \"1h\"\n[[herd]]\nname = \"s\"\n\
    leases = 20000\nfirst_lease = 1\nttl = \"5s\"\nstart = \"1s\"\nrenew_every = \"1s\"\n";

#[test]
fn second_ctrl_c_exits_immediately() {
    let (_directory, long) = file("long.toml", LONG);
    // A full output keeps the process from ending after the first signal.
    let (_reader, mut output) = std::os::unix::net::UnixStream::pair().unwrap();
    output.set_nonblocking(true).unwrap();
    std::io::copy(&mut std::io::repeat(0), &mut output).unwrap_err();
    output.set_nonblocking(false).unwrap();
    let mut child = command(&["run", &long, "--json", "-"])
        .stdout(std::os::fd::OwnedFd::from(output))
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    let id = child.id().to_string();
    let interrupt = || {
        machine::signal("INT", &id);
    };
    let errors = child.stderr.take().expect("it is piped");
    let mut lines = BufReader::new(errors).lines();
    let mut until = |begin: &str| {
        let mut lines = lines.by_ref().map(|line| line.expect("it writes UTF-8"));
        lines.find(|line| line.starts_with(begin)).expect("the line is printed")
    };
    until("lessor-sim: replaying 1 scenario");
    interrupt();
    let printed = until("lessor-sim: interrupted: ");
    assert!(printed.contains("cancelling the replays in progress"), "{printed}");
    assert!(printed.ends_with("; press Ctrl-C again to stop now"), "{printed}");
    interrupt();
    until("lessor-sim: interrupted again: ");
    assert_eq!(child.wait().expect("it can be waited for").code(), Some(130));
}

// Failures

#[test]
fn failures_are_reported_immediately() {
    let (_directory, wrong) = file("wrong.toml", FAILING);
    let (code, text, errors) = sim(&["run", CLEAN, &wrong]);
    assert_eq!(code, 1);
    let finding = "line 3: at 5.000 expected no member to be primary, but member 1 is primary";
    let news = format!(
        "lessor-sim: expectation failed: wrong: {finding}\n\
         lessor-sim:   reproduce with: cargo sim replay {wrong} --seed 0\n"
    );
    assert!(errors.contains(&news), "{errors}");
    assert!(
        last_line(&text).starts_with("expectation failed: 1 of 2 scenarios failed; "),
        "{text}"
    );
    let (_, text, _) = sim(&["fuzz", "--seeds", "2"]);
    assert!(last_line(&text) == "clean: all 2 seeds passed", "{text}");
}

#[test]
fn failure_ends_with_commands_and_verdict() {
    let (directory, wrong) = file("wrong.toml", FAILING);
    let short = directory.path().join("short.toml").display().to_string();
    for arguments in
        [&["run"][..], &["replay"], &["replay", "--seed", "5"], &["shrink", "-o", &short]]
    {
        let (_, text, _) = sim(&[arguments, &[&wrong]].concat());
        assert!((2..=3).contains(&text.matches("cargo sim ").count()), "{text}");
        assert!(last_line(&text).contains("expectation failed"), "{text}");
    }
}

#[test]
fn counters_and_notes_need_verbose() {
    for (arguments, detail) in [
        (&["run", CLEAN][..], "S9b"),
        (&["fuzz", "--seeds", "1"], "S9b"),
        (&["replay", &seed_with_miss()], "may_miss"),
    ] {
        let plain = sim(arguments).1;
        let verbose = sim(&[arguments, &["--verbose"]].concat()).1;
        assert!(!plain.contains(detail) && verbose.contains(detail), "{arguments:?}");
        assert!(last_line(&verbose).contains("clean"), "{verbose}");
    }
}

/// 200 clients, whose events the trace only counts.
const HERD: &str = "schema = 1\nstore = \"journal\"\nduration = \"20s\"\n[[herd]]\nname = \"session\"\n\
    leases = 200\nfirst_lease = 900\nttl = \"5s\"\nstart = \"1s\"\nrenew_every = \"1s\"\nuntil = \"9s\"\n";

#[test]
fn keep_alives_do_not_crowd_out_evidence() {
    let renews = (4..50).map(|at| format!("[[step]]\nat = '{at}s'\nrenew = {{ lease = 7 }}\n"));
    let start = "schema = 1\nduration = '60s'\n\
        [[expect]]\nat = '51s'\nlease = 7\npresent = false\n\
        [[step]]\nat = '1s'\ngrant = { lease = 7, ttl = '9s' }\n\
        [[step]]\nat = '2s'\npause = { member = 1, for = '100ms' }\n";
    let (_directory, wrong) =
        file("renews.toml", &format!("{start}{}", renews.collect::<String>()));
    let short = format!("{wrong}.short");
    for arguments in [&["run", &wrong][..], &["shrink", &wrong, "--time", "1ms", "-o", &short]] {
        let (_, text, errors) = sim(arguments);
        assert!(text.contains("granted lease 7") && text.contains("is paused"), "{text}{errors}");
        assert!((1..=4).contains(&text.matches("renewed").count()), "{text}");
        assert_eq!(text.contains("time ran out"), arguments[0] == "shrink", "{text}");
    }
}

#[test]
fn disk_events_name_their_file() {
    let (_directory, raft) = file(
        "raft.toml",
        "schema = 1\nduration = '5s'\n[log]\nname = 'raft'\n\
        [[step]]\nat = '4s'\ngrant = { lease = 7, ttl = '9s' }\n",
    );
    let (_, text, errors) = sim(&["replay", &raft, "--member", "1", "--kind", "disk"]);
    assert!(text.contains("store: fsync") && text.contains("journal: writes"), "{text}{errors}");
}

#[test]
fn filter_by_lease_or_member() {
    let (_directory, herd) = file("herd.toml", HERD);
    let hash = |arguments: &[&str]| {
        let (_, text, _) = sim(&[&["replay", &herd, "--json", "-"], arguments].concat());
        json(&text)["hash"].to_string()
    };
    let (_, plain, _) = sim(&["replay", &herd]);
    assert!(!plain.contains("lease 1000"), "{plain}");
    let (_, of_lease, _) = sim(&["replay", &herd, "--lease", "1000"]);
    let story = [
        "grant lease 1000, ttl 5s [to member 1]",
        "request 1: grant lease 900, ttl 5s",
        "grant lease 1000, ttl 5s [to member 1]: granted lease 1000, ttl 5s",
        "put session/1000/0 of lease 1000",
        "renewed, ttl 5s (renew lease 1000)",
        "lease 1000",
        "revoke lease 1000",
    ];
    for (place, part) in story.into_iter().enumerate() {
        assert_eq!(of_lease.contains(part), place != 1, "{part}: {of_lease}");
    }
    let (_, grepped, _) = sim(&["replay", &herd, "--grep", "renew lease 1000"]);
    assert!(grepped.lines().count() > 10, "{grepped}");
    let (_, of_member, _) = sim(&["replay", &herd, "--member", "1"]);
    for part in ["1 P  disk    store: fsync, operations synced: ", "1 P  input   its timer fires"] {
        assert!(of_member.contains(part), "{part}");
    }
    for more in [&["--lease", "1000"][..], &["--member", "1"], &["--all"], &["--grep", "x"]] {
        assert_eq!(hash(more), hash(&[]), "{more:?}");
    }
    assert_eq!(sim(&["replay", &herd, "--member", "2"]).0, 2);
    assert_eq!(sim(&["replay", &herd, "--lease", "0"]).0, 2);
}

#[test]
fn output_has_no_debug_formatting() {
    for seed in ["3", "17", "24"] {
        let (_, text, _) = sim(&["replay", seed, "--all"]);
        let odd = |line: &&str| {
            ["{ id", "Some(", "Ok(", "Err(", "None", "line 0"]
                .iter()
                .any(|sign| line.contains(sign))
        };
        assert_eq!(text.lines().find(odd), None, "seed {seed}");
        assert!(text.lines().count() > 100, "{text}");
    }
}

#[test]
fn diff_shows_summarized_event() {
    let (_directory, herd) = file("herd.toml", HERD);
    let (_other, other) =
        file("herd.toml", &HERD.replace("first_lease = 900", "first_lease = 901"));
    let (code, text, _) = sim(&["diff", &herd, &other]);
    assert_eq!(code, 1);
    assert!(text.contains("grant lease 900, ttl 5s"), "{text}");
    assert!(text.contains("grant lease 901, ttl 5s"), "{text}");
}

#[test]
fn items_display_as_text() {
    let text = "schema = 1\nduration = \"9s\"\n[[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"5s\" }\n\
        [[step]]\nat = \"2s\"\nattach = { lease = 7, items = [\"straße/日本\"] }\n";
    let (_directory, path) = file("items.toml", text);
    let (_, trace, _) = sim(&["replay", &path]);
    assert!(trace.contains("attach straße/日本 to lease 7: done"), "{trace}");
}

// Invalid paths and arguments

#[test]
fn special_files_rejected_without_blocking() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let pipe = directory.path().join("pipe.toml");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("mkfifo runs").success());
    for path in [pipe.as_path(), Path::new("/dev/zero")] {
        for verb in ["run", "replay", "shrink", "merge"] {
            let (code, _, errors) = sim(&[OsStr::new(verb), path.as_os_str()]);
            assert_eq!(code, 2, "{verb} {}", path.display());
            assert!(errors.contains("regular file"), "{errors}");
        }
    }
    let large = directory.path().join("large.toml");
    let made = File::create(&large).and_then(|file| file.set_len(MOST_BYTES + 1));
    made.expect("a sparse file needs no space");
    let refused = Script::from_file(&large);
    assert!(matches!(refused, Err(ScenarioError::TooLarge { .. })), "{refused:?}");
    let (code, _, errors) = sim(&[OsStr::new("replay"), large.as_os_str()]);
    assert_eq!(code, 2);
    assert!(
        errors.contains("it has 33554433 bytes, but a scenario may have at most 33554432"),
        "{errors}"
    );
}

#[test]
fn cyclic_and_dangling_symlinks() {
    let (directory, path) = file("only.toml", HERD);
    let inside = |name: &str| directory.path().join(name);
    symlink(directory.path(), inside("again")).expect("it can be made");
    symlink(&path, inside("the-same.toml")).expect("it can be made");
    let (code, text, _) = sim(&[OsStr::new("run"), directory.path().as_os_str()]);
    assert_eq!(code, 0);
    assert!(last_line(&text).starts_with("clean: 1 scenario passed"), "{text}");
    symlink("no/such/file", inside("gone.toml")).expect("it can be made");
    let (code, _, errors) = sim(&[OsStr::new("run"), directory.path().as_os_str()]);
    assert_eq!(code, 2);
    let sentence =
        "gone.toml: a link to no/such/file, which does not exist; remove the link or fix it";
    assert!(errors.contains(sentence), "{errors}");
}

#[test]
fn invalid_seed_error_gives_range() {
    for seed in ["0XFF", "1_000", "2^64", "18446744073709551616", "0x"] {
        let (code, _, errors) = sim(&["replay", seed]);
        assert_eq!((code, errors.lines().count()), (2, 1), "{errors}");
        let begin = format!("lessor-sim: {seed}: a seed is a number from 0 to 2^64 - 1");
        assert!(errors.starts_with(&begin), "{errors}");
    }
}

#[test]
fn durations_default_to_seconds() {
    let (_directory, wrong) = file("wrong.toml", FAILING);
    let verbs: [&[&str]; 3] = [
        &["replay", CLEAN, "--until"],
        &["fuzz", "--seeds", "1", "--time"],
        &["shrink", &wrong, "--time"],
    ];
    for verb in verbs {
        for (time, right) in
            [("5", true), ("5s", true), ("0.5m", true), ("5ss", false), ("soon", false)]
        {
            let (_, _, errors) = sim(&[verb, &[time, "--help"]].concat());
            assert_eq!(errors.is_empty(), right, "{verb:?} {time}: {errors}");
        }
    }
}

/// A quadratic parser would take minutes.
#[test]
fn large_scenario_parses_in_one_pass() {
    let mut text = "schema = 1\nduration = \"1d\"\n".to_owned();
    for step in 0..40_000 {
        text.push_str(&format!("[[step]]\nat = \"{step}ms\"\nlookup = {{ lease = 7 }}\n"));
    }
    let scenario = Script::from_toml("many.toml", &text).expect("it is one");
    assert_eq!(scenario.to_toml().matches("[[step]]").count(), 40_000);
}

// Miscellaneous

#[test]
fn already_injected_bug_is_reported() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let bugs = directory.path().join("scenarios/bugs");
    fs::create_dir_all(&bugs).expect("it can be made");
    let write = |path: PathBuf, text: &str| fs::write(path, text).expect("it is written");
    let lines =
        |bug: &str| format!("fn one() {{\n    a();\n    b();\n{bug}    c();\n    d();\n}}\n");
    write(directory.path().join("code.rs"), &lines("    bug();\n"));
    let patch = "title = \"A bug\"\norigin = \"this test\"\nbreaks = [\"S1\"]\nsites = [\"one\"]\n\n\
        diff --git a/code.rs b/code.rs\n--- a/code.rs\n+++ b/code.rs\n@@ -1,6 +1,7 @@\n fn one() {\n     \
        a();\n     b();\n+    bug();\n     c();\n     d();\n }\n";
    write(bugs.join("07-a-bug.patch"), patch);
    if !machine::has_program("git") {
        return;
    }
    let init = Command::new("git").args(["init", "--quiet"]).current_dir(directory.path()).status();
    assert!(init.expect("git is installed").success());
    let check = || {
        let mut command = command(&["bugs", "7", "--check"]);
        printed(command.current_dir(directory.path()).output().expect("the simulator runs"))
    };
    let (code, _, errors) = check();
    assert_eq!(code, 6, "{errors}");
    let sentence = "the workspace already has this bug; remove it: \
        git apply --reverse scenarios/bugs/07-a-bug.patch";
    assert!(errors.contains(sentence), "{errors}");
    write(directory.path().join("code.rs"), &lines(""));
    let (code, text, errors) = check();
    assert_eq!((code, text.as_str()), (0, "1 patch: all apply in the right place\n"), "{errors}");
}

#[test]
fn mutants_of_an_unsimulated_crate_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir_all(directory.path().join("scenarios/bugs")).unwrap();
    // The directory has no package, so even an accepted crate starts no build.
    for (name, is_refused) in [("lessor-etcd", true), ("lessor-raft", false)] {
        let mut command = command(&["bugs", "--mutants", "1", "--crate", name]);
        let (code, _, errors) = printed(command.current_dir(&directory).output().unwrap());
        assert_eq!(code, 2, "{errors}");
        assert_eq!(errors.contains("only these: lessor, lessor-raft"), is_refused, "{errors}");
    }
}

#[test]
fn printed_bisect_command_finds_commit() {
    if !machine::has_program("git") {
        return;
    }
    let (_directory, wrong) = file("wrong.toml", FAILING);
    let (_, text, _) = sim(&["run", &wrong, "--verbose"]);
    let run = text.lines().find(|line| line.contains("git bisect run ")).expect("it is printed");
    // A stub for cargo, which exits with the code that each commit specifies.
    let script = format!(
        "set -e; mkdir bin; printf '#!/bin/sh\\nexit $(cat code)\\n' >bin/cargo; chmod +x bin/cargo
         export PATH=\"$PWD/bin:$PATH\" GIT_CONFIG_GLOBAL=/dev/null; git init --quiet .
         git config user.name test; git config user.email test@localhost
         for code in 0 0 101 2 0 1 3 2 3; do
             echo $code >code; git add code; git commit --quiet --allow-empty -m \"exits with $code\"
         done
         git bisect start HEAD HEAD~8; {run}
         git log -1 --format=%s refs/bisect/bad"
    );
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut git = Command::new("sh");
    let (code, text, errors) =
        printed(git.args(["-c", &script]).current_dir(&directory).output().expect("sh runs"));
    assert_eq!(code, 0, "{text}{errors}");
    assert_eq!(text.lines().last(), Some("exits with 1"), "{text}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs util-linux's script")]
fn terminal_replay_uses_pager() {
    if !machine::has_program("script") {
        return;
    }
    let replay = |more: &str| {
        let mut terminal = Command::new("script");
        terminal.env("SHELL", "/bin/sh").env("SIM", env!("CARGO_BIN_EXE_lessor-sim"));
        let command = format!("\"$SIM\" replay {CLEAN} {more}");
        terminal.args(["--quiet", "--return", "--command", &command, "/dev/null"]);
        terminal.current_dir(root()).env("PAGER", "sed 's/^/paged: /'").stdin(Stdio::null());
        printed(terminal.output().expect("util-linux is installed"))
    };
    let (code, text, _) = replay("");
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("\npaged: "), "{text}");
    for more in ["--no-pager", "--json /dev/null", "| cat"] {
        let (_, text, _) = replay(more);
        assert!(text.contains("clean") && !text.contains("paged: "), "{more}: {text}");
    }
}
