//! What a scenario expects, and when.

use std::time::Duration;

use lessor::{HostCommand, Item, LeaseId, MemberId, Request};

use super::variables::Variables;
use super::{Start, write};

/// An expectation. Equality ignores the position and the line.
#[derive(Clone, Debug)]
pub(crate) struct ScriptExpect {
    /// Identifies the expectation while shrinking removes others.
    pub(crate) position: usize,
    pub(crate) line: usize,
    pub(crate) at: Duration,
    pub(crate) start: Start,
    /// The end of the period that begins `at`, if the condition must hold throughout one.
    pub(crate) to: Option<Duration>,
    /// The member whose store is read, or the one that a condition on the primary names.
    pub(crate) member: Option<MemberId>,
    pub(crate) condition: Condition,
    pub(crate) variables: Variables,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Condition {
    Present(LeaseId, bool),
    Items(LeaseId, Vec<Item>),
    Holder(Item, Option<LeaseId>),
    /// Whether the host's table has this key.
    Key(Item, bool),
    Leases(usize),
    /// The expectation's member is the primary. Without a member, there is no primary.
    Primary,
    /// There is a primary, and it is not the expectation's member.
    OtherPrimary,
    /// The clients that believe that they hold the lock, or lead the election, of this name.
    Lock(Item, LockHolders),
    /// The number of clients whose guarantee has run out so far.
    Lapsed(usize),
    /// Bounds the time left that a lookup reports.
    Remaining {
        lease: LeaseId,
        at_least: Option<Duration>,
        at_most: Option<Duration>,
    },
    /// Bounds the number of leases that first expire in each window of the period.
    Expired {
        every: Duration,
        at_least: Option<u32>,
        at_most: Option<u32>,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LockHolders {
    None,
    Any,
    Only(String),
    AtMost(usize),
}

/// Identifies an expectation, or the `answer` of a step, by its position in the file.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize, serde::Deserialize,
)]
pub(crate) enum ExpectId {
    Answer(usize),
    Expect(usize),
}

impl ScriptExpect {
    pub(crate) fn id(&self) -> ExpectId {
        ExpectId::Expect(self.position)
    }

    /// Sets the times of a check that counts from this moment.
    pub(crate) fn count_from(&mut self, moment: Duration) {
        let (Start::AfterEffect(gap) | Start::AfterEnd(gap)) = self.start else { return };
        // A second holder does harm at any moment, so the whole time is checked.
        let is_period = matches!(self.condition, Condition::Lock(_, LockHolders::AtMost(_)));
        self.to = (is_period && !gap.is_zero()).then_some(moment + gap);
        self.at = if self.to.is_some() { moment } else { moment + gap };
    }

    /// The expectation's fields, as an inline table.
    pub(crate) fn in_words(&self) -> String {
        write::expectation(self).inline()
    }
}

impl PartialEq for ScriptExpect {
    fn eq(&self, other: &Self) -> bool {
        let Self { position: _, line: _, at, start, to, member, condition, variables } = self;
        (at, start, to, member, condition, variables)
            == (
                &other.at,
                &other.start,
                &other.to,
                &other.member,
                &other.condition,
                &other.variables,
            )
    }
}

impl Condition {
    /// Whether the condition is true or false at every instant, and can be read without a request.
    pub(crate) fn is_on_state(&self) -> bool {
        !matches!(self, Self::Remaining { .. } | Self::Expired { .. })
    }

    pub(crate) fn reads_store(&self) -> bool {
        matches!(
            self,
            Self::Present(..)
                | Self::Items(..)
                | Self::Holder(..)
                | Self::Key(..)
                | Self::Leases(_)
        )
    }

    /// The items that the condition names.
    pub(crate) fn items(&self) -> &[Item] {
        if let Self::Holder(item, _) | Self::Key(item, _) = self {
            std::slice::from_ref(item)
        } else if let Self::Items(_, items) = self {
            items
        } else {
            &[]
        }
    }

    /// The lease that the condition names, if any.
    pub(crate) fn lease(&self) -> Option<LeaseId> {
        match *self {
            Self::Present(lease, _) | Self::Items(lease, _) | Self::Remaining { lease, .. } => {
                Some(lease)
            }
            Self::Holder(_, holder) => holder,
            Self::Key(..)
            | Self::Leases(_)
            | Self::Primary
            | Self::OtherPrimary
            | Self::Lock(..)
            | Self::Lapsed(_)
            | Self::Expired { .. } => None,
        }
    }
}

/// Whether a request can create this item or key.
pub(crate) fn attaches(request: &Request, item: &Item) -> bool {
    matches!(
        request,
        Request::Attach { items, .. } | Request::Claim { items, .. } | Request::Host(HostCommand { items, .. })
            if items.contains(item)
    )
}
