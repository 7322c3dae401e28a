//! What goes wrong in a cluster, and the recovery that follows.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use lessor::{LogIndex, MemberId};
use lessor_raft::Roster;
use lessor_raft::internal::{Advice, Diagnosis, Platform as _, Reader, Recovery};
use lessor_sim::internal::machine::Interruption;
use tokio::time::sleep;

use super::bystanders::ENCOUNTER;
use super::client;
use super::cluster::{Backup, Cluster, Start};
use super::damage::{Damage, JOURNAL, STORE};
use super::machine::Machine;
use super::run::{Rule, lock};

impl Cluster {
    /// Crashes all members, after an idle period or after other faults. Returns when no machine is isolated any longer.
    pub(crate) async fn crash_all(&mut self) {
        let is_idle = self.run.one_in(6);
        let reconnected = if is_idle {
            Box::pin(self.idle()).await;
            Duration::ZERO
        } else {
            Box::pin(self.disturb()).await
        };
        for machine in self.run.shuffled(&self.members) {
            self.crash(&machine).await;
            self.run.wait_up_to(if is_idle { 0 } else { self.run.pick(&[0, 0, 1_000]) }).await;
        }
        sleep(reconnected.saturating_sub(self.run.operator.elapsed())).await;
        lock(&self.run.history).is_paused = false;
    }

    /// The disk fills just after a write, and no request follows until it has room again.
    pub(crate) async fn fill_disk(&self, machine: &Arc<Machine>) {
        lock(&self.run.history).is_paused = true;
        sleep(Duration::from_secs(3)).await;
        self.must_serve(machine).await;
        machine.process().platform.set_disk_full(true);
        sleep(Duration::from_secs(10)).await;
        machine.process().platform.set_disk_full(false);
        lock(&self.run.history).is_paused = false;
        // A write that Raft needs may fail too, and then the member exits. It must lose nothing.
        if machine.process().has_ended() {
            self.must_start(machine, Start::Usual).await;
        }
    }

    pub(crate) async fn must_back_up(&mut self) {
        self.settle().await;
        if let Err(error) = self.back_up(&self.run.pick(&self.members)).await {
            let what = format!("a healthy member refuses a backup: {error}");
            self.run.fail::<()>(Rule::Recoverable, what).await;
        }
    }

    pub(crate) async fn found(&self) {
        if self.members.len() == 5 && !self.requires_all_founders && self.run.one_in(2) {
            return Box::pin(self.found_with_latecomer()).await;
        }
        let members = self.run.shuffled(&self.members);
        if self.requires_all_founders && members.len() > 1 && self.run.one_in(4) {
            self.run.note(
                "a minority misses the bootstrap, and then meets a founder that has lost its disk",
            );
            let middle = members.len() / 2;
            for majority in [&members[..=middle], &members[middle..]] {
                majority.iter().for_each(|machine| self.spawn(machine, Start::Usual));
                sleep(Duration::from_secs(5)).await;
                majority.iter().for_each(Machine::wipe);
            }
        }
        for machine in members {
            self.must_start(&machine, Start::Usual).await;
        }
    }

    /// A data directory belongs to one name. Under another, the server refuses to start.
    pub(crate) async fn rename_by_mistake(&self, machine: &Arc<Machine>) {
        self.crash(machine).await;
        let name = &machine.name;
        let flags = self.flags(machine, Start::Usual);
        let flags = flags.replace(&format!("--name {name} "), "--name z ");
        machine.note("is named z by mistake");
        let process = machine.start_server(flags.replace(&format!("{name}=http:"), "z=http:"));
        let is_refused = async || process.error().map(drop);
        let what = format!("{machine} to refuse another member's data directory");
        self.run.eventually(Rule::Single, what, is_refused).await;
        self.must_start(machine, Start::Usual).await;
    }

    /// Fails an fsync at several steps of a defragmentation in turn, and cuts the power after each.
    pub(crate) async fn fail_defragmentations(&self, machine: &Arc<Machine>) {
        for step in (self.run.below(5)..35).step_by(5) {
            self.must_serve(machine).await;
            machine
                .note(format_args!("is defragmented, and the fsync after step {step} will fail"));
            machine.process().platform.arm(step, Interruption::FailedFsync);
            let call = machine.call::<()>("Maintenance/Defragment", &());
            let _ = tokio::time::timeout(Duration::from_secs(5), call).await;
            machine.process().cut_power();
            self.must_start(machine, Start::Usual).await;
        }
    }

    pub(crate) async fn settle(&self) -> Roster {
        for machine in &self.members {
            self.must_serve(machine).await;
        }
        // The next health probe runs within this time.
        sleep(Duration::from_secs(1)).await;
        self.run
            .note(format_args!("all members serve {} keys", lock(&self.run.history).keys.len()));
        self.roster().await
    }

    /// After an idle period, any member alone must give a backup with every key.
    async fn idle(&mut self) {
        const REST: Duration = Duration::from_secs(5);
        self.run.note("the clients rest");
        lock(&self.run.history).is_paused = true;
        sleep(REST).await;
        // A lease may expire or get a checkpoint meanwhile, and then the rest begins again.
        for _ in 0..5 {
            let before = self.last_index().await;
            sleep(REST).await;
            if self.last_index().await == before {
                break;
            }
        }
        self.members.iter().for_each(|machine| machine.process().cut_power());
        let machine = self.run.pick(&self.members);
        lock(&machine.served).clone_from(&lock(&self.run.history).keys);
        self.must_start(&machine, Start::Usual).await;
        if let Err(error) = self.back_up(&machine).await {
            self.run
                .fail::<()>(
                    Rule::Recoverable,
                    format!("{machine} was idle, but refuses a backup: {error}"),
                )
                .await;
        }
    }

    /// The end of the longest log among the running members.
    async fn last_index(&self) -> Option<LogIndex> {
        let mut last = None;
        for server in self.members.iter().filter_map(|machine| machine.process().server()) {
            last = last.max(server.group.status().await.ok().map(|status| status.last_index));
        }
        last
    }

    /// Injects random faults. Returns the time at which the last isolated machine is reconnected.
    async fn disturb(&mut self) -> Duration {
        const OUTAGE: Duration = Duration::from_secs(30);
        let mut reconnected = Duration::ZERO;
        let run = self.run.clone();
        for _ in 0..run.below(5) {
            let machine = run.pick(&self.members);
            match run.below(7) {
                6 => {
                    machine.note("is defragmented, which a fault may interrupt");
                    machine.arm(40);
                    // The defragmentation may fail or hang, but must lose nothing.
                    let call = machine.call::<()>("Maintenance/Defragment", &());
                    let _ = tokio::time::timeout(Duration::from_secs(5), call).await;
                    machine.process().disarm();
                    self.must_start(&machine, Start::Usual).await;
                }
                0 => {
                    machine.host.isolate(OUTAGE);
                    reconnected = run.operator.elapsed() + OUTAGE;
                }
                1 => drop(self.back_up(&machine).await),
                2 => self.lose_open_journal(&machine).await,
                3 => self.crash(&machine).await,
                _ => {
                    machine.arm(6);
                    run.wait_up_to(2_000).await;
                    machine.process().disarm();
                    self.must_start(&machine, Start::WithoutToken).await;
                }
            }
            run.wait_up_to(3_000).await;
        }
        reconnected
    }

    /// Deletes or overwrites the journal of a running member. The next write must notice the loss. Without a write, the
    /// journal is missing after a crash, which [`Damage`] covers.
    async fn lose_open_journal(&self, machine: &Arc<Machine>) {
        let copy = lock(&machine.disk).get(JOURNAL);
        if client::write_and_read(machine).await.is_some() {
            let losses = [
                ("deleted", None),
                ("emptied", Some(Vec::new())),
                ("overwritten by an old copy", copy),
            ];
            let (what, content) = self.run.pick(&losses);
            machine.note(format_args!("has its journal {what}"));
            lock(&machine.disk).put(JOURNAL, content.as_deref());
            self.must_serve(machine).await;
        }
    }

    /// Backs up a restarting member, first without a leader, and then as soon as it knows one. It may refuse at first only
    /// if its log has an undecided tail, and again only if it has lost that leader.
    pub(crate) async fn back_up_during_restart(&mut self, machine: &Arc<Machine>) {
        self.must_start(machine, Start::Usual).await;
        let mut refusal = self.back_up(machine).await.err();
        if let Some(error) = &refusal
            && let Some(server) = machine.process().server()
            && let Some(backups) = &server.backups
            && matches!(machine.process().run(backups.undecided_tail()).await, Some(Ok(None)))
            // A sole voter may have elected itself since.
            && server.group.status().await.is_ok_and(|it| it.leader.is_none())
        {
            self.has_no_remedy::<()>(machine, error).await;
        }
        self.others(machine).iter().for_each(|other| self.spawn(other, Start::Usual));
        for _ in 0..3 {
            let Some(server) = machine.process().server().filter(|_| refusal.is_some()) else {
                break;
            };
            let leader = async || server.group.status().await.ok()?.leader;
            let elected = async || {
                let changed = server.group.role_changed();
                if leader().await.is_none() {
                    changed.await;
                }
                let deposed = server.group.role_changed();
                leader().await.map(|_| deposed)
            };
            let deposed = self.run.eventually(Rule::Recoverable, "a leader", elected).await;
            refusal = self.back_up(machine).await.err();
            if refusal.is_some() && leader().await.is_some() && deposed.now_or_never().is_none() {
                break;
            }
        }
        if let Some(error) = refusal {
            self.has_no_remedy::<()>(machine, &error).await;
        }
    }

    /// The files of a minority are damaged, or those of the only member.
    pub(crate) async fn restart_damaged(&mut self, roster: &Roster) {
        let members = self.run.shuffled(&self.members);
        if let [only] = &members[..] {
            if !self.rescue(only, Start::Usual, Damage::inflict(only)).await {
                self.restore_everywhere(&self.run.pick(&self.backups)).await;
            }
            return;
        }
        let damaged =
            Vec::from_iter(members[..members.len() / 2].iter().map(|it| (it, Damage::inflict(it))));
        for machine in self.run.shuffled(&members) {
            let has_store = lock(&machine.disk).get(STORE).is_some();
            self.spawn(&machine, if has_store { Start::WithoutToken } else { Start::Usual });
            self.run.wait_up_to(2_000).await;
        }
        for (machine, damage) in damaged {
            self.repair(machine, id_of(roster, machine), &damage).await;
        }
    }

    pub(crate) async fn force(&mut self, survivor: &Arc<Machine>) {
        let keys = lock(&survivor.served).clone();
        self.give_up_all_but(keys);
        let damage = if self.run.one_in(2) { Damage::inflict(survivor) } else { Damage::default() };
        let has_left = damage.originals.is_empty()
            && self.run.one_in(4)
            && self.leave(survivor, false).is_ok();
        if self.rescue(survivor, if has_left { Start::Alone } else { Start::Forced }, damage).await
        {
            self.regrow(survivor).await;
        } else {
            self.restore_any(survivor).await;
        }
    }

    pub(crate) async fn restore_any(&mut self, machine: &Arc<Machine>) {
        let backup = self.run.pick(&self.backups);
        match self.run.below(6) {
            0 => self.restore_different_backups().await,
            1 => self.restore_beside_empty_founders(machine, &backup).await,
            2 => self.restore_everywhere(&backup).await,
            3 => {
                self.give_up_all_but(backup.keys.clone());
                self.spawn_joiners(machine);
                self.run.wait_up_to(8_000).await;
                self.must_restore(&backup, machine).await;
                self.must_start(machine, Start::Alone).await;
                self.add_joiners(machine).await;
            }
            _ => {
                let source = self.others(machine).pop().filter(|_| self.run.one_in(2));
                let backup = source.map_or(backup, |source| files_of(&source));
                self.give_up_all_but(backup.keys.clone());
                // The tool reports only a message.
                let force = Diagnosis::new("").advise(Advice::ForceWithHost);
                let start = match self.restore(&backup, machine) {
                    Ok(()) => Start::Alone,
                    Err(error) if error.ends_with(&force.render(Reader::Any(None))) => {
                        machine.wipe();
                        lock(&machine.disk).put(STORE, backup.store.as_deref());
                        lock(&machine.disk).put(JOURNAL, backup.journal.as_deref());
                        Start::Forced
                    }
                    Err(error) => self.has_no_remedy(machine, &error).await,
                };
                self.must_start(machine, start).await;
                self.regrow(machine).await;
            }
        }
    }

    /// The operator restores only one member at first. The others must not found an empty cluster.
    async fn restore_beside_empty_founders(&self, machine: &Arc<Machine>, backup: &Backup) {
        self.give_up_all_but(backup.keys.clone());
        self.must_restore(backup, machine).await;
        self.must_start(machine, Start::Usual).await;
        for empty in self.others(machine) {
            empty.wipe();
            self.spawn(&empty, Start::Usual);
        }
        for empty in self.others(machine) {
            self.must_exit(&empty, &Advice::Restart).await;
        }
        for empty in self.others(machine) {
            self.must_restore(backup, &empty).await;
            self.must_start(&empty, Start::Usual).await;
        }
    }

    /// Restores two different backups. No cluster may form that lacks a key of either backup.
    async fn restore_different_backups(&self) {
        let first = &self.backups[0];
        let last = &self.backups[self.backups.len() - 1];
        if self.members.len() > 1 {
            self.give_up_all_but(&first.keys | &last.keys);
            for (place, machine) in self.run.shuffled(&self.members).iter().enumerate() {
                self.must_restore(if place == 0 { last } else { first }, machine).await;
            }
            self.members.iter().for_each(|machine| self.spawn(machine, Start::Usual));
            sleep(Duration::from_secs(6)).await;
            self.members.iter().for_each(Machine::wipe);
        }
        self.restore_everywhere(last).await;
    }

    /// The operator restores one member of a healthy cluster. The others must keep serving, and that member must not
    /// serve.
    pub(crate) async fn restore_at_one_by_mistake(&self) {
        let machine = self.run.pick(&self.members);
        let id = id_of(&self.roster().await, &machine);
        self.must_restore(&self.run.pick(&self.backups), &machine).await;
        self.spawn(&machine, Start::Usual);
        self.must_keep_serving(&self.others(&machine), "one member was restored").await;
        self.replace(&machine, id).await;
    }

    /// A removed member's store serves other clients at its old address. The cluster must go on.
    pub(crate) async fn reuse_removed_store(&self) {
        let roster = self.settle().await;
        let machine = self.run.pick(&self.members);
        let id = id_of(&roster, &machine);
        self.crash(&machine).await;
        self.remove(&machine, id).await;
        sleep(Duration::from_secs(1)).await;
        self.force_alone(&machine);
        self.must_keep_serving(&self.others(&machine), "a removed store was forced").await;
        self.namesake("forced").must_serve(&machine).await;
        machine.process().kill();
        self.replace(&machine, id).await;
    }

    /// Adds members to a recovered founder. The old members may return before that, or after new machines have taken
    /// their names.
    async fn regrow(&mut self, founder: &Arc<Machine>) {
        let old = self.others(founder);
        let has_new_machines = self.run.one_in(3);
        // The old members give way only to a recovery that has begun.
        self.roster().await;
        if has_new_machines {
            self.take_new_machines(founder);
        } else {
            self.must_give_way(&old, founder).await;
        }
        if self.run.one_in(3) {
            self.must_serve(founder).await;
            for machine in self.others(founder) {
                self.join_through_crashes(&machine).await;
            }
        } else {
            self.spawn_joiners(founder);
            self.add_joiners(founder).await;
        }
        if has_new_machines {
            self.must_give_way(&old, founder).await;
        }
    }

    pub(crate) fn take_new_machines(&mut self, founder: &Machine) {
        for machine in self.members.iter_mut().filter(|it| it.name != founder.name) {
            *machine = Machine::new(&self.run, &machine.name, format!("new-{}", machine.address));
        }
    }

    /// A member with a founder's flags learns from the cluster that it must join. It must remember that across crashes,
    /// once it has a store.
    async fn join_through_crashes(&self, machine: &Arc<Machine>) {
        machine.wipe();
        while lock(&machine.disk).get(STORE).is_none() {
            self.spawn(machine, Start::Usual);
            machine.arm(60);
            sleep(Duration::from_secs(4)).await;
            machine.process().kill();
        }
        self.must_start(machine, Start::Usual).await;
        self.add(machine).await;
    }

    /// Starts the old members beside a recovered founder. They must exit, unless the founder is still alone and they
    /// have taken a write without it, after an outage. Then they must wait for the operator.
    pub(crate) async fn must_give_way(&self, old: &[Arc<Machine>], founder: &Arc<Machine>) {
        // The old machines stay in the list until new ones have taken their names.
        let is_alone =
            old.iter().any(|it| self.members.iter().any(|member| Arc::ptr_eq(it, member)));
        let must_wait = is_alone && has_rank(old);
        old.iter().for_each(|machine| self.spawn(machine, Start::Usual));
        if !must_wait {
            for machine in old {
                self.must_exit(machine, &Advice::Rejoin).await;
            }
            return;
        }
        sleep(ENCOUNTER).await;
        self.must_serve(founder).await;
        for machine in old {
            if machine.process().has_ended() || self.serves(machine).await.is_some() {
                let what = format!(
                    "{machine} has writes, but does not wait beside the recovered {founder}"
                );
                return self.run.fail(Rule::Single, what).await;
            }
        }
        self.run.note("the operator gives up the old members' writes");
        old.iter().for_each(|machine| machine.process().kill());
    }
}

/// Whether one of these stopped members has stored a rank against the voter that is missing among them. Whether a
/// write was proposed in time is invisible to clients; the fuzzer of `Peer` checks that ranks follow the history.
fn has_rank(old: &[Arc<Machine>]) -> bool {
    let mut present = Vec::new();
    let mut opposed = Vec::new();
    for machine in old {
        let process = machine.new_process();
        let tool = Recovery { files: process.platform.files(), ..Recovery::new(LogIndex(0)) };
        if let Ok((_, Some(log))) = tool.inspect(STORE.as_ref()) {
            let voters = log.voters_at(log.committed);
            let ranks = tool.ranks_against(STORE.as_ref()).unwrap_or_default();
            opposed.extend(ranks.into_iter().filter(|member| voters.contains(member)));
            present.push(log.member);
        }
        process.end();
    }
    opposed.iter().any(|member| !present.contains(member))
}

pub(crate) fn id_of(roster: &Roster, machine: &Machine) -> MemberId {
    roster.at(&machine.address).expect("the cluster has settled").member
}

fn files_of(machine: &Machine) -> Backup {
    let disk = lock(&machine.disk);
    let keys = lock(&machine.served).clone();
    Backup {
        name: format!("the store of {machine}"),
        store: disk.get(STORE),
        journal: disk.get(JOURNAL),
        keys,
    }
}
