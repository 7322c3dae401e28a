//! The model of a member's store: its content, and the index that must be durable before each response.

use std::collections::BTreeMap;

use lessor::{
    Change, Command, Entry, HostCommand, Item, LeaseId, LeaseRecord, Request, Snapshot, StateAt,
    Transaction, Write,
};

use crate::display::{self, count};
use crate::{Clause, Core, Deviation};

/// The state that a member's commits produce, beside the state that the log prescribes.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) struct Store {
    /// The index up to which commits were issued (`handed`), and up to which they are durable (`durable`).
    pub(crate) handed: u64,
    pub(crate) durable: u64,
    leases: BTreeMap<LeaseId, LeaseRecord>,
    items: BTreeMap<Item, LeaseId>,
    /// The log's state at the last commit, and the entries after it.
    log: Core,
    behind: Vec<Entry>,
    /// A snapshot that was installed since the last commit.
    installed: Option<StateAt>,
    /// The index of each lease's last change, including the loss of an item. `lost` is the index of the last removal of
    /// any item.
    changed: BTreeMap<LeaseId, u64>,
    lost: u64,
    /// The index of each lease's last grant, revoke or checkpoint.
    record_changed: BTreeMap<LeaseId, u64>,
    /// The index of the latest snapshot.
    whole: u64,
}

impl Store {
    pub(crate) fn new(log: Core, stored: &StateAt) -> Self {
        let mut store = Self {
            handed: stored.applied.0,
            durable: stored.applied.0,
            leases: BTreeMap::new(),
            items: BTreeMap::new(),
            log,
            behind: Vec::new(),
            installed: None,
            changed: BTreeMap::new(),
            lost: 0,
            record_changed: BTreeMap::new(),
            whole: 0,
        };
        store.log.restore(0, &stored.snapshot);
        store.fill(&stored.snapshot);
        store
    }

    fn fill(&mut self, state: &Snapshot) {
        self.leases = state.leases.iter().map(|record| (record.id, *record)).collect();
        self.items = state.items.iter().cloned().collect();
    }

    /// Records an entry that is applied to the state `before`.
    pub(crate) fn applied(&mut self, entry: &Entry, before: &Core) {
        self.behind.push(entry.clone());
        let index = entry.index.0;
        let Some(proposal) = entry.proposal.as_ref().filter(|of| of.term == entry.term) else {
            return;
        };
        match &proposal.command {
            Command::Grant { id, .. } | Command::Revoke { id } => {
                self.record_changed.insert(*id, index);
            }
            Command::Checkpoint { checkpoints } => {
                self.record_changed.extend(checkpoints.iter().map(|it| (it.id, index)));
            }
            Command::Attach { .. }
            | Command::Claim { .. }
            | Command::Detach { .. }
            | Command::Host(_) => {}
        }
        let mut change = |id: &LeaseId| {
            self.changed.insert(*id, index);
        };
        match &proposal.command {
            Command::Grant { id, .. }
                if before.is_retired(*id) && before.items.values().any(|it| it == id) =>
            {
                change(id);
                self.lost = index;
            }
            Command::Grant { id, .. } | Command::Claim { id, .. } => change(id),
            Command::Revoke { id } | Command::Detach { id, .. } => {
                change(id);
                self.lost = index;
            }
            Command::Attach { id, items } => {
                change(id);
                if before.leases.contains_key(id) {
                    items.iter().filter_map(|item| before.items.get(item)).for_each(change);
                }
            }
            Command::Host(command) => {
                let HostCommand { lease, items, .. } = &**command;
                lease.iter().for_each(&mut change);
                if lease.is_none_or(|id| before.leases.contains_key(&id)) {
                    items.iter().filter_map(|item| before.items.get(item)).for_each(change);
                }
                if lease.is_none() {
                    self.lost = index;
                }
            }
            Command::Checkpoint { checkpoints } => {
                checkpoints.iter().for_each(|checkpoint| change(&checkpoint.id));
            }
        }
    }

    pub(crate) fn installed(&mut self, state: &StateAt) {
        self.behind.clear();
        self.whole = state.applied.0;
        self.installed = Some(state.clone());
    }

    /// The last index on which the response to a read or a renew depends.
    pub(crate) fn depends_on(
        &self,
        request: &Request,
        holder: Option<LeaseId>,
        applied: u64,
    ) -> u64 {
        let of = |id: &LeaseId| self.changed.get(id).copied().unwrap_or(0);
        let last = match request {
            Request::Renew { id } => self.record_changed.get(id).copied().unwrap_or(0),
            Request::Grant { id: Some(id), .. }
            | Request::Lookup { id }
            | Request::TimeToLive { id }
            | Request::Items { id, .. } => of(id),
            Request::LeaseOf { .. } => holder.map_or(self.lost, |id| of(&id)),
            Request::Promote | Request::Demote => return 0,
            // The result reflects the whole applied state.
            Request::GrantOnce { .. } | Request::Leases { .. } => applied,
            Request::Grant { id: None, .. }
            | Request::Revoke { .. }
            | Request::Attach { .. }
            | Request::Detach { .. }
            | Request::Claim { .. }
            | Request::Host(_) => applied,
        };
        last.max(self.whole)
    }

    /// Whether there is something to commit, and no commit is in flight.
    pub(crate) fn is_commit_due(&self, applied: u64) -> bool {
        self.handed < applied && self.handed == self.durable
    }

    pub(crate) fn persisted(&mut self, applied: u64) {
        self.durable = self.durable.max(applied);
    }

    /// Checks a commit that the host is about to make.
    pub(crate) fn commit(&mut self, transaction: &Transaction) -> Result<(), Deviation> {
        let Transaction { after, applied, digest: reported, reset, changes } = transaction;
        let deviates = |expected: String, actual: String| {
            Err(Deviation::new(Clause::Commit, expected, format!("the member committed {actual}")))
        };
        if self.handed != self.durable {
            return deviates(
                format!("no commit before #{} is durable", self.handed),
                format!("up to {applied}"),
            );
        }
        if after.0 != self.handed || applied.0 <= self.handed {
            return deviates(
                format!("a commit that follows #{}", self.handed),
                format!("{after} to {applied}"),
            );
        }
        if *reset != self.installed.is_some() {
            let describe = |reset| if reset { "a snapshot" } else { "changes" };
            return deviates(describe(!*reset).into(), describe(*reset).into());
        }
        let mut of_host = Vec::new();
        if let Some(state) = self.installed.take() {
            self.log.restore(0, &state.snapshot);
            self.fill(&Snapshot::default());
            of_host.extend(Some(state.host).filter(|host| !host.is_empty()).map(Change::HostState));
        }
        for change in changes {
            if !self.write(change) {
                let actual = format!(
                    "\"{}\", which is redundant or out of order",
                    display::changes(std::slice::from_ref(change))
                );
                return deviates("a change with an effect".into(), actual);
            }
        }
        let until = self.behind.iter().take_while(|entry| entry.index <= *applied).count();
        for entry in self.behind.drain(..until) {
            let index = entry.index;
            let commands = self.log.entry(0, &entry).map_or(Vec::new(), |actual| actual.of_host);
            of_host.extend(commands.into_iter().map(|command| Change::Host(index, command)));
        }
        let found = changes.iter().filter(|change| is_host_change(change));
        if !found.clone().eq(&of_host) {
            let found: Vec<_> = found.cloned().collect();
            return deviates(
                display::changes(&of_host).to_string(),
                display::changes(&found).to_string(),
            );
        }
        self.handed = applied.0;
        let records = self.log.leases.iter().map(|(id, row)| row.record(*id));
        if !self.leases.values().copied().eq(records) || self.items != self.log.items {
            let found = self.state();
            let state = self.log.snapshot();
            return deviates(
                format!("{} at {applied}", count(&state)),
                format!("a state with {}, {}", count(&found), difference(&state, &found)),
            );
        }
        let of_state = self.log.digest();
        if reported.as_u64() != of_state {
            let actual = format!("the member committed the digest {reported}");
            return Err(Deviation::new(Clause::Digest, format!("{of_state:016x}"), actual));
        }
        Ok(())
    }

    /// Applies a change, and returns whether it is valid and has an effect.
    fn write(&mut self, change: &Change) -> bool {
        match change {
            Change::Write(Write::PutLease(record)) => {
                self.leases.insert(record.id, *record) != Some(*record)
            }
            // The lease's items must be deleted first.
            Change::Write(Write::DeleteLease(id)) => {
                self.leases.remove(id).is_some() && !self.items.values().any(|holder| holder == id)
            }
            Change::Write(Write::PutItem(item, id)) => {
                self.items.insert(item.clone(), *id) != Some(*id)
            }
            Change::Write(Write::DeleteItem(item)) => self.items.remove(item).is_some(),
            Change::RangeDelete(delete) => {
                let held = self.items.iter().filter(|(_, holder)| **holder == delete.lease);
                let all = held.map(|(item, _)| item).eq(&delete.items) && !delete.items.is_empty();
                self.items.retain(|_, holder| *holder != delete.lease);
                all
            }
            // Host changes are compared with the log separately.
            Change::Host(..) | Change::HostState(_) => true,
        }
    }

    fn state(&self) -> Snapshot {
        Snapshot {
            leases: self.leases.values().copied().collect(),
            items: self.items.iter().map(|(item, id)| (item.clone(), *id)).collect(),
        }
    }
}

fn is_host_change(change: &Change) -> bool {
    matches!(change, Change::Host(..) | Change::HostState(_))
}

/// Describes the first difference between two states.
pub(crate) fn difference(right: &Snapshot, found: &Snapshot) -> String {
    let lease = |has: &Snapshot, lacks: &Snapshot| {
        has.leases
            .iter()
            .copied()
            .find(|record| !lacks.leases.contains(record))
            .map(crate::Row::describe)
    };
    let item = |has: &Snapshot, lacks: &Snapshot| {
        let other = has.items.iter().find(|item| !lacks.items.contains(item));
        other.map(|(item, holder)| format!("{item} of lease {holder}"))
    };
    let missing = lease(right, found).or_else(|| item(right, found));
    let excess = lease(found, right).or_else(|| item(found, right));
    match (missing, excess) {
        (Some(missing), Some(excess)) => format!("with {excess} in place of {missing}"),
        (Some(missing), None) => format!("without {missing}"),
        (None, Some(excess)) => format!("with {excess}"),
        (None, None) => "in another order".to_owned(),
    }
}
