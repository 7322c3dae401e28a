//! Fault and state coverage: which faults hit a member in which role and activity, and which inputs
//! arrived in which state. A campaign uses both to tell whether a run reached anything new.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use lessor::{Member, MemberInput, Request};

use crate::judge::{Doing, Role, Situation};
use crate::scenario::FaultKind;

/// The fault and state coverage of one or more runs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reach {
    /// How often each fault hit a member in each situation.
    pub struck: BTreeMap<Cell, u64>,
    /// The combinations of input and member state, as opaque numbers.
    pub states: BTreeSet<u32>,
}

/// A fault kind, and the situation of the member that it hit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Cell(pub FaultKind, pub Situation);

impl Cell {
    /// All reachable cells.
    pub fn all() -> impl Iterator<Item = Self> {
        let cells = |kind| Situation::all().map(move |situation| Self(kind, situation));
        FaultKind::primitives().flat_map(cells).filter(|cell| cell.why_not().is_none())
    }

    /// Why the cell is unreachable, if it is.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "few kinds matter here")]
    pub fn why_not(self) -> Option<&'static str> {
        let Self(kind, situation) = self;
        let is_down = situation == Situation::Down;
        match kind {
            FaultKind::Noise | FaultKind::Heal | FaultKind::CreateAtOnce => {
                Some("it targets no single member")
            }
            FaultKind::Restart | FaultKind::PutBack | FaultKind::ReplaceDisk | FaultKind::Rot
                if !is_down =>
            {
                Some("only for a member that is down")
            }
            FaultKind::Crash | FaultKind::Kill if is_down => Some("there is no process"),
            FaultKind::Stop
            | FaultKind::Pause
            | FaultKind::Abort
            | FaultKind::OpenAgain
            | FaultKind::Subscribe
            | FaultKind::HoldStore
            | FaultKind::Jump
            | FaultKind::FailLog
                if matches!(situation, Situation::Down | Situation::Opening) =>
            {
                Some("no engine runs yet")
            }
            FaultKind::Abort | FaultKind::FailLog
                if matches!(situation, Situation::Running(_, Doing::Paused)) =>
            {
                Some("its process is paused")
            }
            FaultKind::Join
                if matches!(situation, Situation::Running(Role::Primary | Role::Leader, _)) =>
            {
                Some("only a voter can lead")
            }
            FaultKind::Depose
                if !matches!(situation, Situation::Running(Role::Primary | Role::Leader, _)) =>
            {
                Some("only for a leader")
            }
            _ => None,
        }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.0.name(), self.1)
    }
}

impl Reach {
    /// Records a fault that hits members in these situations.
    pub(super) fn record_fault(&mut self, kind: FaultKind, members: &[Situation]) {
        for situation in members {
            *self.struck.entry(Cell(kind, *situation)).or_default() += 1;
        }
    }

    /// Records an input that a member has handled. `more` has flags about the member's environment.
    pub(super) fn record_input(&mut self, input: u32, member: &Member, more: [bool; 5]) {
        let lessor = member.lessor();
        let own = [
            member.is_primary(),
            lessor.is_applying(),
            !lessor.is_empty(),
            lessor.len() > 1,
            lessor.poll_timeout().is_some(),
        ];
        let state = own.into_iter().chain(more).fold(input, |state, is| state << 1 | u32::from(is));
        self.states.insert(state);
    }
}

/// A number for each kind of input.
pub(super) fn number_of(input: &MemberInput) -> u32 {
    match input {
        MemberInput::Committed(_) => 0,
        MemberInput::Installed(_) => 1,
        MemberInput::Role(lessor::Role::Leader { .. }) => 2,
        MemberInput::Role(lessor::Role::Follower { .. }) => 3,
        MemberInput::Confirmed { committed, .. } => 4 + u32::from(committed.is_some()),
        MemberInput::Persisted(_) => 6,
        MemberInput::Timeout => 7,
        MemberInput::GoOn => 8,
        MemberInput::Forget(_) => 9,
        MemberInput::HoldExpired(hold) => 10 + u32::from(*hold),
        MemberInput::Stop => 12,
        MemberInput::Request { request, .. } => {
            13 + match request {
                Request::Grant { .. } | Request::GrantOnce { .. } => 0,
                Request::Revoke { .. } => 1,
                Request::Renew { .. } => 2,
                Request::Attach { .. }
                | Request::Detach { .. }
                | Request::Claim { .. }
                | Request::Host(_) => 3,
                Request::Lookup { .. }
                | Request::TimeToLive { .. }
                | Request::Items { .. }
                | Request::Leases { .. }
                | Request::LeaseOf { .. } => 4,
                Request::Promote => 5,
                Request::Demote => 6,
            }
        }
    }
}
