//! The program outside a checkout, started from a shell without Cargo.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

/// The program's name needs quoting.
const SIM: &str = "'./my sim'";

struct Installed(TempDir);

impl Installed {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(
            env!("CARGO_BIN_EXE_lessor-sim"),
            directory.path().join("my sim"),
        )
        .unwrap();
        Self(directory)
    }

    /// Checks the exit code, and returns standard output followed by standard error.
    fn sim(&self, arguments: &str, code: i32) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{SIM} {arguments}")]).env_remove("CARGO_PKG_NAME");
        let output = shell.current_dir(&self.0).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{arguments}: {text}");
        assert!(!text.contains("cargo sim") && !text.contains("git bisect"), "{text}");
        text
    }
}

/// The arguments of each printed command.
fn hints(text: &str) -> Vec<&str> {
    text.lines().filter_map(|line| line.trim().strip_prefix(SIM)).map(str::trim).collect()
}

#[test]
fn default_run_in_empty_directory() {
    let installed = Installed::new();
    let text = installed.sim("", 0);
    assert!(text.contains("clean: all 12 scenarios passed"), "{text}");
    installed.sim("run", 4);
}

#[test]
fn help_names_the_program() {
    let installed = Installed::new();
    for verb in " run replay fuzz exhaust merge diff shrink why bundle determinism bugs properties"
        .split(' ')
    {
        assert!(!hints(&installed.sim(&format!("{verb} --help"), 0)).is_empty(), "{verb}");
    }
}

#[test]
fn printed_commands_quote_file_names() {
    let failing = "schema = 1\nduration = \"2s\"\n[[expect]]\nat = \"1s\"\nleases = 99\n";
    for (name, quoted) in
        [("it's $a b.toml", r#""it's \$a b.toml""#), ("-x.toml", "./-x.toml"), ("17", "./17")]
    {
        let installed = Installed::new();
        fs::write(installed.0.path().join(name), failing).unwrap();
        for (verb, code) in
            [("run", 1), ("replay", 1), ("shrink", 1), ("bundle", 0), ("bundle -o 5", 0)]
        {
            let text = installed.sim(&format!("{verb} {quoted}"), code);
            assert!(!hints(&text).is_empty(), "{text}");
            for hint in hints(&text) {
                let only_writes = hint.starts_with("bundle") || hint.contains("--scenario");
                let searches = hint.starts_with("why") || hint.starts_with("shrink");
                let limit = if searches { "--time 0" } else { "" };
                installed.sim(&format!("{hint} {limit}"), i32::from(!only_writes));
            }
        }
    }
}

#[test]
fn merge_commands_name_campaign_log() {
    let installed = Installed::new();
    installed.sim("fuzz --seeds 1 --log local --json shard.json", 0);
    let path = installed.0.path().join("shard.json");
    let mut shard: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    shard["seeds"][0]["verdict"] = "safety".into();
    shard["seeds"][0]["fingerprint"] = "S1".into();
    fs::write(path, shard.to_string()).unwrap();
    assert_eq!(hints(&installed.sim("merge shard.json", 1))[0], "replay 0 --log local");
}

#[test]
fn tracing_takes_a_level_and_log_a_log() {
    let installed = Installed::new();
    let grant = "schema = 1\nduration = \"2s\"\n[[step]]\nat = \"1s\"\ngrant = { ttl = \"9s\" }\n";
    fs::write(installed.0.path().join("grant.toml"), grant).unwrap();
    let logged = installed.sim("replay grant.toml --tracing debug", 0);
    assert!(logged.contains("DEBUG"), "{logged}");
    assert!(installed.sim("replay 3 --log raft --scenario", 0).contains("name = \"raft\""));
    installed.sim("replay grant.toml --log debug", 2);
}
