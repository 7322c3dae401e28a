//! Files written by releases still open, with their whole content.
//!
//! No comparison depends on current trace hashes, message texts or generated scenarios.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use lessor::driver::FlightRecorder;
use lessor::recording::{Reader, Record};
use lessor_sim::host::Testbed;
use lessor_sim::internal::picture;
use lessor_sim::internal::{View, lanes};
use lessor_sim::record::report::Verdict;
use lessor_sim::scenario::{SCHEMA, Script};
use serde_json::{Value, json};

/// A release, by the name of its directory of fixtures.
#[derive(Clone, Copy, PartialEq)]
struct Release(&'static str);

const V0_1_0: Release = Release("a143d00");
const V0_1_1: Release = Release("e71565a");
const V0_1_2: Release = Release("3478caa");
const V0_1_3: Release = Release("3c44aca");
const V0_1_4: Release = Release("5fea8c3");
const V0_1_5: Release = Release("d512dda");
const V0_1_6: Release = Release("c090396");
const V0_1_7: Release = Release("9d770a2");
const RELEASES: [Release; 8] = [V0_1_0, V0_1_1, V0_1_2, V0_1_3, V0_1_4, V0_1_5, V0_1_6, V0_1_7];

#[test]
fn scenarios_load() {
    let load = |release: Release, name| {
        assert_same_scenario(&release.sim(&["replay", name, "--scenario"]), &release.text(name));
    };
    for release in RELEASES {
        load(release, "scenario.toml");
        load(release, "scenario-raft.toml");
    }
    for release in [V0_1_5, V0_1_6, V0_1_7] {
        load(release, "scenario-late-commit.toml");
        load(release, "scenario-lose-lock.toml");
    }
    // A file with ranges is written back key by key, so only its expectations show that it was understood.
    for (release, name) in [
        (V0_1_6, "scenario-roles.toml"),
        (V0_1_7, "scenario-roles.toml"),
        (V0_1_7, "scenario-holders.toml"),
        (V0_1_7, "scenario-ttls.toml"),
    ] {
        let text = release.text(name);
        assert_same_scenario(&release.sim(&["replay", name, "--scenario"]), &text);
        // The lock in the file of holders never has the three contenders that its bound of two asks about.
        let is_vacuous = name == "scenario-holders.toml";
        let summary = release.run(&["fuzz", name, "--seeds", "2"], if is_vacuous { 6 } else { 0 });
        assert_eq!(
            summary.matches("was met in 2 of 2").count() + usize::from(is_vacuous),
            text.matches("[[expect]]").count(),
            "{summary}"
        );
    }
}

/// Each fixture has the features that its schema added, so several have idle steps or miss an expectation.
#[test]
fn each_schema_keeps_its_keys_and_its_run() {
    use Verdict::{Clean, Safety, Vacuous};
    let verdicts = [
        Clean, Clean, Clean, Vacuous, Vacuous, Safety, Vacuous, Safety, Safety, Safety, Clean,
        Clean, Clean,
    ];
    assert_eq!(verdicts.len() as u64, SCHEMA);
    for (schema, verdict) in (1..).zip(verdicts) {
        let path = Release("").fixture(&format!("scenario-{schema}.toml"));
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(&format!("schema = {schema}\n")), "{path:?}");
        let old = Script::from_file(&path).unwrap();
        assert_same_scenario(&old.to_toml(), &text);
        let new = Script::from_toml(&path, &old.to_toml()).unwrap();
        let [old, new] = [old, new].map(|script| Testbed::new().replay(&script));
        assert!(old.violations.is_empty(), "{path:?}: {:?}", Vec::from_iter(old.findings()));
        assert_eq!((old.verdict(), old.trace.hash()), (verdict, new.trace.hash()), "{path:?}");
    }
}

#[test]
fn old_defaults_are_stated() {
    let text = "schema = 6\nseed = 4\nduration = '9s'\nconfig.retry_interval = '0s'\n\
                herd = [{ leases = 2, ttl = '3s' }]\n\
                step = [{ at = '1s', recipe = { op = 'lock', ttl = '4s' } }]";
    let written = Script::from_toml("x", text).unwrap().to_toml();
    let expected = json!({
        "members": 1, "forwards": false, "times_from": "start",
        "deployment": { "custom_storage": true },
        "config": { "retry_interval": "1ms" },
        "log": { "name": "modelled", "election_timeout": "off" },
        "herd": [{ "over": "0s" }],
        "step": [{ "recipe": { "hold": "0s" } }],
    });
    assert_includes(&toml::from_str(&written).unwrap(), &expected, "written");
    assert!(!written.contains("4s"), "only `open` has used a `ttl`: {written}");
}

#[test]
fn seeds_are_saved_whole() {
    for testbed in [Testbed::new(), Testbed::new().with_log("raft").unwrap()] {
        for scenario in (0..700).map(|seed| testbed.scenario(seed)) {
            assert_eq!(Script::from_toml(&scenario.name, &scenario.to_toml()).unwrap(), scenario);
        }
    }
}

#[test]
fn campaign_merges() {
    let merge = |release: Release, name, exit_code| {
        let merged = release.run(&["merge", name, "--json", "-"], exit_code);
        assert_includes(&parse(&merged), &parse(&release.text(name)), name);
    };
    for release in RELEASES {
        // The campaign of 0.1.1 has a liveness failure.
        merge(release, "campaign.json", if release == V0_1_1 { 3 } else { 0 });
    }
    merge(V0_1_6, "campaign-3.json", 0);
    merge(V0_1_7, "campaign-4.json", 0);
}

#[test]
fn bundle_replays() {
    for release in RELEASES {
        let mut archive =
            zip::ZipArchive::new(File::open(release.fixture("bundle.zip")).unwrap()).unwrap();
        let about: Value = serde_json::from_reader(archive.by_name("about.json").unwrap()).unwrap();
        // The header of the events has the same scenario, as the release parsed it.
        let header = parse(release.text("events.jsonl").lines().next().unwrap());
        assert_same_scenario(
            &release.sim(&["replay", "bundle.zip", "--scenario"]),
            header["scenario"].as_str().unwrap(),
        );
        let replayed = parse(&release.sim(&["replay", "bundle.zip", "--json", "-"]));
        for field in ["name", "seed", "verdict", "findings"] {
            assert_eq!(replayed[field], about[field], "{field}");
        }
        // A run that differs is reported with the hash and version from the bundle.
        let other = release.sim(&["replay", "bundle.zip", "--seed", "7"]);
        for field in ["hash", "version"] {
            assert!(other.contains(about[field].as_str().unwrap()), "{field}: {other}");
        }
    }
}

#[test]
fn flight_recording_decodes() {
    for release in RELEASES {
        let expected = release.text("flight.jsonl").lines().map(parse).collect();
        assert_includes(&flight_records(release).into(), &expected, "flight");
    }
}

/// Later files start from a saved member. Only its outputs show whether its private state was restored.
#[test]
fn flight_recording_replays_from_each_file() {
    for release in RELEASES {
        let files = FlightRecorder::files(release.fixture("flight")).unwrap();
        let mut compared = 0;
        for path in files.iter().chain([&release.fixture("flight")]) {
            let replayed = parse(&release.sim(&["replay", path.to_str().unwrap(), "--json", "-"]));
            assert_eq!(replayed["verdict"], "clean", "{path:?}");
            compared += replayed["judged"]["S12"].as_u64().unwrap();
        }
        assert!(compared > 100, "{compared} outputs were compared");
    }
}

#[test]
fn events_file_renders() {
    for release in RELEASES {
        let events = release.text("events.jsonl");
        assert_eq!(events_in(&picture(&events)), events);
        let drawn = lanes(&events, View { columns: 100, from: None, to: None });
        let time_left = match release {
            V0_1_0 | V0_1_1 | V0_1_2 => {
                "9999888887777666655554444999998888777766665555444443333222211110000"
            }
            // The run is longer, so a column covers more time.
            _ => "9999888777766665555444499988887777666655554443333222211110000",
        };
        assert_eq!(drawn.matches(time_left).count(), 2, "for the member and the client: {drawn}");
    }
}

#[test]
fn events_file_with_clients_renders() {
    let released = [V0_1_1, V0_1_2, V0_1_3, V0_1_4, V0_1_5, V0_1_6, V0_1_7]
        .map(|release| release.unpack("events-2.jsonl.gz"));
    let fields = |events: &str| -> BTreeSet<String> {
        let clients = events.lines().map(parse).filter(|event| event["k"] == "client");
        clients.flat_map(|event| event.as_object().unwrap().clone()).map(|(key, _)| key).collect()
    };
    let scenario = concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios/lock-holder-is-paused.toml");
    let current = fields(&V0_1_1.sim(&["replay", scenario, "--events", "-"]));
    for events in
        released.iter().map(String::as_str).chain([include_str!("../fixtures/events-2.jsonl")])
    {
        assert_eq!(parse(events.lines().next().unwrap())["schema"], "lessor-sim/events@2");
        assert_eq!(events_in(&picture(events)), events);
        assert_eq!(&fields(events) - &current, BTreeSet::new());
    }
}

#[test]
fn events_file_with_holds_renders() {
    let stored = include_str!("../fixtures/events-3.jsonl");
    let released = V0_1_7.unpack("events-3.jsonl.gz");
    let scenario = concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios/two-holders.toml");
    let current = V0_1_1.sim(&["replay", scenario, "--events", "-"]);
    let overlap = [("app-1", true), ("app-2", true), ("app-1", false), ("app-2", false)];
    for (events, expected) in [
        (stored, &[("app-1", true), ("app-1", false)][..]),
        (&released, &overlap),
        (&current, &overlap[..3]),
        (include_str!("../fixtures/events-4.jsonl"), &[("app-1", true), ("app-1", false)]),
    ] {
        let has_flags =
            events.contains("\"election\":true") || events.contains("\"deferred\":true");
        let schema = format!("lessor-sim/events@{}", if has_flags { 4 } else { 3 });
        assert_eq!(parse(events.lines().next().unwrap())["schema"], schema);
        assert_eq!(events_in(&picture(events)), events);
        let holds = events.lines().map(parse).filter(|it| it["k"] == "hold" && it["lock"] == "x");
        assert_eq!(
            json!(Vec::from_iter(holds.map(|it| json!([it["by"], it["held"]])))),
            json!(expected)
        );
    }
}

#[test]
fn events_file_of_failed_run_renders() {
    for (release, line, text) in [
        (V0_1_4, 17, "lease 7 is present, which was not expected"),
        (V0_1_5, 25, "lease 7 is present, which was not expected"),
        (V0_1_6, 25, "expected lease 7 to be absent, but lease 7 is present"),
        (V0_1_7, 25, "expected lease 7 to be absent, but lease 7 is present"),
    ] {
        let events = release.unpack("events-failed.jsonl.gz");
        let lines = Vec::from_iter(events.lines().map(parse));
        let finding = format!("line {line}: at 25.000 {text}");
        let header =
            json!({ "schema": "lessor-sim/events@1", "verdict": "safety", "findings": [finding] });
        assert_includes(&lines[0], &header, "header");
        let unmet = lines.iter().find(|event| event["k"] == "expect").unwrap();
        assert_includes(unmet, &json!({ "met": false, "lease": 7, "line": line }), "expect");

        assert_eq!(events_in(&picture(&events)), events);
        let drawn = lanes(&events, View { columns: 100, from: None, to: None });
        // The last is the time that the lease has left after the second promotion.
        for part in [finding.as_str(), "1 no longer leads term 1", "9976543210"] {
            assert!(drawn.contains(part), "{part}: {drawn}");
        }
    }
}

#[test]
fn new_events_have_all_released_fields() {
    for release in RELEASES {
        let fields = |events: &str| {
            let mut fields = BTreeSet::new();
            for event in events.lines().map(parse) {
                let kind = event.get("k").unwrap_or(&event["schema"]);
                fields.extend(event.as_object().unwrap().keys().map(|key| format!("{kind}.{key}")));
            }
            fields
        };
        let current = release.sim(&["replay", "bundle.zip", "--events", "-"]);
        assert_eq!(&fields(&release.text("events.jsonl")) - &fields(&current), BTreeSet::new());
    }
}

impl Release {
    fn fixture(self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(self.0).join(name)
    }

    fn text(self, name: &str) -> String {
        fs::read_to_string(self.fixture(name)).unwrap()
    }

    fn unpack(self, name: &str) -> String {
        let file = File::open(self.fixture(name)).unwrap();
        std::io::read_to_string(flate2::read::GzDecoder::new(file)).unwrap()
    }

    fn sim(self, arguments: &[&str]) -> String {
        self.run(arguments, 0)
    }

    /// Runs the current simulator in this release's fixture directory.
    fn run(self, arguments: &[&str], exit_code: i32) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_lessor-sim"));
        let output = command.current_dir(self.fixture("")).args(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(exit_code), "{} {arguments:?}: {output:?}", self.0);
        String::from_utf8(output.stdout).unwrap()
    }
}

fn parse(json: &str) -> Value {
    serde_json::from_str(json).unwrap()
}

/// Checks that a scenario in today's schema has all that an older file states, and its comment.
fn assert_same_scenario(actual: &str, stored: &str) {
    let renamed = stored.replace("patience = ", "timeout = ").replace("piece = ", "chunk_size = ");
    let mut expected: Value = toml::from_str(&renamed).unwrap();
    to_current_schema(&mut expected);
    let mut loaded: Value = toml::from_str(actual).unwrap();
    // The writer leaves out default values, so compare the values of these.
    let [old, new] = [stored, actual].map(|text| Script::from_toml("x", text).unwrap());
    assert_eq!((old.config(), old.forwards(), old.seed), (new.config(), new.forwards(), new.seed));
    for scenario in [&mut expected, &mut loaded] {
        scenario
            .as_object_mut()
            .unwrap()
            .retain(|key, _| !["config", "forwards", "seed"].contains(&&**key));
    }
    assert_includes(&loaded, &expected, "scenario");
    let mut story = stored.lines().take_while(|line| line.starts_with('#'));
    assert!(story.all(|line| actual.contains(line)), "{actual}");
}

/// Gives each `inject` step its own name, and moves the settings of a `tune` step to `deployment`.
fn to_current_schema(scenario: &mut Value) {
    let mut tuning = scenario.as_object_mut().unwrap().remove("deployment").unwrap_or(json!({}));
    scenario["schema"] = SCHEMA.into();
    scenario["step"].as_array_mut().unwrap().retain_mut(|step| {
        let Some(Value::Object(mut fields)) = step.as_object_mut().unwrap().remove("inject") else {
            return true;
        };
        let name = fields.remove("fault").unwrap();
        let name = name.as_str().unwrap();
        if ["client", "load", "recipe", "recipes", "tune"].contains(&name) {
            fields.remove("member");
        }
        // Drop the fields that have their default value.
        fields.retain(|key, value| {
            *value != false || !["datagrams", "dry_run", "linger"].contains(&&**key)
        });
        *(if name == "tune" { &mut tuning } else { &mut step[name] }) = fields.into();
        name != "tune"
    });
    if tuning != json!({}) {
        scenario["deployment"] = tuning;
    }
}

/// Equality, except that objects in `actual` may have gained fields.
fn assert_includes(actual: &Value, expected: &Value, path: &str) {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            for (key, expected) in expected {
                let actual = actual.get(key).unwrap_or_else(|| panic!("{path}.{key} is missing"));
                assert_includes(actual, expected, &format!("{path}.{key}"));
            }
        }
        (Value::Array(actual), Value::Array(expected)) => {
            assert_eq!(actual.len(), expected.len(), "length of {path}");
            for (index, (actual, expected)) in actual.iter().zip(expected).enumerate() {
                assert_includes(actual, expected, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(actual, expected, "{path}"),
    }
}

fn flight_records(release: Release) -> Vec<Value> {
    let mut records = Vec::new();
    for path in FlightRecorder::files(release.fixture("flight")).unwrap() {
        let bytes = fs::read(&path).unwrap();
        let mut reader = Reader::new(&bytes).unwrap();
        records.extend(reader.by_ref().map(|record| match record {
            Record::Start(start) => json!({
                "version": start.version,
                "begin": start.begin,
                "unix_time": start.unix_time,
                "now": start.now,
                "config": start.config,
                "state": start.member.state(),
                "term": start.member.term(),
                "timeout": start.member.poll_timeout(),
            }),
            Record::Input { now, input } => json!({ "now": now, "input": input }),
            Record::Outputs { count, checksum } => json!({ "count": count, "checksum": checksum }),
            record => unreachable!("{record:?}"),
        }));
        assert_eq!(reader.unread(), 0, "{path:?}");
    }
    records
}

/// The events embedded in a page, decoded as `unpack` in its script does.
pub(crate) fn events_in(page: &str) -> String {
    fn varint(bytes: &mut &[u8]) -> usize {
        let byte = usize::from(*bytes.split_off_first().unwrap());
        if byte < 128 { byte } else { byte - 128 + 128 * varint(bytes) }
    }
    let data = page.split_once("id=\"data\"").unwrap().1.split(['>', '<']).nth(1).unwrap();
    let gzip = BASE64_STANDARD.decode(data).unwrap();
    let mut packed = Vec::new();
    flate2::read::GzDecoder::new(&gzip[..]).read_to_end(&mut packed).unwrap();
    let bytes = &mut &packed[..];
    let length = varint(bytes);
    let shapes: Vec<_> =
        str::from_utf8(bytes.split_off(..length).unwrap()).unwrap().lines().collect();
    let order: Vec<_> = (0..varint(bytes)).map(|_| shapes[varint(bytes)]).collect();
    let mut lines: Vec<_> = order.iter().map(|shape| format!("{shape}\n")).collect();
    for shape in shapes {
        for placeholder in shape.matches('\u{1}') {
            let mut value = 0;
            for (line, _) in lines.iter_mut().zip(&order).filter(|(_, of)| **of == shape) {
                let zigzag = varint(bytes);
                value =
                    if zigzag % 2 == 1 { value - zigzag.div_ceil(2) } else { value + zigzag / 2 };
                *line = line.replacen(placeholder, &value.to_string(), 1);
            }
        }
    }
    lines.concat()
}
