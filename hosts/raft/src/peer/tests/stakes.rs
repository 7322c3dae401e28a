//! The stake of a cluster against a rival that was recovered from it. It follows from what the operator and the clients
//! have done, by the table under "Who meets whom" in docs/internals/raft.md.

use crate::stake::Stake;

/// A stake arises at one member and spreads by gossip, so for a while each member's lies between two bounds.
#[derive(Default)]
pub(super) struct OldStake {
    has_had_outage: bool,
    /// The stake that outlasts an outage: at every member, at one member at least, and at most.
    shared: Stake,
    recorded: Stake,
    possible: Stake,
}

impl OldStake {
    pub(super) fn least(&self) -> Stake {
        if self.has_had_outage { self.shared } else { Stake::Chosen }
    }

    pub(super) fn most(&self) -> Stake {
        if self.has_had_outage { self.possible } else { Stake::Chosen }
    }

    pub(super) fn has_had_outage(&self) -> bool {
        self.has_had_outage
    }

    pub(super) fn handle_outage(&mut self) {
        self.has_had_outage = true;
    }

    /// A member has taken a write. Returns whether that raises the stake.
    pub(super) fn handle_write(&mut self) -> bool {
        self.has_had_outage && self.record(Stake::Writes)
    }

    /// The members have met a rival with a stake: all of them, or perhaps some. They must judge it alike after a restart.
    pub(super) fn handle_meeting(&mut self, is_certain: bool) {
        self.possible = self.most();
        if is_certain {
            self.shared = self.least();
        }
    }

    /// A member has stored this stake. Returns whether it is news.
    pub(super) fn record(&mut self, stake: Stake) -> bool {
        let is_news = stake > self.recorded;
        self.recorded = self.recorded.max(stake);
        self.possible = self.possible.max(stake);
        is_news
    }

    /// All members have exchanged gossip.
    pub(super) fn handle_gossip(&mut self) {
        self.shared = self.shared.max(self.recorded);
    }
}

pub(super) fn describe_stake(stake: Stake) -> &'static str {
    match stake {
        Stake::Nothing => "none",
        Stake::Writes => "writes",
        Stake::Chosen => "chosen",
    }
}
