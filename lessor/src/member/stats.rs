//! Apply statistics, for metrics.

use alloc::vec::Vec;

use crate::{Command, Effect, Ttl, Write};

/// Statistics of the last applied chunk; cleared by the next.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stats {
    /// The TTL of each lease that was granted.
    pub(crate) granted: Vec<Ttl>,
    /// How many leases were revoked.
    pub(crate) revoked: u64,
}

impl Stats {
    pub(crate) fn clear(&mut self) {
        self.granted.clear();
        self.revoked = 0;
    }

    pub(crate) fn see(&mut self, effect: &Effect) {
        if matches!(effect, Effect::Write(Write::DeleteLease(_))) {
            self.revoked += 1;
        }
    }
}

/// The TTL of the lease that this command grants, if it succeeds.
pub(crate) fn ttl_if_granted(command: &Command) -> Option<Ttl> {
    match command {
        Command::Grant { ttl, .. } => Some(*ttl),
        Command::Revoke { .. }
        | Command::Attach { .. }
        | Command::Claim { .. }
        | Command::Detach { .. }
        | Command::Checkpoint { .. }
        | Command::Host(_) => None,
    }
}
