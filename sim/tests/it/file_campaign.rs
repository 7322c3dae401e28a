//! `fuzz FILE`: a campaign over the seeds of scenario files.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

/// An election takes 1 to 2 s, so about half of the seeds miss the expectation on line 6.
const FAILOVER: &str = "schema = 6\nmembers = 3\nduration = '9s'\ntimes_from = 'first-primary'\n\
    log.election_timeout = '1s'\n\
    expect = [{ at = '3.5s', primary = { not = 'old' } },\n{ at = '8s', primary = 'any' }]\n\
    step = [{ at = '0s..1s', grant = { ttl = '20s' } },\n{ at = '2s', kill = { member = 'leader' }, as = 'old' }]\n";

pub(crate) struct Directory(TempDir);

impl Directory {
    pub(crate) fn with(files: &[(&str, &str)]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        Self(directory)
    }

    /// Runs a command, checks its exit code, and returns its standard error and output.
    pub(crate) fn sim(&self, arguments: &str, code: i32) -> String {
        self.sim_in(".", arguments, code)
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn sim_in(&self, directory: &str, arguments: &str, code: i32) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lessor-sim"));
        let output = command
            .current_dir(self.path().join(directory))
            .args(arguments.split(' '))
            .output()
            .unwrap();
        let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{arguments}: {text}");
        text
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    pub(crate) fn json(&self, name: &str) -> Value {
        serde_json::from_str(&self.read(name)).unwrap()
    }
}

#[test]
fn counts_saves_and_shrinks_a_missed_expectation() {
    let here = Directory::with(&[("a.toml", &format!("store = 'journal'\n{FAILOVER}"))]);
    let text = here.sim("fuzz a.toml --seeds 12 --json all.json --html all.html", 1);
    let file = &here.json("all.json")["files"][0];
    let missed = file["expectations"][0]["missed"].as_array().unwrap();
    assert!((1..12).contains(&missed.len()), "{text}");
    for part in [
        &format!("was missed in {} of 12", missed.len()),
        "was met in 12 of 12",
        "took effect in 12 of 12",
    ] {
        assert!(text.contains(part) && here.read("all.html").contains(part), "{part}: {text}");
    }
    assert!(
        text.contains(&format!(
            "\nexpectation failed: {} of 12 seeds failed; expect",
            missed.len()
        )) && !text.contains("safety"),
        "{text}"
    );

    let saved = text.split_once("for example in ").unwrap().1.lines().next().unwrap();
    here.sim(&format!("replay {saved} --json saved.json"), 1);
    let replayed = here.json("saved.json");
    assert_eq!(replayed["verdict"], "safety");
    here.sim(&format!("replay a.toml --seed {} --json seed.json", replayed["seed"]), 1);
    assert_eq!(here.json("seed.json")["hash"], replayed["hash"]);

    let text = here.sim(&format!("shrink {saved} --time 1h"), 1);
    let short =
        here.read(&format!("scenarios/found/expectation-a-modelled-{}.toml", replayed["seed"]));
    let line = short.lines().position(|line| line == "[[expect]]").unwrap() + 1;
    assert!(text.contains(&format!("\n  line {line}: ")), "{text}");
    assert!(
        !short.contains("grant")
            && short.contains("election_timeout")
            && short.contains("members = 3"),
        "{short}"
    );
}

#[test]
fn shrinking_keeps_the_fault_that_loses_a_lease() {
    let text = "schema = 6\nduration = '20s'\nstore = 'journal'\nherd = [{ leases = 1, ttl = '3s', renew_every = '1s' }]\n\
        step = [{ at = '2s', lose-requests = { member = 'leader', for = '9s' } }]\nexpect = [{ at = '15s', leases = 1 }]";
    let here = Directory::with(&[("a.toml", text)]);
    here.sim("shrink a.toml --time 1h -o short.toml", 1);
    let short = here.read("short.toml");
    assert!(short.contains("lose-requests = ") && short.contains("renew_every"), "{short}");
}

#[test]
fn shrinking_keeps_the_times_of_a_missed_expectation() {
    let text = "schema = 8\nmembers = 3\nduration = '45s'\ntimes_from = 'first-primary'\nlog.election_timeout = '1s'\n\
        herd = [{ leases = 20, ttl = '20s', client = 'etcd' }]\nexpect = [{ at = '39s', lapsed = 0 }]\n\
        step = [{ at = '1s', grant = { ttl = '9s' } }, { at = '9.5s', crash = { member = 'leader', for = '25s' } }]";
    let here = Directory::with(&[("a.toml", text)]);
    let printed = here.sim("shrink a.toml --time 1h -o short.toml", 1);
    let short = here.read("short.toml");
    assert!(short.contains("at = \"9.5s\"") && short.contains("leases = 1\n"), "{short}");
    assert!(!short.contains("grant"), "{short}");
    assert!(printed.contains(": renewed") && printed.contains(": gave up"), "{printed}");
}

#[test]
fn shrinking_keeps_the_kind_of_fault_of_a_missed_expectation() {
    let text = "schema = 8\nmembers = 3\nduration = '4s'\nlog.election_timeout = '1s'\n\
        step = [{ at = '2s', stop = { member = 1 } }]\nexpect = [{ at = '2.5s', primary = 1 }]";
    let here = Directory::with(&[("a.toml", text)]);
    here.sim("shrink a.toml --time 1h -o short.toml", 1);
    assert!(here.read("short.toml").contains("stop = "), "{}", here.read("short.toml"));
}

#[test]
fn shards_merge_to_the_whole() {
    let here =
        Directory::with(&[("a.toml", FAILOVER), ("b.toml", &FAILOVER.replace("3.5s", "7s"))]);
    here.sim("fuzz a.toml --seeds 12 --json all.json", 1);
    here.sim("fuzz a.toml --seeds 12 --shard 1/2 --json 1.json", 1);
    here.sim("fuzz a.toml --seeds 12 --shard 2/2 --json 2.json", 1);
    here.sim("merge 2.json 1.json --json merged.json", 1);
    for field in ["steps", "expectations"] {
        assert_eq!(
            here.json("merged.json")["files"][0][field],
            here.json("all.json")["files"][0][field]
        );
    }
    assert!(here.sim("merge 1.json", 2).contains("these are missing: 2"));
    here.sim("fuzz b.toml --seeds 12 --shard 2/2 --json other.json", 0);
    assert!(here.sim("merge 1.json other.json", 2).contains("scenario files or its log differ"));
}

#[test]
fn stored_campaigns_merge() {
    for stored in [
        include_str!("../fixtures/campaign-3.json"),
        include_str!("../fixtures/campaign-4.json"),
        include_str!("../fixtures/campaign-5.json"),
        include_str!("../fixtures/campaign-6.json"),
    ] {
        let here = Directory::with(&[("stored.json", stored)]);
        here.sim("merge stored.json --json merged.json", 1);
        assert_eq!(here.json("merged.json"), here.json("stored.json"));
    }
}

#[test]
fn vacuous_only_if_a_step_never_takes_effect() {
    for (step, code) in [
        ("at = '1s..3s', restart = { member = 1 }", 0),
        ("at = '1s', restart = { member = 1 }", 6),
        ("at = '3s', stop = { member = 'leader' }", 6),
        ("at = '1s', lose-requests = { member = 1 }", 6),
    ] {
        let text = format!(
            "schema = 6\nduration = '4s'\nstep = [{{ at = '2s', kill = {{ member = 1 }} }},\n{{ {step} }}]"
        );
        let printed = Directory::with(&[("a.toml", &text)]).sim("fuzz a.toml --seeds 10", code);
        assert_eq!(printed.contains("counted in 0 of 10"), code == 6, "{printed}");
        assert_eq!(printed.matches("took effect in 10 of 10").count(), 1, "{printed}");
    }
}

#[test]
fn log_flag_moves_or_skips_files() {
    let scripted =
        "schema = 1\nmembers = 3\nduration = '3s'\nstep = [{ at = '1s', elect = { member = 2 } }]";
    let here =
        Directory::with(&[("a.toml", &FAILOVER.replace("3.5s", "7s")), ("b.toml", scripted)]);
    let text = here.sim("fuzz . --seeds 2 --log raft", 0);
    assert!(
        text.contains("skipped: ./b.toml needs the log modelled: line 4 has `elect`"),
        "{text}"
    );
    assert!(text.contains("./a.toml on raft, 2 seeds:") && !text.contains("note:"), "{text}");
    here.sim("fuzz b.toml --log raft", 4);
    let bound =
        Directory::with(&[("a.toml", &format!("log.required = true\n{}", here.read("a.toml")))]);
    assert!(bound.sim("fuzz a.toml --log raft", 4).contains("its [log] is `required`"));
    bound.sim("fuzz a.toml --seeds 1 --log modelled", 0);

    here.sim("run a.toml --log raft --json moved.json", 0);
    here.sim("run a.toml --log modelled --json own.json", 0);
    let hash = |name| here.json(name)["scenarios"][0]["hash"].as_str().unwrap().to_owned();
    assert_ne!(hash("moved.json"), hash("own.json"));
}

#[test]
fn unused_slow_disk_is_vacuous() {
    let file = |grant_at| {
        format!(
            "schema = 6\nduration = '9s'\nstep = [{{ at = '{grant_at}', grant = {{ ttl = '1h' }} }},\n\
             {{ at = '4s', slow-disk = {{ member = 1, by = '1s', for = '2s' }} }}]"
        )
    };
    let here = Directory::with(&[("idle.toml", &file("1s")), ("busy.toml", &file("5s"))]);
    assert!(here.sim("run idle.toml", 6).contains("nothing wrote to the disk"));
    here.sim("run busy.toml", 0);
}

#[test]
fn moved_file_is_told_what_it_assumes() {
    let text =
        "schema = 1\nmembers = 3\nduration = '2s'\nstep = [{ at = '1s', kill = { member = 1 } }]";
    let printed = Directory::with(&[("a.toml", text)]).sim("fuzz a.toml --seeds 1 --log raft", 0);
    assert!(
        printed.contains("add times_from")
            && printed.contains("a.toml:4: on raft any member may lead"),
        "{printed}"
    );
}

#[test]
fn shrunk_file_and_page_show_the_miss() {
    let text = "schema = 10\nlog.name = 'local'\nstep = [{ grant = { lease = 7, ttl = '2s' } }]\n\
                expect = [{ within = '5s', lease = 7, present = true }]";
    let here = Directory::with(&[("a.toml", text)]);
    let printed = here.sim("fuzz a.toml --seeds 2 --html a.html", 1);
    let evidence = printed.lines().find(|line| line.contains("expired: 7")).unwrap();
    assert!(here.read("a.html").contains(evidence), "{evidence}");
    assert!(printed.contains(" --output target/sim/short.toml\n") && !printed.contains("a range"));

    here.sim("shrink a.toml --seed 1 --output short.toml --time 1h", 1);
    let short = here.read("short.toml");
    let line = short.lines().position(|line| line == "[[expect]]").unwrap() + 1;
    assert!(short.contains(&format!("\n# line {line}: ")), "{short}");
}
