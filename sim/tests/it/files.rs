//! The commands lose no file and no failure, and read their input whole or refuse it.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use lessor_sim::host::Testbed;
use lessor_sim::scenario::Script;

use crate::file_campaign::Directory;
use crate::roles::{clean, replay};

const CLEAN: &str =
    "schema = 12\nlog.name = 'local'\nstep = [{ grant = { lease = 7, ttl = '5s' } }]\n";

/// A file that misses its expectation.
fn missed(leases: u32) -> String {
    format!("{CLEAN}expect = [{{ within = '1s', leases = {leases} }}]\n")
}

fn names(here: &Directory, directory: &str) -> Vec<String> {
    let entries = here.path().join(directory).read_dir().unwrap();
    let mut names =
        Vec::from_iter(entries.map(|it| it.unwrap().file_name().into_string().unwrap()));
    names.sort();
    names
}

#[test]
fn output_replaces_no_input_of_another_kind() {
    let here = Directory::with(&[("a.toml", CLEAN), ("b.toml", CLEAN), ("plain", CLEAN)]);
    here.sim("bundle a.toml", 0);
    for (command, file) in [
        ("run --json a.toml b.toml", "a.toml"),
        ("fuzz --html a.toml b.toml", "a.toml"),
        ("replay plain --events plain", "plain"),
        ("bundle a.toml -o a.toml", "a.toml"),
        ("shrink a.zip -o a.zip", "a.zip"),
    ] {
        let before = fs::read(here.path().join(file)).unwrap();
        assert!(here.sim(command, 2).contains("would be replaced"), "{command}");
        assert_eq!(fs::read(here.path().join(file)).unwrap(), before, "{command}");
    }
    for command in
        ["run a.toml --json out.toml", "bundle a.toml -o a.zip", "run a.toml --json /dev/null"]
    {
        here.sim(command, 0);
        here.sim(command, 0);
    }
    assert!(here.sim("run a.toml --json /dev/stdout", 0).contains("\"exit_code\": 0"));
}

#[test]
fn unchosen_name_replaces_no_other_file() {
    let here =
        Directory::with(&[("q.toml", &missed(2)), ("q.zip", "mine"), ("short.html", "mine")]);
    for _ in 0..2 {
        assert!(here.sim("bundle q.toml", 0).contains("replay q-2.zip"));
        assert!(here.sim("shrink q.toml -o short.toml", 1).contains("timeline: short-2.html"));
        here.sim("shrink q.toml", 1);
    }
    assert_eq!([here.read("q.zip"), here.read("short.html")], ["mine", "mine"]);
    assert_eq!(names(&here, "scenarios/found").len(), 2);
    fs::write(here.path().join("q.toml"), missed(3)).unwrap();
    assert!(here.sim("shrink q.toml", 1).contains("expectation-q-2.toml"));
    assert_eq!(names(&here, "scenarios/found").len(), 4);
}

#[test]
fn files_of_one_name_keep_their_failures() {
    let here = Directory::with(&[("a/q.toml", &missed(2)), ("b/q.toml", &missed(3))]);
    for _ in 0..2 {
        here.sim("run a b", 1);
        assert_eq!(names(&here, "target/sim/runs"), ["q", "q-2"]);
    }
    assert!(here.read("target/sim/runs/q-2/scenario.toml").contains("leases = 3"));
}

#[test]
fn full_disk_keeps_the_old_result_and_the_verdict() {
    let here = Directory::with(&[("q.toml", CLEAN), ("old.json", "{}"), ("old.zip", "PK\x03\x04")]);
    for (arguments, code) in [
        ("run q.toml --json old.json", 2),
        ("bundle q.toml -o old.zip", 2),
        ("fuzz q.toml --seeds 1", 0),
    ] {
        let script = format!("trap '' XFSZ; ulimit -f 0; exec \"$0\" {arguments}");
        let mut command = Command::new("sh");
        command.args(["-c", &script, env!("CARGO_BIN_EXE_lessor-sim")]).current_dir(here.path());
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{arguments}: {output:?}");
    }
    assert_eq!([here.read("old.json"), here.read("old.zip")], ["{}", "PK\x03\x04"]);
    assert_eq!(names(&here, "."), ["old.json", "old.zip", "q.toml"]);
}

/// One seed of this takes many minutes.
const LONG: &str = "schema = 12\nduration = '30d'\n";

/// Starts a command behind `prefix`, and sends it the signals once it has printed `cue`. Returns its exit code.
fn signalled(
    here: &Directory,
    prefix: &str,
    arguments: &str,
    cue: &str,
    signals: &[&str],
) -> Option<i32> {
    let mut child = Command::new("sh")
        .args([
            "-c",
            &format!("exec {prefix} \"$0\" {arguments}"),
            env!("CARGO_BIN_EXE_lessor-sim"),
        ])
        .current_dir(here.path())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    lines.find(|line| line.as_ref().unwrap().contains(cue)).unwrap().unwrap();
    for signal in signals {
        test_support::machine::signal(signal, &child.id().to_string());
    }
    lines.for_each(drop);
    child.wait().unwrap().code()
}

#[test]
fn signal_cancels_a_long_seed_and_sigkill_leaves_no_file() {
    let hangup = cfg!(target_os = "linux").then_some(("HUP", Some(130), 2));
    for (signal, code, files) in
        [("TERM", Some(130), 2), ("KILL", None, 1)].into_iter().chain(hangup)
    {
        for command in ["fuzz", "run"] {
            let here = Directory::with(&[("q.toml", LONG)]);
            let arguments = format!("{command} q.toml --jobs 1 --json out.json");
            // The tests themselves may run under `nohup`.
            let prefix = if signal == "HUP" { "env --default-signal=HUP" } else { "" };
            assert_eq!(signalled(&here, prefix, &arguments, "replaying", &[signal; 2]), code);
            assert_eq!(names(&here, ".").len(), files, "{command}, {signal}");
        }
    }
}

#[test]
fn signal_ends_the_first_replay_of_a_search() {
    let here = Directory::with(&[("q.toml", LONG)]);
    for (command, cue) in [("shrink", "shrinking"), ("why", "looking for")] {
        let arguments = format!("{command} q.toml --time 1h");
        assert_eq!(signalled(&here, "", &arguments, cue, &["TERM"]), Some(130));
    }
}

#[test]
fn interrupted_run_is_not_called_clean() {
    let here = Directory::with(&[("q.toml", LONG)]);
    assert_eq!(signalled(&here, "", "run q.toml >out", "replaying", &["TERM"]), Some(130));
    assert!(here.read("out").contains("interrupted: 0 passed"), "{}", here.read("out"));
}

#[test]
fn time_ends_a_long_seed_and_nohup_is_spared() {
    let here = Directory::with(&[("q.toml", LONG)]);
    let arguments = "fuzz q.toml --time 1s --jobs 1";
    assert_eq!(signalled(&here, "nohup", arguments, "replaying", &["HUP"]), Some(4));
}

#[test]
fn killed_campaign_has_saved_its_first_miss() {
    let here = Directory::with(&[("q.toml", &missed(2))]);
    signalled(&here, "", "fuzz q.toml --time 1h --jobs 1", "q, seed 0: ", &["KILL"]);
    here.sim("replay target/sim/failures/q-on-local/expectation/seed-0/q-local-0.toml", 1);
}

#[test]
fn two_outputs_need_two_files() {
    let here = Directory::with(&[("q.toml", &missed(2))]);
    for command in ["fuzz --seeds 1", "replay", "why"] {
        let error = here.sim(&format!("{command} q.toml --json x --html ./x"), 2);
        assert!(error.contains("two options name this file"), "{error}");
    }
    here.sim("replay q.toml --json x --html y", 1);
    here.sim("replay q.toml --json /dev/null --html /dev/null", 1);
}

#[test]
fn bundle_on_standard_output_is_whole() {
    let here = Directory::with(&[("q.toml", CLEAN)]);
    let script = "\"$0\" bundle q.toml --output /dev/stdout >q.zip";
    let mut command = Command::new("sh");
    command.args(["-c", script, env!("CARGO_BIN_EXE_lessor-sim")]).current_dir(here.path());
    assert!(command.output().unwrap().status.success());
    here.sim("replay q.zip", 0);
}

#[test]
fn saved_failures_join_no_suite_and_shrink_finds_it() {
    let here = Directory::with(&[
        ("scenarios/a.TOML", CLEAN),
        ("scenarios/._a.toml", "\0\u{5}"),
        ("sub/q.toml", &missed(2)),
    ]);
    here.sim_in("scenarios", "fuzz ../sub/q.toml --seeds 1", 1);
    assert!(here.sim("run", 0).contains("1 scenario passed"));
    here.sim_in("sub", "shrink q.toml", 1);
    assert_eq!(names(&here, "sub"), ["q.toml"]);
    assert!(here.sim("run", 1).contains("1 of 2 scenarios failed"));
}

#[test]
fn large_bundle_is_read_whole() {
    let text = missed(2).replace("expect", &format!("#{}\nexpect", " ".repeat(17 << 20)));
    let here = Directory::with(&[("q.toml", &text)]);
    here.sim("bundle q.toml", 0);
    assert!(here.sim("replay q.zip", 1).contains("the same run"));
}

#[test]
fn bundle_keeps_the_selected_log() {
    let here = Directory::with(&[("q.toml", &missed(2).replace("log.name = 'local'\n", ""))]);
    for log in ["modelled", "raft"] {
        here.sim(&format!("bundle q.toml --log {log} -o {log}.zip"), 0);
        assert!(here.sim(&format!("replay {log}.zip"), 1).contains("the same run"), "{log}");
    }
}

#[test]
fn large_foreign_file_is_refused_unread() {
    let here = Directory::with(&[]);
    for (command, name) in
        [("replay", "a.zip"), ("replay", "a.rec"), ("merge", "a.json"), ("run", "a.toml")]
    {
        let len = if name == "a.zip" { 1 << 20 } else { 1 << 36 };
        fs::File::create(here.path().join(name)).unwrap().set_len(len).unwrap();
        assert!(here.sim(&format!("{command} {name}"), 2).contains(name));
    }
}

#[test]
fn load_goes_on_to_the_end() {
    let text = "schema = 12\nlog.name = 'local'\nstore = 'journal'\nduration = '29s'\n\
        step = [{ at = '0s', load = { lease = 7, every = '2ms', keys = 2, key_bytes = 0 } },\n\
        { at = '27s', detach = { lease = 7, items = ['7/1/'] } }]\nexpect = [{ at = '28s', item = '7/1/', holder = 7 }]";
    clean(text, 0);
}

const STANDARD: &str = "schema = 12\nlog.name = \"modelled\"\n\
    herd = [{ name = \"Web_1\", leases = 2, ttl = \"10s\", renew_every = \"3s\", writes = true }]\n\
    step = [{ slow-disk = { member = \"leader\", by = \"20ms\", for = \"1m30s\" } }]\n";

#[test]
fn file_as_typed_and_saved_gives_the_same_run() {
    let hash = replay(STANDARD, 0).trace.hash();
    let mut typed = STANDARD.replace('\n', "\r\n");
    for (from, to) in [
        ("10s", "10 s"),
        ("3s", "3S"),
        ("1m30s", "1m 30s"),
        ("leader", "Leader"),
        ("modelled", "Modelled"),
        ("slow-disk", "slow_disk"),
        ("renew_every", "renew-every"),
        ("ttl", "TTL"),
    ] {
        typed = typed.replace(from, to);
    }
    let marked = format!("\u{feff}{typed}");
    let here = Directory::with(&[]);
    let path = here.path().join("x.toml");
    for bytes in [
        marked.as_bytes().to_vec(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ] {
        fs::write(&path, bytes).unwrap();
        let script = Script::from_file(&path).unwrap();
        assert_eq!(lessor_sim::host::Testbed::new().replay(&script).trace.hash(), hash);
    }
    assert_ne!(replay(&STANDARD.replace("Web_1", "web-1"), 0).trace.hash(), hash);
}

#[test]
fn mistake_names_its_cause() {
    for (from, to, cause) in [
        ("\"10s\"", "\"10\"", "a number and a unit"),
        ("leases = 2", "leases\u{a0}= 2", "x:3: this line has a no-break space"),
        ("\"leader\"", "“leader”", "x:4: this line has a curly quote"),
        ("schema", "```toml\nschema", "x:1: ``` is a Markdown fence"),
        ("writes", "renew-every = \"1s\", writes", "renew_every (twice)"),
    ] {
        let error = Script::from_toml("x", &STANDARD.replace(from, to)).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    clean(&format!("# “A\u{a0}comment”\n{STANDARD}"), 0);
}

#[test]
fn work_past_the_budget_is_refused() {
    let file = |body: &str| format!("schema = 12\n{body}");
    for body in [
        "herd = [{ leases = 1000000, ttl = '10s', items = 1000000 }]",
        "herd = [{ leases = 1000000, ttl = '1d' }]",
        "step = [{ create-at-once = { engines = 2, count = 4000000000 } }]",
        "duration = '30d'\nherd = [{ leases = 1, ttl = '10s', renew_every = '1ms..1h' }]",
        "config.checkpoint_interval = '1ms'\nstep = [{ grant = { ttl = '1d' } }]",
        "duration = '30d'\nlog.election_timeout = '100ms'",
        "herd = [{ leases = 1000, ttl = '1d', client = 'etcd' }]\nstep = [{ kill = { member = 'all' } }]",
        "members = 7\nherd = [{ leases = 38, ttl = '10s', items = 100000 }]",
        "duration = '30d'\nstep = [{ flap = { member = 1, down = '1ms', up = '1ms' } }]",
    ] {
        let here = Directory::with(&[("x.toml", &file(body))]);
        let error = here.sim("run x.toml", 2);
        assert!(error.contains("the limit is 100000000; reduce"), "{error}");
        assert!(here.sim("replay x.toml --scenario", 0).contains("schema = 13"));
    }
    let load = |body| Testbed::new().validate(&Script::from_toml("x", &file(body)).unwrap());
    load("herd = [{ leases = 1000000, ttl = '30s', client = 'etcd' }]").unwrap();
    load("herd = [{ leases = 1000, ttl = '1d', client = 'etcd' }]").unwrap();
    load("herd = [{ leases = 1000, ttl = '1d', client = 'etcd' }]\nstep = [{ kill = { member = 1 } }]").unwrap();
    load("herd = [{ leases = 38, ttl = '10s', items = 100000 }]").unwrap();
    load("step = [{ grant = { ttl = '1d' } }]").unwrap();
    load("duration = '30d'\nherd = [{ leases = 1, ttl = '10s', renew_every = '3s' }]").unwrap();
}
