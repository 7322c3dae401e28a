//! A lease engine: time-limited leases over arbitrary keys, with the semantics of etcd's `lease`
//! package.
//!
//! A *lease* is a promise with a time limit. Its holder, the *lessee*, renews it. If it is not renewed for a whole
//! *TTL*, the lease ends, and every *item* attached to it is deleted. That is enough for service registries, leader
//! elections, locks, sessions and presence.
//!
//! With the features `redb` and `tokio`, this program stores a lease in a file, attaches a key to it, and keeps it alive:
//!
//! ```
//! # #[cfg(not(all(feature = "redb", feature = "tokio")))]
//! # fn main() {}
//! # #[cfg(all(feature = "redb", feature = "tokio"))]
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let path = directory.path().join("leases.redb");
//! use std::time::Duration;
//!
//! let leases = lessor::open(path, lessor::Config::default()).await?;
//! let id = leases.grant(None, Duration::from_secs(10)).await?.id;
//! leases.attach(id, ["service/web"]).await?;
//! let alive = leases.keep_alive(id).await?; // renews until it is dropped
//! assert_eq!(leases.lease_of("service/web").await?, Some(id));
//! drop(alive);
//! leases.stop().await?;
//! # Ok(()) }
//! ```
//!
//! If you know etcd's package, its `Lessor` interface is `driver::Handle` here. You can search these docs for etcd's
//! names, and `docs/use/etcd-lease.md` in the repository has a program that uses them all.
//!
//! # Which type to use
//!
//! | You want | Use | Cost | Guide in `docs/use` |
//! |---|---|---|---|
//! | Leases and locks, and have no store to put them in | `open`, or `lessor_raft::open` for a cluster | Our files and our log | `embedding.md` |
//! | Expiring keys in your replicated store | `epoch::EpochLessor` | No sessions, locks or watches | `replicated-store.md` |
//! | Leases in your service of one process | [`Standalone`] | No sessions or watches, and you commit its changes with your own | `bare-core.md` |
//! | Our sessions, locks and watches on your log | `driver::Bridge`; without tokio, `Replica` | Your entries change format, and your log must keep a contract | `own-log.md`, `own-host.md` |
//!
//! # Testing your code
//!
//! The crate `lessor-test` runs a service of one process under kills and power cuts, in an ordinary `cargo test`
//! (`docs/use/property-tests.md`). The crate `lessor-sim` runs a cluster and its clients in virtual time, and replays each
//! failure from a seed (`docs/simulate/applications.md`).
//!
//! # Layers
//!
//! ```text
//!               commands, time        commands     inputs        inputs       calls
//!   any host ────────────────▶ Lessor ◀──── Member ◀──── Replica ◀──── Driver ◀──── Handle
//!            ◀──────────────── (core) ────▶        ────▶ (sans-IO) ──▶ (async)
//!                  effects       ▲    effects      outputs                │
//!                                │                Runtime, Backend, Log ◀─┘
//!   your one process ───────▶ Standalone
//!   your replicated store ──▶ EpochLessor
//! ```
//!
//! - [`Lessor`] is the state machine: `no_std` with `alloc`, no clock, I/O, thread, lock or random
//!   number. Calls carry the time in, and every consequence goes out as an [`Effect`].
//! - [`Standalone`] carries out those effects for a host in one process, and gives it rows to store.
//! - `epoch::EpochLessor` (feature `epoch`) replicates the core inside a store that has its own log and apply loop.
//! - [`Member`] adds what a *replicated* host needs, still without I/O: proposals and their responses, promotion after
//!   a barrier, confirmed reads, revokes of expired leases.
//! - `Replica` (feature `std`) is a member for an event loop of your own: it checks the store and the log, and has one
//!   timer.
//! - `driver` (feature `tokio`) does the I/O for a member: a `Driver` runs it over a `Runtime`, a `Backend` and a
//!   `Log`, and a `Handle` sends it requests.
//! - `concurrency` (feature `tokio`) builds sessions, locks and elections on a `Handle`.
//! - `backend` (feature `std`) stores leases. `open` (features `redb` and `tokio`) sets up a member, a driver and a
//!   store in one call.
//! - [`testing`] has a lessor with a manual clock, and a suite for logs.
//!
//! # The contract of the core
//!
//! 1. **Time is an argument.** Each call takes `now`, an instant on the host's clock. That clock must never go back; a
//!    `now` before the last one is taken as the last one.
//! 2. **Drain after each call.** Take [`poll_effect`](Lessor::poll_effect) until it is `None`, in order.
//! 3. **One drain, one transaction.** Its [`Write`](Effect::Write)s, [`RangeDelete`](Effect::RangeDelete)s and
//!    [`Host`](Effect::Host) commands are made durable together, in their order, with the [`digest`](Lessor::digest), and with the applied index if there is a
//!    log. A host that replays its log from a [`snapshot`](Lessor::snapshot) need not store the writes.
//! 4. **Respond after the commit.** [`Renewed`](Effect::Renewed) and the results of [`apply`](Lessor::apply) are sent
//!    only when that transaction is durable. [`try_renew`](Lessor::try_renew) returns most responses without an effect.
//! 5. **Expired is a request.** For each lease of an [`Expired`](Effect::Expired) batch, apply a [`Command::Revoke`].
//!    Until then the lease and its items exist, and a lease that is not revoked is emitted again.
//!    [`Checkpoint`](Effect::Checkpoint) is a request of the same kind. A replicated host proposes both, and applies
//!    them only if they commit in the term that proposed them, in order and at most once.
//! 6. **Wake the lessor.** Call [`handle_timeout`](Lessor::handle_timeout) when the clock reaches
//!    [`poll_timeout`](Lessor::poll_timeout). An early call does nothing, and a late call only delays what is due.
//! 7. **Only the primary tracks expiry.** [`promote`](Lessor::promote) one member, once it has applied every entry of
//!    earlier terms, and once in a term. [`demote`](Lessor::demote) it as soon as its leadership is in doubt, and between
//!    two terms. Rules 5 and 7 hold only if at most one member leads a term (`one-leader`), and if a member that has
//!    restarted or stepped down leads only a later term (`new-term`). openraft 0.9, for one, resumes its term.
//! 8. **After a restart** pass the stored state to [`recover`](Lessor::recover), and promote by rule 7. Every lease then
//!    starts with the time that it had left at its last checkpoint, or else its full TTL, because deadlines are not stored.
//! 9. **Replicas apply the same commands in the same order.** They then have the same
//!    [`digest`](Lessor::digest). A renew is no command, but it is a linearizable read: **answer it only after a quorum
//!    has confirmed this member's leadership**, or a deposed primary keeps a second holder alive. A ReadIndex round
//!    that a follower forwards confirms nothing about that follower.
//!
//! [`Standalone`] leaves its host only the commit and the timer. [`Member`] keeps rules 3 to 5 and 7 to 9 for its host.
//! `epoch::EpochLessor` keeps them without terms, on any log
//! whose members apply the same entries in the same order.
//!
//! # Features
//!
//! No feature is enabled by default. The core alone needs `alloc`, a hash table and a hasher.
//!
//! - `std`: `Start::now`, `Replica`, the trait `Backend`, a store in memory, and the suite for stores.
//! - `serde`: `Serialize` and `Deserialize` for every type that appears in a trace or is sent over the network.
//! - `epoch`: `EpochLessor`, the protocol for a replicated store that has its own log. It needs no `std`.
//! - `recording`: a member's inputs and outputs, as bytes; with `tokio`, a flight recorder that writes them to files.
//! - `redb`: a backend on the embedded store redb.
//! - `tokio`: the driver, its handle, and the runtime on tokio.
//! - `metrics`: the driver counts and measures through the facade [`metrics`](https://docs.rs/metrics).
//!   The program must install a recorder before it opens an engine; without one nothing is recorded.

#![cfg_attr(not(feature = "std"), no_std)]
#![forbid(unsafe_code)]

extern crate alloc;

#[cfg(feature = "std")]
pub mod backend;
#[cfg(feature = "tokio")]
pub mod concurrency;
mod config;
mod contract;
#[cfg(feature = "tokio")]
pub mod driver;
#[cfg(any(feature = "redb", feature = "tokio"))]
mod entropy;
#[cfg(feature = "epoch")]
pub mod epoch;
mod error;
mod knobs;
mod lessor;
#[cfg(feature = "tokio")]
mod limits;
mod member;
#[cfg(any(feature = "redb", all(feature = "recording", feature = "tokio")))]
mod private_file;
#[cfg(feature = "recording")]
pub mod recording;
#[cfg(feature = "std")]
mod replica;
mod rows;
mod standalone;
#[cfg(test)]
mod test_util;
pub mod testing;
mod types;

pub use self::config::{Config, ConfigError};
pub use self::contract::{ContractViolation, LogContract};
#[cfg(all(feature = "redb", feature = "tokio"))]
pub use self::driver::{open, open_observed, open_store};
pub use self::error::{Error, SnapshotError};
pub use self::lessor::Lessor;
pub use self::member::{LogEvent, Member, MemberInput, Observer, Output};
#[cfg(feature = "std")]
pub use self::replica::{Replica, ReplicaError};
pub use self::rows::{Changes, Ended, OpenError};
pub use self::standalone::{Standalone, Start};
pub use self::types::command::{Checkpoint, Command, HostCommand, Input};
pub use self::types::digest::Digest;
pub use self::types::effect::{Effect, ExpiredBatch, RangeDelete, Write};
pub use self::types::lease::{Item, Lease, LeaseId, LeaseRecord, Snapshot, Ttl};
pub use self::types::listing::LeaseOrder;
pub use self::types::log::{
    Confirmation, Entry, LogIndex, MemberId, Proposal, Role, StateAt, Term,
};
pub use self::types::parse_error::ParseError;
pub use self::types::request::{Granted, LeaseStatus, Request, RequestError, Response, TimeToLive};
pub use self::types::request_id::RequestId;
pub use self::types::ticket::Ticket;
pub use self::types::time::Instant;
pub use self::types::transaction::{Change, Transaction};

/// The version of redb whose types appear in this crate's API. Use it instead of a dependency of your own.
#[cfg(feature = "redb")]
pub use redb;

/// What the project's other crates and tests need of this crate. The hidden methods and fields of public types serve the same
/// users. None of it is a stable API.
#[doc(hidden)]
pub mod internal {
    #[cfg(feature = "std")]
    pub use crate::testing::power_cuts::PowerSupply;
    pub use crate::types::first_index::{MAX_CLOCK_SKEW_MICROS, index_after_recovery};

    pub mod knobs {
        pub use crate::knobs::*;
    }

    #[cfg(feature = "tokio")]
    pub mod proxy {
        pub use crate::driver::proxy::*;
    }

    /// The hooks through which `lessor-sim` replaces tokio below a handle.
    #[cfg(feature = "tokio")]
    pub mod simulation {
        pub use crate::driver::platform::{ExecutorPlatform, Milestone, Task};
        pub use crate::driver::watchers::QUEUES;
    }
}
