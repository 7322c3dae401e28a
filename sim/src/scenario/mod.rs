//! A scenario: the one input of the simulator. Strict TOML, in which every mistake is met with one
//! sentence that names the file, the line, and what is allowed.
//!
//! `file` is what serde reads, `check` and `expect` make a scenario of it, `write` makes a file
//! of one. A fault has its form, its checks and its kind in `fault`.

use std::path::Path;
use std::time::Duration;

use lessor::{Error, Item, LeaseId, MemberId, RequestError, Response, Ttl};
use serde::Deserialize;

mod check;
pub(crate) mod client_fault;
mod error;
mod expect;
mod fault;
mod file;
mod injection;
mod part;
pub(crate) mod recipe;
mod script;
mod settings;
mod span;
mod step;
#[cfg(test)]
mod tests;
pub(crate) mod trigger;
mod write;

pub use self::check::DELAYS;
pub(crate) use self::check::MOST_MEMBERS;
pub use self::error::ScenarioError;
pub(crate) use self::fault::unknown_member;
pub use self::fault::{Crash, CrashWhen, Fault, FaultKind, Then};
pub(crate) use self::injection::Injection;
pub use self::part::PartName;
pub(crate) use self::script::{Instruction, Script, ScriptStep};
pub use self::settings::{
    Clocks, Configs, Delays, Disks, Ending, Loss, MemberClock, NetworkSettings, Unsynced, Upkeep,
};
pub use self::span::{Signed, Span};
pub use crate::compat::scenario::{Action, Scenario, Step};

/// The kinds of answers that a step can ask for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AnswerKind {
    /// Success.
    Ok,
    /// No such lease, or no lease that holds the item.
    NotFound,
    /// The id is in use.
    Exists,
    /// The ttl is too large.
    TooLarge,
    /// Refused: an item without a key.
    EmptyItem,
    /// Refused: another lease holds an item.
    ItemHeld,
    /// The member does not lead.
    NotPrimary,
    /// Outcome unknown, or no member up.
    Unknown,
    /// No answer until the end.
    None,
}

/// Many lessees with a lease each.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Herd {
    /// What they are called, and how their items begin.
    pub name: String,
    pub leases: u32,
    /// The id of the first lease; the others follow.
    pub first_lease: LeaseId,
    pub ttl: Ttl,
    /// When the first one starts.
    pub start: Duration,
    /// Over which time the others do.
    pub over: Duration,
    /// How often each renews, if it does.
    pub renew_every: Option<Duration>,
    /// When all of them vanish, if they do.
    pub until: Option<Duration>,
    /// How many items each attaches.
    pub items: u32,
    /// After how long without an answer one gives up and asks another member; by default
    /// [`Herd::patience`].
    pub patience: Option<Duration>,
    /// Whether each keeps its lease alive by a guard, the product's own, in place of renews.
    pub keep_alive: bool,
    /// The rate of the guards' clocks, less one, in millionths; by default that of lessees.
    pub drift_ppm: Option<i32>,
}

/// Something that must be seen. Equality does not look at the line.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, Debug)]
pub struct Expect {
    /// The line of the file, for messages.
    pub line: usize,
    pub what: Expectation,
}

/// What can be expected.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Expectation {
    /// Something of a moment.
    At {
        at: Duration,
        /// On which member's store; by default on the leader's.
        member: Option<MemberId>,
        what: AtMoment,
    },
    /// How many leases expire for the first time in each window of a stretch of time.
    Expired {
        from: Duration,
        /// The end, which is not part of it.
        to: Duration,
        /// The length of a window.
        every: Duration,
        /// At least so many.
        at_least: Option<u32>,
        /// At most so many.
        at_most: Option<u32>,
    },
}

/// What can be expected of a moment.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AtMoment {
    /// A lease is there, or is not.
    Present(LeaseId, bool),
    /// A lease has this much left, by the primary's own word.
    Remaining {
        lease: LeaseId,
        /// At least.
        at_least: Option<Duration>,
        /// At most.
        at_most: Option<Duration>,
    },
    /// A lease holds exactly these items.
    Items(LeaseId, Vec<Item>),
    /// An item is held by this lease, or by none.
    Holder(Item, Option<LeaseId>),
    /// This member is primary, or none is.
    Primary(Option<MemberId>),
    /// There are so many leases.
    Leases(usize),
}

impl Expectation {
    /// The lease that it is about.
    pub(crate) fn lease(&self) -> Option<LeaseId> {
        let Self::At { what, .. } = self else { return None };
        match what {
            AtMoment::Present(id, _) | AtMoment::Items(id, _) => Some(*id),
            AtMoment::Remaining { lease, .. } => Some(*lease),
            AtMoment::Holder(_, holder) => *holder,
            AtMoment::Primary(_) | AtMoment::Leases(_) => None,
        }
    }
}

/// A span of time as a scenario writes it, such as `1.5s`: a number and `ms`, `s`, `m`, `h` or `d`.
#[must_use]
pub fn span(text: &str) -> Option<Duration> {
    span::parse(text)
}

/// How many bytes a file may have: that is some 300,000 steps.
pub const MOST_BYTES: u64 = 32 << 20;

/// All of a file, if it is one.
fn read(path: &Path) -> Result<Vec<u8>, ScenarioError> {
    let failed = |error| ScenarioError::Io { path: path.to_path_buf(), error };
    let meta = std::fs::metadata(path).map_err(failed)?;
    // A pipe or a device may never end, and never begin.
    if !meta.is_file() {
        return Err(ScenarioError::NoFile { path: path.to_path_buf() });
    }
    if meta.len() > MOST_BYTES {
        return Err(ScenarioError::TooLarge { path: path.to_path_buf(), bytes: meta.len() });
    }
    std::fs::read(path).map_err(failed)
}

impl PartialEq for Expect {
    fn eq(&self, other: &Self) -> bool {
        self.what == other.what
    }
}

impl Eq for Expect {}

impl Herd {
    /// The id of its last lease.
    #[must_use]
    pub fn last_lease(&self) -> LeaseId {
        let id = self.first_lease.get() + i64::from(self.leases) - 1;
        LeaseId::new(id).expect("a herd's ids were checked")
    }

    /// Whether a lease is one of them.
    #[must_use]
    pub fn has(&self, lease: LeaseId) -> bool {
        (self.first_lease..=self.last_lease()).contains(&lease)
    }

    /// How long each waits for an answer: by default a third of its ttl, so that two other members can be
    /// asked before the lease ends, but 1 s at least, which the log may take, and at most 5 s.
    #[must_use]
    pub fn patience(&self) -> Duration {
        let third = self.ttl.as_duration() / 3;
        self.patience.unwrap_or(third.clamp(Duration::from_secs(1), Duration::from_secs(5)))
    }
}

impl AnswerKind {
    /// The kind of an answer.
    #[must_use]
    pub fn of(answer: &Result<Response, RequestError>) -> Self {
        match answer {
            Ok(
                Response::Lookup(None)
                | Response::TimeToLive(None)
                | Response::Items(None)
                | Response::LeaseOf(None),
            ) => Self::NotFound,
            Ok(_) => Self::Ok,
            Err(RequestError::Refused(Error::LeaseNotFound)) => Self::NotFound,
            Err(RequestError::Refused(Error::LeaseExists)) => Self::Exists,
            Err(RequestError::Refused(Error::TtlTooLarge)) => Self::TooLarge,
            Err(RequestError::Refused(Error::EmptyItem)) => Self::EmptyItem,
            Err(RequestError::Refused(Error::ItemHeld(_))) => Self::ItemHeld,
            Err(RequestError::Refused(Error::NotPrimary) | RequestError::NotPrimary { .. }) => {
                Self::NotPrimary
            }
            Err(RequestError::Unknown | RequestError::Stopped) => Self::Unknown,
        }
    }

    /// As it is written in a scenario.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::NotFound => "not-found",
            Self::Exists => "exists",
            Self::TooLarge => "too-large",
            Self::EmptyItem => "empty-item",
            Self::ItemHeld => "item-held",
            Self::NotPrimary => "not-primary",
            Self::Unknown => "unknown",
            Self::None => "none",
        }
    }
}

/// The version of the format that this simulator writes. It reads all earlier ones too.
pub const SCHEMA: u64 = 2;
