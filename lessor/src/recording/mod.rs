//! A recording of a member: its initial state, every input, and checksums of its outputs. A member is deterministic, so
//! a recording is enough to replay a production incident offline.
//!
//! This is the format, without I/O. [`FlightRecorder`](crate::driver::FlightRecorder) writes it to files
//! while an engine runs; `cargo sim replay DIRECTORY` of `lessor-sim` replays them. To write your own:
//!
//! ```
//! use lessor::recording::{Begin, Reader, Record, Writer};
//! use lessor::{Config, Instant, Member, MemberInput, StateAt};
//!
//! let config = Config::default();
//! let mut member = Member::new(&config, &StateAt::default())?;
//! let mut writer = Writer::new();
//! let now = Instant::from_secs(1);
//! writer.start(Begin::Opened, core::time::Duration::ZERO, now, &config, &member);
//! writer.input(now, &MemberInput::Timeout);
//! member.handle_input(now, MemberInput::Timeout)?;
//! let mut block = Vec::new();
//! writer.take_records(&mut block);
//! let file = [Writer::HEADER, &Writer::head(&block), &block].concat();
//!
//! let mut reader = Reader::new(&file)?;
//! assert!(matches!(reader.next(), Some(Record::Start(start)) if start.config == config));
//! assert!(matches!(reader.next(), Some(Record::Input { input: MemberInput::Timeout, .. })));
//! assert!(reader.next().is_none() && reader.unread() == 0);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use postcard::ser_flavors::Flavor;
use serde::{Deserialize, Serialize};

use crate::{
    Config, Confirmation, Instant, LeaseId, LogIndex, Member, MemberInput, Output, Request,
    Response, Ticket,
};

pub(crate) mod state;

/// One record of a recording.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Record<S = Start, I = MemberInput> {
    /// The first record of each file: the member's state.
    Start(S),
    /// An input that the member is about to handle.
    Input {
        /// The time passed with the input.
        now: Instant,
        /// The input.
        input: I,
    },
    /// Consecutive outputs of the member.
    Outputs {
        /// The number of outputs.
        count: u32,
        /// Their [`Checksum`].
        checksum: u32,
    },
}

/// The member's state at the start of a file.
#[derive(Debug, Serialize, Deserialize)]
pub struct Start<V = String, M = Member> {
    /// The crate version that wrote it. Other versions may produce different outputs.
    pub version: V,
    /// Why a file begins.
    pub begin: Begin,
    /// Wall-clock time since the Unix epoch, for display only. All other times are on the member's clock.
    pub unix_time: Duration,
    /// The member's clock.
    pub now: Instant,
    /// The settings that the engine was opened with, its times rounded up to milliseconds. It lacks
    /// [`Config::lock_ttl`], which a member does not use.
    #[serde(with = "state::Config")]
    pub config: Config,
    /// The member, including its pending outputs.
    pub member: M,
}

/// Why a file begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Begin {
    /// An engine was opened.
    Opened,
    /// The previous file was full; this one continues it.
    NextFile,
    /// Records were dropped because the disk was too slow.
    Gap,
}

/// Encodes inputs and outputs as a recording file.
///
/// A file is [`HEADER`](Self::HEADER), then blocks: a length and a checksum, both little-endian `u32`, then the records
/// that they cover. An incomplete block indicates truncation.
#[derive(Debug, Default)]
pub struct Writer {
    last: Last,
    records: Vec<u8>,
    /// The count and checksum of outputs not yet recorded.
    outputs: u32,
    checksum: Checksum,
}

/// The base for delta-encoding the next record.
#[derive(Clone, Copy, Debug, Default)]
struct Last {
    /// The time of the previous record, in nanoseconds.
    time: u64,
    /// The ticket of the previous renew.
    ticket: u64,
    confirmation: u64,
}

impl Last {
    /// Returns the short form (kind, delta and payload) of a renew or a ReadIndex response, the most frequent inputs.
    fn short(&mut self, input: &MemberInput) -> Option<(u8, u64, u64)> {
        let step = |last: &mut u64, now: u64| now.wrapping_sub(core::mem::replace(last, now));
        if let MemberInput::Request { ticket, request: Request::Renew { id } } = input {
            Some((RENEW, step(&mut self.ticket, ticket.0), id.get().cast_unsigned()))
        } else if let MemberInput::Confirmed { confirmation, committed: Some(index) } = input {
            Some((CONFIRMED, step(&mut self.confirmation, confirmation.0), index.0))
        } else {
            None
        }
    }
}

impl Writer {
    /// What each file begins with. There is no format 7, because one flipped bit would make it 5 or 6.
    pub const HEADER: &'static [u8] = b"lessor recording 8\n";

    /// Creates an empty writer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a file. Take the previous file's records first.
    pub fn start(
        &mut self,
        begin: Begin,
        unix_time: Duration,
        now: Instant,
        config: &Config,
        member: &Member,
    ) {
        self.last = Last::default();
        let start =
            Start { version: VERSION, begin, unix_time, now, config: config.clone(), member };
        self.write(&Record::<_, MemberInput>::Start(start));
        self.write(&member.record_changes());
    }

    /// Records an input, before the member handles it.
    pub fn input(&mut self, now: Instant, input: &MemberInput) {
        if self.outputs > 1 {
            self.end_outputs();
        }
        let since = self.since_last(now);
        let short = self.last.short(input);
        let is_written =
            short.is_some_and(|(kind, step, rest)| self.write_short(kind, since, step, rest));
        if !is_written {
            self.write_long(since, input);
        }
    }

    #[cold]
    fn write_long(&mut self, since: u64, input: &MemberInput) {
        self.end_outputs();
        let now = Instant::from_nanos(zigzag(since));
        self.write(&Record::<Start, _>::Input { now, input });
    }

    /// Records an output.
    pub fn output(&mut self, output: &Output) {
        self.checksum.add(output);
        self.outputs += 1;
    }

    /// The size of the buffered records, in bytes.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.records.len()
    }

    /// Moves the buffered records to the end of `block`.
    pub fn take_records(&mut self, block: &mut Vec<u8>) {
        self.end_outputs();
        block.append(&mut self.records);
    }

    /// The header of a block.
    ///
    /// # Panics
    ///
    /// If the block is 4 GiB or larger.
    #[must_use]
    pub fn head(block: &[u8]) -> [u8; 8] {
        let length = u32::try_from(block.len()).expect("a block has less than 4 GiB");
        let mut head = [0; 8];
        let checksum = Checksum::of(block);
        head[..4].copy_from_slice(&length.to_le_bytes());
        head[4..].copy_from_slice(&checksum.to_le_bytes());
        head
    }

    fn end_outputs(&mut self) {
        let count = core::mem::take(&mut self.outputs);
        if count > 0 {
            let checksum = core::mem::take(&mut self.checksum).finish();
            if count < 1 << 24 {
                let head = count << 8 | u32::from(OUTPUTS);
                self.records
                    .extend_from_slice([head, checksum].map(u32::to_le_bytes).as_flattened());
            } else {
                self.write(&Record::<Start>::Outputs { count, checksum });
            }
        }
    }

    /// Returns the time since the previous record. It wraps modulo 2^64, because a request may carry an earlier time.
    fn since_last(&mut self, now: Instant) -> u64 {
        let last = core::mem::replace(&mut self.last.time, now.as_nanos());
        now.as_nanos().wrapping_sub(last)
    }

    /// Writes a 16-byte record: kind (1), time delta (3), step (1), checksum of the preceding output (3) and payload
    /// (8). Returns false if it does not fit. The size is fixed because a branch misprediction costs more than the
    /// copy.
    fn write_short(&mut self, kind: u8, since: u64, step: u64, rest: u64) -> bool {
        let mut head = step << 56 >> 24 | since << 40 >> 32 | u64::from(kind);
        let fits = unpack(head) == (since, step);
        if fits {
            if core::mem::take(&mut self.outputs) > 0 {
                let checksum = core::mem::take(&mut self.checksum).finish();
                head |= u64::from(checksum) << 40 | u64::from(AFTER_OUTPUT);
            }
            self.records.extend_from_slice([head, rest].map(u64::to_le_bytes).as_flattened());
        }
        fits
    }

    fn write(&mut self, record: &impl Serialize) {
        let bytes = Bytes(&mut self.records);
        postcard::serialize_with_flavor(record, bytes).expect("writing to a Vec cannot fail");
    }
}

/// Reads a recording file, up to any truncation.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    format: u8,
    last: Last,
    /// Whether the output embedded in the next record was already returned.
    told: bool,
    /// What is left of the block that is being read.
    block: &'a [u8],
    /// The bytes after that block.
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Begins to read a file.
    ///
    /// # Errors
    ///
    /// [`FormatError`] if it is not a recording of format 5, 6 or 8.
    pub fn new(file: &'a [u8]) -> Result<Self, FormatError> {
        let Some(&[digit @ (b'5' | b'6' | b'8'), b'\n', ref rest @ ..]) =
            file.strip_prefix(b"lessor recording ")
        else {
            return Err(FormatError);
        };
        Ok(Self { format: digit - b'0', last: Last::default(), told: false, block: &[], rest })
    }

    /// How many bytes at the end were not read, once [`next`](Iterator::next) is `None`: zero, unless the file is
    /// truncated or corrupt there.
    #[must_use]
    pub fn unread(&self) -> usize {
        self.block.len() + self.rest.len()
    }

    /// Whether the [unread](Self::unread) bytes are more than the incomplete block that a crash can leave.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        // A power loss can leave zeros in place of the last writes. No record ends with that many.
        let zeros = self.rest.iter().rev().take_while(|byte| **byte == 0).count();
        let is_lost = zeros >= 64 || zeros == self.rest.len();
        let written = if is_lost { &self.rest[..self.rest.len() - zeros] } else { self.rest };
        let Some((&[a, b, c, d, ref sum @ ..], records)) = written.split_first_chunk::<8>() else {
            return !self.block.is_empty();
        };
        // A prefix that has the checksum is a whole block with a corrupt length. The checksum is short, so one of many
        // prefixes can match by chance; that one is followed by neither the end nor another block.
        let mut checksum = Checksum::default();
        let ends_block = |(at, byte): (usize, &u8)| {
            checksum.push(*byte);
            let after = &records[at + 1..];
            checksum.clone().finish() == u32::from_le_bytes(*sum)
                && (after.is_empty() || split_block(after).is_some())
        };
        !self.block.is_empty()
            || u64::from(u32::from_le_bytes([a, b, c, d])) <= records.len() as u64
            || records.iter().enumerate().any(ends_block)
    }

    /// The next record, if it has the short form.
    fn short(&mut self) -> Option<Record> {
        let (head, left) = self.block.split_first_chunk::<8>()?;
        let &[kind, a, b, c, ref checksum @ ..] = head;
        if kind == OUTPUTS {
            self.block = left;
            let count = u32::from_le_bytes([a, b, c, 0]);
            return Some(Record::Outputs { count, checksum: u32::from_le_bytes(*checksum) });
        }
        let (rest, left) = left.split_first_chunk()?;
        let head = u64::from_le_bytes(*head);
        let rest = u64::from_le_bytes(*rest);
        self.told = kind & AFTER_OUTPUT != 0 && !self.told;
        if self.told {
            let checksum = u32::try_from(head >> 40).ok()?;
            return Some(Record::Outputs { count: 1, checksum });
        }
        let (since, step) = unpack(head);
        let last = &mut self.last;
        let input = match kind & !AFTER_OUTPUT {
            RENEW => {
                last.ticket = last.ticket.wrapping_add(step);
                let id = LeaseId::new(rest.cast_signed())?;
                MemberInput::Request { ticket: Ticket(last.ticket), request: Request::Renew { id } }
            }
            CONFIRMED => {
                last.confirmation = last.confirmation.wrapping_add(step);
                let confirmation = Confirmation(last.confirmation);
                MemberInput::Confirmed { confirmation, committed: Some(LogIndex(rest)) }
            }
            _ => return None,
        };
        self.block = left;
        Some(Record::Input { now: self.time(since), input })
    }

    fn long(&mut self) -> Option<Record> {
        let (mut record, mut left) = postcard::take_from_bytes::<Record>(self.block).ok()?;
        if let Record::Start(start) = &mut record {
            if self.format >= 6 {
                let changes;
                (changes, left) = postcard::take_from_bytes(left).ok()?;
                start.member.set_record_changes(changes);
            }
            // A replay must generate the IDs that the recorded member has generated.
            if self.format < 8 {
                start.member.set_id_bits(63);
            }
        }
        self.block = left;
        Some(match record {
            Record::Input { now, input } => {
                self.last.short(&input);
                Record::Input { now: self.time(unzigzag(now.as_nanos())), input }
            }
            Record::Start(start) => {
                self.last = Last::default();
                Record::Start(start)
            }
            outputs @ Record::Outputs { .. } => outputs,
        })
    }

    fn time(&mut self, since: u64) -> Instant {
        self.last.time = self.last.time.wrapping_add(since);
        Instant::from_nanos(self.last.time)
    }
}

/// Yields the records in order, and ends at the first one that cannot be read.
impl Iterator for Reader<'_> {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        if self.block.is_empty() {
            (self.block, self.rest) = split_block(self.rest)?;
        }
        if let [(RENEW..), ..] = self.block { self.short() } else { self.long() }
    }
}

/// The file is not a recording in a format that this version reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FormatError;

impl fmt::Display for FormatError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let header = Writer::HEADER.trim_ascii_end().escape_ascii();
        write!(f, "it does not begin with \"{header}\"")
    }
}

impl core::error::Error for FormatError {}

/// Detects a replay whose outputs diverge. Guards against corruption and bugs, not forgery.
#[derive(Clone, Debug, Default)]
pub struct Checksum {
    state: u64,
    /// Buffered bytes, little-endian, and their count.
    word: u64,
    filled: u32,
}

impl Checksum {
    /// Adds an output.
    pub fn add(&mut self, output: &Output) {
        // Fast paths for the two most common outputs.
        if let Output::Answer { ticket, answer: Ok(Response::Renewed { ttl }) } = output {
            self.mix(ticket.0.rotate_left(32) ^ ttl.as_millis());
        } else if let Output::Confirm(confirmation) = output {
            self.mix(!confirmation.0);
        } else {
            self.add_bytes(output);
        }
    }

    /// Out of line, to keep the fast paths cheap.
    #[cold]
    fn add_bytes(&mut self, output: &Output) {
        postcard::serialize_with_flavor(output, self).expect("checksumming cannot fail");
    }

    /// Returns the 24-bit checksum of everything that was added.
    #[must_use]
    pub fn finish(mut self) -> u32 {
        self.mix(self.word ^ u64::from(self.filled) << 56);
        let [a, b, c, ..] = self.state.to_be_bytes();
        u32::from_be_bytes([0, a, b, c])
    }

    fn of(bytes: &[u8]) -> u32 {
        let mut checksum = Self::default();
        checksum.extend(bytes);
        checksum.finish()
    }

    fn extend(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.mix(u64::from_le_bytes(*word));
        }
        for byte in rest {
            self.push(*byte);
        }
    }

    fn push(&mut self, byte: u8) {
        self.word |= u64::from(byte) << (8 * self.filled);
        self.filled += 1;
        if self.filled == 8 {
            self.mix(self.word);
            self.word = 0;
            self.filled = 0;
        }
    }

    fn mix(&mut self, word: u64) {
        let mixed = (self.state ^ word).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.state = mixed ^ mixed >> 32;
    }
}

impl Flavor for &mut Checksum {
    type Output = ();

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.push(byte);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Appends to a vector.
struct Bytes<'a>(&'a mut Vec<u8>);

impl Flavor for Bytes<'_> {
    type Output = ();

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// The records of the first block, if it is intact, and what follows it.
fn split_block(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (head, rest) = bytes.split_at_checked(8)?;
    let (length, sum) = head.split_at(4);
    let length = usize::try_from(u32::from_le_bytes(length.try_into().ok()?)).ok()?;
    let (records, rest) = rest.split_at_checked(length)?;
    (Checksum::of(records).to_le_bytes() == sum).then_some((records, rest))
}

/// The time and the step in the first half of a short record; both may be negative, modulo 2^64.
fn unpack(head: u64) -> (u64, u64) {
    let since = (head << 32).cast_signed() >> 40;
    let step = (head << 24).cast_signed() >> 56;
    (since.cast_unsigned(), step.cast_unsigned())
}

/// Puts small differences of either sign next to zero, where they take few bytes.
fn zigzag(difference: u64) -> u64 {
    (difference << 1) ^ 0_u64.wrapping_sub(difference >> 63)
}

fn unzigzag(code: u64) -> u64 {
    (code >> 1) ^ 0_u64.wrapping_sub(code & 1)
}

/// Tags of short records, above the variant tags of all others.
const RENEW: u8 = 0x70;
const CONFIRMED: u8 = 0x72;
const OUTPUTS: u8 = 0x74;
/// Flag on the first two tags: the record also covers one preceding output.
const AFTER_OUTPUT: u8 = 1;
/// The version of this crate.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Role, StateAt, Term, Ttl};

    const RENEW_7: Request = Request::Renew { id: LeaseId::new(7).unwrap() };

    /// A leader with one lease, and its recording.
    fn recorded() -> (Member, Vec<u8>) {
        let config = Config::default();
        let mut member = Member::new(&config, &StateAt::default()).unwrap();
        let mut writer = Writer::new();
        writer.start(Begin::Opened, Duration::ZERO, Instant::ZERO, &config, &member);
        let grant = Request::Grant { id: LeaseId::new(7), ttl: Ttl::from_secs(10) };
        let inputs = [
            (5, MemberInput::Role(Role::Leader { term: Term(1), barrier: crate::LogIndex(0) })),
            (3, MemberInput::Request { ticket: Ticket(1), request: grant }),
            (9, MemberInput::Timeout),
            (9, MemberInput::Request { ticket: Ticket(u64::MAX), request: RENEW_7 }),
            (8, MemberInput::Request { ticket: Ticket(2), request: RENEW_7 }),
        ];
        for (now, input) in inputs {
            let now = Instant::from_secs(now);
            writer.input(now, &input);
            member.handle_input(now, input).unwrap();
            while let Some(output) = member.poll_output() {
                writer.output(&output);
            }
        }
        let mut block = Vec::new();
        writer.take_records(&mut block);
        (member, [Writer::HEADER, &Writer::head(&block), &block].concat())
    }

    #[test]
    fn replay_matches_recording() {
        let (member, file) = recorded();
        let mut again = None;
        let mut times = Vec::new();
        let mut outputs = 0;
        for record in Reader::new(&file).unwrap() {
            match record {
                Record::Start(start) => again = Some(start.member),
                Record::Input { now, input } => {
                    times.push(now);
                    again.as_mut().unwrap().handle_input(now, input).unwrap();
                }
                Record::Outputs { count, checksum } => {
                    let mut said = Checksum::default();
                    for _ in 0..count {
                        said.add(&again.as_mut().unwrap().poll_output().unwrap());
                    }
                    assert_eq!(said.finish(), checksum);
                    outputs += count;
                }
            }
        }
        assert_eq!(times, [5, 3, 9, 9, 8].map(Instant::from_secs));
        assert!(outputs > 0);
        let image = |member: &Member| postcard::to_allocvec(member).unwrap();
        assert_eq!(image(&again.unwrap()), image(&member));
    }

    #[test]
    fn damaged_file_yields_valid_prefix() {
        let (_, whole) = recorded();
        let mut twice = whole.clone();
        twice.extend(&whole[Writer::HEADER.len()..]);
        let records = Reader::new(&whole).unwrap().count();
        for cut in whole.len()..twice.len() {
            let mut reader = Reader::new(&twice[..cut]).unwrap();
            assert_eq!((reader.by_ref().count(), reader.unread()), (records, cut - whole.len()));
            assert!(!reader.is_corrupt(), "cut at {cut}");
        }
        for (damaged, mask) in
            (Writer::HEADER.len()..twice.len()).flat_map(|at| [0x01, 0x10, 0xff].map(|it| (at, it)))
        {
            let mut file = twice.clone();
            file[damaged] ^= mask;
            let mut reader = Reader::new(&file).unwrap();
            let intact = if damaged < whole.len() { 0 } else { records };
            assert_eq!(reader.by_ref().count(), intact, "byte {damaged}");
            assert!(reader.is_corrupt(), "byte {damaged}");
        }
        assert_eq!(Reader::new(&twice).unwrap().count(), 2 * records);
        assert_eq!(Reader::new(b"lessor recording 1\n").err(), Some(FormatError));
    }

    #[test]
    fn torn_block_whose_prefix_has_the_checksum() {
        let torn = [7; 50];
        let sum = Checksum::of(&torn[..10]).to_le_bytes();
        let file = [Writer::HEADER, &100_u32.to_le_bytes(), &sum, &torn].concat();
        assert!(!Reader::new(&file).unwrap().is_corrupt());
    }

    #[test]
    fn renew_takes_16_bytes() {
        let renew = |ticket| MemberInput::Request { ticket: Ticket(ticket), request: RENEW_7 };
        let mut writer = Writer::new();
        writer.input(Instant::ZERO, &renew(1));
        writer.output(&Output::Confirm(Confirmation(1)));
        writer.input(Instant::from_nanos(900), &renew(2));
        assert_eq!(writer.pending(), 32);
        let mut block = Vec::new();
        writer.take_records(&mut block);
        let file = [Writer::HEADER, &Writer::head(&block), &block].concat();
        let records: Vec<_> = Reader::new(&file).unwrap().collect();
        let [
            Record::Input { .. },
            Record::Outputs { count: 1, checksum },
            Record::Input { now, input },
        ] = &records[..]
        else {
            panic!("{records:?}")
        };
        let mut said = Checksum::default();
        said.add(&Output::Confirm(Confirmation(1)));
        assert_eq!((*checksum, now.as_nanos()), (said.finish(), 900));
        assert!(matches!(input, MemberInput::Request { ticket: Ticket(2), .. }));
    }

    #[test]
    fn time_deltas_signed_and_compact() {
        for difference in [0, 1, 5, 1 << 40, u64::MAX, u64::MAX - 6, 1 << 63] {
            assert_eq!(unzigzag(zigzag(difference)), difference);
        }
        assert_eq!([0, 1, u64::MAX].map(zigzag), [0, 2, 1]);
        let mut writer = Writer::new();
        writer.input(Instant::from_secs(1), &MemberInput::Timeout);
        let before = writer.records.len();
        writer.input(Instant::from_secs(1) - Duration::from_nanos(9), &MemberInput::Timeout);
        assert_eq!(writer.records.len() - before, 3);
    }
}
