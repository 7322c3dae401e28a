//! What a scenario leaves open until it runs: the members that it names by role.
//!
//! Faults and expectations hold a [`MemberId`], because all code that runs them needs one. So such a member is a
//! *placeholder* there: a number that no member has, and that indexes the selectors of its step.

use std::fmt;

use lessor::MemberId;

use super::trigger::RoleFilter;

/// The open parts of a step or an expectation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Variables {
    /// The selector of each placeholder.
    pub(crate) members: Vec<Selector>,
    /// The names that `as` gives to the roles among `members`, in order.
    pub(crate) names: Vec<String>,
}

/// A member that is known only when its step runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Selector {
    /// A member with this role, and with none of these names.
    Role(RoleFilter, Vec<String>),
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
        word.parse()
            .map_or_else(|_| Self::Name(word.to_owned()), |role| Self::Role(role, Vec::new()))
    }

    /// The names that the selector uses.
    pub(super) fn names(&self) -> &[String] {
        match self {
            Self::Role(_, excluded) => excluded,
            Self::Name(name) => std::slice::from_ref(name),
        }
    }

    /// Whether several members can match, so that the seed picks one.
    pub(crate) fn is_ambiguous(&self) -> bool {
        matches!(self, Self::Role(RoleFilter::Follower | RoleFilter::Any, _))
    }
}

/// Writes the selector as a TOML value.
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(role, excluded) if excluded.is_empty() => write!(f, "\"{role}\""),
            Self::Role(role, excluded) => write!(f, "{{ role = \"{role}\", not = {excluded:?} }}"),
            Self::Name(name) => write!(f, "\"{name}\""),
        }
    }
}
