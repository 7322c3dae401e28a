//! Facts that the oracle derives from [events](super::Event).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::backend::Stored;
use lessor::driver::Missed;
use lessor::{
    Config, Digest, Entry, ExpiredBatch, Instant, Item, LeaseId, LeaseRecord, LogIndex, MemberId,
    RangeDelete, Request, RequestError, Response, Term, Ticket, Transaction,
};

use lessor_spec::Deviation;

use super::event::GuardNews;
use crate::model::{Applied, Difference, Metrics, State};

/// An observation that the oracle derives from events and its model of the log. Checkers receive it
/// in [`Checker::on_fact`](super::Checker::on_fact), with a [`Scene`].
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Debug, strum::EnumDiscriminants)]
#[strum_discriminants(name(FactKind), vis(pub(super)), derive(strum::EnumCount))]
#[non_exhaustive]
pub enum Fact<'a> {
    /// The log committed an entry.
    EntryCommitted {
        entry: &'a Entry,
        /// The entry's effect on the model.
        applied: &'a Applied,
    },
    /// The cluster was restored from a backup. The surviving entries are committed again.
    Restored,
    /// A standalone member lost the entries that had not reached its store.
    EntriesLost { after: LogIndex },
    /// A member loaded its store.
    StoreOpened {
        /// The store's contents.
        stored: &'a Stored,
        /// The first difference from the log's state at the same index: `Some(None)` if they match,
        /// and `None` if the log does not reach that index.
        difference: Option<Option<Difference>>,
        /// Whether bit flips were injected into the disk.
        rotten: bool,
    },
    /// A member's store could not be read.
    StoreUnreadable,
    /// A member rejected its corrupt store.
    StoreRejected,
    /// A member's disk was replaced.
    DiskReplaced,
    /// A member installed a snapshot.
    SnapshotInstalled,
    /// A member applied an entry in memory.
    EntryApplied {
        entry: &'a Entry,
        /// The entry's effect on the model.
        applied: &'a Applied,
    },
    /// A member's applied index and digest, after a start or an input.
    DigestReported { applied: LogIndex, digest: Digest },
    /// A member was promoted.
    Promoted {
        /// Whether the member was already primary.
        again: bool,
        /// The last entry of an earlier term, which the member must have applied.
        barrier: LogIndex,
    },
    /// A member was demoted, or its process exited.
    Demoted,
    /// A member's process exited.
    ProcessExited,
    /// A keep-alive guard's event.
    Guard {
        /// The lease, which no other client renews.
        lease: LeaseId,
        news: GuardNews<'a>,
    },
    /// A member was elected for a term.
    Elected { term: Term, leader: MemberId },
    /// A custom log delivered an entry other than the next to commit.
    EntryMisdelivered {
        entry: &'a Entry,
        /// The entry committed at its index; `None` if there is none, or after a gap.
        agreed: Option<&'a Entry>,
    },
    /// The log notified a member that it leads `term`.
    LeadershipAnnounced { term: Term },
    /// A member's timer fired.
    TimerFired {
        /// Whether the timer is spinning: due again immediately, without any work done.
        idle: bool,
    },
    /// A member's state after an input, if it has few leases or was just promoted or demoted.
    InputHandled {
        /// The member's leases.
        records: &'a [LeaseRecord],
        /// Each lease's deadline, if it has one.
        deadlines: &'a BTreeMap<LeaseId, Option<Instant>>,
        /// Whether the member's `Lessor` has a timer set.
        timer: bool,
        primary: bool,
        /// The holder of each item.
        items: &'a BTreeMap<Item, LeaseId>,
    },
    /// A member expired a batch of leases.
    Expired { batch: &'a ExpiredBatch },
    /// A member received a request.
    RequestReceived {
        /// Identifies the response.
        ticket: Ticket,
        request: &'a Request,
    },
    /// Subscriber backpressure started or ended.
    BackpressureChanged {
        /// Whether expired batches must wait.
        hold: bool,
    },
    /// A subscriber received an expired batch from a member, or a notice that it missed some.
    BatchReceived {
        /// The index of the step that subscribed.
        subscriber: usize,
        batch: &'a Result<ExpiredBatch, Missed>,
    },
    /// A subscriber received a notice that it missed batches.
    BatchesMissed,
    /// A subscriber received a batch, and no other subscriber is stalled.
    SubscribersCaughtUp,
    /// A subscription ended while its engine was running.
    StreamEnded,
    /// A member decided a response, to be sent once the state it depends on is durable.
    ResponseDecided { ticket: Ticket, answer: &'a Result<Response, RequestError> },
    /// A member received the cancellation of a request.
    RequestCancelled { ticket: Ticket },
    /// A member began a graceful stop, and admits no more requests.
    Stopping,
    /// A renew waits for the revoke of its lease.
    RenewWaiting { ticket: Ticket },
    /// A request is in flight to a member.
    RequestInFlight { call: u64, request: &'a Request },
    /// A call to a member ended.
    CallEnded {
        call: u64,
        request: &'a Request,
        /// Whether the call's outcome is unknown: the request may never have been admitted.
        unknown: bool,
    },
    /// A member relayed the leader's response to a forwarded request.
    ResponseRelayed { request: &'a Request, answer: &'a Result<Response, RequestError> },
    /// A client timed out and cancelled its request.
    CallTimedOut { call: u64, request: &'a Request },
    /// A member or its engine stopped gracefully.
    Stopped {
        /// An admitted request that lacks a response.
        unanswered: Option<(Ticket, &'a Request)>,
    },
    /// A paused process resumed.
    Resumed,
    /// A CPU-starved engine was scheduled.
    Scheduled,
    /// A member decided on a successful response.
    RequestServed {
        request: &'a Request,
        /// The request's timestamp, on the member's clock.
        asked: Instant,
        /// When the request arrived, in true time.
        came: Duration,
        response: &'a Response,
    },
    /// A member submitted a transaction to its store. All earlier transactions are durable.
    TransactionSubmitted {
        transaction: &'a Transaction,
        /// The revokes among the log entries that the transaction covers, in order.
        revoked: &'a [(LeaseId, Vec<lessor::Item>)],
        /// The transaction's range deletes, in order.
        deletes: &'a [&'a RangeDelete],
        /// The first difference between store and log afterwards.
        difference: Option<Difference>,
    },
    /// A commit returned: everything up to this index must be durable.
    TransactionDurable { applied: LogIndex },
    /// A write to the store or log failed, and may be lost.
    WriteFailed,
    /// A host scanned its keys.
    KeysScanned,
    /// A host's keys do not match the leases.
    KeysWrong { what: &'a str, lease: Option<LeaseId> },
    /// A host's data was compared with its commands in the log.
    DataCompared { differs: bool },
    /// A member's last transaction was submitted to its store a second time.
    TransactionRepeated {
        /// Whether the store rejected the duplicate.
        refused: bool,
    },
    /// A member sent a response.
    ResponseSent {
        ticket: Ticket,
        /// Whether the request was pending.
        asked: bool,
        /// The log index that must be durable before this response; zero for an error.
        speaks_of: LogIndex,
        /// The store's durable index.
        durable: LogIndex,
    },
    /// An output was compared with that of a twin: a copy of the member with the same inputs.
    TwinCompared {
        /// A description of the difference, if any.
        differs: Option<String>,
        /// The lease concerned, if any.
        lease: Option<LeaseId>,
    },
    /// A recording of a member was replayed.
    RecordingReplayed {
        /// How the replay differs from the run, if it does.
        differs: Option<String>,
    },
    /// A member deviated from its specification, and no other property failed.
    Deviated(&'a Deviation),
    /// A client sent a request.
    RequestSent { request: &'a Request },
    /// A client received a definite response.
    ResponseReceived {
        request: &'a Request,
        /// When the request was sent, in true time.
        began: Duration,
        /// When the request was sent, on the clients' clock.
        sent: Duration,
        answer: &'a Result<Response, RequestError>,
    },
    /// A member with forwarding enabled responded.
    ForwarderResponded {
        request: &'a Request,
        /// Whether the member forwarded this request.
        taken: bool,
        answer: &'a Result<Response, RequestError>,
    },
    /// A member's reported metrics, with lower and upper bounds for each.
    MetricsReported { shown: &'a Metrics, least: &'a Metrics, most: &'a Metrics },
    /// The code under test panicked.
    Panicked {
        /// The panic's location and message.
        what: &'a str,
    },
    /// The scenario ended.
    Ended { end: &'a End },
}

/// The cluster's state at the end of a run, for liveness checks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct End {
    /// The leader, if one is up, reaches a majority and is promoted.
    pub primary: Option<MemberId>,
    /// The members that reach the leader.
    pub connected: Vec<MemberId>,
    /// Whether a majority is up and connected, so that liveness properties apply.
    pub owed: bool,
    /// When the last fault that affected the connected majority ended, including the operations that the fault delayed.
    pub stable_since: Duration,
    /// The number of injected proposal losses.
    pub losses: u32,
    /// The pending requests at connected members.
    pub unanswered: Vec<Unanswered>,
    /// The primary's clock.
    pub clock: Instant,
    /// The time for a revoke to reach all members, without losses.
    pub latency: Duration,
}

/// A request without a response.
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unanswered {
    /// The member that received the request.
    pub member: MemberId,
    /// Identifies the response.
    pub ticket: Ticket,
    /// When the request arrived.
    pub came: Duration,
    pub request: Request,
}

/// The context of a [`Fact`]: the time, the member, and the model's state.
#[derive(Clone, Copy, Debug)]
pub struct Scene<'a> {
    /// True time since the start of the run.
    pub now: Duration,
    /// The current time on the clients' clock.
    pub lessees: Duration,
    /// Whether no clock has run too fast, so that TTL guarantees apply.
    pub clocks_hold: bool,
    /// Whether, in addition, no clock has stepped or run too slowly.
    pub clocks_steady: bool,
    /// When the faults ended, on the clients' clock.
    pub healed: Option<Duration>,
    /// The maximum drift of any clock from true time, in parts per million.
    pub bound_ppm: u32,
    /// The member that the fact concerns; 0 if it concerns none.
    pub member: MemberId,
    /// That member's clock.
    pub clock: Instant,
    /// Whether the host limits admitted requests to `Config::queue`, as the driver does.
    pub has_queue: bool,
    /// The highest clock reading of this process. After a backward step, the core's time lies between `clock` and this,
    /// since the core does not see every reading.
    pub latest: Instant,
    /// Leases renewed between a checkpoint reset and a revoke in the current delivery.
    pub renewed_and_gone: &'a BTreeSet<LeaseId>,
    /// The state that the member has applied in memory; without a member, the committed state.
    pub state: &'a State,
    /// The member's settings; without a member, the slowest of all members' settings.
    pub config: &'a Config,
}
