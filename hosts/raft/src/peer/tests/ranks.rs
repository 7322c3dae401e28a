//! The rank of a cluster against another that was recovered from it. It follows from what the operator and the clients
//! have done, by the table under "Who meets whom" in docs/internals/raft.md.

use crate::rank::Rank;

/// A rank arises at one member and spreads by gossip, so for a while each member's lies between two bounds.
#[derive(Default)]
pub(super) struct OldRank {
    has_had_outage: bool,
    /// The rank that outlasts an outage: at every member, at one member at least, and at most.
    shared: Rank,
    recorded: Rank,
    possible: Rank,
}

impl OldRank {
    pub(super) fn least(&self) -> Rank {
        if self.has_had_outage { self.shared } else { Rank::Chosen }
    }

    pub(super) fn most(&self) -> Rank {
        if self.has_had_outage { self.possible } else { Rank::Chosen }
    }

    pub(super) fn has_had_outage(&self) -> bool {
        self.has_had_outage
    }

    pub(super) fn handle_outage(&mut self) {
        self.has_had_outage = true;
    }

    /// A member has taken a write. Returns whether that raises the rank.
    pub(super) fn handle_write(&mut self) -> bool {
        self.has_had_outage && self.record(Rank::Writes)
    }

    /// The members have met a conflicting cluster with a rank: all of them, or perhaps some. They must judge it alike after a restart.
    pub(super) fn handle_meeting(&mut self, is_certain: bool) {
        self.possible = self.most();
        if is_certain {
            self.shared = self.least();
        }
    }

    /// A member has stored this rank. Returns whether it is news.
    pub(super) fn record(&mut self, rank: Rank) -> bool {
        let is_news = rank > self.recorded;
        self.recorded = self.recorded.max(rank);
        self.possible = self.possible.max(rank);
        is_news
    }

    /// All members have exchanged gossip.
    pub(super) fn handle_gossip(&mut self) {
        self.shared = self.shared.max(self.recorded);
    }
}

pub(super) fn describe_rank(rank: Rank) -> &'static str {
    match rank {
        Rank::Nothing => "none",
        Rank::Writes => "writes",
        Rank::Chosen => "chosen",
    }
}
