//! Runs a flight recorder on a member, and checks the recording by replaying it.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use lessor::driver::{FlightRecorder, Observer, RecordingFiles};
use lessor::recording::{Begin, Checksum, Reader, Record};
use lessor::{Config, Instant, Member, MemberInput, Output};

#[derive(Debug)]
pub(super) struct MemberRecording {
    recorder: FlightRecorder,
    files: Files,
    expected: Summary,
    /// Whether the disk is slow enough to force gaps under load.
    is_slow: bool,
    /// Whether the recorder withheld pending data.
    has_withheld: bool,
    /// The clock at each input so far. It can step back, so times are matched, never ordered.
    readings: Vec<Instant>,
}

/// A summary of a member's inputs and outputs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Summary {
    inputs: u32,
    outputs: u32,
    /// A checksum of the input times.
    times: u64,
    last: Option<Instant>,
}

impl Summary {
    fn input(&mut self, clock: Instant) {
        self.inputs += 1;
        self.times = self.times.wrapping_mul(31).wrapping_add(clock.as_nanos());
        self.last = Some(clock);
    }
}

impl MemberRecording {
    /// Starts from the member's current state, including pending outputs.
    pub(super) fn begin(clock: Instant, config: &Config, member: &Member) -> Self {
        let files = Files::default();
        let recorder = FlightRecorder::without_thread(files.clone());
        let mut recorder = recorder.expect("listing files in memory cannot fail").with_limit(LIMIT);
        recorder.opened(clock, config, member);
        let is_slow = clock.as_nanos().is_multiple_of(3);
        Self {
            recorder,
            files,
            expected: Summary::default(),
            is_slow,
            has_withheld: false,
            readings: Vec::new(),
        }
    }

    pub(super) fn input(&mut self, clock: Instant, input: &MemberInput) {
        self.expected.input(clock);
        self.readings.push(clock);
        self.recorder.before(clock, input);
    }

    /// Runs after an input, before its outputs are taken.
    pub(super) fn after(&mut self, clock: Instant, member: &Member) {
        self.recorder.after(clock, member);
        if self.expected.inputs.is_multiple_of(BLOCK_INPUTS) {
            self.recorder.waits(Waker::noop());
        }
        if self.expected.inputs.is_multiple_of(if self.is_slow {
            SLOW_BLOCK_INPUTS
        } else {
            BLOCK_INPUTS
        }) {
            self.files.lock().backlog = 0;
            self.recorder.write();
            let directory = self.files.lock();
            self.has_withheld |= directory.backlog == 0 && !directory.has_overflowed;
        }
    }

    pub(super) fn output(&mut self, output: &Output) {
        self.expected.outputs += 1;
        self.recorder.output(output);
    }

    /// Whether the recording is long enough to be replayed and replaced.
    pub(super) fn is_long(&self) -> bool {
        self.expected.inputs >= MAX_INPUTS
    }

    /// Replays each file, and returns the first problem.
    pub(super) fn replay(self) -> Option<String> {
        drop(self.recorder);
        let directory = self.files.lock();
        let files = &directory.files;
        let length = directory.length();
        if self.has_withheld {
            return Some("expected the recorder to write, but it withheld data".to_owned());
        }
        if directory.has_early_removal {
            return Some("expected files within the limit to stay, but one is gone".to_owned());
        }
        if files.len() > 2 && length > LIMIT {
            return Some(format!("expected at most {LIMIT} recorded bytes, got {length}"));
        }
        let mut found = Summary::default();
        let mut is_complete = false;
        for (position, file) in files.values().enumerate() {
            match replay_file(file, &mut found) {
                Ok((_, capacity)) if file.len() > capacity => {
                    return Some("expected rotation, but a recording file is too long".to_owned());
                }
                Ok((Begin::NextFile, _)) => {}
                Ok((Begin::Opened, _)) if position == 0 => is_complete = true,
                Ok((Begin::Gap, _)) if directory.has_overflowed => is_complete = false,
                Ok((begin, _)) => {
                    return Some(format!("expected a continuous recording, got {begin:?}"));
                }
                Err(what) => {
                    return Some(format!(
                        "expected an exact replay, but {what} after {} inputs",
                        found.inputs
                    ));
                }
            }
        }
        // The backlog is empty after each write of a slow disk. The next input ends a gap with a snapshot, and the
        // input after that is recorded. Large snapshots can displace all files that contain inputs.
        let emptied =
            self.expected.inputs.saturating_sub(2) / SLOW_BLOCK_INPUTS * SLOW_BLOCK_INPUTS;
        let ends = [found.last, files.values().next_back().and_then(|file| start_time(file))];
        let has_resumed =
            self.readings[emptied as usize..].iter().any(|at| ends.contains(&Some(*at)));
        if emptied > 0 && !has_resumed {
            return Some("expected the recorder to resume, but it did not".to_owned());
        }
        let mut last = files.values().next_back().into_iter();
        if last.any(|file| is_readable(&corrupted(file, self.expected.times))) {
            return Some("expected a flipped bit to be detected, but the file was read".to_owned());
        }
        (files.is_empty() || is_complete && !directory.has_overflowed && found != self.expected)
            .then(|| format!("expected {:?} in the recording, got {found:?}", self.expected))
    }
}

/// Whether the file is complete and replays exactly.
#[cfg(test)]
pub(crate) fn is_whole_recording(file: &[u8]) -> bool {
    let mut found = Summary::default();
    replay_file(file, &mut found).is_ok() && found.inputs > 0
}

/// Replays a file into `found`, and returns why the file was started and its size limit.
fn replay_file(file: &[u8], found: &mut Summary) -> Result<(Begin, usize), &'static str> {
    let mut reader = Reader::new(file).map_err(|_| "a header is invalid")?;
    let Some(Record::Start(start)) = reader.next() else {
        return Err("the initial state is missing");
    };
    // A file may grow to a multiple of the size of its initial state, plus its last records.
    let mut left = reader.unread();
    let mut longest = 0;
    let capacity = (usize::try_from(LIMIT).expect("it is small") / 8).max(4 * (file.len() - left));
    let mut member = start.member;
    while let Some(record) = reader.next() {
        longest = longest.max(left - reader.unread());
        left = reader.unread();
        match record {
            Record::Start(_) => return Err("a file has two start records"),
            Record::Input { now, input } => {
                found.input(now);
                // The original member rejected the same input.
                let _ = member.handle_input(now, input);
            }
            Record::Outputs { count, checksum } => {
                found.outputs += count;
                let mut replayed = Checksum::default();
                for output in (0..count).map_while(|_| member.poll_output()) {
                    replayed.add(&output);
                }
                if replayed.finish() != checksum {
                    return Err("outputs differ");
                }
            }
            _ => return Err("a record is unknown"),
        }
    }
    match reader.unread() {
        0 => Ok((start.begin, capacity + 2 * longest + HEADER_BYTES)),
        _ => Err("a file is corrupt"),
    }
}

fn start_time(file: &[u8]) -> Option<Instant> {
    let Record::Start(start) = Reader::new(file).ok()?.next()? else { return None };
    Some(start.now)
}

/// Flips one bit.
fn corrupted(file: &[u8], draw: u64) -> Vec<u8> {
    let mut file = file.to_vec();
    let bit = usize::try_from(draw % (8 * file.len() as u64)).expect("it is within the file");
    file[bit / 8] ^= 1 << (bit % 8);
    file
}

/// Whether a reader accepts the entire file.
fn is_readable(file: &[u8]) -> bool {
    Reader::new(file).is_ok_and(|mut reader| {
        reader.by_ref().for_each(drop);
        reader.unread() == 0
    })
}

/// Inputs per recording.
const MAX_INPUTS: u32 = 500;
/// The size limit in bytes; small enough to force rotation and deletion.
const LIMIT: u64 = 16 << 10;
/// The backlog above which the recorder may drop records.
const MAX_BACKLOG: u64 = LIMIT / 4;
/// Bytes per file for block headers.
const HEADER_BYTES: usize = 8 * (MAX_INPUTS / BLOCK_INPUTS) as usize;
/// Inputs per block, as on a busy engine.
const BLOCK_INPUTS: u32 = 16;
/// Inputs per block on a slow disk.
const SLOW_BLOCK_INPUTS: u32 = 240;

/// Files in memory.
#[derive(Clone, Debug, Default)]
struct Files(Arc<Mutex<Directory>>);

#[derive(Debug, Default)]
struct Directory {
    files: BTreeMap<u64, Vec<u8>>,
    /// Whether a file was removed while under the limit.
    has_early_removal: bool,
    /// Bytes in the current write.
    backlog: u64,
    /// Whether the backlog ever allowed a gap.
    has_overflowed: bool,
}

impl Directory {
    fn length(&self) -> u64 {
        self.files.values().map(|file| file.len() as u64).sum()
    }
}

impl Files {
    fn lock(&self) -> MutexGuard<'_, Directory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RecordingFiles for Files {
    fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        let of = |(number, file): (&u64, &Vec<u8>)| (*number, file.len() as u64);
        Ok(self.lock().files.iter().map(of).collect())
    }

    fn create(&mut self, number: u64) -> io::Result<()> {
        match self.lock().files.insert(number, Vec::new()) {
            None => Ok(()),
            Some(_) => Err(io::ErrorKind::AlreadyExists.into()),
        }
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut directory = self.lock();
        directory.backlog += bytes.len() as u64;
        directory.has_overflowed |= directory.backlog > MAX_BACKLOG;
        let mut last = directory.files.last_entry().ok_or(io::ErrorKind::NotFound)?;
        last.get_mut().extend_from_slice(bytes);
        Ok(())
    }

    fn remove(&mut self, number: u64) -> io::Result<()> {
        let mut directory = self.lock();
        directory.has_early_removal |= directory.length() <= LIMIT;
        directory.files.remove(&number).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

#[cfg(test)]
mod tests {
    use lessor::{Confirmation, LeaseId, LogIndex, Request, Role, StateAt, Term, Ticket};

    use super::*;

    fn leader() -> (MemberRecording, Member) {
        let config = Config::default();
        let mut member = Member::new(&config, &StateAt::default()).expect("it is empty");
        let mut recording = MemberRecording::begin(Instant::ZERO, &config, &member);
        let leads = MemberInput::Role(Role::Leader { term: Term(1), barrier: LogIndex(0) });
        recording.input(Instant::ZERO, &leads);
        member.handle_input(Instant::ZERO, leads).expect("it is not a snapshot");
        (recording, member)
    }

    #[test]
    fn recording_replays_exactly() {
        let (mut recording, mut member) = leader();
        let promote = MemberInput::Timeout;
        recording.input(Instant::from_secs(1), &promote);
        member.handle_input(Instant::from_secs(1), promote).expect("it is not a snapshot");
        while let Some(output) = member.poll_output() {
            recording.output(&output);
        }
        assert_eq!(recording.replay(), None);
    }

    #[test]
    fn canary_unrecorded_output() {
        let (mut recording, _) = leader();
        recording.expected.outputs += 1;
        let what = recording.replay().expect("one is missing");
        assert!(what.contains("outputs: 0"), "{what}");
    }

    #[test]
    fn canary_wrong_input_time() {
        let (mut recording, _) = leader();
        recording.expected.times += 1;
        assert!(recording.replay().is_some_and(|what| what.contains("times: 1")));
    }

    #[test]
    fn canary_undetected_corruption() {
        let (recording, _) = leader();
        let files = recording.files.clone();
        drop(recording);
        let directory = files.lock();
        let (_, file) = directory.files.last_key_value().expect("a file exists");
        assert!(is_readable(file));
        assert!((0..8 * file.len() as u64).all(|bit| !is_readable(&corrupted(file, bit))));
    }

    #[test]
    fn canary_recorder_never_resumes() {
        let (mut recording, _) = leader();
        recording.expected.inputs += SLOW_BLOCK_INPUTS + 1;
        recording.readings.extend([Instant::from_secs(5); SLOW_BLOCK_INPUTS as usize + 1]);
        let what = recording.replay();
        assert_eq!(what.as_deref(), Some("expected the recorder to resume, but it did not"));
    }

    #[test]
    fn canary_file_never_rotates() {
        let (mut recording, _) = leader();
        let request = Request::Lookup { id: LeaseId::new(i64::MAX).expect("it is not 0") };
        for ticket in (1..MAX_INPUTS.into()).map(Ticket) {
            let input = MemberInput::Request { ticket, request: request.clone() };
            recording.input(Instant::from_secs(ticket.0), &input);
        }
        assert!(recording.is_long());
        let what = recording.replay();
        let what = what.expect("the recorder never had a chance to rotate");
        assert!(what.starts_with("expected rotation, but a recording file is too long"), "{what}");
    }

    #[test]
    fn canary_file_removed_under_limit() {
        let (recording, _) = leader();
        let mut files = recording.files.clone();
        files.create(1).and_then(|()| files.remove(1)).expect("the number is unused");
        assert!(recording.replay().is_some_and(|what| what.contains("within the limit")));
    }

    #[test]
    fn canary_replayed_outputs_differ() {
        let (mut recording, _) = leader();
        recording.output(&Output::Confirm(Confirmation(7)));
        let what = recording.replay();
        assert_eq!(
            what.as_deref(),
            Some("expected an exact replay, but outputs differ after 1 inputs")
        );
    }
}
