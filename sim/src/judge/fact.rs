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

/// Something that the oracle saw.
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Debug, strum::EnumDiscriminants)]
#[strum_discriminants(name(FactKind), vis(pub(super)), derive(strum::EnumCount))]
pub enum Fact<'a> {
    /// The log has committed an entry.
    Agreed {
        entry: &'a Entry,
        /// What it does.
        applied: &'a Applied,
    },
    /// The cluster was restored from a backup. The surviving entries are committed again.
    BeganAnew,
    /// A standalone member lost the entries that its store does not have.
    Vanished { after: LogIndex },
    /// A member has loaded its store.
    Opened {
        /// What was in it.
        stored: &'a Stored,
        /// The first difference to the log at the same index; `None` if the log is not that long.
        difference: Option<Option<Difference>>,
        /// Whether bits have flipped on its disk.
        rotten: bool,
    },
    /// A member's store could not be read.
    Unreadable,
    /// A member rejected its corrupt store.
    Refused,
    /// A member's machine has got an empty disk.
    Replaced,
    /// A member installed a snapshot.
    Installed,
    /// A member has applied an entry in memory.
    Applied {
        entry: &'a Entry,
        /// Its effect on the model.
        applied: &'a Applied,
    },
    /// A member's applied index and digest, after a start or an input.
    Stands {
        applied: LogIndex,
        /// The member's digest.
        digest: Digest,
    },
    /// A member was promoted, or promoted again.
    Promoted {
        /// Whether it was primary already.
        again: bool,
        /// The last entry of an earlier term, which it must have applied.
        barrier: LogIndex,
    },
    /// A member was demoted, or has ended.
    Demoted,
    /// A member's process has ended.
    Gone,
    /// A keep-alive guard's event.
    Guard {
        /// The lease, which no other client renews.
        lease: LeaseId,
        news: GuardNews<'a>,
    },
    /// A member was elected for a term.
    Elected { term: Term, leader: MemberId },
    /// A custom log delivered an entry other than the next to commit.
    Handed {
        entry: &'a Entry,
        /// The entry committed at its index; `None` if there is none, or after a gap.
        agreed: Option<&'a Entry>,
    },
    /// A member is told that it leads a term.
    Leads { term: Term },
    /// A member's timer fired.
    Timer {
        /// Whether it is due again immediately, without work.
        idle: bool,
    },
    /// A member's state after an input, if it has few leases or was just promoted.
    After {
        /// Its leases.
        records: &'a [LeaseRecord],
        /// Each of them with its deadline, if it has one.
        deadlines: &'a BTreeMap<LeaseId, Option<Instant>>,
        /// Whether its lessor has a timer set.
        timer: bool,
        /// Whether it is primary.
        primary: bool,
        /// The holder of each item.
        items: &'a BTreeMap<Item, LeaseId>,
    },
    /// A member has decided that these leases have expired.
    Expired {
        /// The leases.
        batch: &'a ExpiredBatch,
    },
    /// A member received a request.
    Came {
        /// Identifies the response.
        ticket: Ticket,
        request: &'a Request,
    },
    /// Subscriber backpressure starts or ends.
    Held {
        /// Whether expired batches must wait.
        hold: bool,
    },
    /// A subscriber takes a batch of a member, or learns that it has missed some.
    Heard {
        /// Its number.
        subscriber: usize,
        batch: &'a Result<ExpiredBatch, Missed>,
    },
    /// A subscriber learns that it has missed batches of a member.
    Missed,
    /// A subscriber took a batch, and no other is stalled.
    Taken,
    /// A subscription ended while its engine runs.
    StreamEnded,
    /// A member decided a response, to be sent once the state it depends on is durable.
    Decided { ticket: Ticket, answer: &'a Result<Response, RequestError> },
    /// A member learnt that a request was cancelled.
    Forgot {
        /// The request's ticket.
        ticket: Ticket,
    },
    /// A member is asked to stop, and takes no more requests.
    Stopping,
    /// A renew waits for the revoke of its lease.
    Waits { ticket: Ticket },
    /// A request is in flight to a member.
    Sent { call: u64, request: &'a Request },
    /// A call to a member ended.
    Left {
        call: u64,
        request: &'a Request,
        /// Whether its outcome is unknown: it may never have been admitted.
        unknown: bool,
    },
    /// A member relays the leader's response to a forwarded request.
    BroughtBack { request: &'a Request, answer: &'a Result<Response, RequestError> },
    /// A client timed out and cancelled its request.
    GivenUp { call: u64, request: &'a Request },
    /// A member or its engine stops, as it was asked to.
    Stopped {
        /// An admitted request that lacks a response.
        unanswered: Option<(Ticket, &'a Request)>,
    },
    /// A paused process resumed.
    Resumed,
    /// A starved engine was scheduled.
    Scheduled,
    /// A member decided on a successful response.
    Served {
        /// What was asked.
        request: &'a Request,
        /// When it came in, on the member's clock.
        asked: Instant,
        /// When it came in.
        came: Duration,
        response: &'a Response,
    },
    /// A member hands a transaction to its store. Everything up to the last one is durable.
    Commit {
        transaction: &'a Transaction,
        /// The revokes that the log has in it, in order.
        revoked: &'a [(LeaseId, Vec<lessor::Item>)],
        /// The range deletes that the transaction has in it, in order.
        deletes: &'a [&'a RangeDelete],
        /// The first difference between store and log afterwards.
        difference: Option<Difference>,
    },
    /// A commit returned: everything up to this index must be durable.
    Durable { applied: LogIndex },
    /// A write to the store or log failed, and may be lost.
    WriteFailed,
    /// A host scanned its keys.
    KeysLeft {
        /// Always false: the audit checks that deletions finish.
        overdue: bool,
    },
    /// A host's keys do not match the leases.
    KeysWrong { what: &'a str, lease: Option<LeaseId> },
    /// A host's data was compared with its commands in the log.
    DataCompared { differs: bool },
    /// A member's store was handed its last transaction once more.
    Repeated {
        /// Whether the store rejected it.
        refused: bool,
    },
    /// A member sends a response.
    Told {
        ticket: Ticket,
        /// Whether the request was pending.
        asked: bool,
        /// The index on which a success depends.
        speaks_of: LogIndex,
        /// Up to where its store is durable.
        durable: LogIndex,
    },
    /// An output was compared with that of a twin that gets the same inputs.
    Twin {
        /// What differs, in words.
        differs: Option<String>,
        /// The lease that this is about, if it is about one.
        lease: Option<LeaseId>,
    },
    /// A recording of a member was replayed.
    Recorded {
        /// What is wrong with it, if anything is.
        differs: Option<String>,
    },
    /// A member deviated from its specification, and no other property failed.
    Deviated(&'a Deviation),
    /// A client sends a request.
    Asked { request: &'a Request },
    /// A client received a definite response.
    Answered {
        request: &'a Request,
        /// When it was sent, in true time.
        began: Duration,
        /// The same on the clients' clock.
        sent: Duration,
        answer: &'a Result<Response, RequestError>,
    },
    /// A member with forwarding enabled responded.
    Forwards {
        request: &'a Request,
        /// Whether it forwarded this request.
        taken: bool,
        answer: &'a Result<Response, RequestError>,
    },
    /// A member's metrics, with the bounds of each.
    Shows { shown: &'a Metrics, least: &'a Metrics, most: &'a Metrics },
    /// The code under test has panicked.
    Panicked {
        /// Where, and what it said.
        what: &'a str,
    },
    /// The scenario has ended.
    Ended { end: &'a End },
}

/// How a run ended, for liveness.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct End {
    /// The leader, if one is up, reaches a majority and is promoted.
    pub primary: Option<MemberId>,
    /// The members that reach the leader.
    pub connected: Vec<MemberId>,
    /// Whether a majority runs and is connected, so that liveness is owed.
    pub owed: bool,
    /// Always empty: a member that hangs while starting or stopping fails the run before its end.
    pub unsettled: Vec<MemberId>,
    /// Always `None`: overdue deletions fail the run before its end.
    pub with_old_keys: Option<MemberId>,
    /// When the last fault of that majority ended, with the operations that it delayed.
    pub stable_since: Duration,
    /// How many proposals were lost on purpose.
    pub losses: u32,
    /// The requests that connected members have not answered.
    pub unanswered: Vec<Unanswered>,
    /// The clock of the primary.
    pub clock: Instant,
    /// What a revoke takes from its decision to the last member, without losses.
    pub latency: Duration,
}

/// A request without a response.
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unanswered {
    /// The member that received it.
    pub member: MemberId,
    /// Identifies the response.
    pub ticket: Ticket,
    /// When it came in.
    pub came: Duration,
    pub request: Request,
}

/// The context of a fact.
#[derive(Clone, Copy, Debug)]
pub struct Scene<'a> {
    /// True time since the start of the run.
    pub now: Duration,
    /// The same on the clients' clock.
    pub lessees: Duration,
    /// Whether no clock has run too fast, so that TTL guarantees apply.
    pub clocks_hold: bool,
    /// Whether no clock has stepped or gone too slow either.
    pub clocks_steady: bool,
    /// When the faults ended, on the clients' clock.
    pub healed: Option<Duration>,
    /// How far the rate of any clock may be from true time, in millionths.
    pub bound_ppm: u32,
    /// The member that it happened on; 0 for what belongs to none.
    pub member: MemberId,
    /// That member's clock.
    pub clock: Instant,
    /// Whether the host limits admitted requests to `Config::queue`, as the driver does.
    pub has_queue: bool,
    /// The highest clock reading of this process. After a backward step, the core's time lies
    /// between `clock` and this, since it does not see every reading.
    pub latest: Instant,
    /// Leases renewed between a checkpoint reset and a revoke in the current delivery.
    pub renewed_and_gone: &'a BTreeSet<LeaseId>,
    /// What that member has applied in memory; for no member, what the log has committed.
    pub state: &'a State,
    /// The settings of that member; for no member, the slowest of all.
    pub config: &'a Config,
}
