//! Keeps the group's [`Stakes`] up to date. Each change is saved with the entry that causes it, so before any client
//! hears of that entry.

use std::collections::{BTreeMap, BTreeSet};

use lessor::Command;
use raft::eraftpb::{Entry, EntryType};

use super::bootstrap::INITIAL_BASE;
use super::{Founding, Peer};
use crate::codec::Claim;
use crate::identity::Standing;
use crate::stake::Stake;
use crate::storage::disk::Saved;
use crate::storage::stakes::Stakes;

pub(super) struct StakeTracker {
    saved: Stakes,
    /// The members that the group has heard since its last outage. A recovery at the address of such a member has
    /// happened while the group was serving.
    outlived: BTreeSet<u64>,
}

impl StakeTracker {
    pub(super) fn new(saved: Stakes) -> Self {
        Self { saved, outlived: BTreeSet::new() }
    }

    pub(super) fn own(&self) -> Stake {
        self.saved.own
    }

    /// The stake against a group that was recovered at this member's address.
    pub(super) fn without(&self, member: u64) -> Stake {
        stake_without(member, &self.outlived, &self.saved.without)
    }

    pub(super) fn claim(&self, to: u64) -> Claim {
        let Stakes { own, without, .. } = self.saved.clone();
        Claim { to, own, without, outlived: self.outlived.clone() }
    }

    pub(super) fn handle_outage(&mut self) {
        self.outlived.clear();
    }
}

/// A group's stake against one that was recovered at the address of `member`. Both groups compute it.
pub(super) fn stake_without(
    member: u64,
    outlived: &BTreeSet<u64>,
    without: &BTreeMap<u64, Stake>,
) -> Stake {
    if outlived.contains(&member) {
        return Stake::Chosen;
    }
    without.get(&member).copied().unwrap_or_default()
}

/// The stakes with which a member starts. Without a row from its last start, any entry counts as a client's write.
pub(super) fn at_start(founding: &Founding, saved: &Saved) -> Stakes {
    let last_start = saved.stores.by_member.get(&saved.member.0).map(|store| store.number);
    founding.stakes.clone().filter(|it| Some(it.start) == last_start).unwrap_or_else(|| {
        let last = saved.base.0 + saved.entries.len() as u64;
        let own = match saved.voters.all().count() {
            _ if last <= founding.lineage.founded_at.max(INITIAL_BASE.0) => Stake::Nothing,
            ..=1 => Stake::Writes,
            _ => Stake::Chosen,
        };
        Stakes { own, ..Stakes::default() }
    })
}

impl Peer {
    /// Notes a command that this member proposes as the leader.
    pub(super) fn stake_command(&mut self, command: &Command) {
        let own = self.settings.member.0;
        let voters = self.voters().members.voters.iter().copied();
        let is_unnoted = |id: &u64| *id != own && self.stakes.without(*id) == Stake::Nothing;
        let absent = Vec::from_iter(voters.filter(is_unnoted));
        if absent.is_empty() && self.stakes.own() > Stake::Nothing {
            return;
        }
        // The engine revokes expired leases by itself, and a revoke that is lost only lets its lease expire.
        let is_upkeep = matches!(command, Command::Revoke { .. } | Command::Checkpoint { .. })
            || self.founding.is_upkeep.is_some_and(|is_upkeep| is_upkeep(command));
        if !is_upkeep {
            self.raise_own_stake(Stake::Writes);
            absent.into_iter().for_each(|member| self.raise_stake_without(member, Stake::Writes));
        }
    }

    /// Notes entries that this member appends, or none for a snapshot that it installs.
    pub(super) fn stake_entries(&mut self, entries: &[Entry]) {
        if self.stakes.own() < Stake::Chosen
            && (self.voters().all().count() > 1
                || entries.iter().any(|entry| entry.entry_type != EntryType::EntryNormal))
        {
            self.raise_own_stake(Stake::Chosen);
        }
    }

    /// Notes a message of an accepted peer.
    pub(super) fn stake_presence(&mut self, from: u64) {
        self.stakes.outlived.insert(from);
        if self.stakes.saved.without.remove(&from).is_some() {
            self.save_stakes();
        }
    }

    /// Adopts what an accepted peer knows, so that a restart of one member changes nothing.
    pub(super) fn merge_claim(&mut self, standing: Standing, claim: &Claim) {
        if standing >= Standing::Electing {
            self.stakes.outlived.extend(&claim.outlived);
        }
        for (&member, &stake) in &claim.without {
            let is_absent =
                member != self.settings.member.0 && !self.contacts.is_heard(self.now, member);
            if is_absent && self.voters().votes(member) {
                self.raise_stake_without(member, stake);
            }
        }
    }

    pub(super) fn raise_stake_without(&mut self, member: u64, stake: Stake) {
        if self.stakes.saved.without.get(&member).copied().unwrap_or_default() < stake {
            self.stakes.saved.without.insert(member, stake);
            self.save_stakes();
        }
    }

    fn raise_own_stake(&mut self, stake: Stake) {
        if self.stakes.saved.own < stake {
            self.stakes.saved.own = stake;
            self.save_stakes();
        }
    }

    fn save_stakes(&mut self) {
        self.persistence.write().stakes = Some(self.stakes.saved.clone());
    }
}
