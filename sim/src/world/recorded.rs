//! Replays the recording of a real engine. Its member gets the recorded inputs, must produce the recorded outputs, and
//! is checked as far as the recording allows. Time comes from the recording.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::backend::Stored;
use lessor::recording::{Begin, Checksum, FormatError, Reader, Record, Start, VERSION, Writer};
use lessor::{
    Checkpoint, Command, Entry, Instant, Item, LeaseId, LeaseRecord, LogIndex, Member, MemberId,
    MemberInput, Output, Proposal, Request, RequestError, Response, Role, Snapshot, Term, Ticket,
};

use super::parts::observers::Observers;
use crate::env::disk::DiskFailures;
use crate::env::raft::Note;
use crate::judge::{Asker, Event, Kind, PropertyDef};
use crate::model::clock::Clock;
use crate::model::text;
use crate::model::{HostData, State};
use crate::record::events::Detail;
use crate::record::report::{Panic, Report};
use crate::record::trace::Focus;
use crate::scenario::{Fault, MemberClock, PartName, Script};

/// The files of a recording.
#[derive(Clone, Debug)]
pub struct Recording {
    name: String,
    /// The name and the contents of each file, oldest first.
    files: Vec<(String, Vec<u8>)>,
}

/// A recording that is being replayed.
pub(crate) struct Recorded {
    recording: Recording,
    scenario: Script,
    observers: Observers,
    /// Virtual time since the recording began.
    now: Duration,
    clock: Clock,
    member: Option<Member>,
    primary: bool,
    /// The wall-clock time at which the recording began.
    began: Duration,
    /// The state that the member's log has committed, as far as the recording shows.
    agreed: State,
    term: Term,
    /// The modelled host's reply to each command that awaits its response.
    replies: BTreeMap<LogIndex, Vec<u8>>,
    /// What the member has proposed, and the log has not committed.
    proposed: BTreeSet<(Term, u64)>,
    /// Requests in flight, each with its call ID and its start time.
    calls: BTreeMap<Ticket, (u64, Request, Duration)>,
    asked: u64,
    /// How many inputs were replayed, and how many outputs were reproduced.
    inputs: u64,
    outputs: u64,
    /// Whether a crash has lost the records before the next one.
    is_torn: bool,
    /// Warnings for the summary.
    notes: Vec<String>,
}

impl Recording {
    /// Creates a recording from the names and contents of its files, oldest first.
    ///
    /// # Errors
    ///
    /// A message for the user, if a file is corrupt or not part of a recording, or none has a record.
    pub fn new(name: String, files: Vec<(String, Vec<u8>)>) -> Result<Self, String> {
        let mut has_records = false;
        for (file, bytes) in &files {
            let wrong = |error: FormatError| {
                format!("{file} is no recording of this version, {error}; name another one")
            };
            let mut reader = Reader::new(bytes).map_err(wrong)?;
            has_records |= reader.by_ref().count() > 0;
            if reader.is_corrupt() {
                let at = bytes.len() - reader.unread();
                return Err(format!(
                    "{file} is corrupt from byte {at} on; copy it again, or remove it and the later files to replay the rest"
                ));
            }
        }
        if !has_records {
            return Err(format!("{name} has no recording in it, nothing was written yet"));
        }
        Ok(Self { name, files })
    }

    /// The settings of the engine, when the recording began.
    fn first(&self) -> Option<Start> {
        let first = self.files.iter().find_map(|(_, bytes)| Reader::new(bytes).ok()?.next());
        let Record::Start(start) = first? else { return None };
        Some(start)
    }
}

impl Recorded {
    /// Prepares the replay.
    ///
    /// # Errors
    ///
    /// A message for the user, if the first file does not begin with a member's state.
    pub(crate) fn new(recording: &Recording) -> Result<Self, String> {
        let Some(start) = recording.first() else {
            let (file, _) = &recording.files[0];
            return Err(format!(
                "{file} does not begin with the state of a member; name another one"
            ));
        };
        // The log is not recorded, so the store's contents define it.
        let mut scenario = Script::blank("", 1, Duration::from_secs(1)).on_log(PartName::LOCAL);
        scenario.name.clone_from(&recording.name);
        scenario.config.all = start.config;
        let offset = Duration::from_nanos(start.now.as_nanos());
        scenario.clocks.members = vec![MemberClock { member: MEMBER, offset, drift_ppm: 0 }];
        Ok(Self {
            observers: Observers::new(&scenario),
            scenario,
            recording: recording.clone(),
            now: Duration::ZERO,
            clock: Clock::new(Duration::ZERO, 0),
            member: None,
            primary: false,
            began: start.unix_time,
            agreed: State::default(),
            term: Term(0),
            replies: BTreeMap::new(),
            proposed: BTreeSet::new(),
            calls: BTreeMap::new(),
            asked: 0,
            inputs: 0,
            outputs: 0,
            is_torn: false,
            notes: Vec::new(),
        })
    }

    /// Adds the selected events to the trace.
    pub(crate) fn set_focus(&mut self, focus: &Focus) {
        self.observers.recorder_mut().look_at(focus);
    }

    /// Enables the event log.
    pub(crate) fn record_events(&mut self, detail: &Detail) {
        self.set_focus(&detail.focus());
        self.observers.record_events(&self.scenario, detail);
    }

    /// Replays the recording, up to the first violation.
    pub(crate) fn run(&mut self) {
        let recording = self.recording.clone();
        for (file, bytes) in &recording.files {
            let Ok(mut reader) = Reader::new(bytes) else { continue };
            for record in reader.by_ref() {
                self.record(record);
                self.is_torn = false;
                if !self.observers.oracle().findings().is_empty() {
                    return self.observers.recorder_mut().finish(self.now);
                }
            }
            self.is_torn |= bytes.len() == Writer::HEADER.len() || reader.unread() > 0;
            if reader.unread() > 0 {
                let bytes = reader.unread();
                self.notes.push(format!(
                    "{file} was cut short by a crash: skipping its last {bytes} bytes"
                ));
            }
        }
        self.observers.recorder_mut().finish(self.now);
    }

    /// The replay has ended in a panic.
    pub(crate) fn panicked(&mut self, panic: Panic) {
        if !panic.is_of_testbed() {
            self.emit(None, self.clock.read(self.now), Kind::Panicked(&panic.to_string()));
        }
        self.observers.set_panic(panic);
    }

    pub(crate) fn report(&mut self) -> Report {
        let mut report = self.observers.report(&self.scenario, self.now, |_| None);
        let unchecked = report
            .judged
            .by_id()
            .take(PropertyDef::CATALOGUE.len())
            .filter(|(_, count)| *count == 0);
        report.hidden = unchecked.map(|(id, _)| id).collect();
        report.seed = 0;
        report.may_miss = true;
        report.events = self.observers.take_events(&self.scenario, &report);
        report
    }

    /// A summary of the replay, followed by warnings.
    pub(crate) fn summary(&self) -> impl Iterator<Item = String> {
        let inputs = self.inputs;
        let outputs = self.outputs;
        let files = self.recording.files.len();
        let first = format!("{inputs} inputs from {files} files, {outputs} outputs reproduced");
        [first].into_iter().chain(self.notes.iter().cloned())
    }

    fn record(&mut self, record: Record) {
        match record {
            Record::Start(start) => self.start(start),
            Record::Input { now, input } => self.input(now, input),
            Record::Outputs { count, checksum } => self.outputs(count, checksum),
            record => {
                unreachable!("the simulator is built with this `lessor`, but lacks {record:?}")
            }
        }
    }

    fn start(&mut self, start: Start) {
        match (start.begin, &self.member) {
            (Begin::NextFile, _) if self.is_torn => self.joined(start, "a part is missing"),
            (Begin::NextFile, Some(member)) => {
                let now = Summary::at(member);
                let then = Summary::at(&start.member);
                let differs = (now != then).then(|| {
                    format!(
                        "expected {then:?} as in the next file, but the replay reached \
                         {now:?}"
                    )
                });
                self.compared(start.now, None, differs.as_deref());
            }
            (Begin::Opened, _) => self.opened(start),
            (Begin::NextFile, None) => self.joined(start, "what came before was overwritten"),
            _ => {
                self.joined(start, "a part is missing, as the disk was too slow for it");
            }
        }
    }

    /// An engine starts or restarts.
    fn opened(&mut self, start: Start) {
        let Start { version, unix_time, now, member, .. } = start;
        self.check_version(&version);
        self.now = self.now.max(unix_time.saturating_sub(self.began));
        if let Some(last) = self.member.take() {
            self.ended(&last);
        }
        self.clock = Clock::that_shows(now, self.now);
        self.open(now, member);
    }

    /// The previous engine has stopped, or its process was killed.
    fn ended(&mut self, last: &Member) {
        let clock = self.clock.read(self.now);
        for (call, request, sent) in std::mem::take(&mut self.calls).into_values() {
            self.answered(clock, (call, &request, sent), &Err(RequestError::Unknown));
        }
        if last.is_stopped() {
            self.emit(Some(MEMBER), clock, Kind::Stopped);
        } else {
            let fault = &Fault::Kill { member: MEMBER };
            let words = "ends without having been stopped";
            self.emit(Some(MEMBER), clock, Kind::Fault { fault, words });
        }
        self.emit(Some(MEMBER), clock, Kind::Down { all: false });
        self.emit(Some(MEMBER), clock, Kind::Restarted);
    }

    /// Resumes the replay after a gap in the recording. From here on only the member's outputs are compared.
    fn joined(&mut self, start: Start, why: &str) {
        let Start { version, now, member, .. } = start;
        self.check_version(&version);
        let at = text::span(self.now);
        self.notes
            .push(format!("at {at} {why}: from there on only outputs and panics are checked"));
        self.observers.oracle_mut().knows_no_log();
        if self.member.is_none() {
            self.clock = Clock::that_shows(now, self.now);
        }
        self.pass(now);
        self.calls.clear();
        self.open(now, member);
    }

    fn open(&mut self, now: Instant, member: Member) {
        let applied = member.applied();
        let snapshot = member.lessor().snapshot();
        if applied < self.agreed.applied {
            // The entries that the store lacks will be committed again, or were never committed.
            self.agreed = State::default();
            for entry in self.bridge(applied, &snapshot) {
                self.agreed.apply(&entry);
            }
        }
        for entry in self.bridge(applied, &snapshot) {
            self.agree(&entry);
        }
        self.primary = member.is_primary();
        let digest = member.lessor().digest();
        let stored = &Stored { applied, digest, id_salt: 0, snapshot };
        self.emit(Some(MEMBER), now, Kind::Opened { stored, exchanged: None, rotten: false });
        self.member = Some(member);
    }

    fn check_version(&mut self, version: &str) {
        let ours = VERSION;
        if version != ours {
            self.notes.push(format!(
                "recorded by lessor {version} and replayed by {ours}, whose outputs may \
                 differ"
            ));
        }
    }

    fn input(&mut self, now: Instant, input: MemberInput) {
        let Some(mut member) = self.member.take() else { return };
        self.pass(now);
        self.inputs += 1;
        if member.poll_timeout().is_some_and(|due| due < now) {
            // The process was paused or starved, which a recording shows only by a late timer.
            self.emit(Some(MEMBER), now, Kind::Scheduled);
        }
        match &input {
            MemberInput::Committed(entries) => {
                for entry in entries {
                    if entry.index > self.agreed.applied {
                        self.agree(entry);
                    }
                }
            }
            MemberInput::Installed(state) if state.applied > self.agreed.applied => {
                for entry in self.bridge(state.applied, &state.snapshot) {
                    self.agree(&entry);
                }
            }
            MemberInput::Role(Role::Leader { term, barrier }) => {
                let leader = MEMBER;
                let elected = Note::Elected {
                    leader,
                    term: *term,
                    barrier: *barrier,
                    in_flight: 0,
                    survived: 0,
                };
                self.emit(None, now, Kind::Log(&elected));
            }
            MemberInput::Request { ticket, request } => self.asked(now, *ticket, request),
            MemberInput::Forget(ticket) => {
                self.calls.remove(ticket);
            }
            MemberInput::Installed(_)
            | MemberInput::Role(Role::Follower { .. })
            | MemberInput::Confirmed { .. }
            | MemberInput::GoOn
            | MemberInput::Persisted(_)
            | MemberInput::HoldExpired(_)
            | MemberInput::Timeout
            | MemberInput::Stop => {}
        }
        self.emit(Some(MEMBER), now, Kind::Input(&input));
        let was_primary = member.is_primary();
        match member.handle_input(now, input) {
            Ok(()) => {
                let shows = self.clock.read(self.now);
                let member = &member;
                self.emit(Some(MEMBER), now, Kind::Handled { member, was_primary, shows });
            }
            Err(error) => {
                let error = &*error.to_string();
                let failed = Kind::Failed {
                    error,
                    met: DiskFailures::default(),
                    rotten: false,
                    opening: false,
                };
                self.emit(Some(MEMBER), now, failed);
            }
        }
        self.member = Some(member);
    }

    /// Polls as many outputs as were recorded, and compares their checksum.
    fn outputs(&mut self, count: u32, recorded: u32) {
        let Some(member) = &mut self.member else { return };
        let mut checksum = Checksum::default();
        let mut produced = Vec::new();
        for _ in 0..count {
            let Some(output) = member.poll_output() else { break };
            checksum.add(&output);
            produced.push(output);
        }
        let now = self.clock.read(self.now);
        let differs = (checksum.finish() != recorded).then(|| {
            let produced: Vec<_> =
                produced.iter().map(|output| text::output(output).to_string()).collect();
            let produced =
                if produced.is_empty() { "nothing".to_owned() } else { produced.join("; ") };
            format!("expected the {count} recorded outputs, got: {produced}")
        });
        self.compared(now, produced.first(), differs.as_deref());
        if differs.is_none() {
            for output in produced {
                self.output(now, &output);
            }
        }
    }

    fn output(&mut self, now: Instant, output: &Output) {
        self.outputs += 1;
        self.emit(Some(MEMBER), now, Kind::Output(output));
        match output {
            Output::Propose(proposal) => {
                self.proposed.insert((proposal.term, proposal.sequence));
                self.emit(Some(MEMBER), now, Kind::Proposed(proposal));
            }
            Output::Confirm(confirmation) => {
                self.emit(Some(MEMBER), now, Kind::Confirm(*confirmation));
            }
            Output::Answer { ticket, answer } => {
                if let Some((call, request, sent)) = self.calls.remove(ticket) {
                    if answer.is_ok() {
                        self.observers.acknowledge();
                    }
                    let mut answer = answer.clone();
                    // Recordings omit the host's replies, so use the model's.
                    if let Ok(Response::Host { index, reply }) = &mut answer {
                        *reply = self.replies.remove(index).unwrap_or_default();
                    }
                    self.answered(now, (call, &request, sent), &answer);
                }
            }
            Output::Campaign
            | Output::Resign
            | Output::Commit(_)
            | Output::Waits(_)
            | Output::Expired(_) => {}
        }
    }

    fn asked(&mut self, now: Instant, ticket: Ticket, request: &Request) {
        self.asked += 1;
        let call = self.asked;
        self.emit(None, now, Kind::Asked { call, by: UNKNOWN_CALLER, request, again: false });
        self.emit(Some(MEMBER), now, Kind::Sent { call, request });
        self.calls.insert(ticket, (call, request.clone(), self.now));
    }

    fn answered(
        &mut self,
        now: Instant,
        (call, request, sent): (u64, &Request, Duration),
        answer: &Result<Response, RequestError>,
    ) {
        let by = UNKNOWN_CALLER;
        self.emit(
            Some(MEMBER),
            now,
            Kind::Answered { call, by, request, sent, elsewhere: false, answer },
        );
    }

    fn compared(&mut self, now: Instant, output: Option<&Output>, differs: Option<&str>) {
        self.emit(Some(MEMBER), now, Kind::Compared { output, differs });
    }

    /// Synthesizes entries for what the log committed while nothing was recorded.
    fn bridge(&self, applied: LogIndex, to: &Snapshot) -> Vec<Entry> {
        bridge(&self.agreed, self.term, applied, to, None)
    }

    /// The log has committed an entry.
    fn agree(&mut self, entry: &Entry) {
        let applied = self.agreed.apply(entry);
        self.replies.extend(applied.reply.map(|reply| (entry.index, reply)));
        self.term = entry.term;
        self.assume_remote_revoke(entry);
        self.emit(None, Instant::ZERO, Kind::Committed(entry));
    }

    /// A revoke may have been requested at another member, so the oracle must assume that it was.
    fn assume_remote_revoke(&mut self, entry: &Entry) {
        let Some(proposal) = &entry.proposal else { return };
        let own = self.proposed.remove(&(proposal.term, proposal.sequence));
        if let (false, Command::Revoke { id }) = (own, &proposal.command) {
            let request = &Request::Revoke { id: *id };
            let kind = Kind::Asked { call: 0, by: UNKNOWN_CALLER, request, again: false };
            let now = self.now;
            self.observers.judge(&Event { now, member: None, clock: Instant::ZERO, kind });
        }
    }

    /// Advances time to the member's clock reading. A request may carry a slightly earlier one.
    fn pass(&mut self, clock: Instant) {
        let passed = clock.saturating_since(self.clock.read(self.now));
        self.now += passed;
    }

    fn emit(&mut self, member: Option<MemberId>, clock: Instant, kind: Kind<'_>) {
        let event = Event { now: self.now, member, clock, kind };
        self.observers.judge(&event);
        if let Kind::Handled { member, .. } = &event.kind {
            self.primary = member.is_primary();
        }
        let role = if self.primary { 'P' } else { 'F' };
        let clock = member.map(|_| self.clock);
        self.observers.write(&event, member.map(|member| (member, role)), clock);
    }
}

/// The part of a member's state that must match between a file's start and the replay of the previous file.
#[derive(PartialEq, Eq)]
struct Summary {
    applied: LogIndex,
    digest: lessor::Digest,
    timeout: Option<Instant>,
    primary: bool,
}

impl Summary {
    fn at(member: &Member) -> Self {
        Self {
            applied: member.applied(),
            digest: member.lessor().digest(),
            timeout: member.poll_timeout(),
            primary: member.is_primary(),
        }
    }
}

impl std::fmt::Debug for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { applied, digest, timeout, primary } = self;
        let role = if *primary { "a primary" } else { "no primary" };
        write!(f, "{role} at index {applied} with the digest {digest}, ")?;
        match timeout {
            Some(timeout) => write!(f, "due at {timeout}"),
            None => f.write_str("with nothing due"),
        }
    }
}

/// Synthesizes log entries that turn `from` into `to`, for a gap in the history. The last has the index `applied`. The
/// host's data is built from scratch.
pub(super) fn bridge(
    from: &State,
    term: Term,
    applied: LogIndex,
    to: &Snapshot,
    data: Option<&HostData>,
) -> Vec<Entry> {
    if applied <= from.applied {
        return Vec::new();
    }
    let mut commands = Vec::new();
    let mut state = from.clone();
    let ttls: BTreeMap<_, _> = to.leases.iter().map(|record| (record.id, record.ttl)).collect();
    for (id, lease) in &from.leases {
        if ttls.get(id) != Some(&lease.ttl) {
            commands.push(Command::Revoke { id: *id });
            state.leases.remove(id);
            state.holders.retain(|_, holder| holder != id);
        }
    }
    let granted = ttls.iter().filter(|(id, _)| !state.leases.contains_key(id));
    commands.extend(granted.map(|(id, ttl)| Command::Grant { id: *id, ttl: *ttl }));
    let holders: BTreeMap<_, _> = to.items.iter().map(|(item, holder)| (item, *holder)).collect();
    let gone = state.holders.iter().filter(|(item, _)| !holders.contains_key(item));
    commands.extend(by_lease(gone).map(|(id, items)| Command::Detach { id, items }));
    let pairs = to.items.iter().map(|(item, holder)| (item, holder));
    let of_host = |item: &Item| data.is_some_and(|data| data.has(item));
    let new = pairs.filter(|(item, holder)| state.holders.get(*item) != Some(*holder));
    let new = new.filter(|(item, _)| !of_host(item));
    commands.extend(by_lease(new).map(|(id, items)| Command::Attach { id, items }));
    let checkpoint = |record: &LeaseRecord| {
        let known = state.leases.get(&record.id).and_then(|lease| lease.remaining);
        let is_new = known != record.remaining;
        is_new.then_some(Checkpoint { id: record.id, remaining: record.remaining })
    };
    let checkpoints: Vec<_> = to.leases.iter().filter_map(checkpoint).collect();
    if !checkpoints.is_empty() {
        commands.push(Command::Checkpoint { checkpoints });
    }
    if let Some(data) = data {
        let of_host = data.commands(|item| holders.get(item).copied());
        commands.extend(of_host.map(|command| Command::Host(Box::new(command))));
    }
    let first = from.applied.0 + 1;
    let entry = |(index, command): (u64, Command)| {
        // No proposal of the engine has such a high sequence number.
        let proposal = Some(Proposal { term, sequence: u64::MAX - index, command });
        Entry { index: LogIndex(index), term, proposal }
    };
    let mut entries: Vec<Entry> = (first..).zip(commands).map(entry).collect();
    match entries.last_mut() {
        Some(last) if last.index >= applied => {}
        _ => entries.push(Entry { index: applied, term, proposal: None }),
    }
    entries
}

/// Groups items by the lease that holds them.
fn by_lease<'a>(
    items: impl Iterator<Item = (&'a Item, &'a LeaseId)>,
) -> impl Iterator<Item = (LeaseId, Vec<Item>)> {
    let mut of: BTreeMap<LeaseId, Vec<Item>> = BTreeMap::new();
    for (item, holder) in items {
        of.entry(*holder).or_default().push(item.clone());
    }
    of.into_iter()
}

/// A recording covers one member.
const MEMBER: MemberId = MemberId(1);
/// Recordings do not identify callers.
const UNKNOWN_CALLER: Asker<'static> = Asker::Step { lessee: None, member: Some(MEMBER), line: 0 };
