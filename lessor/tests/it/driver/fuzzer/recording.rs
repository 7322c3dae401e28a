//! A flight recorder whose files are written as steps and may fail, and the rules for those files.
//!
//! Each file starts with the time of day, so its size can differ by a few bytes in a replay. The engine never sees that.

use std::io;
use std::sync::{Arc, Mutex};
use std::task::Waker;

use lessor::driver::{FlightRecorder, Observer, RecordingFiles};
use lessor::recording::{Begin, Reader, Record, Writer};
use lessor::{Config, Instant, Member, MemberInput, Output};

use super::world::{World, expect_eq};

pub(super) struct Recording {
    recorder: FlightRecorder,
    files: MemoryFiles,
    /// Whether the disk keeps up with the engine, instead of writing only as a step.
    is_prompt: bool,
    trace: Vec<Event>,
    /// How many writes had a backlog that allows the recorder to drop records.
    overflows: usize,
    /// Whether no input has followed the last of those writes.
    may_be_dropping: bool,
    pub(super) waker: Option<Waker>,
    opened: (Config, Member),
}

/// An input, or else an output.
type Event = Option<(Instant, MemberInput)>;

#[derive(Clone, Debug)]
struct MemoryFiles(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    limit: usize,
    /// By number, including the removed ones. File 0 is from an earlier engine.
    files: Vec<Vec<u8>>,
    removed: usize,
    /// How many appends succeed before one fails. `None` after that failure.
    appends_left: Option<usize>,
    /// The bytes since the last call of `write`.
    backlog: usize,
}

impl Recording {
    pub(super) fn start(world: &mut World, config: &Config, member: &Member) -> Self {
        let limit = world.pick(&[1_000, 4_000, 10_000, 1_000_000]);
        world.say(format_args!("  a flight recorder starts, with a limit of {limit} bytes"));
        let appends_left = Some(if world.one_in(5) { world.index(20) } else { usize::MAX });
        let state =
            State { limit, files: vec![vec![0; 700]], removed: 0, appends_left, backlog: 0 };
        let files = MemoryFiles(Arc::new(Mutex::new(state)));
        let recorder = FlightRecorder::without_thread(files.clone()).unwrap();
        let mut recorder = recorder.with_limit(limit as u64);
        recorder.opened(world.now(), config, member);
        Self {
            recorder,
            files,
            is_prompt: world.one_in(3),
            trace: Vec::new(),
            overflows: 0,
            may_be_dropping: false,
            waker: None,
            opened: (config.clone(), member.clone()),
        }
    }

    pub(super) fn write(&mut self) {
        self.recorder.write();
        let has_overflowed = self.files.take_overflow();
        self.overflows += usize::from(has_overflowed);
        self.may_be_dropping |= has_overflowed;
    }

    /// Checks files that should be up to date.
    pub(super) fn check(&self) {
        self.files.check(&self.trace, self.overflows, self.may_be_dropping);
    }

    pub(super) fn finish(self, world: &mut World) {
        let Self { recorder, files, trace, overflows, may_be_dropping, opened, .. } = self;
        drop(recorder);
        let has_overflowed = files.take_overflow();
        let gaps = files.check(&trace, overflows, may_be_dropping || has_overflowed);
        world.reach("a recording has a gap", gaps > 0);
        if world.one_in(20) {
            world.say("the recording is repeated in a directory");
            record_in_directory(&opened.0, &opened.1, &trace);
        }
    }
}

impl Observer for Recording {
    fn before(&mut self, now: Instant, input: &MemberInput) {
        self.trace.push(Some((now, input.clone())));
        self.may_be_dropping = false;
        self.recorder.before(now, input);
    }

    fn after(&mut self, now: Instant, member: &Member) {
        self.recorder.after(now, member);
    }

    fn output(&mut self, output: &Output) {
        self.trace.push(None);
        self.recorder.output(output);
    }

    fn idle(&mut self) {
        self.recorder.idle();
        if self.is_prompt {
            self.write();
        }
    }

    fn waits(&mut self, waker: &Waker) {
        self.waker = Some(waker.clone());
        self.recorder.waits(waker);
    }
}

impl MemoryFiles {
    fn take_overflow(&self) -> bool {
        let state = &mut *self.0.lock().unwrap();
        std::mem::take(&mut state.backlog) > state.limit / 4
    }

    /// Returns the number of gaps.
    fn check(&self, trace: &[Event], overflows: usize, may_be_dropping: bool) -> usize {
        let state = self.0.lock().unwrap();
        if state.appends_left.is_none() {
            return 0;
        }
        let limit = state.limit;
        assert!(!state.is_too_large(), "expected a recording within {limit} bytes, but got more");
        let runs = read(&state.files[1..], limit);
        let gaps = runs.len() - 1;
        assert!(
            gaps <= overflows,
            "expected at most {overflows} gaps in a recording, but got {gaps}"
        );
        let mut rest = trace;
        for (number, run) in runs.iter().enumerate() {
            let most = if number == 0 { 0 } else { rest.len() };
            let found = (0..=most).find_map(|skipped| rest[skipped..].strip_prefix(&run[..]));
            rest = found.expect("expected the member's events in a recording, but got others");
        }
        assert!(
            may_be_dropping || rest.is_empty() || gaps > 0 && trace.ends_with(&runs[gaps]),
            "expected a recording up to the last event, but it lacks {}",
            rest.len()
        );
        gaps
    }
}

impl State {
    fn is_too_large(&self) -> bool {
        let kept = &self.files[self.removed..];
        kept.len() > 2 && kept.iter().map(Vec::len).sum::<usize>() > self.limit
    }
}

impl RecordingFiles for MemoryFiles {
    fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        Ok((0..).zip(self.0.lock().unwrap().files.iter().map(|it| it.len() as u64)).collect())
    }

    fn create(&mut self, number: u64) -> io::Result<()> {
        let state = &mut *self.0.lock().unwrap();
        expect_eq("the number of a new recording file", &(state.files.len() as u64), &number);
        state.files.push(Vec::new());
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let state = &mut *self.0.lock().unwrap();
        let left = state.appends_left.expect("expected a failed recorder to end, but it writes");
        state.appends_left = left.checked_sub(1);
        state.appends_left.ok_or(io::ErrorKind::StorageFull)?;
        state.backlog += bytes.len();
        state.files.last_mut().unwrap().extend(bytes);
        Ok(())
    }

    fn remove(&mut self, number: u64) -> io::Result<()> {
        let state = &mut *self.0.lock().unwrap();
        let expected = state.is_too_large().then_some(state.removed as u64);
        expect_eq("the recording file to remove", &expected, &Some(number));
        state.removed += 1;
        Ok(())
    }
}

/// Returns the runs of events between the gaps.
fn read(files: &[Vec<u8>], limit: usize) -> Vec<Vec<Event>> {
    assert!(!files.is_empty(), "expected a recording, but got no file");
    let mut runs = Vec::new();
    let mut was_full = false;
    for file in files {
        let mut reader = Reader::new(file).expect("expected a header in a recording file");
        let Some(Record::Start(start)) = reader.next() else {
            panic!("expected a recording file to start with the member, but it does not");
        };
        expect_eq("the secret hash key in a recording", &None, &start.config.hash_key);
        assert!(!start.unix_time.is_zero(), "expected the time of day in a recording, but got 0");
        match start.begin {
            Begin::Opened | Begin::Gap => runs.push(Vec::new()),
            Begin::NextFile => assert!(was_full, "expected a full recording file, but it has room"),
            begin => unreachable!("{begin:?}"),
        }
        // A file holds an eighth of the limit, and several times the member's state.
        let mut inputs = Writer::new();
        inputs.start(start.begin, start.unix_time, start.now, &start.config, &start.member);
        let capacity = (limit / 8).max(4 * inputs.pending());
        was_full = file.len() > capacity;
        let run = runs.last_mut().unwrap();
        for record in &mut reader {
            if let Record::Input { now, input } = record {
                let size = inputs.pending();
                assert!(size <= capacity, "expected a new file at {capacity} bytes, not at {size}");
                inputs.input(now, &input);
                run.push(Some((now, input)));
            } else if let Record::Outputs { count, .. } = record {
                run.extend((0..count).map(|_| None));
            }
        }
        expect_eq("the unreadable bytes of a recording file", &0, &reader.unread());
    }
    runs
}

/// Records the inputs with the writer thread. That thread wakes its engine at any time, so the driver takes no part.
fn record_in_directory(config: &Config, member: &Member, trace: &[Event]) {
    let directory = tempfile::tempdir().unwrap();
    let inputs = Vec::from_iter(trace.iter().flatten().cloned().map(Some));
    let record = |limit: Option<u64>| {
        let recorder = FlightRecorder::create(&directory).unwrap();
        let mut recorder = limit.into_iter().fold(recorder, FlightRecorder::with_limit);
        recorder.opened(Instant::ZERO, config, member);
        for (now, input) in inputs.iter().flatten() {
            recorder.before(*now, input);
            recorder.after(*now, member);
            recorder.waits(Waker::noop());
        }
        drop(recorder);
        let paths = FlightRecorder::files(&directory).unwrap();
        Vec::from_iter(paths.iter().map(|path| std::fs::read(path).unwrap()))
    };
    // Two files are kept under any limit, so the third tests the default one.
    record(None);
    record(None);
    let runs = read(&record(None), 64 << 20);
    let complete = Vec::from_iter(runs.iter().map(|run| *run == inputs));
    expect_eq("whether each recording in a directory is complete", &vec![true; 3], &complete);
    expect_eq("the files of a recording with a tiny limit", &2, &record(Some(1)).len());
}
