//! The faults, with their serde representation in scenario files.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use lessor::MemberId;
use serde::{Deserialize, Deserializer, Serialize};
use strum::{Display, EnumDiscriminants, IntoStaticStr, VariantArray, VariantNames};

use super::Need;
use super::client_fault::{ClientAction, ClientFault};
use super::part::PartName;
use super::settings::{Loss, Unsynced};
use super::span::{Signed, Span};
use super::trigger::TriggerSpec;
use super::variables::is_member;

/// A fault. One with a span ends after that time; without one it lasts until it is
/// healed.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, VariantNames, EnumDiscriminants)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[strum(serialize_all = "kebab-case")]
#[strum_discriminants(
    name(FaultKind),
    doc = "The kinds of faults.",
    derive(PartialOrd, Ord, IntoStaticStr, VariantArray),
    strum(serialize_all = "kebab-case"),
    non_exhaustive
)]
#[non_exhaustive]
pub enum Fault {
    /// The member is elected, if it can reach a majority.
    Elect { member: MemberId },
    /// The member's machine loses power.
    Crash(Crash),
    /// The member's process is killed. Its writes survive, whether synced or not.
    Kill { member: MemberId },
    /// The member's machine restarts.
    Restart { member: MemberId },
    /// The member stops gracefully.
    Stop { member: MemberId },
    /// The member's process is paused.
    Pause {
        member: MemberId,
        #[serde(rename = "for")]
        span: Span,
    },
    /// The member is partitioned from the other members, but not from clients.
    Isolate {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// Some members are partitioned from the others, in both directions.
    Partition {
        /// The members on one side, in ascending order.
        #[serde(deserialize_with = "in_order")]
        side: Vec<MemberId>,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// Messages in one direction are dropped.
    Block {
        /// The sender.
        from: MemberId,
        to: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// Messages in one direction are delayed.
    Delay {
        /// The sender.
        from: MemberId,
        to: MemberId,
        by: Span,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// Messages between members are dropped or duplicated at random.
    Noise {
        /// The probability of loss, in parts per million.
        #[serde(default, skip_serializing_if = "is_default")]
        loss_ppm: u32,
        /// The probability of duplication, in parts per million.
        #[serde(default, skip_serializing_if = "is_default")]
        duplicate_ppm: u32,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The leader is deposed.
    Depose {},
    /// Repairs the links of one member, or of all members.
    Heal { member: Option<MemberId> },
    /// The member's proposals are lost in flight.
    Lose {
        member: MemberId,
        #[serde(rename = "what")]
        loss: Loss,
        count: u32,
    },
    /// The member's next `count` appends and `ReadIndex` responses are duplicated.
    Repeat { member: MemberId, count: u32 },
    /// Each commit on the member's disk takes longer.
    SlowDisk {
        member: MemberId,
        by: Span,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member's disk is full.
    FullDisk {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// `fsync` fails on the member's disk.
    FailSync {
        member: MemberId,
        count: u32,
        /// What happens to the writes that the failed sync covered.
        #[serde(default, skip_serializing_if = "is_default")]
        unsynced: Unsynced,
    },
    /// Bits flip on the disk of a member that is down.
    Rot {
        member: MemberId,
        /// The number of pages in which a bit flips.
        pages: u32,
    },
    /// A member that is down gets an empty disk.
    ReplaceDisk { member: MemberId },
    /// Copies the member's disk, like a backup of a running machine.
    CopyDisk { member: MemberId },
    /// The member's clock steps forward or back.
    Jump { member: MemberId, by: Signed },
    /// The member's clock drifts, in addition to its initial drift.
    Drift {
        member: MemberId,
        /// The drift in parts per million. At -1,000,000 the clock stops.
        ppm: i32,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// A client subscribes to the member's expired batches, and reads none for a while.
    Subscribe {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
        #[serde(default, skip_serializing_if = "is_default")]
        then: Then,
    },
    /// The member's host holds a write transaction open, which blocks commits.
    HoldStore {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member's host fails to delete the keys of ended leases. Needs the store `redb-keys`.
    RefuseDeletion {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member's engine is dropped abruptly. Its machine keeps running, and so does a commit in
    /// flight.
    Abort {
        member: MemberId,
        /// Whether the host aborts through the handle, so that the engine ends itself.
        #[serde(default, skip_serializing_if = "is_default")]
        by_handle: bool,
    },
    /// A member that is down has its disk rolled back to the last copy.
    PutBack { member: MemberId },
    /// All members stop, and restart from the last copy of this member's disk, with a new log that
    /// starts there.
    Restore { member: MemberId },
    /// Opens the member's store a second time.
    OpenAgain { member: MemberId },
    /// Client requests to the member are lost, though it still accepts connections.
    LoseRequests {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member's responses are lost: requests take effect, but clients do not learn that.
    LoseAnswers {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// Several engines create the same store concurrently, on a separate machine.
    CreateAtOnce {
        /// The number of engines.
        engines: u8,
        /// The number of stores, which are created in sequence.
        count: u32,
        /// Whether the machine loses power meanwhile, after which all engines retry.
        #[serde(default, skip_serializing_if = "is_default")]
        power_fails: bool,
    },
    /// The member's engine waits for the CPU after each wake-up, as on an overloaded machine.
    Starve {
        member: MemberId,
        by: Span,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The operator adds the member to the cluster, so it is not an initial member. It starts with
    /// the others, and waits.
    Join { member: MemberId },
    /// The operator removes the member from the cluster and stops it permanently.
    Leave {
        member: MemberId,
        /// Whether the member loses its disk ten seconds earlier, and returns with an empty one. Peers must ignore it.
        #[serde(default, skip_serializing_if = "is_default")]
        loses_disk: bool,
        /// Whether the new disk instead holds a copy from before the store was last opened. Has no
        /// effect unless every peer has had contact with the member since.
        #[serde(default, skip_serializing_if = "is_default")]
        gets_copy: bool,
    },
    /// The member's log fails, as if its storage were corrupt, and its engine exits.
    FailLog { member: MemberId },
    /// A fault of an application's process.
    Client(ClientFault),
    /// The member can accept only this many connections.
    Descriptors {
        member: MemberId,
        limit: usize,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member restarts on a store whose rows another program has changed.
    EditStore {
        member: MemberId,
        edit: Edit,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member's network interface goes down and up repeatedly.
    Flap {
        member: MemberId,
        down: Span,
        up: Span,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member has no room to spool a snapshot.
    FullSpool {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member's commits fail, and take effect later.
    LateCommit {
        member: MemberId,
        /// Whether the store breaks the rule `fence`, and loads without waiting for that commit.
        #[serde(default, skip_serializing_if = "is_default")]
        unfenced: bool,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member's store has lost its lock.
    LoseLock {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member refuses new connections.
    Refuse {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member's connections break at their next write.
    Reset {
        member: MemberId,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// Each connection of the member has this bandwidth.
    Throttle {
        member: MemberId,
        bytes_per_second: NonZeroU32,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// The member's disk writes at this rate.
    ThrottleDisk {
        member: MemberId,
        bytes_per_second: NonZeroU32,
        #[serde(rename = "for")]
        span: Option<Span>,
    },
    /// Requests and faults that an event triggers.
    Trigger(TriggerSpec),
}

/// The part of a member that need not work while a fault lasts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Impaired {
    Process,
    Disk,
    Bandwidth,
    Links,
}

#[expect(clippy::wildcard_enum_match_arm, reason = "each method singles out a few")]
impl FaultKind {
    /// The kind's name in scenario files.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether events announce the fault as it takes effect. Some checkers then stop waiting for a promise. The other faults
    /// act through primitive ones, or excuse only [the part that they impair](Self::impairs).
    pub(crate) fn is_primitive(self) -> bool {
        use FaultKind::{Client, Descriptors, EditStore, Flap, Trigger};
        !matches!(self, Client | Descriptors | EditStore | Flap | Trigger)
            && self.impairs().is_none()
    }

    pub(crate) fn primitives() -> impl Iterator<Item = Self> {
        Self::VARIANTS.iter().copied().filter(|kind| kind.is_primitive())
    }

    /// The part that a fault impairs, unless it is primitive.
    pub(crate) fn impairs(self) -> Option<Impaired> {
        match self {
            Self::LateCommit | Self::LoseLock | Self::Refuse => Some(Impaired::Process),
            Self::FullSpool | Self::ThrottleDisk => Some(Impaired::Disk),
            Self::Throttle => Some(Impaired::Bandwidth),
            Self::Reset => Some(Impaired::Links),
            _ => None,
        }
    }

    pub(crate) fn needs(self) -> &'static [Need] {
        use FaultKind::{
            Drift, FullDisk, Join, Leave, OpenAgain, PutBack, ReplaceDisk, Restore, Rot,
        };
        match self {
            Self::RefuseDeletion => &[Need::HostKeys, Need::ManySeeds],
            Self::Subscribe => &[Need::Handle, Need::ManySeeds],
            Drift | FullDisk | Join | Leave | OpenAgain | PutBack | ReplaceDisk | Restore | Rot => {
                &[Need::ManySeeds]
            }
            Self::Descriptors | Self::Reset | Self::Throttle => &[Need::Streams, Need::ManySeeds],
            Self::Refuse => &[Need::Streams, Need::Chance],
            Self::FullSpool => &[Need::Chance],
            Self::EditStore | Self::ThrottleDisk => &[Need::ManySeeds],
            Self::LateCommit | Self::LoseLock => {
                &[Need::BuiltInHost, Need::Datagrams, Need::ManySeeds]
            }
            _ => &[],
        }
    }
}

impl Fault {
    /// The fault's kind.
    #[must_use]
    pub fn kind(&self) -> FaultKind {
        self.into()
    }

    /// Whether the fault can be injected on this log. Only the modelled log can be scripted, only a
    /// Raft cluster changes its membership, and a log that shares the leases' disk rules out
    /// exchanging the leases alone.
    #[must_use]
    pub fn is_possible_on(&self, log: &PartName) -> bool {
        let scripts_the_log = matches!(
            self,
            Self::Elect { .. }
                | Self::Depose {}
                | Self::Lose { .. }
                | Self::Repeat { .. }
                | Self::Restore { .. }
                | Self::FailLog { .. }
        );
        let exchanges_a_disk =
            matches!(self, Self::PutBack { .. } | Self::ReplaceDisk { .. } | Self::Rot { .. });
        let copies_a_disk = matches!(self, Self::CopyDisk { .. });
        let changes_the_group = matches!(self, Self::Join { .. } | Self::Leave { .. });
        !(scripts_the_log && *log != PartName::MODELLED
            || changes_the_group && *log != PartName::RAFT
            || copies_a_disk && *log == PartName::LOCAL
            || exchanges_a_disk && log.is_beside_the_leases())
    }

    /// The number of occurrences.
    #[must_use]
    pub fn times(&self) -> u64 {
        self.clone().count_mut().map_or(1, |count| u64::from(*count))
    }

    /// The fault's duration, if it has one.
    #[must_use]
    pub fn span(&self) -> Option<Span> {
        self.clone().span_mut().and_then(|span| *span)
    }

    /// Whether the fault ends or freezes its member's process.
    pub(crate) fn takes_member_down(&self) -> bool {
        use FaultKind::{Abort, Crash, Kill, Pause, Stop};
        matches!(self.kind(), Crash | Kill | Stop | Abort | Pause)
    }

    /// The members that the fault names.
    #[must_use]
    pub fn members(&self) -> Vec<MemberId> {
        self.clone().members_mut().into_iter().map(|member| *member).collect()
    }

    /// Whether the fault is of this kind and names this member.
    #[must_use]
    pub fn is(&self, kind: FaultKind, member: MemberId) -> bool {
        self.kind() == kind && self.members().contains(&member)
    }

    /// Mutable references to the members that the fault names.
    pub fn members_mut(&mut self) -> Vec<&mut MemberId> {
        match self {
            Self::Elect { member }
            | Self::Crash(Crash { member, .. })
            | Self::Kill { member }
            | Self::Restart { member }
            | Self::Stop { member }
            | Self::ReplaceDisk { member }
            | Self::CopyDisk { member }
            | Self::PutBack { member }
            | Self::Restore { member }
            | Self::Abort { member, .. }
            | Self::OpenAgain { member }
            | Self::Join { member }
            | Self::Leave { member, .. }
            | Self::FailLog { member }
            | Self::Subscribe { member, .. }
            | Self::HoldStore { member, .. }
            | Self::RefuseDeletion { member, .. }
            | Self::Isolate { member, .. }
            | Self::Pause { member, .. }
            | Self::Starve { member, .. }
            | Self::SlowDisk { member, .. }
            | Self::FullDisk { member, .. }
            | Self::FailSync { member, .. }
            | Self::Rot { member, .. }
            | Self::Jump { member, .. }
            | Self::Drift { member, .. }
            | Self::Repeat { member, .. }
            | Self::Lose { member, .. }
            | Self::LoseRequests { member, .. }
            | Self::LoseAnswers { member, .. }
            | Self::Descriptors { member, .. }
            | Self::EditStore { member, .. }
            | Self::Flap { member, .. }
            | Self::FullSpool { member, .. }
            | Self::LateCommit { member, .. }
            | Self::LoseLock { member, .. }
            | Self::Refuse { member, .. }
            | Self::Reset { member, .. }
            | Self::Throttle { member, .. }
            | Self::ThrottleDisk { member, .. }
            | Self::Trigger(TriggerSpec { member, .. }) => vec![member],
            Self::Partition { side, .. } => side.iter_mut().collect(),
            Self::Block { from, to, .. } | Self::Delay { from, to, .. } => vec![from, to],
            Self::Heal { member } => member.iter_mut().collect(),
            Self::Noise { .. } | Self::Depose {} | Self::CreateAtOnce { .. } | Self::Client(_) => {
                Vec::new()
            }
        }
    }

    /// As [`members_mut`](Self::members_mut), with the members in the fault's parameters.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have no such parameters")]
    pub(crate) fn all_members_mut(&mut self) -> Vec<&mut MemberId> {
        match self {
            Self::Trigger(TriggerSpec { member, faults, .. }) => [member]
                .into_iter()
                .chain(faults.iter_mut().flat_map(Self::all_members_mut))
                .collect(),
            Self::Client(fault) => fault.from.iter_mut().collect(),
            other => other.members_mut(),
        }
    }

    /// The fault's duration, if its kind can have one.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few kinds matter here")]
    pub fn span_mut(&mut self) -> Option<&mut Option<Span>> {
        match self {
            Self::Starve { span, .. }
            | Self::Isolate { span, .. }
            | Self::Partition { span, .. }
            | Self::Block { span, .. }
            | Self::Delay { span, .. }
            | Self::Noise { span, .. }
            | Self::SlowDisk { span, .. }
            | Self::FullDisk { span, .. }
            | Self::Subscribe { span, .. }
            | Self::HoldStore { span, .. }
            | Self::RefuseDeletion { span, .. }
            | Self::Drift { span, .. }
            | Self::LoseRequests { span, .. }
            | Self::LoseAnswers { span, .. }
            | Self::Descriptors { span, .. }
            | Self::EditStore { span, .. }
            | Self::Flap { span, .. }
            | Self::FullSpool { span, .. }
            | Self::LateCommit { span, .. }
            | Self::LoseLock { span, .. }
            | Self::Refuse { span, .. }
            | Self::Reset { span, .. }
            | Self::Throttle { span, .. }
            | Self::ThrottleDisk { span, .. }
            | Self::Trigger(TriggerSpec { span, .. }) => Some(span),
            _ => None,
        }
    }

    /// The number of occurrences, if its kind has one.
    pub fn count_mut(&mut self) -> Option<&mut u32> {
        if let Self::Lose { count, .. }
        | Self::Repeat { count, .. }
        | Self::FailSync { count, .. }
        | Self::CreateAtOnce { count, .. } = self
        {
            return Some(count);
        }
        None
    }

    /// Why the fault is invalid in a cluster of this size, if it is.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "of most its members are all there is to check"
    )]
    pub(crate) fn mistake(&self, members: u8) -> Option<String> {
        let mut named = self.members().into_iter();
        if let Some(member) = named.find(|member| !is_member(*member, members)) {
            return Some(unknown_member(member, members));
        }
        if let Some(0) = self.clone().count_mut() {
            return Some("count is 0, but must be at least 1".to_owned());
        }
        match self {
            Self::Partition { side, .. }
                if side.is_empty() || side.len() >= usize::from(members) =>
            {
                Some(format!("`side` must name some members, but not all; `members` is {members}"))
            }
            Self::Block { from, to, .. } | Self::Delay { from, to, .. } if from == to => {
                Some("a link has two ends, so `from` and `to` must differ".to_owned())
            }
            Self::Noise { loss_ppm, duplicate_ppm, .. } => {
                share("loss_ppm", *loss_ppm).or_else(|| share("duplicate_ppm", *duplicate_ppm))
            }
            Self::CreateAtOnce { engines: 0 | 1, .. } => {
                Some("`engines` must be at least 2, because they race each other".to_owned())
            }
            Self::Leave { loses_disk: false, gets_copy: true, .. } => {
                Some("`gets_copy` needs `loses_disk = true`".to_owned())
            }
            Self::Rot { pages: 0, .. } => Some("pages is 0, but must be at least 1".to_owned()),
            Self::Drift { ppm, .. } => rate("ppm", *ppm),
            Self::Crash(crash) => crash.mistake(),
            Self::Descriptors { limit, .. } => {
                // Each peer has three connections, and may be replacing them.
                let least = 8 * usize::from(members);
                (*limit < least)
                    .then(|| format!("`limit` is {limit}, but the members need {least}; raise it"))
            }
            Self::Client(ClientFault { on: None, call: Some(_), .. }) => {
                Some("`call` narrows a window; add `on`, or remove it".to_owned())
            }
            Self::Client(ClientFault { from: Some(from), action, .. }) => match action {
                ClientAction::CutOff if is_member(*from, members) => None,
                ClientAction::CutOff => Some(unknown_member(from, members)),
                _ => Some("only `cut-off` takes `from`; remove it".to_owned()),
            },
            Self::Trigger(spec) if spec.faults.iter().any(|it| it.kind() == FaultKind::Trigger) => {
                Some("a trigger cannot start another; make that one a step".to_owned())
            }
            _ => None,
        }
    }
}

/// The error message for a member number that is out of range.
pub(crate) fn unknown_member(member: impl std::fmt::Display, members: u8) -> String {
    match members {
        1 => format!("there is no member {member}; the scenario has only member 1"),
        members => format!("there is no member {member}; the scenario has members 1 to {members}"),
    }
}

/// An error message if a probability in parts per million is out of range.
pub(super) fn share(name: &str, ppm: u32) -> Option<String> {
    (ppm > MILLION).then(|| format!("`{name}` is {ppm}, but must be 0 to {MILLION}"))
}

/// An error message if a drift is out of range. A clock may stop, or run up to twice as fast.
pub(super) fn rate(name: &str, ppm: i32) -> Option<String> {
    let too_far = ppm.unsigned_abs() > MILLION;
    too_far.then(|| format!("`{name}` is {ppm}, but must be -{MILLION} to {MILLION}"))
}

/// A power cut.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Crash {
    pub member: MemberId,
    #[serde(default, skip_serializing_if = "is_default")]
    pub when: CrashWhen,
    /// For a crash during a commit, the disk operation at which it happens, counted from 1.
    #[serde(default = "first", skip_serializing_if = "is_first")]
    pub disk_operation: u64,
    /// What happens to unsynced writes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unsynced: Unsynced,
}

impl Crash {
    /// Why the parameters are invalid, if they are.
    fn mistake(&self) -> Option<String> {
        match (self.when, self.disk_operation) {
            (CrashWhen::DuringCommit, 0) => Some("disk_operation counts from 1".to_owned()),
            (CrashWhen::DuringCommit, _) | (_, 1) => None,
            _ => Some("disk_operation needs when = \"during-commit\"".to_owned()),
        }
    }
}

/// When a power cut happens.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CrashWhen {
    /// At the time of the step.
    #[default]
    Now,
    /// Just before the member passes its next proposal to the log.
    BeforePropose,
    /// Just before the next commit.
    BeforeCommit,
    /// During the next commit.
    DuringCommit,
    /// After the next commit is durable, but before it is acknowledged.
    AfterCommit,
}

/// An edit that makes a store invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, VariantArray, Display)]
#[strum(serialize_all = "kebab-case")]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
#[expect(missing_docs, reason = "the names say it all")]
pub enum Edit {
    NewerFormat,
    ZeroFormat,
    MissingIndex,
    MissingMeta,
    MissingTable,
    ZeroId,
    ZeroTtl,
    LongCheckpoint,
    ExtraLease,
    OrphanItem,
}

/// What a stalled subscriber does when the fault ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Then {
    /// The subscriber resumes reading.
    #[default]
    Read,
    /// The subscriber is dropped.
    Leave,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn first() -> u64 {
    1
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
fn is_first(operation: &u64) -> bool {
    *operation == first()
}

/// Sorts and deduplicates members.
fn in_order<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<MemberId>, D::Error> {
    Ok(BTreeSet::deserialize(deserializer)?.into_iter().collect())
}

const MILLION: u32 = 1_000_000;
