//! Compares every scenario with its trace snapshot, and checks that replays are deterministic.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use lessor_sim::host::Testbed;
use lessor_sim::judge::Judgements;
use lessor_sim::record::report::{Report, Verdict};
use lessor_sim::scenario::Script;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("sim is in the workspace").to_path_buf()
}

fn scenarios() -> Vec<PathBuf> {
    let entries = root().join("scenarios").read_dir().expect("the directory exists");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("it can be read").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "toml"));
    paths.sort();
    paths
}

fn load(path: &Path) -> Script {
    Script::from_file(path).unwrap_or_else(|error| panic!("{error}"))
}

fn name(path: &Path) -> String {
    path.file_stem().unwrap().to_str().unwrap().to_owned()
}

/// The comment at the top of a scenario.
fn story(scenario: &Script) -> String {
    scenario.to_toml().split_inclusive('\n').take_while(|line| line.starts_with('#')).collect()
}

/// Every scenario with its report.
static REPLAYS: LazyLock<Vec<(Script, Report)>> = LazyLock::new(|| {
    let scenarios = scenarios().into_iter().map(|path| load(&path));
    scenarios.map(|scenario| (scenario.clone(), Testbed::new().replay(&scenario))).collect()
});

/// The description, the trace, its hash and its coverage.
fn snapshot(scenario: &Script, report: &Report) -> String {
    format!("{}\n{}{}\n", story(scenario), report.trace, report.verdict().word())
}

#[test]
fn scenarios_pass_and_match_snapshots() {
    let mut differ = Vec::new();
    for (scenario, report) in &*REPLAYS {
        let findings: Vec<_> = report.findings().collect();
        assert_eq!(report.verdict(), Verdict::Clean, "{}: {findings:#?}", report.name);
        let mut settings = insta::Settings::clone_current();
        settings.set_snapshot_path(root().join("snapshots"));
        settings.set_prepend_module_to_snapshot(false);
        settings.set_omit_expression(true);
        let text = snapshot(scenario, report);
        let check = || settings.bind(|| insta::assert_snapshot!(report.name.clone(), text));
        if catch_unwind(AssertUnwindSafe(check)).is_err() {
            differ.push(report.name.clone());
        }
    }
    assert!(
        differ.is_empty(),
        "the traces have changed, see above; if they should: just bless ({differ:?})"
    );
}

#[test]
fn no_orphan_snapshot_or_missing_description() {
    let names: BTreeSet<_> = scenarios().iter().map(|path| name(path)).collect();
    let snapshots = root().join("snapshots").read_dir().expect("the directory exists");
    let snapshots: BTreeSet<_> = snapshots
        .map(|entry| entry.expect("it can be read").file_name().to_string_lossy().into_owned())
        .filter_map(|name| name.strip_suffix(".snap").map(ToOwned::to_owned))
        .collect();
    assert_eq!(names, snapshots);
    for path in scenarios() {
        assert!(story(&load(&path)).len() > 40, "{} has no story", path.display());
    }
}

/// Each row of the index has a file and the logs on which `fuzz` runs it.
#[test]
fn index_is_complete() {
    let index = std::fs::read_to_string(root().join("scenarios/README.md")).unwrap();
    let rows = |text: &str| {
        let cells = text.lines().filter_map(|line| line.strip_prefix("| [")?.split_once(']'));
        Vec::from_iter(cells.map(|(name, rest)| (name.to_owned(), rest.ends_with("| both |"))))
    };
    let skipped = [skipped_on("modelled"), skipped_on("raft")].concat();
    let mut files =
        Vec::from_iter(scenarios().iter().map(|path| (name(path), !skipped.contains(path))));
    let mut listed = rows(&index);
    files.sort();
    listed.sort();
    assert_eq!(listed, files);
    for subject in ["Promotion", "Demotion", "Crashes", "Recovery"] {
        let section = index.split("\n## ").find(|section| section.starts_with(subject)).unwrap();
        assert!(rows(section).iter().filter(|(_, on_both)| *on_both).count() >= 3, "{subject}");
    }
}

/// The JSON of a campaign over all scenarios. The shard is empty, so no seed runs.
fn empty_campaign(options: &[&str]) -> serde_json::Value {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_lessor-sim"));
    command.args(["fuzz", "--seeds", "1", "--shard", "2/2", "--json", "-"]);
    let output = command.args(options).args(scenarios()).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The files that `fuzz` skips on a log.
fn skipped_on(log: &str) -> Vec<PathBuf> {
    empty_campaign(&["--log", log])["skipped"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["file"].as_str().unwrap().into())
        .collect()
}

/// A note follows from a file's text, or from an expectation that could not have failed.
#[test]
fn first_run_has_nothing_to_note() {
    for file in empty_campaign(&[])["files"].as_array().unwrap() {
        assert!(file["notes"].is_null(), "{}: {}", file["file"], file["notes"]);
    }
    for (_, report) in &*REPLAYS {
        let lines = report.trace.lines().iter();
        let caveats = Vec::from_iter(lines.filter(|it| it.words.ends_with("): as expected")));
        assert!(caveats.is_empty(), "{}: {caveats:?}", report.name);
    }
}

#[test]
fn readme_shows_the_shipped_failover() {
    assert!(
        include_str!("../../../README.md")
            .contains(include_str!("../../../scenarios/failover.toml"))
    );
}

#[test]
fn scenarios_round_trip() {
    assert!(!scenarios().is_empty());
    for path in scenarios() {
        let first = load(&path);
        assert_eq!(Script::from_toml(&path, &first.to_toml()).expect("it is well-formed"), first);
    }
}

/// Shrunk failures from campaigns, whose bugs are fixed.
#[test]
fn regression_scenarios_pass() {
    let entries = root().join("scenarios/found").read_dir().expect("the directory exists");
    let paths = entries.map(|entry| entry.expect("it can be read").path());
    let paths: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|e| e == "toml")).collect();
    assert!(!paths.is_empty());
    for path in paths {
        let scenario = load(&path);
        let report = Testbed::new().replay(&scenario);
        let findings: Vec<_> = report.findings().collect();
        assert_eq!(report.verdict(), Verdict::Clean, "{}: {findings:#?}", report.name);
        assert!(story(&scenario).len() > 40, "{} has no story", path.display());
    }
}

#[test]
fn every_property_is_checked() {
    let mut judged = Judgements::default();
    for (_, report) in &*REPLAYS {
        judged.add(&report.judged);
    }
    // The catalogue ends with the specification. The properties after it need rarer runs.
    let unchecked = |judged: &Judgements| -> Vec<&str> {
        let catalogue = judged.by_id().position(|(id, _)| id == "SPEC").unwrap() + 1;
        judged.by_id().take(catalogue).filter(|(_, count)| *count == 0).map(|(id, _)| id).collect()
    };
    let testbed = Testbed::new();
    for seed in 0..GENERATED {
        if unchecked(&judged).is_empty() {
            break;
        }
        judged.add(&testbed.replay(&testbed.scenario(seed)).judged);
    }
    assert_eq!(unchecked(&judged), [""; 0]);
}

/// Enough seeds to cover what the scenarios leave out.
const GENERATED: u64 = 100;

#[test]
fn replay_depends_only_on_seed() {
    let mut scenario =
        Script::from_file(&root().join("scenarios/torn-write-recovery.toml")).unwrap();
    let hash = |scenario: &Script| Testbed::new().replay(scenario).trace.hash();
    let first = hash(&scenario);
    assert_eq!(hash(&scenario), first);
    scenario.seed += 1;
    assert_ne!(hash(&scenario), first);
}

#[test]
fn comments_do_not_affect_trace() {
    let text = include_str!("../../../scenarios/lock-by-claim.toml");
    let commented = text.replace("[[step]]", "# Something happens.\n\n[[step]]");
    let hash = |text: &str| {
        let scenario = Script::from_toml("lock.toml", text).expect("it is well-formed");
        Testbed::new().replay(&scenario).trace.hash()
    };
    assert_ne!(text, commented);
    assert_eq!(hash(text), hash(&commented));
}

/// The example scenario of docs/reference/scenarios.md parses and passes.
#[test]
fn documented_scenario_passes() {
    let text =
        std::fs::read_to_string(root().join("docs/reference/scenarios.md")).expect("it exists");
    for heading in ["## The short form", "## A scenario"] {
        let (_, section) = text.split_once(heading).expect("it has the section");
        let (_, behind) = section.split_once("```toml\n").expect("it has an example");
        let (example, _) = behind.split_once("```").expect("the example ends");
        assert_eq!(verdict_of(example), (Verdict::Clean, Vec::new()));
    }
}

/// The scenarios hold under other seeds too, not just under the one that they were written with.
#[test]
fn scenarios_pass_with_other_seeds() {
    for path in scenarios() {
        let scenario = load(&path);
        if scenario.to_toml().contains("[[herd]]") {
            continue;
        }
        for seed in test_support::seeds::or(100..103) {
            let report = Testbed::new().replay(&scenario.with_seed(seed));
            let findings: Vec<_> = report.findings().collect();
            let verdict = report.verdict();
            assert_eq!(verdict, Verdict::Clean, "{} --seed {seed}: {findings:#?}", report.name);
        }
    }
}

fn verdict_of(text: &str) -> (Verdict, Vec<String>) {
    let scenario = Script::from_toml("canary.toml", text);
    let report = Testbed::new().replay(&scenario.unwrap_or_else(|error| panic!("{error}")));
    (report.verdict(), report.findings().collect())
}

const HEAD: &str = "schema = 1\nmembers = 1\nduration = \"20s\"\n\
    [[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"5s\", answer = \"ok\" }\n";

#[test]
fn canary_unmet_expectation() {
    let (verdict, findings) =
        verdict_of(&format!("{HEAD}[[expect]]\nat = \"10s\"\nlease = 7\npresent = true\n"));
    assert_eq!(verdict, Verdict::Safety);
    assert_eq!(
        findings,
        ["line 7: at 10.000 expected lease 7 to be present, but lease 7 is absent"]
    );
}

#[test]
fn canary_missing_response() {
    let (verdict, findings) = verdict_of(&HEAD.replace("\"ok\"", "\"exists\""));
    assert_eq!(verdict, Verdict::Safety);
    assert_eq!(
        findings,
        ["line 4: at 1.003 expected the answer exists, but grant lease 7, ttl 5s was answered ok"]
    );
}

#[test]
fn canary_ineffective_fault_is_vacuous() {
    let late = "[[step]]\nat = \"19s\"\ncrash = { member = 1, when = \"before-commit\" }\n";
    let (verdict, findings) = verdict_of(&format!("{HEAD}{late}"));
    assert_eq!(verdict, Verdict::Vacuous);
    assert_eq!(findings, ["line 7: no commit triggered the crash"]);
    let twice = "[[step]]\nat = \"8s\"\nrestart = { member = 1 }\n";
    assert_eq!(verdict_of(&format!("{HEAD}{twice}")).0, Verdict::Vacuous);
}

/// With a timeout of 1 s and a ReadIndex that takes 2 s, every request that needs one times out. The revoke of an
/// expired lease has no timeout.
#[test]
fn expiry_completes_on_slow_log() {
    let text = "schema = 1\nmembers = 3\nduration = \"40s\"\n\
        [config]\nrequest_timeout = \"1s\"\n[log]\nconfirm_delay = \"2s\"\n\
        [[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"5s\" }\n\
        [[step]]\nat = \"2s\"\nlookup = { lease = 7, answer = \"unknown\" }\n\
        [[expect]]\nat = \"20s\"\nlease = 7\npresent = false\n";
    assert_eq!(verdict_of(text), (Verdict::Clean, Vec::new()));
}

#[test]
fn documented_share_of_seeds_runs_on_raft() {
    let testbed = Testbed::new();
    let is_on_raft = |seed: &u64| testbed.scenario(*seed).to_toml().contains("name = \"raft\"");
    let percent = ((0..1_000).filter(is_on_raft).count() + 25) / 50 * 5;
    let text =
        std::fs::read_to_string(root().join("docs/reference/scenarios.md")).expect("it exists");
    let sentence = format!("about {percent}% of the seeds run on `raft`");
    assert!(text.contains(&sentence), "the manual must say: {sentence}");
}
