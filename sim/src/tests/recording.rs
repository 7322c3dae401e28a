//! Flight recordings: a replay reproduces the recorded outputs under any faults, and detects violations in them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::generate::for_cluster;
use crate::host::Recording;
use crate::host::{Host, HostError, Options, Seat, Tap, Testbed, replay_recording};
use crate::judge::PropertyDef;
use crate::record::events::Detail;
use crate::record::report::{Report, Verdict};
use crate::scenario::{FaultKind, PartName, Script, ScriptStep};
use lessor::driver::{Driver, Observer};
use lessor::recording::{Begin, Reader, Record, Start, Writer};
use lessor::{Config, Instant, LeaseId, Member, MemberId, MemberInput, Output, Request, Ttl};

type Files = Arc<Mutex<BTreeMap<MemberId, Vec<(String, Vec<u8>)>>>>;

/// The driver with a recorder, which writes into memory.
#[derive(Clone, Default)]
struct RecordedHost {
    files: Files,
    /// The number of inputs after which a new file begins.
    inputs_a_file: usize,
}

impl Host for RecordedHost {
    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        let backend = seat.open_backend().await?;
        let config = seat.config();
        let runtime = seat.runtime();
        let log = seat.log()?;
        let (handle, driver) = Driver::open(&config, runtime, backend, log).await?;
        seat.serve(handle);
        let recorder = Recorder {
            tap: seat.tap(),
            of: seat.member(),
            host: self.clone(),
            writer: Writer::new(),
            config: Config::default(),
            inputs: 0,
        };
        Ok(driver.observe(recorder).run().await?)
    }
}

struct Recorder {
    tap: Tap,
    of: MemberId,
    host: RecordedHost,
    writer: Writer,
    config: Config,
    inputs: usize,
}

impl Recorder {
    fn begin(&mut self, begin: Begin, now: Instant, member: &Member) {
        let mut files = self.host.files.lock().unwrap();
        let files = files.entry(self.of).or_default();
        let name = format!("file {}", files.len() + 1);
        files.push((name, Writer::HEADER.to_vec()));
        // The simulated wall clock, which advances while the process is down.
        let time = Duration::from_nanos(now.as_nanos());
        self.writer.start(begin, time, now, &self.config, member);
    }

    /// Each block is written immediately, since a simulated process may crash at any moment.
    fn write(&mut self) {
        let mut files = self.host.files.lock().unwrap();
        let (_, file) = files.get_mut(&self.of).unwrap().last_mut().unwrap();
        file.extend(block(&mut self.writer));
    }
}

impl Observer for Recorder {
    fn opened(&mut self, now: Instant, config: &Config, member: &Member) {
        self.config = config.clone();
        self.begin(Begin::Opened, now, member);
        self.write();
    }

    fn before(&mut self, now: Instant, input: &MemberInput) {
        self.tap.before(now, input);
        self.writer.input(now, input);
        self.write();
    }

    fn after(&mut self, now: Instant, member: &Member) {
        self.tap.after(now, member);
        self.inputs += 1;
        if self.inputs.is_multiple_of(self.host.inputs_a_file) {
            self.begin(Begin::NextFile, now, member);
            self.write();
        }
    }

    fn output(&mut self, output: &Output) {
        self.tap.output(output);
        self.writer.output(output);
        self.write();
    }
}

fn block(writer: &mut Writer) -> Vec<u8> {
    let mut records = Vec::new();
    writer.take_records(&mut records);
    [&Writer::head(&records)[..], &records].concat()
}

/// What each member of a scenario has recorded.
fn record(scenario: &Script, inputs_a_file: usize) -> Vec<Vec<(String, Vec<u8>)>> {
    let host = RecordedHost { files: Files::default(), inputs_a_file };
    let mut scenario = scenario.clone();
    scenario.host = PartName::new("recorded").unwrap();
    let _ = Testbed::new().host("recorded", host.clone()).replay(&scenario);
    std::mem::take(&mut *host.files.lock().unwrap()).into_values().collect()
}

fn replay(files: &[(String, Vec<u8>)]) -> (Report, Vec<String>) {
    let recording = Recording::new("recording".to_owned(), files.to_vec()).unwrap();
    replay_recording(&recording, &Options::default()).unwrap()
}

fn diverges(report: &Report) -> bool {
    report.violations.iter().any(|violation| violation.finding.is_of(PropertyDef::S12))
}

/// A replay may start at the first file or at any later one, which may begin in the middle of an operation.
#[test]
fn recordings_replay_identically() {
    let mut outputs = 0;
    let mut whole = 0;
    for seed in 0..SEEDS {
        let scenario = for_cluster(seed);
        let sound = is_sound(&scenario);
        for files in record(&scenario, 97) {
            for from in [0, files.len() / 2, files.len() - 1] {
                let (report, _) = replay(&files[from..]);
                let wrong = &report.violations;
                assert!(!diverges(&report), "seed {seed}, file {from}: {wrong:?}");
                assert!(report.panic.is_none(), "seed {seed}, file {from}: {:?}", report.panic);
                assert!(!sound || wrong.is_empty(), "seed {seed}, file {from}: {wrong:?}");
                outputs += check_count(&report, PropertyDef::S12);
                whole += u64::from(sound && check_count(&report, PropertyDef::S5) > 0);
            }
        }
    }
    assert!(outputs > 40_000, "{outputs} outputs");
    assert!(whole > SEEDS, "{whole} fully checked recordings");
}

/// Whether a member's recording is complete: no fault changes its clock or its disk without its knowledge.
fn is_sound(scenario: &Script) -> bool {
    let is_hidden = |step: &ScriptStep| {
        let Some(fault) = step.action.fault() else { return false };
        let hidden = [
            FaultKind::Jump,
            FaultKind::Drift,
            FaultKind::ReplaceDisk,
            FaultKind::PutBack,
            FaultKind::Restore,
            FaultKind::Rot,
        ];
        hidden.contains(&fault.kind())
    };
    let clocks = &scenario.clocks;
    let rates = clocks.members.iter().map(|clock| clock.drift_ppm).chain([clocks.lessees_ppm]);
    !scenario.steps.iter().any(is_hidden) && rates.into_iter().all(|ppm| ppm == 0)
}

fn check_count(report: &Report, property: PropertyDef) -> u64 {
    report.judged.of(property.id)
}

/// The recording of the scenario's member, with one file for each of its two processes.
fn sample_recording() -> Vec<(String, Vec<u8>)> {
    let scenario = Script::from_toml("story.toml", STORY).unwrap();
    let files = record(&scenario, 1_000).remove(0);
    assert_eq!(files.len(), 2);
    files
}

#[test]
fn recording_is_checked_and_rendered() {
    let recording = Recording::new("recording".to_owned(), sample_recording()).unwrap();
    let events = Some(Detail { all: true, ..Detail::default() });
    let options = Options { events, ..Options::default() };
    let (report, summary) = replay_recording(&recording, &options).unwrap();
    assert_eq!(report.verdict(), Verdict::Clean, "{:?}", report.violations);
    let lines: Vec<_> = report.trace.lines().iter().map(ToString::to_string).collect();
    for words in
        ["grant lease 7, ttl 10s: granted", "ends without having been stopped", "expired: 7"]
    {
        assert!(lines.iter().any(|line| line.contains(words)), "{words}: {lines:#?}");
    }
    for property in [PropertyDef::S2, PropertyDef::S4a, PropertyDef::S5, PropertyDef::S12] {
        assert!(check_count(&report, property) > 0, "{property:?}");
    }
    assert_eq!(summary.len(), 1, "{summary:?}");
    let events = report.events.unwrap();
    assert!(events.contains(r#""k":"expire""#) && events.contains(r#""verdict":"clean""#));
}

/// Rewrites a file with altered inputs, and possibly another reason for its start.
fn rewritten(
    file: &[u8],
    begun: Option<Begin>,
    mut change: impl FnMut(&mut MemberInput),
) -> Vec<u8> {
    let mut writer = Writer::new();
    let mut member = None;
    for record in Reader::new(file).unwrap() {
        match record {
            Record::Start(start) => {
                let Start { begin, unix_time, now, config, member: first, .. } = start;
                writer.start(begun.unwrap_or(begin), unix_time, now, &config, &first);
                member = Some(first);
            }
            Record::Input { now, input } => {
                let mut altered = input.clone();
                change(&mut altered);
                writer.input(now, &altered);
                member.as_mut().unwrap().handle_input(now, input).unwrap();
            }
            Record::Outputs { count, .. } => {
                for _ in 0..count {
                    writer.output(&member.as_mut().unwrap().poll_output().unwrap());
                }
            }
            record => unreachable!("{record:?}"),
        }
    }
    [Writer::HEADER, &block(&mut writer)].concat()
}

/// The member received a different TTL from the one in the recording.
#[test]
fn canary_diverging_output() {
    let mut files = sample_recording();
    let mut forged = 0;
    files[0].1 = rewritten(&files[0].1, None, |input| {
        if let MemberInput::Request { request: Request::Grant { ttl, .. }, .. } = input {
            *ttl = Ttl::from_secs(9);
            forged += 1;
        }
    });
    assert_eq!(forged, 1);
    let (report, _) = replay(&files);
    let [violation] = &report.violations[..] else { panic!("{:?}", report.violations) };
    let what = violation.message();
    assert_eq!((violation.id(), violation.lease()), ("S12", LeaseId::new(7)), "{what}");
    assert!(what.contains("grant lease 7, ttl 9s"), "{what}");
}

/// The gap may hold what would justify later events, so those are checked only for determinism.
#[test]
fn only_replay_is_checked_after_gap() {
    let mut files = sample_recording();
    files[1].1 = rewritten(&files[1].1, None, |_| {});
    let (whole, _) = replay(&files);
    files[1].1 = rewritten(&files[1].1, Some(Begin::Gap), |_| {});
    let (report, summary) = replay(&files);
    assert_eq!(report.verdict(), Verdict::Clean, "{:?}", report.violations);
    assert!(summary[1].contains("a part is missing, as the disk was too slow"), "{summary:?}");
    assert_eq!(check_count(&report, PropertyDef::S12), check_count(&whole, PropertyDef::S12));
    assert!(check_count(&report, PropertyDef::S5) < check_count(&whole, PropertyDef::S5));
}

/// The second process opens an empty store.
#[test]
fn canary_lost_durable_state() {
    let mut files = sample_recording();
    let first = files[0].clone();
    files[1] = first;
    let (report, _) = replay(&files);
    let found = report.violations.iter().any(|violation| violation.finding.is_of(PropertyDef::S4a));
    assert!(found, "{:?}", report.violations);
}

#[test]
fn invalid_and_truncated_recordings() {
    let new = |files: &[(String, Vec<u8>)]| Recording::new("recording".to_owned(), files.to_vec());
    let none = new(&[("notes.rec".to_owned(), b"notes".to_vec())]).unwrap_err();
    assert!(none.starts_with("notes.rec is no recording"), "{none}");
    let empty = new(&[("a.rec".to_owned(), Writer::HEADER.to_vec())]).unwrap_err();
    assert!(empty.contains("nothing was written yet"), "{empty}");
    let mut files = sample_recording();
    let (name, last) = files.last_mut().unwrap();
    let cut = format!("{name} was cut short by a crash: skipping its last 3 bytes");
    last.extend([9, 0, 0]);
    let (report, summary) = replay(&files);
    assert_eq!((report.verdict(), &summary[1..]), (Verdict::Clean, &[cut][..]));
}

#[test]
fn flipped_bit_is_refused_and_torn_tail_is_not() {
    let files = sample_recording();
    let new = |files| Recording::new("recording".to_owned(), files);
    for (number, (_, bytes)) in files.iter().enumerate() {
        for at in (Writer::HEADER.len()..bytes.len()).step_by(3) {
            let mut flipped = files.clone();
            flipped[number].1[at] ^= 1 << (at % 8);
            assert!(new(flipped).unwrap_err().contains("is corrupt"), "file {number}, byte {at}");
        }
        for zeros in [0, 512] {
            let mut torn = files.clone();
            torn[number].1.truncate(bytes.len() - 20);
            torn[number].1.resize(bytes.len() - 20 + zeros, 0);
            assert_eq!(replay(&torn).0.verdict(), Verdict::Clean, "file {number}");
        }
    }
}

const STORY: &str = r#"
schema = 1
seed = 1
members = 1
duration = "30s"

[[step]]
at = "1s"
grant = { lease = 7, ttl = "10s", answer = "ok" }

[[step]]
at = "2s"
attach = { lease = 7, items = ["web"], answer = "ok" }

[[step]]
at = "4s"
renew = { lease = 7, answer = "ok" }

[[step]]
at = "5s"
kill = { member = 1 }

[[step]]
at = "6s"
restart = { member = 1 }

[ending]
at = "7s"
"#;

const SEEDS: u64 = 60;
