//! What a host promises its clients.

/// The guarantees that a [`Host`](super::Host) gives. By default it gives all.
///
/// ```
/// use lessor_sim::host::Guarantees;
///
/// // One process that keeps its leases in memory.
/// let cache = Guarantees::default().without_replication().without_durability();
/// assert_ne!(cache, Guarantees::default());
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Guarantees {
    pub(crate) durability: bool,
    pub(crate) replication: bool,
}

impl Guarantees {
    /// The host may lose its leases, IDs and fencing tokens when a process ends. Processes still crash and restart, but
    /// the checkers then disregard the responses from before.
    #[must_use]
    pub const fn without_durability(self) -> Self {
        Self { durability: false, ..self }
    }

    /// The host runs alone. Generated scenarios have one member, and scenario files with more are rejected.
    #[must_use]
    pub const fn without_replication(self) -> Self {
        Self { replication: false, ..self }
    }

    /// The names of the guarantees that the host does not give.
    pub(crate) fn waived(self) -> impl Iterator<Item = &'static str> {
        let all = [("durability", self.durability), ("replication", self.replication)];
        all.into_iter().filter(|(_, is_given)| !is_given).map(|(name, _)| name)
    }
}

impl Default for Guarantees {
    fn default() -> Self {
        Self { durability: true, replication: true }
    }
}
