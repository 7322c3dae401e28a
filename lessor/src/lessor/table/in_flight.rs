//! The checkpoints and resets of one lease that the primary has proposed but not applied.

/// While a checkpoint may be in flight, a renew must wait for a reset that follows it in the log.
///
/// Lost proposals stay counted until [`clear`](Self::clear). That is safe, but may cost a renew one retry for each.
#[derive(Clone, Debug, Default)]
pub(crate) struct InFlight {
    checkpoints: u32,
    resets: u32,
    /// The resets that precede the latest checkpoint, and so do not undo it.
    stale_resets: u32,
}

impl InFlight {
    pub(crate) fn checkpoint_proposed(&mut self) {
        self.checkpoints += 1;
        self.stale_resets = self.resets;
    }

    pub(crate) fn reset_proposed(&mut self) {
        self.resets += 1;
    }

    pub(crate) fn checkpoint_applied(&mut self) {
        self.checkpoints = self.checkpoints.saturating_sub(1);
    }

    /// Returns false if a checkpoint may still follow this reset.
    pub(crate) fn reset_applied(&mut self) -> bool {
        self.resets = self.resets.saturating_sub(1);
        if self.checkpoints > 0 && self.stale_resets > 0 {
            self.stale_resets -= 1;
            return false;
        }
        self.checkpoints = 0;
        self.stale_resets = 0;
        true
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn has_checkpoint(&self) -> bool {
        self.checkpoints > 0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.checkpoints == 0 && self.resets == 0
    }
}

#[cfg(feature = "recording")]
crate::recording::state::convert!(InFlight, InFlight { checkpoints, resets, stale_resets });
