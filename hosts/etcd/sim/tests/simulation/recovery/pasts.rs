//! What gives a cluster a past, and the incidents in which that past matters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lessor_etcd::proto::etcdserverpb::PutRequest;
use lessor_raft::internal::Advice;
use tokio::time::sleep;

use super::cluster::{Cluster, Start};
use super::disasters::id_of;
use super::machine::Machine;
use super::names::Names;
use super::run::{Rule, lock};

/// Longer than a handshake may take.
const SLOW_LOOK_UP: Duration = Duration::from_secs(3);

impl Cluster {
    /// The first member founds the cluster alone, and the others are added.
    pub(crate) async fn grow(&self) {
        self.must_start(&self.members[0], Start::Alone).await;
        self.spawn_joiners(&self.members[0]);
        self.add_joiners(&self.members[0]).await;
    }

    /// One of five founders first starts after another has been replaced.
    pub(crate) async fn found_with_latecomer(&self) {
        let [replaced, others @ .., late] = &self.run.shuffled(&self.members)[..] else { return };
        for machine in others.iter().chain([replaced]) {
            self.must_start(machine, Start::Usual).await;
        }
        self.must_serve(replaced).await;
        self.crash(replaced).await;
        self.remove(replaced, lessor_raft::member_id(&replaced.name)).await;
        replaced.wipe();
        self.must_start(replaced, Start::Existing).await;
        self.add(replaced).await;
        self.must_start(late, Start::Usual).await;
    }

    pub(crate) async fn move_member(&mut self, machine: &Arc<Machine>) {
        self.crash(machine).await;
        let moved = self.relocate(&machine.name, format!("moved-{}", machine.address));
        self.must_start(&moved, Start::Usual).await;
    }

    /// All members restart while each look-up is slow, and one may be replaced meanwhile.
    pub(crate) async fn restart_with_slow_names(&self, machine: &Arc<Machine>) {
        let id = id_of(&self.roster().await, machine);
        self.crash_with_names(SLOW_LOOK_UP, BTreeMap::new()).await;
        self.members.iter().for_each(|machine| self.spawn(machine, Start::Usual));
        self.settle().await;
        if self.members.len() > 1 && self.run.one_in(2) {
            self.crash(machine).await;
            self.replace(machine, id).await;
            self.settle().await;
        }
        *lock(&self.run.names) = Names::default();
    }

    /// All members restart while some names lead to a staging cluster from this one's backup, or to a namesake.
    pub(crate) async fn restart_with_wrong_names(&self) {
        let other = self.namesake("other");
        if self.run.one_in(2) {
            other.restore_everywhere(&self.run.pick(&self.backups)).await;
        } else {
            other.found().await;
        }
        other.settle().await;
        let count = 1 + self.run.below(self.members.len());
        let places = self.run.shuffled(&Vec::from_iter(0..self.members.len()));
        let is_shifted = self.run.one_in(4);
        let wrong = places[..count].iter().map(|&at| {
            let target = &other.members[(at + usize::from(is_shifted)) % places.len()];
            (self.members[at].address.clone(), target.address.clone())
        });
        self.crash_with_names(Duration::ZERO, wrong.collect()).await;
        // A name is often wrong because its member has not started yet.
        let late = if self.run.one_in(4) { 0 } else { count.min(places.len() - 1) };
        let (late, early) = places.split_at(late);
        early.iter().for_each(|at| self.spawn(&self.members[*at], Start::Usual));
        sleep(Duration::from_secs(8)).await;
        self.run.note("the names are right again");
        *lock(&self.run.names) = Names::default();
        late.iter().for_each(|at| self.spawn(&self.members[*at], Start::Usual));
        let cause = "names led to another cluster";
        tokio::join!(
            biased;
            self.must_keep_serving(&self.members, cause),
            other.must_keep_serving(&other.members, cause)
        );
    }

    /// A member loses its disk, and restarts with a list that has only itself, as the first member's once had.
    pub(crate) async fn lose_disk_with_own_list(&self, machine: &Arc<Machine>) {
        let id = id_of(&self.roster().await, machine);
        self.crash(machine).await;
        machine.wipe();
        // After a power loss its peers need this time to give up their half-open connections.
        sleep(Duration::from_secs(2)).await;
        for _ in 0..=self.run.below(2) {
            self.spawn(machine, Start::Alone);
            self.must_exit(machine, &Advice::ReplaceEmpty).await;
        }
        self.replace(machine, id).await;
    }

    /// A member is forced, takes writes and stops. Then the old members start, and later that member.
    pub(crate) async fn return_old_majority(&mut self, founder: &Arc<Machine>) {
        let old = self.others(founder);
        self.members.iter().for_each(|member| member.process().kill());
        let keys = lock(&founder.served).clone();
        self.give_up_all_but(keys);
        lock(&founder.disk).put(super::damage::FORCED, None);
        self.must_start(founder, Start::Forced).await;
        self.must_serve(founder).await;
        let mut returning = self.namesake("old");
        returning.members.clone_from(&self.members);
        let is_regrown = self.run.one_in(3);
        if is_regrown {
            self.take_new_machines(founder);
            self.spawn_joiners(founder);
            self.add_joiners(founder).await;
        }
        self.crash(founder).await;

        // The old members cannot know of the recovery yet, so the clients that check the history stay away from them.
        old.iter().for_each(|machine| returning.spawn(machine, Start::Usual));
        returning.must_serve(&old[0]).await;
        let has_writes = self.run.one_in(2);
        if has_writes {
            let put = PutRequest { key: "defragmented".into(), ..PutRequest::default() };
            let write = async || old[0].call::<()>("KV/Put", &put).await.ok();
            self.run.eventually(Rule::Recoverable, "a write at the old members", write).await;
        }
        self.spawn(founder, Start::Usual);
        if has_writes && !is_regrown {
            returning.must_keep_serving(&old, "a member with other writes started").await;
            if founder.process().has_ended() || returning.serves(founder).await.is_some() {
                let what = format!("{founder} does not wait, although both sides have writes");
                return self.run.fail(Rule::Single, what).await;
            }
            self.run.note("the operator gives up the old members' writes");
            old.iter().for_each(|machine| machine.process().kill());
        } else {
            for machine in &old {
                self.must_exit(machine, &Advice::Rejoin).await;
            }
        }
        self.must_serve(founder).await;
        // Dropping a cluster ends its members.
        returning.members.clear();
        if !is_regrown {
            self.spawn_joiners(founder);
            self.add_joiners(founder).await;
        }
    }

    async fn crash_with_names(&self, delay: Duration, wrong: BTreeMap<String, String>) {
        for machine in self.run.shuffled(&self.members) {
            self.crash(&machine).await;
        }
        self.run.note(format_args!("look-ups take {delay:?}; wrong names: {wrong:?}"));
        let users = self.members.iter().map(|it| it.address.clone()).collect();
        *lock(&self.run.names) = Names { users, delay, wrong };
    }
}
