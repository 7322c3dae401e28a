//! The procedures of the recovery guide. After a refusal the operator does only what its typed advice says.

use std::path::Path;
use std::sync::Arc;

use lessor::MemberId;
use lessor_raft::internal::Advice;

use super::client::Keys;
use super::cluster::{Backup, Cluster, Start};
use super::damage::{Damage, FORCED, JOURNAL, MEMBER_ID, STORE, TOKEN};
use super::machine::Machine;
use super::run::{Rule, lock};

impl Cluster {
    /// Starts a member that has no majority to fall back on. Returns false if only a backup helps.
    pub(crate) async fn rescue(
        &self,
        machine: &Arc<Machine>,
        mut start: Start,
        mut damage: Damage,
    ) -> bool {
        for _ in 0..8 {
            let files = || [STORE, JOURNAL, FORCED].map(|path| lock(&machine.disk).get(path));
            let [store, journal, forced] = files();
            // No program can tell a machine without these files from a new one.
            if store.is_none() && journal.is_none() {
                return false;
            }
            let Err(error) = self.start(machine, start).await else { return true };
            let process = machine.process();
            // redb rewrites a store's header at each open, so the store's bytes are not compared. `undo` shows that its
            // content is intact.
            let [store_after, journal_after, forced_after] = files();
            if (store_after.is_some(), journal_after) != (store.is_some(), journal)
                || forced.is_none() && forced_after.is_some()
            {
                return self
                    .run
                    .fail(
                        Rule::Recoverable,
                        format!("the refused start has changed the files of {machine}"),
                    )
                    .await;
            }
            if !damage.originals.is_empty() && self.run.one_in(4) {
                damage.undo(machine);
            } else if process.advises(&Advice::Salvage) && damage.touches(JOURNAL) {
                let kept = &lock(&self.run.history).keys - &damage.keys_at_risk;
                self.give_up_all_but(kept);
                let has_left = self.run.one_in(3) && self.leave(machine, true).is_ok();
                start = if has_left { Start::Alone } else { Start::Salvaged };
                damage.originals.retain(|(path, _)| *path != STORE);
            } else if fix_member_id(machine, &damage) {
            } else if process.advises(&Advice::Restore) && damage.touches(STORE) {
                return false;
            } else {
                return self.has_no_remedy(machine, &error).await;
            }
        }
        self.has_no_remedy(machine, "its advice goes in circles").await
    }

    /// Brings a damaged member back into a cluster that serves.
    pub(crate) async fn repair(&self, machine: &Arc<Machine>, id: MemberId, damage: &Damage) {
        for _ in 0..8 {
            let outcome = async || match machine.process().error() {
                None => super::client::write_and_read(machine).await.map(Ok),
                Some(error) => Some(Err(error)),
            };
            let outcome = self.run.eventually(
                Rule::Recoverable,
                format!("{machine} to serve or exit"),
                outcome,
            );
            let Err(error) = outcome.await else { return };
            let process = machine.process();
            let asks_for_token = process.advises(&Advice::SetToken) && damage.touches(TOKEN);
            let asks_for_replacement =
                process.advises(&Advice::Replace) || process.advises(&Advice::ReplaceEmpty);
            if asks_for_token || fix_member_id(machine, damage) {
                self.spawn(machine, Start::Usual);
            } else if asks_for_replacement && (damage.touches(STORE) || damage.touches(JOURNAL)) {
                return self.replace(machine, id).await;
            } else {
                return self.has_no_remedy(machine, &error).await;
            }
        }
        self.has_no_remedy::<()>(machine, "its advice goes in circles").await;
    }

    pub(crate) async fn replace(&self, machine: &Arc<Machine>, id: MemberId) {
        // MemberRemove is not idempotent.
        if self.run.one_in(4) && self.roster().await.get(id).is_some() {
            return self.replace_by_rpcs(machine, id).await;
        }
        self.remove(machine, id).await;
        machine.wipe();
        self.must_start(machine, self.run.pick(&[Start::Usual, Start::Existing])).await;
        self.add(machine).await;
    }

    pub(crate) async fn restore_everywhere(&self, backup: &Backup) {
        self.give_up_all_but(backup.keys.clone());
        for machine in self.run.shuffled(&self.members) {
            self.must_restore(backup, &machine).await;
        }
        for machine in self.run.shuffled(&self.members) {
            self.run.wait_up_to(self.run.pick(&[0, 6_000])).await;
            self.must_start(&machine, Start::Usual).await;
        }
    }

    /// Starts the other members with empty data directories. They wait for the recovered one.
    pub(crate) fn spawn_joiners(&self, founder: &Machine) {
        for machine in self.others(founder) {
            machine.wipe();
            self.spawn(&machine, Start::Existing);
            if self.run.one_in(2) {
                machine.arm(40);
            }
        }
    }

    pub(crate) async fn add_joiners(&self, founder: &Machine) {
        for machine in self.others(founder) {
            self.run.wait_up_to(self.run.pick(&[500, 4_000])).await;
            if machine.process().disarm() || self.run.one_in(4) {
                self.crash(&machine).await;
                self.must_start(&machine, Start::Existing).await;
            }
            self.add(&machine).await;
        }
    }

    pub(crate) fn give_up_all_but(&self, keys: Keys) {
        if self.is_bystander {
            return;
        }
        self.run.note(format_args!("the recovery must keep {} keys", keys.len()));
        self.members
            .iter()
            .for_each(|machine| lock(&machine.served).retain(|key| keys.contains(key)));
        lock(&self.run.history).keys = keys;
    }

    pub(crate) async fn has_no_remedy<T>(&self, machine: &Machine, error: &str) -> T {
        let what =
            format!("{machine} refuses without a cause, or without a remedy that works: {error}");
        self.run.fail(Rule::Recoverable, what).await
    }
}

/// Follows the last process's advice about a damaged member ID file. Returns whether there is any.
fn fix_member_id(machine: &Machine, damage: &Damage) -> bool {
    let is_damaged = |file: &Path| file == Path::new(MEMBER_ID) && damage.touches(MEMBER_ID);
    for advice in machine.process().advice() {
        if let Advice::WriteLine(file, line) = advice
            && is_damaged(file)
        {
            lock(&machine.disk).put(MEMBER_ID, Some(format!("{line}\n").as_bytes()));
            return true;
        } else if let Advice::Delete(file) = advice
            && is_damaged(file)
        {
            lock(&machine.disk).put(MEMBER_ID, None);
            return true;
        }
    }
    false
}
