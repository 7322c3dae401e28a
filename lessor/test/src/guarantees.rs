//! What a host promises its clients.

use std::ops::{RangeBounds, RangeInclusive};

use lessor::{LeaseId, Request};

/// The most members that the simulator runs.
pub const MOST_MEMBERS: u8 = 7;

/// What a host promises, here and under the simulator. By default it is durable, serves every kind of request, and has
/// no standby.
///
/// ```
/// use lessor_test::Guarantees;
///
/// // One process that keeps its leases in memory.
/// let cache = Guarantees::default().without_replication().without_durability();
/// assert_ne!(cache, Guarantees::default());
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Guarantees {
    durability: bool,
    standby: bool,
    chosen_ids: bool,
    /// A bit for each kind of request that the host lacks.
    unserved: u16,
    fewest_members: u8,
    most_members: u8,
}

impl Guarantees {
    /// The host may lose its leases, IDs and fencing tokens when a process ends. Processes still crash and restart, but
    /// the checkers then disregard the responses from before.
    #[must_use]
    pub const fn without_durability(self) -> Self {
        Self { durability: false, ..self }
    }

    /// The host does not serve these requests, so it is not sent any.
    #[must_use]
    pub fn without_requests(self, kinds: impl IntoIterator<Item = RequestKind>) -> Self {
        let unserved = kinds.into_iter().fold(self.unserved, |bits, kind| bits | kind.bit());
        Self { unserved, ..self }
    }

    /// The host generates every lease ID, so no [`Request::Grant`] names one.
    #[must_use]
    pub const fn without_chosen_ids(self) -> Self {
        Self { chosen_ids: false, ..self }
    }

    pub(crate) fn takes_chosen_ids(self) -> bool {
        self.chosen_ids
    }

    /// Two processes of the host run on one directory, and at most one of them serves. The other answers
    /// `NotPrimary`, and takes over by itself, or when it gets `Promote`. They lose power together.
    #[must_use]
    pub const fn with_standby(self) -> Self {
        Self { standby: true, fewest_members: 2, most_members: 2, ..self }
    }

    /// Whether the host serves this request.
    #[must_use]
    pub fn serves(self, request: &Request) -> bool {
        let has_chosen_id = matches!(request, Request::Grant { id: Some(_), .. });
        self.unserved & RequestKind::of(request).bit() == 0 && (self.chosen_ids || !has_chosen_id)
    }

    /// Under the simulator, the host runs alone. Generated scenarios have one member, and scenario files with more are rejected.
    #[must_use]
    pub const fn without_replication(self) -> Self {
        Self { fewest_members: 1, most_members: 1, ..self }
    }

    /// Under the simulator, the host runs only in groups of these sizes, such as `2..` or `3..=5`. Generated and shrunk scenarios stay in the
    /// range, and scenario files outside it are rejected. `1..=1` equals
    /// [`without_replication`](Self::without_replication).
    ///
    /// # Panics
    ///
    /// If the range has no size that a scenario can have.
    #[must_use]
    pub fn with_members(self, members: impl RangeBounds<u8>) -> Self {
        let mut sizes = (1..=MOST_MEMBERS).filter(|size| members.contains(size));
        let Some(fewest_members) = sizes.next() else {
            panic!("the range of members must include a size from 1 to {MOST_MEMBERS}");
        };
        Self { fewest_members, most_members: sizes.next_back().unwrap_or(fewest_members), ..self }
    }

    /// A request that the host serves, and that changes nothing.
    #[doc(hidden)]
    pub fn probe(self) -> Request {
        let id = LeaseId::new(1 << 39).expect("it is not 0");
        let others = [Request::LeaseOf { item: "unused".into() }, Request::Renew { id }];
        let other = others.into_iter().find(|it| self.serves(it));
        self.read_of(id).or(other).unwrap_or(Request::Revoke { id })
    }

    pub(crate) fn read_of(self, id: LeaseId) -> Option<Request> {
        let items = Request::Items { id, after: None, limit: 10 };
        [Request::Lookup { id }, Request::TimeToLive { id }, items]
            .into_iter()
            .find(|it| self.serves(it))
    }

    #[doc(hidden)]
    pub fn is_durable(self) -> bool {
        self.durability
    }

    #[doc(hidden)]
    pub fn has_standby(self) -> bool {
        self.standby
    }

    #[doc(hidden)]
    pub fn members(self) -> RangeInclusive<u8> {
        self.fewest_members..=self.most_members
    }

    #[doc(hidden)]
    pub fn replicates(self) -> bool {
        self.most_members > 1
    }

    /// The names of the guarantees that the host does not give.
    #[doc(hidden)]
    pub fn waived(self) -> impl Iterator<Item = &'static str> {
        let all = [("durability", self.durability), ("replication", self.replicates())];
        all.into_iter().filter(|(_, is_given)| !is_given).map(|(name, _)| name)
    }
}

impl Default for Guarantees {
    fn default() -> Self {
        Self {
            durability: true,
            standby: false,
            chosen_ids: true,
            unserved: 0,
            fewest_members: 1,
            most_members: MOST_MEMBERS,
        }
    }
}

/// A variant of [`Request`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[expect(missing_docs, reason = "`Request` describes each")]
#[non_exhaustive]
pub enum RequestKind {
    Grant,
    GrantOnce,
    Revoke,
    Renew,
    Attach,
    Detach,
    Claim,
    Lookup,
    TimeToLive,
    Items,
    Leases,
    LeaseOf,
    Promote,
    Demote,
    Host,
}

impl RequestKind {
    /// Every kind.
    pub const ALL: [Self; 15] = [
        Self::Grant,
        Self::GrantOnce,
        Self::Revoke,
        Self::Renew,
        Self::Attach,
        Self::Detach,
        Self::Claim,
        Self::Lookup,
        Self::TimeToLive,
        Self::Items,
        Self::Leases,
        Self::LeaseOf,
        Self::Promote,
        Self::Demote,
        Self::Host,
    ];

    /// The kind of a request.
    #[must_use]
    pub fn of(request: &Request) -> Self {
        match request {
            Request::Grant { .. } => Self::Grant,
            Request::GrantOnce { .. } => Self::GrantOnce,
            Request::Revoke { .. } => Self::Revoke,
            Request::Renew { .. } => Self::Renew,
            Request::Attach { .. } => Self::Attach,
            Request::Detach { .. } => Self::Detach,
            Request::Claim { .. } => Self::Claim,
            Request::Lookup { .. } => Self::Lookup,
            Request::TimeToLive { .. } => Self::TimeToLive,
            Request::Items { .. } => Self::Items,
            Request::Leases { .. } => Self::Leases,
            Request::LeaseOf { .. } => Self::LeaseOf,
            Request::Promote => Self::Promote,
            Request::Demote => Self::Demote,
            Request::Host(_) => Self::Host,
        }
    }

    fn bit(self) -> u16 {
        1 << self as u16
    }
}
