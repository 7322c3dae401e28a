//! The oracle's model of a member.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lessor::{
    Command, Digest, Entry, Instant, Item, LeaseId, LeaseRecord, Lessor, LogIndex, Member, Request,
    Response, Ticket,
};

use lessor_spec::Specification;

use super::metrics::ExpectedMetrics;
use super::recording::MemberRecording;
use super::spin::SpinDetector;
use crate::model::{Applied, State, Store};

#[derive(Debug, Default)]
pub(super) struct MemberModel {
    /// A second member that gets the same inputs.
    pub(super) twin: Option<Member>,
    pub(super) recording: Option<MemberRecording>,
    /// The member's specification, present while the member has few leases.
    pub(super) specification: Option<Box<Specification>>,
    pub(super) metrics: ExpectedMetrics,
    /// The budget, in leases, accrued since the last `Lessor::check`.
    pub(super) unchecked: usize,
    /// The cost that the member's items added to the last check, in leases.
    pub(super) item_cost: usize,
    /// Whether the current input is a timeout.
    pub(super) timer: bool,
    pub(super) inspected: Option<Inspected>,
    pub(super) spin: SpinDetector,
    /// The highest clock reading of this process.
    pub(super) latest: Instant,
    /// The state that the member has applied in memory.
    pub(super) state: State,
    /// The log's state at the stored index.
    pub(super) durable: State,
    pub(super) store: Store,
    pub(super) primary: bool,
    /// Whether the member waits for its host to pass `GoOn`.
    pub(super) is_applying: bool,
    /// When the member was last promoted, on its clock.
    pub(super) promoted_at: Instant,
    /// When the member last granted each lease, or processed a renew of it.
    pub(super) refreshed_at: BTreeMap<LeaseId, Instant>,
    pub(super) is_stopped: bool,
    pub(super) pending: BTreeMap<Ticket, (Duration, Instant, Request)>,
    /// Recently completed requests, to describe a duplicate response.
    pub(super) completed: VecDeque<(Ticket, Request)>,
    /// The index on which each unsent success depends.
    pub(super) decided: BTreeMap<Ticket, LogIndex>,
    /// Changes applied but not yet durable.
    pub(super) pending_changes: PendingChanges,
    /// The durable index.
    pub(super) persisted: LogIndex,
    /// The index that the member's disk can recover after a power loss. A snapshot counts once an entry follows it: a
    /// replicated log syncs the store only with its next save.
    pub(super) recoverable: LogIndex,
    /// The barrier of the member's latest term as leader.
    pub(super) barrier: LogIndex,
    /// Leases whose checkpoint was reset in the current delivery.
    pub(super) resets: BTreeSet<LeaseId>,
    pub(super) renewed_and_gone: BTreeSet<LeaseId>,
    /// How many outputs were queued and how many were taken; commits are not counted.
    pub(super) queued: usize,
    pub(super) taken: usize,
    /// Queued outputs per request, which a cancellation removes.
    pub(super) queued_of: BTreeMap<Ticket, usize>,
}

/// A member's leases and items as last read, reused while its digest stays the same.
#[derive(Debug)]
pub(super) struct Inspected {
    pub(super) digest: Digest,
    pub(super) records: Vec<LeaseRecord>,
    pub(super) deadlines: BTreeMap<LeaseId, Option<Instant>>,
    pub(super) items: BTreeMap<Item, LeaseId>,
}

impl Inspected {
    pub(super) fn new(lessor: &Lessor) -> Self {
        let snapshot = lessor.snapshot();
        Self {
            digest: lessor.digest(),
            deadlines: snapshot.leases.iter().map(|record| (record.id, None)).collect(),
            records: snapshot.leases,
            items: snapshot.items.into_iter().collect(),
        }
    }
}

/// The index of each lease's last change.
#[derive(Debug, Default)]
pub(super) struct PendingChanges {
    pub(super) leases: BTreeMap<LeaseId, LogIndex>,
    /// The index of each lease's last grant, revoke or checkpoint.
    records: BTreeMap<LeaseId, LogIndex>,
    /// The last index at which any lease lost an item.
    pub(super) losses: LogIndex,
    /// The index of the last snapshot.
    pub(super) installed: LogIndex,
}

impl PendingChanges {
    /// Records which leases `entry` changes. `state` must not have applied it yet.
    pub(super) fn note(&mut self, state: &State, entry: &Entry) {
        let Some(proposal) = &entry.proposal else { return };
        let mut changed: Vec<LeaseId> = Vec::new();
        match &proposal.command {
            Command::Grant { id, .. } | Command::Claim { id, .. } => changed.push(*id),
            Command::Revoke { id } | Command::Detach { id, .. } => {
                changed.push(*id);
                self.losses = entry.index;
            }
            Command::Attach { id, items } => {
                changed.push(*id);
                if state.leases.contains_key(id) {
                    changed.extend(items.iter().filter_map(|item| state.holders.get(item)));
                }
            }
            Command::Host(command) => {
                changed.extend(command.lease);
                if command.lease.is_none_or(|id| state.leases.contains_key(&id)) {
                    let items = command.items.iter();
                    changed.extend(items.filter_map(|item| state.holders.get(item)));
                }
                if command.lease.is_none() {
                    self.losses = entry.index;
                }
            }
            Command::Checkpoint { checkpoints } => {
                changed.extend(checkpoints.iter().map(|checkpoint| checkpoint.id));
            }
        }
        if let Command::Grant { .. } | Command::Revoke { .. } | Command::Checkpoint { .. } =
            proposal.command
        {
            self.records.extend(changed.iter().map(|id| (*id, entry.index)));
        }
        self.leases.extend(changed.into_iter().map(|id| (id, entry.index)));
    }

    pub(super) fn persisted(&mut self, applied: LogIndex) {
        self.leases.retain(|_, at| *at > applied);
        self.records.retain(|_, at| *at > applied);
    }

    /// The last index on which a success depends.
    pub(super) fn of(&self, request: &Request, response: &Response, applied: LogIndex) -> LogIndex {
        let lease = |id: &LeaseId| self.leases.get(id).copied().unwrap_or_default();
        let last = match (request, response) {
            (Request::Renew { id }, _) => self.records.get(id).copied().unwrap_or_default(),
            (
                Request::Lookup { id } | Request::TimeToLive { id } | Request::Items { id, .. },
                _,
            )
            | (_, Response::LeaseOf(Some(id))) => lease(id),
            (_, Response::LeaseOf(None)) => self.losses,
            // A role is not stored.
            (Request::Promote | Request::Demote, _) => return LogIndex::default(),
            (
                Request::Grant { .. }
                | Request::GrantOnce { .. }
                | Request::Revoke { .. }
                | Request::Attach { .. }
                | Request::Detach { .. }
                | Request::Claim { .. }
                | Request::Host(_)
                | Request::Leases { .. }
                | Request::LeaseOf { .. },
                _,
            ) => applied,
        };
        last.max(self.installed)
    }
}

impl MemberModel {
    /// The request of a recently completed ticket.
    pub(super) fn completed_request(&self, ticket: Ticket) -> Option<&Request> {
        self.completed.iter().find(|(of, _)| *of == ticket).map(|(_, request)| request)
    }

    pub(super) fn observe_clock(&mut self, clock: Instant) {
        self.latest = self.latest.max(clock);
    }

    /// Records that a lease's TTL may restart now.
    pub(super) fn refresh(&mut self, id: LeaseId) {
        if self.primary && self.state.leases.contains_key(&id) {
            self.refreshed_at.insert(id, self.latest);
        }
    }

    /// Records the effect of the entry just applied on renews and deadlines.
    pub(super) fn note_applied(&mut self, entry: &Entry, applied: &Applied) {
        match entry.proposal.as_ref().map(|proposal| &proposal.command) {
            Some(Command::Checkpoint { checkpoints }) => {
                for reset in checkpoints.iter().filter(|checkpoint| checkpoint.remaining.is_none())
                {
                    self.resets.insert(reset.id);
                    self.refresh(reset.id);
                }
            }
            Some(Command::Grant { id, .. }) if applied.leases.contains(id) => self.refresh(*id),
            _ => {}
        }
        if let Some((id, _)) = &applied.revoked {
            self.refreshed_at.remove(id);
            if self.resets.contains(id) {
                self.renewed_and_gone.insert(*id);
            }
        }
    }
}
