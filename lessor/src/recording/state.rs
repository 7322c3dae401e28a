//! A member's state as recording formats 5 and 6 store it.
//!
//! postcard is positional: any change to the order or the types below needs a new format number. The working structs
//! convert to and from these records, and so are free to change. See their fields for what each value means.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::num::NonZeroU32;
use core::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

use crate::config::millis;
use crate::{
    Change, Digest, Effect, Entry, ExpiredBatch, HostCommand, Instant, Item, LeaseId, LogIndex,
    MemberId, Output, Request, Term, Ticket, Ttl,
};

/// The record of a member. `L` must encode as [`Lessor`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Member<L> {
    pub(crate) lessor: L,
    pub(crate) now: Instant,
    pub(crate) last_timeout: Instant,
    pub(crate) min_ttl: Ttl,
    pub(crate) extend: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) subscriber_timeout: Duration,
    pub(crate) queue: ApplyQueue,
    pub(crate) chunk_size: u32,
    pub(crate) leadership: Leadership,
    pub(crate) sequence: u64,
    pub(crate) id_salt: u64,
    pub(crate) proposals: Proposals,
    pub(crate) read_index: ReadIndex,
    pub(crate) renewals: Renewals,
    pub(crate) role_changes: Vec<RoleChange>,
    pub(crate) subscriber_hold: SubscriberHold,
    pub(crate) changes: Vec<Change>,
    pub(crate) outbox: Outbox,
    pub(crate) stopped: bool,
}

/// The last grant, revoke or checkpoint of each lease whose items have changed since. Format 6 has it after each
/// `Start`.
pub(crate) type RecordChanges = BTreeMap<LeaseId, LogIndex>;

#[derive(Serialize, Deserialize)]
pub(crate) struct ApplyQueue {
    pub(crate) applied: LogIndex,
    pub(crate) received: LogIndex,
    pub(crate) backlog: VecDeque<Entry>,
    pub(crate) partial: Option<(Term, u64)>,
    pub(crate) undecided: BTreeSet<LeaseId>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Leadership {
    pub(crate) leader: Option<MemberId>,
    pub(crate) leading: Option<(Term, LogIndex)>,
    pub(crate) last_term: Option<Term>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RoleChange {
    pub(crate) deadline: Instant,
    pub(crate) ticket: Ticket,
    pub(crate) promote: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Proposals {
    pub(crate) pending: Vec<Pending>,
    pub(crate) first_deadline: Option<Instant>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Pending {
    pub(crate) sequence: u64,
    pub(crate) deadline: Instant,
    pub(crate) caller: Option<(Ticket, Success)>,
    pub(crate) grants: Option<LeaseId>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Success {
    Granted(LeaseId, Ttl),
    GrantedOnce(LeaseId, Ttl),
    Applied,
    Host,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadIndex {
    pub(crate) reads: Vec<(Caller, Stage, Request)>,
    pub(crate) revokes: Vec<(Stage, ExpiredBatch)>,
    pub(crate) last_sent: u64,
    pub(crate) in_flight: bool,
    pub(crate) first_open: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Caller {
    pub(crate) ticket: Ticket,
    pub(crate) received: Instant,
    pub(crate) deadline: Instant,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Stage {
    Confirmation(u64),
    Apply(LogIndex),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Renewals {
    pub(crate) kept: BTreeSet<LeaseId>,
    pub(crate) waiting: BTreeMap<Ticket, (LeaseId, Option<Instant>)>,
    pub(crate) deadlines: VecDeque<(Instant, Ticket)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum SubscriberHold {
    None,
    Until(Instant),
    TimedOut,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Outbox {
    pub(crate) queue: Vec<Queued>,
    pub(crate) position: usize,
    pub(crate) first_deadline: Option<Instant>,
    pub(crate) batched: VecDeque<Output>,
    pub(crate) committing: Option<LogIndex>,
    pub(crate) durable: LogIndex,
    pub(crate) batch_limit: usize,
    pub(crate) touched: BTreeMap<LeaseId, LogIndex>,
    pub(crate) prune_cursor: Option<LeaseId>,
    pub(crate) detached: LogIndex,
    pub(crate) replaced: LogIndex,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Queued {
    pub(crate) output: Output,
    pub(crate) after: LogIndex,
    pub(crate) deadline: Instant,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Lessor<Rows> {
    pub(crate) retry_interval: Duration,
    pub(crate) checkpoint_interval: Duration,
    pub(crate) revoke_rate: usize,
    pub(crate) chunk_size: usize,
    pub(crate) now: Instant,
    pub(crate) primary: bool,
    pub(crate) hold_expired: bool,
    pub(crate) table: Table<Rows>,
    pub(crate) expiries: Wheel,
    pub(crate) checkpoints: Wheel,
    pub(crate) expired_rate: RateLimit,
    pub(crate) checkpoint_rate: RateLimit,
    pub(crate) digest: Digest,
    pub(crate) moved_from: Vec<LeaseId>,
    pub(crate) effects: VecDeque<Effect>,
    pub(crate) partial: Option<Partial>,
    pub(crate) listed_by_expiry: Instant,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Table<Rows = Vec<Row>> {
    pub(crate) rows: Rows,
    pub(crate) by_id: Option<Order<LeaseId>>,
    pub(crate) by_expiry: Option<Order<(Instant, LeaseId)>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Order<K> {
    pub(crate) keys: Vec<K>,
    pub(crate) rows: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) id: LeaseId,
    pub(crate) ttl: Ttl,
    pub(crate) expiry: Instant,
    pub(crate) cold: Option<Cold>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Cold {
    pub(crate) remaining: Option<Ttl>,
    pub(crate) items: Items,
    pub(crate) renewing: Option<(InFlight, Vec<(Ticket, bool)>)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Items {
    One(Item),
    Few(Vec<Item>),
    Many(Vec<Item>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct InFlight {
    pub(crate) checkpoints: u32,
    pub(crate) resets: u32,
    pub(crate) stale_resets: u32,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Wheel {
    pub(crate) nodes: Vec<Node>,
    pub(crate) front: Front,
    pub(crate) levels: [Level; 6],
    pub(crate) elapsed: u64,
    pub(crate) len: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Node {
    pub(crate) armed: Instant,
    pub(crate) next: u32,
    pub(crate) prev: u32,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Front {
    pub(crate) bucket: Vec<Due>,
    pub(crate) late: BTreeMap<(Instant, u64), u32>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Due {
    pub(crate) at: Instant,
    pub(crate) rank: u64,
    pub(crate) slot: u32,
}

/// Only occupied buckets have a head.
#[derive(Serialize, Deserialize)]
pub(crate) struct Level {
    pub(crate) occupied: u64,
    pub(crate) heads: Vec<(u8, u32)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct RateLimit {
    pub(crate) limit: usize,
    pub(crate) window: Duration,
    pub(crate) log: VecDeque<(Instant, usize)>,
    pub(crate) taken: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Partial {
    Attach(u32, Vec<Item>),
    Detach(u32, Vec<Item>),
    Host(Option<u32>, Box<HostCommand>, usize),
    Claim(u32, Vec<Item>, usize),
    Revoke(LeaseId, Vec<Item>),
}

/// Encodes like a `Vec`, without a copy of millions of rows.
pub(crate) struct Streamed<I>(pub(crate) I);

impl<I: ExactSizeIterator<Item: Serialize> + Clone> Serialize for Streamed<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.clone())
    }
}

/// Converts each element.
pub(crate) fn all<T>(values: impl IntoIterator<Item: Into<T>>) -> Vec<T> {
    values.into_iter().map(Into::into).collect()
}

/// Implements `From` both ways between a struct and a record with the same field names. Fields after `each` are
/// sequences whose elements are converted in turn.
macro_rules! convert {
    ($type:ty, $record:ident { $($field:ident),* $(; each $list:ident)? }) => {
        impl From<&$type> for $crate::recording::state::$record {
            fn from(value: &$type) -> Self {
                Self {
                    $($field: value.$field.clone(),)*
                    $($list: value.$list.iter().map(Into::into).collect(),)?
                }
            }
        }

        impl From<$crate::recording::state::$record> for $type {
            fn from(record: $crate::recording::state::$record) -> Self {
                Self {
                    $($field: record.$field,)*
                    $($list: record.$list.into_iter().map(Into::into).collect(),)?
                }
            }
        }
    };
}
pub(crate) use convert;

#[derive(Serialize, Deserialize)]
#[serde(remote = "crate::Config")]
pub(crate) struct Config {
    min_ttl: Ttl,
    revoke_rate: NonZeroU32,
    #[serde(with = "millis")]
    retry_interval: Duration,
    #[serde(with = "millis")]
    checkpoint_interval: Duration,
    #[serde(with = "millis")]
    extend: Duration,
    #[serde(with = "millis")]
    request_timeout: Duration,
    #[serde(with = "millis")]
    subscriber_patience: Duration,
    queue: NonZeroU32,
    #[serde(rename = "piece")]
    chunk_size: NonZeroU32,
    hash_key: Option<u128>,
    id_salt: Option<u64>,
    #[serde(skip)]
    lock_ttl: Option<Duration>,
}
