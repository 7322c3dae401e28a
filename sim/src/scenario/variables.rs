//! What a scenario leaves open until it runs: members that it names by role, and times that the seed draws.
//!
//! Faults and expectations are released types that hold a [`MemberId`]. So such a member is a *placeholder* there: a
//! number that no member has, and that indexes the selectors of its step.

use std::fmt;
use std::time::Duration;

use lessor::MemberId;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::trigger::RoleFilter;
use super::{Expectation, Script};

/// The open parts of a step or an expectation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Variables {
    /// The selector of each placeholder.
    pub(crate) members: Vec<Selector>,
    /// The names that `as` gives to the roles among `members`, in order.
    pub(crate) names: Vec<String>,
    /// The width of the range in `at`. The step holds the lower end.
    pub(crate) at_spread: Duration,
    /// The same for `for`.
    pub(crate) for_spread: Duration,
}

/// A member that is known only when its step runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Selector {
    Role(RoleFilter),
    /// The member that an earlier step has given this name.
    Name(String),
}

const FIRST_PLACEHOLDER: u64 = 1 << 40;
/// The most placeholders in one step.
pub(super) const MAX_PLACEHOLDERS: usize = 64;

pub(super) fn placeholder(position: usize) -> MemberId {
    MemberId(FIRST_PLACEHOLDER + position as u64)
}

/// The position of a placeholder's selector, or `None` for any other number.
pub(crate) fn placeholder_position(member: MemberId) -> Option<usize> {
    let position = usize::try_from(member.0.checked_sub(FIRST_PLACEHOLDER)?).ok()?;
    (position < MAX_PLACEHOLDERS).then_some(position)
}

/// Whether a step may name this member in a cluster of this size.
pub(crate) fn is_member(member: MemberId, members: u8) -> bool {
    (1..=members.into()).contains(&member.0) || placeholder_position(member).is_some()
}

impl Variables {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn selector(&self, member: MemberId) -> Option<&Selector> {
        self.members.get(placeholder_position(member)?)
    }
}

impl Selector {
    pub(super) fn of(word: &str) -> Self {
        word.parse().map_or_else(|_| Self::Name(word.to_owned()), Self::Role)
    }

    /// Whether several members can match, so that the seed picks one.
    pub(crate) fn is_ambiguous(&self) -> bool {
        matches!(self, Self::Role(RoleFilter::Follower | RoleFilter::Any))
    }
}

/// Writes the selector as a TOML string.
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(role) => write!(f, "\"{role}\""),
            Self::Name(name) => write!(f, "\"{name}\""),
        }
    }
}

impl Script {
    /// The scenario with each range replaced by the time that its seed draws. Both give the same run.
    pub(crate) fn drawn(&self) -> Self {
        let mut drawn = self.clone();
        let mut random = ChaCha8Rng::seed_from_u64(self.seed);
        random.set_stream(8);
        let mut draw = |spread: &mut Duration| match std::mem::take(spread).as_millis() {
            0 => Duration::ZERO,
            most => {
                let millis = u128::from(random.next_u64()) % (most + 1);
                Duration::from_millis(u64::try_from(millis).expect("it is a remainder of a u64"))
            }
        };
        for step in &mut drawn.steps {
            step.at += draw(&mut step.variables.at_spread);
            let longer = draw(&mut step.variables.for_spread);
            if let Some(span) = step.span_mut() {
                span.0 += longer;
            }
        }
        for expect in &mut drawn.expects {
            if let Expectation::At { at, .. } = &mut expect.what {
                *at += draw(&mut expect.variables.at_spread);
            }
        }
        // A scenario that was built in code may be unsorted, and its checkers may rely on the steps' positions.
        if self.steps.iter().any(|step| !step.variables.at_spread.is_zero()) {
            drawn.steps.sort_by_key(|step| step.at);
        }
        drawn
    }

    /// Moves every time but the duration.
    pub(crate) fn postpone(&mut self, by: Duration) {
        self.steps.iter_mut().for_each(|step| step.at += by);
        self.ending.iter_mut().for_each(|ending| ending.at += by);
        for herd in &mut self.herds {
            herd.start += by;
            herd.until = herd.until.map(|until| until + by);
        }
        for expect in &mut self.expects {
            match &mut expect.what {
                Expectation::At { at, .. } => *at += by,
                Expectation::Expired { from, to, .. } => {
                    *from += by;
                    *to += by;
                }
            }
        }
    }
}
