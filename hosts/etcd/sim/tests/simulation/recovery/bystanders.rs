//! Outside processes that contact the cluster: another cluster, recovery drills, disk copies and operator mistakes.

use std::sync::Arc;
use std::time::Duration;

use lessor_raft::internal::Advice;
use tokio::time::sleep;

use super::cluster::{Cluster, Start};
use super::damage::FORCED;
use super::disasters::id_of;
use super::machine::Machine;
use super::run::{Rule, lock};

/// Outlasts an election, and the time for which a member yields to a related cluster before it stops.
pub(crate) const ENCOUNTER: Duration = Duration::from_secs(6);

impl Cluster {
    /// The other cluster is new, or was restored from its own backup or from one of this cluster.
    pub(crate) async fn pass_address_to_namesake(&mut self, machine: &Arc<Machine>) {
        let mut other = self.namesake("other");
        let is_related = self.run.one_in(3);
        if is_related {
            other.restore_everywhere(&self.run.pick(&self.backups)).await;
        } else {
            other.found().await;
            if self.run.one_in(2) {
                other.must_back_up().await;
                other.restore_everywhere(&other.backups[0]).await;
            }
        }
        other.settle().await;
        self.crash(machine).await;
        let namesake = other.relocate(&machine.name, machine.address.clone());
        other.spawn(&namesake, Start::Usual);
        let cause = "another cluster's member took a peer's address";
        self.must_keep_serving(&self.others(machine), cause).await;
        if !is_related && !self.run.one_in(4) {
            for survivor in self.others(machine) {
                survivor.process().kill();
                self.spawn(&survivor, Start::Usual);
            }
            // Restarted members must not mistake the namesake for their successor.
            self.must_keep_serving(&self.others(machine), cause).await;
        }
        let moved = self.relocate(&machine.name, format!("moved-{}", machine.address));
        self.spawn(&moved, Start::Usual);
        tokio::join!(
            biased;
            self.must_keep_serving(&self.members, cause),
            other.must_keep_serving(&other.members, cause)
        );
    }

    /// A member is recovered on another address, and restarted with a list that names the other members of production.
    pub(crate) async fn drill(&self, machine: &Arc<Machine>) {
        let drill = copy_of(machine, "drill");
        self.recover_alone(&drill).await;
        self.namesake("drill").must_serve(&drill).await;
        drill.start_server(self.flags(&drill, Start::Usual));
        sleep(Duration::from_secs(2)).await;
        self.crash(machine).await;
        if self.run.one_in(2) {
            // An outage must not make production mistake the drill for its successor.
            self.run.note("the other members lose their quorum for a while");
            self.others(machine).iter().skip(1).for_each(|it| it.host.isolate(3 * ENCOUNTER));
            sleep(3 * ENCOUNTER).await;
        }
        self.must_keep_serving(&self.others(machine), "a drill").await;
        self.must_start(machine, Start::Usual).await;
        self.must_serve(machine).await;
        drill.process().kill();
    }

    /// The operator recovers one broken member instead of replacing it.
    pub(crate) async fn recover_one_by_mistake(&self, machine: &Arc<Machine>) {
        let id = id_of(&self.roster().await, machine);
        self.crash(machine).await;
        self.recover_alone(machine).await;
        self.must_keep_serving(&self.others(machine), "one member was recovered alone").await;
        self.must_exit(machine, &Advice::Replace).await;
        self.replace(machine, id).await;
    }

    /// Volume snapshots of some members start on other machines.
    pub(crate) async fn start_disk_copies(&self) {
        let mut copies = self.namesake("copy");
        copies.members = self.members.iter().map(|machine| copy_of(machine, "copy")).collect();
        let list = self.run.below(3);
        for (copy, original) in copies.members.iter().zip(&self.members) {
            if self.run.one_in(4) {
                continue;
            }
            copy.start_server(match list {
                0 => copies.flags(copy, Start::Usual),
                1 => self.flags(copy, Start::Usual),
                // The copy still advertises its original's address.
                _ => {
                    let flags =
                        self.flags(copy, Start::Usual).replace(&copy.address, &original.address);
                    format!("{flags} --listen-peer-urls http://{}", copy.address)
                }
            });
            self.run.wait_up_to(self.run.pick(&[0, 1_000])).await;
        }
        self.must_keep_serving(&self.members, "disk copies started").await;
        let machine = self.run.pick(&self.members);
        self.crash(&machine).await;
        self.run.wait_up_to(3_000).await;
        self.spawn(&machine, Start::Usual);
        self.must_keep_serving(&self.members, "disk copies started, and an original restarted")
            .await;
    }

    /// One member forces a new cluster while the others are merely stopped. The others refuse to serve until the
    /// operator undoes the recovery with `lessor-raft resume --after-rehearsal`.
    pub(crate) async fn undo_recovery(&self, machine: &Arc<Machine>) {
        let id = id_of(&self.roster().await, machine);
        self.members.iter().for_each(|member| member.process().kill());
        self.force_alone(machine);
        self.namesake("forced").must_serve(machine).await;
        self.must_give_way(&self.others(machine), machine).await;
        machine.process().kill();
        for old in self.others(machine) {
            self.spawn(&old, Start::Usual);
            self.must_exit(&old, &Advice::ResumeAfterRehearsal).await;
            if self.resume(&old, false).is_ok() {
                let what = format!(
                    "{old} resumes, although the forced member may have given out higher tokens"
                );
                return self.run.fail(Rule::Rising, what).await;
            }
            if let Err(error) = self.resume(&old, true) {
                self.has_no_remedy::<()>(&old, &error).await;
            }
            self.must_start(&old, Start::Usual).await;
        }
        self.replace(machine, id).await;
    }

    /// All founders have been replaced, and one member starts empty while its peers are down. It takes its first ID, and
    /// must exit once they are back. A new cluster's founder that lists only one of their addresses must keep waiting.
    pub(crate) async fn start_retired_founder(&self, machine: &Arc<Machine>) {
        for member in &self.members {
            let id = id_of(&self.settle().await, member);
            if !lessor_raft::is_replacement_id(id) {
                self.crash(member).await;
                self.replace(member, id).await;
            }
        }
        let id = id_of(&self.settle().await, machine);
        let peers = self.others(machine);
        self.members.iter().for_each(|member| member.process().kill());

        let other = self.namesake("other");
        let founder = self.run.pick(&other.others(&peers[0]));
        let address = &peers[0].address;
        let flags = other.flags(&founder, Start::Usual);
        let waiting = founder.start_server(flags.replace(&format!("other-{address}"), address));
        machine.wipe();
        self.must_start(machine, Start::Usual).await;
        sleep(ENCOUNTER).await;

        for peer in &peers {
            self.must_start(peer, Start::Usual).await;
        }
        self.must_exit(machine, &Advice::ReplaceEmpty).await;
        self.must_keep_serving(&peers, "an empty founder started").await;
        if let Some(error) = waiting.error() {
            let what = format!("{founder} exits although a majority could still join it: {error}");
            return self.run.fail(Rule::Undisturbed, what).await;
        }
        self.replace(machine, id).await;
    }

    /// Starts a cluster of one, without a client.
    async fn recover_alone(&self, machine: &Arc<Machine>) {
        if self.run.one_in(2) {
            self.force_alone(machine);
        } else {
            self.must_restore(&self.run.pick(&self.backups), machine).await;
            machine.start_server(self.flags(machine, Start::Alone));
        }
    }

    /// Forces a cluster of one without a client, even if the last start was forced too.
    pub(crate) fn force_alone(&self, machine: &Arc<Machine>) {
        lock(&machine.disk).put(FORCED, None);
        machine.start_server(self.flags(machine, Start::Forced));
    }

    /// Stops a member, and moves its disk to a machine with this address.
    pub(crate) fn relocate(&mut self, name: &str, address: String) -> Arc<Machine> {
        let old = self.members.iter_mut().find(|it| it.name == name).expect("it is a member");
        let new = Machine::new(&self.run, name, address);
        old.process().end();
        old.note(format_args!("moves to {new}"));
        *lock(&new.disk) = std::mem::take(&mut lock(&old.disk));
        *lock(&new.served) = std::mem::take(&mut lock(&old.served));
        *old = new.clone();
        new
    }

    pub(crate) async fn must_keep_serving(&self, untouched: &[Arc<Machine>], cause: &str) {
        sleep(ENCOUNTER).await;
        for machine in untouched {
            let serves = async || match machine.process().error() {
                Some(error) => {
                    self.run
                        .fail(Rule::Undisturbed, format!("{machine} exits after {cause}: {error}"))
                        .await
                }
                None => self.serves(machine).await,
            };
            self.run
                .eventually(Rule::Undisturbed, format!("{machine} to serve after {cause}"), serves)
                .await;
        }
    }
}

/// Returns a new machine with a snapshot of `machine`'s volume.
fn copy_of(machine: &Machine, prefix: &str) -> Arc<Machine> {
    let copy = Machine::new(&machine.run, &machine.name, format!("{prefix}-{}", machine.address));
    *lock(&copy.disk) = lock(&machine.disk).snapshot(machine.run.random());
    copy
}
