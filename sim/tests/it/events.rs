//! The event log of a run: every cause precedes its event, and every ID is opened and closed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::driver::{Driver, Observer};
use lessor::{Instant, LeaseId, Member, MemberInput, Output, Request};
use lessor_sim::host::{Detail, Host, HostError, Options, Seat, Tap, Testbed};
use lessor_sim::judge::Violation;
use lessor_sim::record::report::Report;
use lessor_sim::scenario::Script;
use serde_json::Value;

/// The lines of a full event log, after checking that logging does not change the trace hash.
fn events(scenario: &Script) -> Vec<Value> {
    let testbed = Testbed::new();
    let plain = testbed.replay(scenario);
    let detail = Detail { all: true, ..Detail::default() };
    let report =
        testbed.replay_with(scenario, &Options { events: Some(detail), ..Options::default() });
    assert_eq!(report.trace.hash(), plain.trace.hash(), "{}: writing changes nothing", plain.name);
    let text = report.events.expect("events were requested");
    text.lines().map(|line| serde_json::from_str(line).expect("each line is JSON")).collect()
}

/// Validates an event log.
fn validate(lines: &[Value]) -> Option<String> {
    let [header, events @ ..] = lines else { return Some("there is no header".to_owned()) };
    if !(1..=4).any(|it| header["schema"] == format!("lessor-sim/events@{it}")) || header["n"] != 0
    {
        return Some(format!("the header is {header}"));
    }
    let mut kinds = BTreeMap::new();
    let mut calls = BTreeSet::new();
    let mut messages = BTreeSet::new();
    let mut faults = BTreeSet::new();
    let mut before = 0;
    let mut open = BTreeMap::new();
    let mut commits = BTreeSet::new();
    for (position, event) in events.iter().enumerate() {
        let wrong = |what: &str| Some(format!("{what}: {event}"));
        let (Some(n), Some(t), Some(kind)) =
            (event["n"].as_u64(), event["t"].as_u64(), event["k"].as_str())
        else {
            return wrong("it has no n, t or k");
        };
        if n != position as u64 + 1 {
            return wrong("its number does not follow");
        }
        if t < before && kind != "bin" {
            return wrong("it is earlier than the one before it");
        }
        before = before.max(t);
        let cause = event["c"].as_u64();
        if cause.is_some_and(|cause| cause == 0 || cause >= n) {
            return wrong("its cause is not before it");
        }
        // The kinds that may cause each kind of event.
        let from: &[&str] = match kind {
            "told" | "gave-up" => &["ask", "out", "in"],
            "agreed" => &["propose", "checkpoint", "log"],
            "apply" => &["agreed"],
            "recv" | "drop" => &["send"],
            "send" => &["recv", "propose", "checkpoint", "confirm", "out"],
            "propose" | "checkpoint" | "commit" | "confirm" | "expire" => {
                &["in", "apply", "role", "process"]
            }
            "over" => &["fault"],
            "disk" => &["commit", "disk"],
            "judge" => &[],
            _ => &[],
        };
        if let Some(cause) = cause
            && !from.is_empty()
            && !from.contains(&kinds[&cause])
        {
            return wrong(&format!("its cause is a {}", kinds[&cause]));
        }
        kinds.insert(n, kind);
        let id = |field: &str| event[field].as_u64();
        match kind {
            // With a small queue, a call may wait minutes for a permit.
            "ask" if header["config"]["queue"].as_u64() > Some(100) => {
                open.insert(("call", id("call")), event)
            }
            "told" | "gave-up" | "lost" => open.remove(&("call", id("call"))),
            "send" => open.insert(("message", id("id")), event),
            "recv" | "drop" => open.remove(&("message", id("id"))),
            "fault" if event["until"].is_u64() => open.insert(("fault", id("id")), event),
            "over" => open.remove(&("fault", id("id"))),
            _ => None,
        };
        match kind {
            "ask" if !calls.insert(id("call")) => return wrong("the call was made before"),
            "told" | "gave-up" if !calls.remove(&id("call")) => return wrong("no such call"),
            "send" if !messages.insert(id("id")) => return wrong("the message was sent before"),
            // A duplicated message is received twice.
            "recv" | "drop" if !messages.contains(&id("id")) => return wrong("no such message"),
            "fault" if event["lasts"] == true && !faults.insert(id("id")) => {
                return wrong("the fault began before");
            }
            // Unsynced data has its write as its cause.
            "disk"
                if ["kept", "dropped", "torn"]
                    .contains(&event["op"].as_str().unwrap_or_default()) =>
            {
                let write = cause.and_then(|cause| events.get(usize::try_from(cause).ok()? - 1));
                if !write.is_some_and(|of| of["op"] == "write" || of["op"] == "length") {
                    return wrong("nothing was written");
                }
            }
            "over" if !faults.remove(&id("id")) => return wrong("no such fault lasts"),
            "commit" if !commits.insert(id("tx")) => return wrong("another commit has its number"),
            "disk" if event["tx"].is_u64() && !commits.contains(&id("tx")) => {
                return wrong("there was no such commit");
            }
            "checkpoint"
                if event["left"].as_array().map(Vec::len)
                    != event["leases"].as_array().map(Vec::len) =>
            {
                return wrong("it does not say how much is left of each");
            }
            "judge" => {
                let because = event["because"].as_array().map_or(&[][..], Vec::as_slice);
                if because.is_empty() || because.iter().any(|of| of.as_u64() >= Some(n)) {
                    return wrong("what it is because of is not before it");
                }
            }
            _ => {}
        }
    }
    let last = events.last()?;
    // More recent calls and messages may still be in flight.
    let due = |event: &Value| event["until"].as_u64().or(event["t"].as_u64())?.checked_add(SETTLED);
    if let Some(event) = open.values().find(|event| due(event) < last["t"].as_u64()) {
        return Some(format!("it never ends: {event}"));
    }
    (last["k"] != "end" || last["hash"] != header["hash"])
        .then(|| format!("the last line is {last}"))
}

/// The nanoseconds within which every call and message must end.
const SETTLED: u64 = 10_000_000_000;

#[test]
fn events_are_causally_ordered() {
    let mut read = 0;
    let mut mistakes = Vec::new();
    for seed in test_support::seeds::or(0..10) {
        let scenario = Testbed::new().scenario(seed);
        // Bytes that stay unread in a TCP connection have no event that ends them.
        if has_large_herd(&scenario) || scenario.to_toml().contains("name = \"raft\"") {
            continue;
        }
        read += 1;
        mistakes.extend(
            validate(&events(&scenario)).map(|validate| format!("seed {seed}: {validate}")),
        );
    }
    println!("{read} seeds read");
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
}

fn has_large_herd(scenario: &Script) -> bool {
    let text = scenario.to_toml();
    let mut sizes = text.lines().filter_map(|line| line.strip_prefix("leases = ")?.parse().ok());
    sizes.any(|leases: u32| leases > 200)
}

#[test]
fn message_cause_matches_sender() {
    let scenario = include_str!("../../../scenarios/stale-primary.toml");
    let scenario = Script::from_toml("stale-primary.toml", scenario).expect("it is well-formed");
    let lines = events(&scenario);
    let mut causes = BTreeMap::new();
    for sent in lines.iter().filter(|line| line["k"] == "send") {
        let cause = sent["c"].as_u64().and_then(|cause| lines.get(usize::try_from(cause).ok()?));
        if let Some(cause) = cause {
            assert_eq!((&sent["m"], &sent["t"]), (&cause["m"], &cause["t"]), "{sent}");
        }
        let kind = cause.and_then(|cause| cause["k"].as_str());
        *causes.entry(kind).or_insert(0) += 1;
    }
    for kind in [Some("recv"), Some("propose"), Some("confirm"), None] {
        assert!(causes.contains_key(&kind), "{causes:?}");
    }
    assert!(causes[&Some("recv")] > causes[&None], "{causes:?}");
}

/// The fields that docs/reference/events.md has for each kind, by its row of the table.
fn documented() -> BTreeMap<&'static str, BTreeSet<&'static str>> {
    let text = include_str!("../../../docs/reference/events.md");
    let rows = text.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
    let fields = |row: &'static str| row.split('`').skip(1).step_by(2).collect();
    rows.map(|(kind, row)| (kind, fields(row))).collect()
}

#[test]
fn all_event_fields_are_documented() {
    let documented = documented();
    let common = ["n", "t", "k", "m", "c", "line", "w"];
    let mut kinds = BTreeSet::new();
    for seed in [3, 5, 17, 21, 36] {
        for event in &events(&Testbed::new().scenario(seed))[1..] {
            let kind = event["k"].as_str().expect("it has one");
            let fields = event.as_object();
            let mut rows = documented.get(kind).cloned().unwrap_or_default();
            if kind == "apply" {
                rows.extend(&documented["agreed"]);
            }
            for field in fields.expect("it is an object").keys() {
                let field = field.as_str();
                assert!(common.contains(&field) || rows.contains(field), "{field} of {event}");
            }
            kinds.insert(kind.to_owned());
        }
    }
    assert!(kinds.len() > 20, "only {kinds:?} came up");
}

#[test]
fn canary_misordered_events() {
    let scenario = include_str!("../../../scenarios/stale-primary.toml");
    let scenario = Script::from_toml("stale-primary.toml", scenario).expect("it is well-formed");
    let lines = events(&scenario);
    assert_eq!(validate(&lines), None);
    let find = |kind: &str| lines.iter().position(|line| line["k"] == kind).expect("there is one");
    let told = find("told");
    type Corruption<'s> = &'s dyn Fn(&mut Vec<Value>);
    let spoilt: [(&str, Corruption<'_>); 8] = [
        ("a cause after it", &|lines| lines[told]["c"] = (told + 1).into()),
        ("a cause of another kind", &|lines| lines[told]["c"] = find("disk").into()),
        ("a response without a call", &|lines| lines[told]["call"] = 999.into()),
        ("a write that is lost and was not made", &|lines| {
            lines[find("disk")]["op"] = "dropped".into();
        }),
        ("a write for no commit", &|lines| lines[find("disk")]["tx"] = 999.into()),
        ("a message that never ends", &|lines| lines[find("recv")]["k"] = "bin".into()),
        ("a line left out", &|lines| drop(lines.remove(told))),
        ("no end", &|lines| drop(lines.pop())),
    ];
    for (what, spoil) in spoilt {
        let mut wrong = lines.clone();
        spoil(&mut wrong);
        assert!(validate(&wrong).is_some(), "{what}");
    }
}

/// Reports each renew as a lookup, so that the member appears to deviate from the specification.
struct Liar;

impl Host for Liar {
    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        let backend = seat.open_backend().await?;
        let config = seat.config();
        let runtime = seat.runtime();
        let log = seat.log()?;
        let (handle, driver) = Driver::open(&config, runtime, backend, log).await?;
        seat.serve(handle);
        Ok(driver.observe(Lies(seat.tap())).run().await?)
    }
}

struct Lies(Tap);

impl Observer for Lies {
    fn before(&mut self, now: Instant, input: &MemberInput) {
        let mut input = input.clone();
        if let MemberInput::Request { request, .. } = &mut input
            && let Request::Renew { id } = *request
        {
            *request = Request::TimeToLive { id };
        }
        self.0.before(now, &input);
    }

    fn after(&mut self, now: Instant, member: &Member) {
        self.0.after(now, member);
    }

    fn output(&mut self, output: &Output) {
        self.0.output(output);
    }

    fn idle(&mut self) {
        self.0.idle();
    }
}

/// A run of a lease of 9 s from second 1, which is renewed at second 5.
pub(crate) fn with_lies(duration: &str) -> Report {
    with_lies_until(duration, None)
}

fn with_lies_until(duration: &str, until: Option<Duration>) -> Report {
    let scenario = format!(
        "schema = 1\nhost = \"liar\"\nduration = \"{duration}\"\n\
        [[step]]\nat = \"1s\"\ngrant = {{ lease = 7, ttl = \"9s\" }}\n\
        [[step]]\nat = \"5s\"\nrenew = {{ lease = 7 }}\n"
    );
    let scenario = Script::from_toml("lies.toml", &scenario).expect("it is well-formed");
    let options = Options { events: Some(Detail::default()), until, ..Options::default() };
    Testbed::new().host("liar", Liar).replay_with(&scenario, &options)
}

/// The deviation is reported at the end of the run, if no other violation was found.
#[test]
fn deviation_is_reported_in_place() {
    let report = with_lies("8s");
    let [violation] = &report.violations[..] else { panic!("{:?}", report.violations) };
    assert_eq!((violation.id(), violation.at.as_secs()), ("SPEC", 5), "{violation}");
    assert_eq!(violation.lease().map(LeaseId::get), Some(7), "{violation}");
    assert_eq!(report.findings().count(), 1);
    let events = report.events.expect("events were requested");
    let events = events.lines().map(|line| serde_json::from_str(line).expect("it is JSON"));
    let events: Vec<Value> = events.collect();
    let find = |kind: &str| events.iter().find(|event| event["k"] == kind).expect("there is one");
    let deviates = find("deviate");
    let judged = find("judge");
    assert_eq!(deviates["t"].as_u64().map(|t| t / 1_000_000_000), Some(5));
    assert_eq!(judged["c"], deviates["n"]);
    let last = judged["because"].as_array().and_then(|because| because.last());
    assert_eq!(last, Some(&deviates["n"]), "nothing that came after it is a cause");
}

#[test]
fn stopped_run_reports_deviation() {
    let stopped = |secs| with_lies_until("30s", Some(Duration::from_secs(secs)));
    assert_eq!(stopped(4).violations, []);
    assert_eq!(Vec::from_iter(stopped(8).violations.iter().map(Violation::id)), ["SPEC"]);
}

#[test]
fn violation_includes_earlier_deviation() {
    // The renew that the host hides keeps the lease far beyond its first deadline.
    let text = "schema = 2\nhost = 'liar'\nduration = '300s'\n\
                [[step]]\nat = '1s'\ngrant = { lease = 7, ttl = '200s' }\n\
                [[step]]\nat = '150s'\nrenew = { lease = 7 }";
    let scenario = Script::from_toml("lies.toml", text).expect("it is well-formed");
    let findings: Vec<_> = Testbed::new().host("liar", Liar).replay(&scenario).findings().collect();
    let [late, deviation] = &findings[..] else { panic!("{findings:?}") };
    assert!(late.contains("; violates timely revoke (L1) at 300."), "{late}");
    assert!(deviation.starts_with("first deviation: "), "{deviation}");
}
