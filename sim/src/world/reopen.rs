//! Checks what a power cut would leave: each store opens at a state of the log, each Raft log agrees with it, and no
//! member that lacks a committed entry could be elected.

use std::collections::BTreeMap;
use std::error::Error;

use lessor::backend::Stored;
use lessor::{Entry, MemberId};
use lessor_raft::internal::SavedLog;

use super::World;
use crate::env::disk::FaultyDisk;
use crate::judge::{Finding, PropertyDef};
use crate::model::recovery::recovered;
use crate::model::{HostData, text};

/// What a crash image holds.
pub(crate) struct Recovered {
    pub(crate) stored: Stored,
    pub(crate) data: Option<HostData>,
    pub(crate) log: Option<SavedLog>,
    /// The store after it has left its group, if that was tried.
    pub(crate) detached: Option<(Stored, Option<HostData>)>,
}

type Recovery = Result<Recovered, Box<dyn Error + Send + Sync>>;

impl World {
    /// Checks images of all disks, taken now. `recover` gets a random number with each.
    pub(crate) fn check_crash_images(&mut self, recover: impl Fn(&FaultyDisk, u64) -> Recovery) {
        if let Err(broken) = self.verify_cluster(recover) {
            self.report_violation(broken);
        }
    }

    /// Checks the images that were taken at a member's fsyncs.
    pub(crate) fn check_fsync_images(
        &mut self,
        member: MemberId,
        recover: impl Fn(&FaultyDisk) -> Recovery,
    ) {
        let images = self.disk(member).take_images();
        let verify = |image| self.verify_image(member, recover(image)).map(drop);
        if self.owes_recovery(member)
            && let Err(broken) = images.iter().try_for_each(verify)
        {
            self.report_violation(broken);
        }
    }

    fn owes_recovery(&self, member: MemberId) -> bool {
        let storage = self.machines.storage(member);
        !storage.has_lost_log() && !storage.is_corrupt() && !self.deployment.is_restoring()
    }

    fn verify_cluster(
        &mut self,
        recover: impl Fn(&FaultyDisk, u64) -> Recovery,
    ) -> Result<(), Finding> {
        let mut logs = BTreeMap::new();
        for member in self.members() {
            let seed = self.machines.draw_for_disk();
            let image = self.disk(member).crash_image(seed);
            if let Some(image) = image.filter(|_| self.owes_recovery(member))
                && let Some(log) = self.verify_image(member, recover(&image, seed))?
            {
                logs.insert(member, log);
            }
        }
        logs.iter().try_for_each(|(member, log)| self.verify_candidate(*member, log, &logs))
    }

    fn verify_image(&self, member: MemberId, image: Recovery) -> Result<Option<SavedLog>, Finding> {
        let Recovered { stored, data, log, detached } = image.map_err(|error| {
            broken(PropertyDef::S4b, member, format!("would not recover: {error}"))
        })?;
        let stored = recovered(stored);
        let differs =
            |what| broken(PropertyDef::S4, member, format!("would differ from the log: {what}"));
        let oracle = self.observers.oracle();
        let applied = stored.applied;
        if applied > oracle.last_committed() {
            return Err(differs(format!("it has applied entry {applied}, which is not committed")));
        }
        if let Some(what) = self.difference_from_log(&stored, data.as_ref(), applied) {
            return Err(differs(what));
        }
        let Some(log) = log else { return Ok(None) };
        let is_wrong = |saved: &&Entry| {
            let agreed = oracle.entry(saved.index).filter(|agreed| agreed != saved);
            agreed.is_some_and(|agreed| saved.index <= log.committed || saved.term == agreed.term)
        };
        if let Some(entry) = log.entries.iter().find(is_wrong) {
            return Err(differs(format!("its entry {} is not the committed one", entry.index)));
        }
        if let Some((end, data)) = detached {
            // The model does not know the entries beyond the committed ones.
            let is_committed = oracle.entry(end.applied).is_some_and(|it| it.term == log.last.0);
            let difference = if end.applied == log.last.1 {
                self.difference_from_log(&end, data.as_ref(), end.applied).filter(|_| is_committed)
            } else {
                Some(format!("it ends at {} instead of {}", end.applied, log.last.1))
            };
            if let Some(what) = difference {
                let what = format!("would not leave its group with its whole log: {what}");
                return Err(broken(PropertyDef::S4a, member, what));
            }
        }
        Ok(Some(log))
    }

    /// Checks that a member has the last committed entry and the true voters, or else that no majority would vote for
    /// it.
    fn verify_candidate(
        &self,
        member: MemberId,
        log: &SavedLog,
        all: &BTreeMap<MemberId, SavedLog>,
    ) -> Result<(), Finding> {
        let oracle = self.observers.oracle();
        let committed = oracle.last_committed();
        // Only founders know the voters before their first entry.
        let has_joined = log.last.1.0 > 0 || self.deployment.voters().contains(&member);
        let has_committed = log.base >= committed
            || log.entries.iter().any(|it| Some(it) == oracle.entry(committed));
        if has_joined && has_committed {
            let voters = log.voters_at(committed);
            if !self.deployment.changing().is_empty() || voters == *self.deployment.voters() {
                return Ok(());
            }
            let [found, expected] = [&voters, self.deployment.voters()]
                .map(|it| text::list(&Vec::from_iter(it), "none").to_string());
            let what = format!("would have the voters {found} instead of {expected}");
            return Err(broken(PropertyDef::S4, member, what));
        }
        let voters = log.voters_at(log.committed);
        let grants = |voter: &&MemberId| all.get(voter).is_some_and(|its| its.last <= log.last);
        let votes = Vec::from_iter(voters.iter().filter(grants));
        if !voters.contains(&member) || 2 * votes.len() <= voters.len() {
            return Ok(());
        }
        let end = log.last.1;
        let votes = text::list(&votes, "none");
        let what = format!(
            "would end at {end} and lack the committed entry {committed}, yet members {votes} could elect it"
        );
        Err(broken(PropertyDef::S4a, member, what))
    }
}

fn broken(property: PropertyDef, member: MemberId, what: impl std::fmt::Display) -> Finding {
    let what = format!("after a power cut the store of member {member} {what}");
    Finding::new(property, what).of(member)
}
