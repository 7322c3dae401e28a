//! Reads the state that a condition is about.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use lessor::{Instant, Item, LeaseId, MemberId};

use crate::model::State;
use crate::record::fulfilment::{Actual, Share};
use crate::scenario::{Condition, LockHolders, PartName};
use crate::world::World;
use crate::world::parts::calls::Caller;
use crate::world::parts::expectations::Availability;
use crate::world::parts::guarantees::{Guarantees, Renewer};

impl World {
    /// How a condition on state is false; `None` if it is true.
    pub(super) fn mismatch(
        &self,
        condition: &Condition,
        member: Option<MemberId>,
    ) -> Option<Actual> {
        let lease = |id: &LeaseId| self.store_of(member)?.leases.get(id);
        let of_lease = |id| lease(id).map_or_else(|| self.absence_of(*id), |_| Actual::Different);
        match condition {
            Condition::Present(id, present) => {
                (lease(id).is_some() != *present).then(|| of_lease(id))
            }
            Condition::Items(id, items) => {
                lease(id).is_none_or(|lease| lease.items.iter().ne(items)).then(|| of_lease(id))
            }
            Condition::Holder(item, holder) => {
                match self.store_of(member).and_then(|state| state.holders.get(item)) {
                    Some(found) => (Some(*found) != *holder).then_some(Actual::Different),
                    None => holder.map(|id| self.absence_of(id)),
                }
            }
            Condition::Key(item, present) => match self.has_key(item, member) {
                true => (!present).then_some(Actual::Different),
                false => present.then_some(Actual::Absent),
            },
            Condition::Leases(count) => {
                let found = self.store_of(member).map_or(0, |state| state.leases.len());
                let have_expired =
                    found < *count && found + self.observers.oracle().expired().len() >= *count;
                let actual =
                    if have_expired { Actual::Expired } else { Actual::Amount(found.cmp(count)) };
                (found != *count).then_some(actual)
            }
            Condition::Primary => match self.acting_primary() {
                None => member.map(|_| Actual::Absent),
                found => (found != member).then_some(Actual::Different),
            },
            Condition::OtherPrimary => match self.acting_primary() {
                None => Some(Actual::Absent),
                found => (found == member).then_some(Actual::Different),
            },
            Condition::Lock(lock, expected) => {
                let found = self.clients.holders_of(lock);
                let is_met = match expected {
                    LockHolders::None => found.is_empty(),
                    LockHolders::Any => !found.is_empty(),
                    LockHolders::Only(client) => found == [client],
                    LockHolders::AtMost(most) => found.len() <= *most,
                };
                (!is_met).then_some(Actual::Amount(found.len().cmp(&1)))
            }
            Condition::Lapsed(count) => {
                let found = self.guarantees().lapsed_clients();
                (found != *count).then_some(Actual::Amount(found.cmp(count)))
            }
            Condition::Remaining { .. } | Condition::Expired { .. } => {
                unreachable!("the condition is not on state")
            }
        }
    }

    /// Whether the host of a member, by default of the leader, has this key.
    pub(super) fn has_key(&self, key: &Item, member: Option<MemberId>) -> bool {
        let table =
            member.or(self.default_member()).and_then(|it| self.expectations.host_keys.get(&it));
        let state = self.store_of(member);
        // The table has only the keys under leases, because no snapshot carries the others.
        let is_detached = state.is_some_and(|state| state.detached.contains(key));
        table.is_some_and(|keys| keys.contains(key))
            || is_detached && self.scenario.store == PartName::REDB_KEYS
            || state.is_some_and(|state| state.host.has(key))
    }

    /// The keys of the host's table that expectations name.
    pub(crate) fn expected_keys(&self) -> Vec<Item> {
        let conditions = self.scenario.expects.iter().map(|expect| &expect.condition);
        let of_keys = conditions.filter(|it| matches!(it, Condition::Key(..)));
        of_keys.flat_map(Condition::items).cloned().collect()
    }

    /// Records which of those a member's table has.
    pub(crate) fn keys_found(&mut self, member: MemberId, keys: BTreeSet<Item>) {
        self.expectations.host_keys.insert(member, keys);
    }

    pub(super) fn absence_of(&self, lease: LeaseId) -> Actual {
        if self.observers.oracle().expired().contains_key(&lease) {
            Actual::Expired
        } else {
            Actual::Absent
        }
    }

    /// The state that a member, by default the primary, has handed to its store. Without a primary it is the latest of
    /// any member, because one that has restarted may not have replayed its log yet.
    pub(super) fn store_of(&self, member: Option<MemberId>) -> Option<&State> {
        let oracle = self.observers.oracle();
        match member.or_else(|| self.running_primary()) {
            Some(member) => oracle.stored(member),
            None => Some(oracle.furthest_stored()),
        }
    }

    /// The leader, or else the most advanced member, among the running ones if there are any.
    pub(super) fn default_member(&self) -> Option<MemberId> {
        let rank = |member: &MemberId| {
            let applied = self.observers.oracle().stored(*member).map(|state| state.applied);
            (self.machines.is_up(*member), applied, Reverse(*member))
        };
        self.running_leader().or_else(|| self.machines.members().max_by_key(rank))
    }

    /// The primary, unless it has been unable to serve for an election timeout. It keeps its role, so that faults and
    /// requests can be aimed at it.
    pub(super) fn acting_primary(&self) -> Option<MemberId> {
        self.running_primary().filter(|_| self.leader_stale_at().is_none_or(|at| self.now() < at))
    }

    /// When a leader that cannot serve stops counting, unless it steps down by itself, as a running one of Raft does.
    pub(super) fn leader_stale_at(&self) -> Option<Duration> {
        let lost_at = self.expectations.quorum_lost_at?;
        let stays =
            self.log.is_modelled() || self.machines.process(self.running_leader()?).is_paused();
        stays.then(|| lost_at + self.scenario.election_timeout())
    }

    pub(super) fn watch_quorum(&mut self) {
        let leader = self.running_leader();
        let is_led = leader.is_some_and(|leader| self.can_lead(leader));
        let is_cut_off = !is_led && leader.is_some();
        let lost_at = self.expectations.quorum_lost_at.unwrap_or(self.now());
        self.expectations.quorum_lost_at = is_cut_off.then_some(lost_at);
        let can_elect = || self.elects() && self.machines.members().any(|it| self.can_lead(it));
        self.expectations.availability = match self.expectations.availability {
            Availability::Starting if is_led => Availability::Kept,
            Availability::Kept if !is_led && !can_elect() => Availability::Lost,
            same @ (Availability::Starting | Availability::Kept | Availability::Lost) => same,
        };
    }

    pub(super) fn guarantees(&self) -> &Guarantees {
        self.expectations.guarantees.as_ref().expect("an expectation asks for lapses")
    }

    /// The lapsed clients of each herd, and of each other client's name.
    pub(super) fn lapsed_shares(&self) -> BTreeMap<String, Share> {
        let mut shares = BTreeMap::<_, Share>::new();
        for (client, lease, has_lapsed) in self.guarantees().clients() {
            let group = match client {
                Renewer::Herd(_) => self.scenario.herd_of(lease).map_or("", |herd| &herd.name),
                Renewer::Client(client) => self.clients.name(client),
            };
            shares.entry(group.escape_debug().to_string()).or_default().record(has_lapsed);
        }
        shares
    }

    /// Records until when, on its own clock, a client may rely on a lease; `None` if it stops renewing.
    pub(crate) fn client_relies(&mut self, client: usize, lease: LeaseId, until: Option<Instant>) {
        let Some(guarantees) = &mut self.expectations.guarantees else { return };
        let now = self.run.now();
        let clock = self.clients[client].clock();
        let left = until.and_then(|until| clock.reaches(now, until)).map(|end| end - now);
        let key = (Renewer::Client(client), lease);
        // A failed renew reports the same deadline again, and stays due.
        let failed = guarantees.due.get(&key).cloned().filter(|(known, _)| Some(*known) == until);
        if failed.is_none() && until.is_some() {
            guarantees.handle_renewed(now, key.0);
        }
        let due = failed.or(until.zip(left.map(|left| now..now + left / 3)));
        guarantees.set(key.0, lease, left.map(|left| now + left));
        guarantees.due.extend(due.map(|due| (key, due)));
    }

    /// A client that is told that its lease is gone has lapsed, unless it has ended that lease itself.
    pub(in crate::world) fn lease_is_missed(&mut self, caller: Caller, lease: LeaseId) {
        let Some(guarantees) = &mut self.expectations.guarantees else { return };
        if let Caller::Herd(number) = caller {
            guarantees.void(self.run.now(), Renewer::Herd(number), lease);
        } else if let Caller::Client(client, _) | Caller::Server(Some(client), _) = caller {
            self.client_misses_lease(client, lease);
        }
    }

    pub(crate) fn client_misses_lease(&mut self, client: usize, lease: LeaseId) {
        if let Some(guarantees) = &mut self.expectations.guarantees
            && !self.clients.has_revoked(lease)
        {
            guarantees.void(self.run.now(), Renewer::Client(client), lease);
        }
    }

    /// Whether a client that has not lapsed is failing to renew. A renew that is merely in flight does not count, nor does
    /// one that is as slow as the last, if that began under the same faults.
    pub(super) fn has_overdue_renew(&self) -> bool {
        let fault_began = self.begun_faults().map(|(began, _)| began).max().unwrap_or_default();
        self.renews().iter().any(|(client, renew)| {
            let due = self.guarantees().next_at_same_pace(*client, fault_began);
            renew.end.max(due.unwrap_or_default()) + self.client_timeout() / 2 < self.now()
        })
    }

    /// Whether a fault still lasts, and a client that has not lapsed has not renewed since it began.
    pub(super) fn has_untested_client(&self) -> bool {
        self.lasting_fault_began()
            .is_some_and(|began| self.renews().iter().any(|(_, it)| it.start < began))
    }

    /// For each lease of a client that has not lapsed, the time from its last successful renew until the next is due.
    fn renews(&self) -> Vec<(Renewer, Range<Duration>)> {
        let guarantees = self.guarantees();
        let min_ttl = self.scenario.config.slowest().min_ttl.as_duration();
        let mut renews = Vec::new();
        for (client, lease, _) in guarantees.clients().filter(|(.., has_lapsed)| !has_lapsed) {
            if let Renewer::Herd(number) = client {
                let interval =
                    self.scenario.herd_of(lease).map(|herd| herd.renew_interval(min_ttl));
                let due = self.herds.renew_due(self.now(), number).zip(interval);
                renews
                    .extend(due.map(|(due, interval)| (client, due.saturating_sub(interval)..due)));
            } else {
                let own = guarantees.due.iter().filter(|((of, _), _)| *of == client);
                renews.extend(own.map(|(_, (_, renew))| (client, renew.clone())));
            }
        }
        renews
    }

    /// Records until when a herd's client relies on its lease. It has no deadline while its guard or its stream keeps one.
    pub(in crate::world) fn herd_client_relies(&mut self, number: usize, until: Option<Instant>) {
        let Some(guarantees) = &mut self.expectations.guarantees else { return };
        let now = self.run.now();
        let client = self.herds.client(number);
        if client.renews() {
            let end = until.and_then(|until| client.clock().reaches(now, until));
            let is_noticed = |end: &Duration| !client.has_vanished(*end);
            guarantees.set(Renewer::Herd(number), client.lease(), end.filter(is_noticed));
        }
    }
}
