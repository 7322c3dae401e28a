//! Keeps the group's [`Ranks`] up to date. Each change is saved with the entry that causes it, so before any client
//! gets a response for that entry.

use std::collections::{BTreeMap, BTreeSet};

use lessor::Command;
use raft::eraftpb::{Entry, EntryType};

use super::bootstrap::INITIAL_BASE;
use super::{Founding, Peer};
use crate::codec::Claim;
use crate::identity::Standing;
use crate::rank::Rank;
use crate::storage::disk::Saved;
use crate::storage::ranks::Ranks;

pub(super) struct RankTracker {
    saved: Ranks,
    /// The members that the group has heard since its last outage. A recovery at the address of such a member has
    /// happened while the group was serving.
    outlived: BTreeSet<u64>,
}

impl RankTracker {
    pub(super) fn new(saved: Ranks) -> Self {
        Self { saved, outlived: BTreeSet::new() }
    }

    pub(super) fn own(&self) -> Rank {
        self.saved.own
    }

    /// The rank against a group that was recovered at this member's address.
    pub(super) fn without(&self, member: u64) -> Rank {
        rank_without(member, &self.outlived, &self.saved.without)
    }

    pub(super) fn claim(&self, to: u64) -> Claim {
        let Ranks { own, without, .. } = self.saved.clone();
        Claim { to, own, without, outlived: self.outlived.clone() }
    }

    pub(super) fn handle_outage(&mut self) {
        self.outlived.clear();
    }
}

/// A group's rank against one that was recovered at the address of `member`. Both groups compute it.
pub(super) fn rank_without(
    member: u64,
    outlived: &BTreeSet<u64>,
    without: &BTreeMap<u64, Rank>,
) -> Rank {
    if outlived.contains(&member) {
        return Rank::Chosen;
    }
    without.get(&member).copied().unwrap_or_default()
}

/// The ranks with which a member starts. Without a row from its last start, any entry counts as a client's write.
pub(super) fn at_start(founding: &Founding, saved: &Saved) -> Ranks {
    let last_start = saved.stores.by_member.get(&saved.member.0).map(|store| store.number);
    founding.ranks.clone().filter(|it| Some(it.start) == last_start).unwrap_or_else(|| {
        let last = saved.base.0 + saved.entries.len() as u64;
        let own = match saved.voters.all().count() {
            _ if last <= founding.lineage.founded_at.max(INITIAL_BASE.0) => Rank::Nothing,
            ..=1 => Rank::Writes,
            _ => Rank::Chosen,
        };
        Ranks { own, ..Ranks::default() }
    })
}

impl Peer {
    /// Notes a command that this member proposes as the leader.
    pub(super) fn note_command(&mut self, command: &Command) {
        let own = self.settings.member.0;
        let voters = self.voters().members.voters.iter().copied();
        let is_unnoted = |id: &u64| *id != own && self.ranks.without(*id) == Rank::Nothing;
        let absent = Vec::from_iter(voters.filter(is_unnoted));
        if absent.is_empty() && self.ranks.own() > Rank::Nothing {
            return;
        }
        // The engine revokes expired leases by itself, and a revoke that is lost only lets its lease expire.
        let is_upkeep = matches!(command, Command::Revoke { .. } | Command::Checkpoint { .. })
            || self.founding.is_upkeep.is_some_and(|is_upkeep| is_upkeep(command));
        if !is_upkeep {
            self.raise_own_rank(Rank::Writes);
            absent.into_iter().for_each(|member| self.raise_rank_without(member, Rank::Writes));
        }
    }

    /// Notes entries that this member appends, or none for a snapshot that it installs.
    pub(super) fn note_entries(&mut self, entries: &[Entry]) {
        if self.ranks.own() < Rank::Chosen
            && (self.voters().all().count() > 1
                || entries.iter().any(|entry| entry.entry_type != EntryType::EntryNormal))
        {
            self.raise_own_rank(Rank::Chosen);
        }
    }

    /// Notes a message of an accepted peer.
    pub(super) fn note_presence(&mut self, from: u64) {
        self.ranks.outlived.insert(from);
        if self.ranks.saved.without.remove(&from).is_some() {
            self.save_ranks();
        }
    }

    /// Adopts what an accepted peer knows, so that a restart of one member changes nothing.
    pub(super) fn merge_claim(&mut self, standing: Standing, claim: &Claim) {
        if standing >= Standing::Electing {
            self.ranks.outlived.extend(&claim.outlived);
        }
        for (&member, &rank) in &claim.without {
            let is_absent =
                member != self.settings.member.0 && !self.contacts.is_heard(self.now, member);
            if is_absent && self.voters().votes(member) {
                self.raise_rank_without(member, rank);
            }
        }
    }

    pub(super) fn raise_rank_without(&mut self, member: u64, rank: Rank) {
        if self.ranks.saved.without.get(&member).copied().unwrap_or_default() < rank {
            self.ranks.saved.without.insert(member, rank);
            self.save_ranks();
        }
    }

    fn raise_own_rank(&mut self, rank: Rank) {
        if self.ranks.saved.own < rank {
            self.ranks.saved.own = rank;
            self.save_ranks();
        }
    }

    fn save_ranks(&mut self) {
        self.persistence.write().ranks = Some(self.ranks.saved.clone());
    }
}
