//! The events of a run. Each goes to the oracle, the coverage counters and the trace.

use std::time::Duration;

use lessor::backend::Stored;
use lessor::driver::{CallError, Missed};
use lessor::{
    Confirmation, Entry, ExpiredBatch, Instant, LeaseId, LogIndex, Member, MemberId, MemberInput,
    Output, Proposal, Request, RequestError, Response, StateAt, Term,
};
use lessor_raft::internal::Stats;
use lessor_raft::{GroupError, Remedy, Roster, Status};

use super::cluster::{AdminCall, Health};
use super::fact::End;
use super::situation::Situation;
use crate::env::creation::Creation;
use crate::env::disk::{DiskFailures, Noted, PowerCut};
use crate::env::packet::Packet;
use crate::env::raft::Note;
use crate::model::State;
use crate::model::clock::Clock;
use crate::model::recipe::RecipeEvent;
use crate::scenario::{Configs, CrashWhen, Fault, Signed};

/// An event in a simulated run. Checkers receive it in
/// [`Checker::on_event`](super::Checker::on_event).
#[derive(Debug)]
pub struct Event<'a> {
    /// Virtual time since the start of the run.
    pub now: Duration,
    /// The member on which the event occurred, if any.
    pub member: Option<MemberId>,
    /// That member's clock; zero without a member.
    pub clock: Instant,
    /// The event's type and details.
    pub kind: Kind<'a>,
}

/// The type and details of an [`Event`]. "The member" is [`Event::member`].
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Debug)]
#[non_exhaustive]
pub enum Kind<'a> {
    // The log and its messages.
    /// The log reported an election, a step-down or another event of its own.
    Log(&'a Note),
    /// The log committed the next entry.
    Committed(&'a Entry),
    /// A custom log delivered an entry other than the next to commit.
    Handed {
        entry: &'a Entry,
        /// Whether the log skipped an entry.
        gap: bool,
    },
    /// The member submitted a proposal to the log.
    Proposed(&'a Proposal),
    /// The member allowed its log to compact up to this index.
    MayDrop(LogIndex),
    /// The member sent a `ReadIndex` request.
    Confirm(Confirmation),
    /// The member sent a message.
    Posted(&'a Packet),
    /// A network fault affected a message.
    Disturbed {
        /// The message's [number](Packet::number).
        message: u64,
        disturbance: Disturbance,
    },
    /// The member received a message.
    Heard(&'a Packet),

    // A member's inputs and outputs, seen through the tap.
    /// The member is about to handle an input. [`Event::clock`] is the input's timestamp.
    Input(&'a MemberInput),
    /// The member handled an input, and its host has not yet taken the outputs.
    Handled {
        member: &'a Member,
        /// Whether the member was primary before the input.
        was_primary: bool,
        /// The member's current clock reading, which may be later than the input's timestamp.
        shows: Instant,
    },
    /// The host is about to execute an output.
    Output(&'a Output),

    /// A replay reached a recorded output.
    Compared {
        /// The replayed output.
        output: Option<&'a Output>,
        /// How the output differs from the recording, if it does.
        differs: Option<&'a str>,
    },

    // A member's process and its machine.
    /// The member loaded its store.
    Opened {
        /// The store's contents.
        stored: &'a Stored,
        /// How the disk was replaced since the store was last opened, if it was.
        exchanged: Option<Exchange>,
        /// Whether bit flips were injected into the disk.
        rotten: bool,
    },
    /// The store's contents were read back after a commit.
    ReadBack(&'a StateAt),
    /// The host's data was compared with the log at start-up.
    DataCompared { differs: bool },
    /// The member could not read its store.
    Unreadable,
    /// Another engine holds the lock on the member's store.
    LockedOut,
    /// A second engine tried to open the store. Contains the error, if it failed.
    OpenedAgain(Option<&'a str>),
    /// The member rejected its store, but modified it.
    RefusedAndChanged,
    /// Engines on a separate machine created a store concurrently.
    CreatedAtOnce(&'a Creation),
    /// The host completed a graceful stop.
    Stopped,
    /// The host exited with an error.
    Failed {
        error: &'a str,
        /// The disk failures since the host started.
        met: DiskFailures,
        /// Whether bit flips were injected into the disk.
        rotten: bool,
        /// Whether the host failed while opening the store.
        opening: bool,
    },
    /// The member's process exited.
    Down {
        /// Whether all members are now down.
        all: bool,
    },
    /// The member's machine lost power.
    PowerLost {
        /// The commit or proposal that triggered the power cut, if any.
        waited: Option<CrashWhen>,
        /// What happened to the unsynced writes.
        cut: Option<PowerCut>,
    },
    /// An operation on the member's disk.
    Disk(Noted),
    /// A disk fault delayed a commit by this duration.
    SlowDisk(Duration),
    /// A commit is blocked by a transaction of the host.
    StoreHeld,
    /// The member's CPU-starved engine was scheduled.
    Scheduled,
    /// The engine shut down incorrectly. Contains a description.
    EndsWrongly(&'a str),
    /// The host failed to delete the keys of a revoked lease.
    DeletionRefused(LeaseId),
    /// The host scanned its keys, and found undeleted keys of `leases` revoked leases.
    KeysLeft {
        leases: usize,
        /// The count at the previous scan.
        before: usize,
    },
    /// The host's keys do not match the leases.
    KeysWrong {
        what: &'a str,
        /// The lease whose key is missing.
        lease: Option<LeaseId>,
    },
    /// A subscription ended while the engine was running.
    StreamEnded,
    /// A write to the member's store or log failed.
    WriteFailed,
    /// The last transaction was submitted to the store a second time.
    CommittedAgain {
        /// Whether the store rejected the duplicate.
        refused: bool,
    },
    /// A subscriber received an expired batch, or a notice that it missed some.
    BatchTaken {
        /// The step that subscribed; `None` if the process has restarted since.
        subscriber: Option<usize>,
        batch: &'a Result<ExpiredBatch, Missed>,
        /// Whether another subscriber is stalled.
        others_sleep: bool,
    },

    // Faults.
    /// A step or the liveness phase injected a fault.
    Ordered {
        /// The step's index. Steps of the liveness phase are numbered after the scenario's.
        step: usize,
        fault: &'a Fault,
    },
    /// A fault began or took effect.
    Fault {
        fault: &'a Fault,
        /// A description of the effect.
        words: &'a str,
    },
    /// An injected fault hit members.
    Struck {
        fault: &'a Fault,
        /// The state of each member at that time.
        members: &'a [Situation],
    },
    /// An active fault ended.
    Over {
        /// The index of the step that injected the fault.
        step: usize,
        fault: &'a Fault,
        why: OverBy,
    },
    /// The member's machine restarted.
    Restarted,
    /// The member's disk was replaced, losing durable data.
    Exchanged(Exchange),
    /// The cluster was restored from a backup, and the log restarts from it.
    BeganAnew {
        /// The settings of all members from now on.
        config: &'a Configs,
        /// Entries that reproduce the backup's state.
        entries: &'a [Entry],
    },
    /// The member became a voter, or left the cluster and shut down.
    GroupChanged { joins: bool },
    /// A paused process resumed.
    Resumed,
    /// The member's clock stepped or changed its rate. `ppm` is its drift in parts per million.
    ClockSet { ppm: i32, step: Option<Signed> },
    /// A clock exceeded the drift bound that clients rely on.
    ClockUnsteady {
        /// Whether the clock ran ahead, which voids TTL guarantees.
        ahead: bool,
    },
    /// All faults ended for the members in `core`.
    Healed {
        core: &'a [MemberId],
        /// Whether `core` contains every member.
        all: bool,
    },

    // Clients.
    /// A client issued a request.
    Asked {
        call: u64,
        by: Asker<'a>,
        request: &'a Request,
        /// Whether the request is a retry.
        again: bool,
    },
    /// A client found no reachable member for its request.
    NobodyToAsk {
        request: &'a Request,
        /// A short label for the client's outcome.
        outcome: &'static str,
    },
    /// A request is in flight to a running member.
    Sent { call: u64, request: &'a Request },
    /// A client received a response.
    Answered {
        call: u64,
        /// The client that sent the request.
        by: Asker<'a>,
        request: &'a Request,
        /// When the request was sent.
        sent: Duration,
        /// Whether an earlier attempt at another member failed.
        elsewhere: bool,
        answer: &'a Result<Response, RequestError>,
    },
    /// The member received a forwarded request.
    Forwarded { call: u64, request: &'a Request },
    /// A forwarded request completed or was cancelled.
    ForwardingEnded { call: u64, request: &'a Request, given_up: bool },
    /// The forwarding member relayed the response.
    BroughtBack { request: &'a Request, answer: &'a Result<Response, RequestError> },
    /// A member with forwarding enabled responded.
    Forwards {
        request: &'a Request,
        /// Whether the member forwarded this request.
        taken: bool,
        answer: &'a Result<Response, RequestError>,
    },
    /// A request or response was lost in transit.
    LostOnTheWay {
        call: u64,
        by: Asker<'a>,
        request: &'a Request,
        /// The lost response; `None` if the request was lost.
        answer: Option<&'a Result<Response, RequestError>>,
    },
    /// A client timed out.
    GaveUp {
        call: u64,
        by: Asker<'a>,
        request: &'a Request,
        /// Whether the request or response was lost.
        lost: bool,
    },
    /// A keep-alive guard's event.
    Guard {
        /// The lease, which no other client renews.
        lease: LeaseId,
        news: GuardNews<'a>,
        /// A short label for the client's outcome; `None` if the client ignores the event.
        outcome: Option<&'static str>,
    },

    // A Raft cluster and the built-in clients. Only checkers receive these.
    /// The cluster's health, sampled five times a second and after each fault.
    Health(&'a Health),
    /// A running member's statistics and status, sampled twice a second.
    Sample { member: MemberId, stats: Stats, status: &'a Status },
    /// A member whose store is not corrupt exited with an error, which names this remedy.
    Remedied { error: &'a str, remedy: Remedy, has_lost_its_log: bool },
    /// An admin RPC returned. The error is `None` unless the cluster rejected the call.
    AdminReturned {
        call: AdminCall,
        at: MemberId,
        sent: Duration,
        result: Result<(), Option<GroupError>>,
    },
    /// Member `at` returned its roster. `addresses` are the actual addresses of all members that
    /// have not left.
    Roster { at: MemberId, sent: Duration, roster: &'a Roster, addresses: &'a [(MemberId, String)] },
    /// A member has sent its vote. Not every vote is reported.
    Voted { member: MemberId, term: Term, candidate: MemberId },
    /// The forwarding RPC of `member` has returned.
    ForwardReturned { member: MemberId, leader: MemberId, sent: Duration },
    /// A store was restored from a backup. `expected` is the log's state at the backup's index. `persisted` was
    /// acknowledged before the backup began.
    Restored { stored: &'a Stored, expected: &'a State, persisted: LogIndex },
    /// A backup could not be restored. Contains the error.
    RestoreFailed(&'a str),
    /// A store was detached from its cluster. It had acknowledged entries up to `persisted`.
    LeftGroup {
        applied: LogIndex,
        persisted: LogIndex,
        /// How the store differs from the log; `None` if it matches at some index from `persisted` on.
        difference: Option<&'a str>,
    },
    /// A caller has passed a request to its remote client, or that client has issued one itself.
    Called(&'a Request),
    /// A member has received a request from a remote client, and is about to send it to its engine.
    Relayed(&'a Request),
    /// An event of the named built-in client.
    Recipe(&'a str, &'a RecipeEvent<'a>),

    // Expectations and the end of the run.
    /// An expectation of the scenario was evaluated.
    Expected {
        /// The actual value.
        found: &'a str,
        /// Whether the actual value matches the expected one.
        met: bool,
        /// The lease concerned, if any.
        lease: Option<LeaseId>,
        /// The expectation's line in the scenario file.
        line: usize,
    },
    /// The code under test panicked.
    Panicked(&'a str),
    /// The scenario ended.
    Ended(&'a End),
}

/// The origin of a request.
#[derive(Clone, Copy, Debug)]
pub enum Asker<'a> {
    /// A step of the scenario.
    Step {
        /// The name of the step's client.
        lessee: Option<&'a str>,
        /// The member that the step addresses, if it names one.
        member: Option<MemberId>,
        /// The line of the scenario; 0 if generated.
        line: usize,
    },
    /// A client of a client group.
    Herd {
        /// A short label for the client's outcome.
        outcome: &'static str,
    },
    /// An expectation of the scenario.
    Expectation,
}

/// The effect of a network fault on a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disturbance {
    /// The link is blocked.
    Blocked,
    /// The message is dropped at random.
    Lost,
    /// The message is delayed.
    Slowed,
    /// The message is duplicated.
    Doubled,
    /// The sender or receiver is down.
    Dead,
}

/// Why an active fault ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OverBy {
    /// The fault's duration elapsed.
    Time,
    /// A `heal` step ended the fault.
    Heal,
    /// The liveness phase began.
    Ending,
    /// The affected process exited.
    Process,
    /// The fault had no target.
    Nothing,
}

/// What a disk is replaced with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exchange {
    /// An empty disk.
    Empty,
    /// An earlier copy.
    Older,
}

/// A keep-alive guard's event.
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Clone, Copy, Debug)]
pub enum GuardNews<'a> {
    /// A client created a guard, which uses `clock` and renews at member `of`.
    Wanted {
        of: MemberId,
        clock: Clock,
        /// Whether the clock stays within the drift bound that clients rely on.
        in_bound: bool,
    },
    /// The guard read its clock. The last reading before a renew arrives is its send time.
    Looks,
    /// The guard's first renew succeeded.
    Lives { call: u64 },
    /// The guard reported the lease as lost.
    Lost { why: &'a CallError },
    /// The client dropped the guard.
    Dropped,
}
