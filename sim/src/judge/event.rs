//! The events of a run. Each goes to the oracle, the coverage counters and the trace.

use std::time::Duration;

use lessor::backend::Stored;
use lessor::driver::{CallError, Missed};
use lessor::{
    Confirmation, Entry, ExpiredBatch, Instant, LeaseId, LogIndex, Member, MemberId, MemberInput,
    Output, Proposal, Request, RequestError, Response, StateAt,
};

use super::fact::End;
use super::situation::Situation;
use crate::env::creation::Creation;
use crate::env::disk::{DiskFailures, Noted, PowerCut};
use crate::env::packet::Packet;
use crate::env::raft::Note;
use crate::model::clock::Clock;
use crate::scenario::{Configs, CrashWhen, Fault, Signed};

/// Something that happens in a run.
#[derive(Debug)]
pub struct Event<'a> {
    /// Virtual time since the start of the run.
    pub now: Duration,
    /// The member that it happens on, if it happens on one.
    pub member: Option<MemberId>,
    /// That member's clock; zero without a member.
    pub clock: Instant,
    /// What happens.
    pub kind: Kind<'a>,
}

/// What happens.
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Debug)]
pub enum Kind<'a> {
    // The log and its messages.
    /// Something happened to the log.
    Log(&'a Note),
    /// The log has committed the next entry.
    Committed(&'a Entry),
    /// A custom log delivers an entry other than the next to commit.
    Handed {
        entry: &'a Entry,
        /// Whether it skips an entry.
        gap: bool,
    },
    /// A member hands a proposal to the log.
    Proposed(&'a Proposal),
    /// A member allows its log to compact up to this index.
    MayDrop(LogIndex),
    /// A member sends a `ReadIndex` request.
    Confirm(Confirmation),
    /// A member sends a message.
    Posted(&'a Packet),
    /// A network fault affects a message.
    Disturbed {
        /// Its number.
        message: u64,
        disturbance: Disturbance,
    },
    /// A message has come to a member.
    Heard(&'a Packet),

    // A member, as its host shows it.
    /// It is about to handle an input. The clock is that of the input.
    Input(&'a MemberInput),
    /// It has handled an input, and its host has not taken the outputs.
    Handled {
        member: &'a Member,
        /// Whether it was primary before.
        was_primary: bool,
        /// What its clock shows, which may be later than the input.
        shows: Instant,
    },
    /// Its host is about to do an output.
    Output(&'a Output),

    /// A replay reached a recorded output.
    Compared {
        /// The replayed output.
        output: Option<&'a Output>,
        /// How it differs from the recording.
        differs: Option<&'a str>,
    },

    // A member's process and its machine.
    /// It has read its store.
    Opened {
        /// What was in it.
        stored: &'a Stored,
        /// How its disk was exchanged, if it was since the store was last opened.
        exchanged: Option<Exchange>,
        /// Whether bits have flipped on its disk.
        rotten: bool,
    },
    /// All that is in its store was read, after a commit.
    ReadBack(&'a StateAt),
    /// Its host's data was compared with the log at start-up.
    DataCompared { differs: bool },
    /// It could not read its store.
    Unreadable,
    /// Another engine has locked its store.
    LockedOut,
    /// Its store was opened a second time, or that failed for this reason.
    OpenedAgain(Option<&'a str>),
    /// Its store was rejected, yet modified.
    RefusedAndChanged,
    /// Engines on a separate machine created a store concurrently.
    CreatedAtOnce(&'a Creation),
    /// Its host has stopped as it was asked to.
    Stopped,
    /// Its host has failed.
    Failed {
        error: &'a str,
        /// The disk failures since it started.
        met: DiskFailures,
        /// Whether bits have flipped on its disk.
        rotten: bool,
        /// Whether it never opened.
        opening: bool,
    },
    /// Its process has ended.
    Down {
        /// Whether no process of any member runs.
        all: bool,
    },
    /// Its machine has lost its power.
    PowerLost {
        /// The power cut that waited for a commit or a proposal, if one did.
        waited: Option<CrashWhen>,
        /// What became of the writes that were not synced.
        cut: Option<PowerCut>,
    },
    /// Its disk was asked to do something.
    Disk(Noted),
    /// Its disk takes longer for a commit, by this.
    SlowDisk(Duration),
    /// A commit waits for a transaction of its host.
    StoreHeld,
    /// Its starved engine is scheduled.
    Scheduled,
    /// Its engine shut down incorrectly, as described.
    EndsWrongly(&'a str),
    /// Its host refuses to delete the keys of a lease that has ended.
    DeletionRefused(LeaseId),
    /// Its host scanned its keys, and found those of this many revoked leases.
    KeysLeft {
        leases: usize,
        /// The count at the previous scan.
        before: usize,
        /// Always false: the audit checks that deletions finish.
        overdue: bool,
    },
    /// Its host's keys do not match the leases.
    KeysWrong {
        what: &'a str,
        /// The lease that misses one.
        lease: Option<LeaseId>,
    },
    /// A subscription ended while the engine runs.
    StreamEnded,
    /// A commit has failed, or the log of the member has.
    WriteFailed,
    /// Its store was given the last transaction again.
    CommittedAgain {
        /// Whether the store rejected it.
        refused: bool,
    },
    /// A subscriber has taken an expired batch, or was told that it missed some.
    BatchTaken {
        /// The step that subscribed; `None` if the process has restarted since.
        subscriber: Option<usize>,
        batch: &'a Result<ExpiredBatch, Missed>,
        /// Whether another subscriber is stalled.
        others_sleep: bool,
    },

    // Faults.
    /// A step or the liveness phase injects a fault.
    Ordered {
        /// The step's position; those of the liveness phase follow the last one.
        step: usize,
        fault: &'a Fault,
    },
    /// A fault begins, or has its effect.
    Fault {
        fault: &'a Fault,
        /// What it does, in words.
        words: &'a str,
    },
    /// A fault that was ordered strikes members.
    Struck {
        fault: &'a Fault,
        /// What they were doing.
        members: &'a [Situation],
    },
    /// A fault that lasts is over.
    Over {
        /// The position of the step that ordered it.
        step: usize,
        fault: &'a Fault,
        why: OverBy,
    },
    /// A machine starts again.
    Restarted,
    /// A member's disk was replaced, losing durable data.
    Exchanged(Exchange),
    /// The cluster was restored from a backup, where the log restarts.
    BeganAnew {
        /// The settings of all members from now on.
        config: &'a Configs,
        /// Entries that lead to the state of the copy.
        entries: &'a [Entry],
    },
    /// The member became a voter, or left the cluster and shut down.
    GroupChanged { joins: bool },
    /// A paused process resumes.
    Resumed,
    /// A member's clock has stepped, or runs at this rate less one, in millionths.
    ClockSet { ppm: i32, step: Option<Signed> },
    /// A clock breaks the bound that lessees rely on.
    ClockUnsteady {
        /// Whether it is ahead, so that promises of durations cannot hold.
        ahead: bool,
    },
    /// All faults are over for these members.
    Healed {
        core: &'a [MemberId],
        /// Whether these are all members.
        all: bool,
    },

    // Clients.
    /// A client makes a request.
    Asked {
        call: u64,
        by: Asker<'a>,
        request: &'a Request,
        /// Whether it is a retry.
        again: bool,
    },
    /// No member is available.
    NobodyToAsk {
        /// What would be asked.
        request: &'a Request,
        /// The outcome for the client, in a word.
        outcome: &'static str,
    },
    /// A request is in flight to a running member.
    Sent { call: u64, request: &'a Request },
    /// A client receives a response.
    Answered {
        call: u64,
        /// Who asked.
        by: Asker<'a>,
        request: &'a Request,
        /// When it was sent.
        sent: Duration,
        /// Whether an attempt at another member failed before.
        elsewhere: bool,
        answer: &'a Result<Response, RequestError>,
    },
    /// A member receives a forwarded request.
    Forwarded { call: u64, request: &'a Request },
    /// A forwarded request completed or was cancelled.
    ForwardingEnded { call: u64, request: &'a Request, given_up: bool },
    /// The forwarding member relays the response.
    BroughtBack { request: &'a Request, answer: &'a Result<Response, RequestError> },
    /// A member with forwarding enabled responded.
    Forwards {
        request: &'a Request,
        /// Whether it forwarded this request.
        taken: bool,
        answer: &'a Result<Response, RequestError>,
    },
    /// A request or response is lost in transit.
    LostOnTheWay {
        call: u64,
        by: Asker<'a>,
        request: &'a Request,
        /// The response, if that was lost.
        answer: Option<&'a Result<Response, RequestError>>,
    },
    /// A client times out.
    GaveUp {
        call: u64,
        by: Asker<'a>,
        /// What was asked.
        request: &'a Request,
        /// Whether the request or response was lost.
        lost: bool,
    },
    /// A keep-alive guard's event.
    Guard {
        /// The lease, which no other client renews.
        lease: LeaseId,
        news: GuardNews<'a>,
        /// The outcome for the client, in a word; `None` if it is ignored.
        outcome: Option<&'static str>,
    },

    // The end.
    /// A scenario expects something of this moment.
    Expected {
        /// What was found.
        found: &'a str,
        /// Whether that is what it expects.
        met: bool,
        /// The lease that it is about.
        lease: Option<LeaseId>,
        /// In which line.
        line: usize,
    },
    /// The code under test has panicked.
    Panicked(&'a str),
    /// The scenario has ended.
    Ended(&'a End),
}

/// The origin of a request.
#[derive(Clone, Copy, Debug)]
pub enum Asker<'a> {
    /// A step of the scenario.
    Step {
        /// The name of its lessee.
        lessee: Option<&'a str>,
        /// The member that it asks, if it names one.
        member: Option<MemberId>,
        /// The line of the scenario; 0 if generated.
        line: usize,
    },
    /// A client in a group.
    Herd {
        /// The outcome for the client, in a word.
        outcome: &'static str,
    },
    /// An expectation of the scenario.
    Expectation,
}

/// What a link does to a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disturbance {
    /// Nothing passes.
    Blocked,
    /// It is dropped at random.
    Lost,
    /// It takes longer.
    Slowed,
    /// It comes twice.
    Doubled,
    /// The sender or receiver is down.
    Dead,
}

/// What ends a fault that lasts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OverBy {
    /// Its duration has passed.
    Time,
    /// The fault `heal`.
    Heal,
    /// The liveness phase.
    Ending,
    /// The process that it was in has ended.
    Process,
    /// It had no target.
    Nothing,
}

/// How a disk is exchanged for another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exchange {
    /// For an empty one.
    Empty,
    /// For one with what was copied earlier.
    Older,
}

/// A keep-alive guard's event.
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Clone, Copy, Debug)]
pub enum GuardNews<'a> {
    /// A client creates a guard on this clock, which renews at this member.
    Wanted {
        of: MemberId,
        clock: Clock,
        /// Whether the clock keeps the bound that lessees rely on.
        in_bound: bool,
    },
    /// It reads its clock. The last reading before a renew arrives is the send time.
    Looks,
    /// Its first renew has succeeded.
    Lives { call: u64 },
    /// It reports the lease as lost.
    Lost { why: &'a CallError },
    /// The client drops it.
    Dropped,
}
