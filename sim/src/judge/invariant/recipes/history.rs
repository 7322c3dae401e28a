//! The log's history of the items of locks and elections.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use lessor::{Command, Entry, Item, LeaseId, LogIndex};

use crate::model::Applied;
use crate::model::queue::{Place, Queue};
use crate::model::recipe::Leader;

#[derive(Default)]
pub(super) struct History {
    applied: LogIndex,
    /// Each queue's tenures, sorted by start index.
    tenures: BTreeMap<Queue, Vec<Tenure>>,
    /// The arrival that each entry claimed, and for which lease. The entry's index may become its token.
    claims: BTreeMap<LogIndex, (Item, LeaseId)>,
    revoked: BTreeSet<LeaseId>,
    /// The leases that were granted since the last restore, if there was one. It has ended all other sessions.
    granted_since_restore: Option<BTreeSet<LeaseId>>,
}

/// The indexes at which a lease held an item. A delayed copy of a claim gives an item a second tenure.
pub(super) struct Tenure {
    pub(super) item: Item,
    pub(super) lease: LeaseId,
    pub(super) during: Range<LogIndex>,
}

/// The end index of a current tenure.
const OPEN: LogIndex = LogIndex(u64::MAX);

impl History {
    pub(super) fn applied(&self) -> LogIndex {
        self.applied
    }

    pub(super) fn is_revoked(&self, lease: LeaseId) -> bool {
        self.revoked.contains(&lease)
            || self.granted_since_restore.as_ref().is_some_and(|it| !it.contains(&lease))
    }

    /// Call it after the entries of the restored state.
    pub(super) fn handle_restore(&mut self) {
        self.granted_since_restore = Some(BTreeSet::new());
    }

    pub(super) fn apply(&mut self, entry: &Entry, applied: &Applied) {
        self.applied = entry.index;
        self.revoked.extend(applied.revoked.as_ref().map(|(lease, _)| *lease));
        let holder = match entry.proposal.as_ref().map(|proposal| &proposal.command) {
            Some(Command::Attach { id, .. } | Command::Claim { id, .. }) => Some(*id),
            Some(Command::Host(command)) => command.lease,
            Some(Command::Grant { id, .. }) => {
                self.granted_since_restore.iter_mut().for_each(|it| _ = it.insert(*id));
                None
            }
            _ => None,
        };
        for item in &applied.items {
            let Some((queue, place)) = Queue::parse(item) else { continue };
            if let (Place::Arrival, Some(lease)) = (place, holder) {
                self.claims.insert(entry.index, (item.clone(), lease));
            }
            let tenures = self.tenures.entry(queue).or_default();
            match tenures.iter_mut().find(|it| it.during.end == OPEN && it.item == *item) {
                Some(open) if Some(open.lease) == holder => continue,
                Some(open) => open.during.end = entry.index,
                None => {}
            }
            let during = entry.index..OPEN;
            tenures.extend(holder.map(|lease| Tenure { item: item.clone(), lease, during }));
        }
    }

    /// The queue's tenures that include `from` or a later index.
    pub(super) fn since(&self, queue: &Queue, from: LogIndex) -> impl Iterator<Item = &Tenure> {
        self.tenures.get(queue).into_iter().flatten().filter(move |it| it.during.end > from)
    }

    /// Returns `from` and the later indexes at which the queue changed, in order.
    pub(super) fn changes(&self, queue: &Queue, from: LogIndex) -> BTreeSet<LogIndex> {
        let bounds = self.since(queue, from).flat_map(|it| [it.during.start, it.during.end]);
        bounds.filter(|index| (from..OPEN).contains(index)).chain([from]).collect()
    }

    /// The highest token that an attempt of this session can have received by index `by`.
    pub(super) fn last_token(&self, lease: LeaseId, by: LogIndex) -> Option<LogIndex> {
        let mut claims = self.claims.range(..=by);
        claims.rfind(|(_, (_, of))| *of == lease).map(|(index, _)| *index)
    }

    /// The number of attempts that had an item in the queue at some index from `from` on, and arrived by `by`.
    pub(super) fn attempts(&self, queue: &Queue, from: LogIndex, by: LogIndex) -> usize {
        let attempts = self.since(queue, from).filter_map(|tenure| match tenure.place() {
            Place::Ticket(token) => (token <= by)
                .then(|| self.claims.get(&token).map_or(&tenure.item, |(arrival, _)| arrival)),
            _ => (tenure.during.start <= by).then_some(&tenure.item),
        });
        attempts.collect::<BTreeSet<_>>().len()
    }

    /// Each leader's term: from its announcement until the announcement or its ticket is removed, or a higher token is
    /// announced.
    pub(super) fn terms(&self, queue: &Queue) -> Vec<(Leader, Range<LogIndex>)> {
        let mut terms = Vec::<(Leader, Range<LogIndex>)>::new();
        let mut newest = None;
        for announcement in self.since(queue, LogIndex(0)) {
            let Some(leader) = announcement.leader().filter(|it| Some(it.token) > newest) else {
                continue;
            };
            newest = Some(leader.token);
            let Range { start, end } = announcement.during;
            if let Some((_, last)) = terms.last_mut() {
                last.end = last.end.min(start);
            }
            let ticket = self
                .since(queue, start)
                .find(|it| it.place() == Place::Ticket(leader.token) && it.during.contains(&start));
            terms.extend(ticket.map(|ticket| (leader, start..end.min(ticket.during.end))));
        }
        terms
    }
}

impl Tenure {
    pub(super) fn place(&self) -> Place<'_> {
        Queue::parse(&self.item).expect("it is an item of a queue").1
    }

    /// The leader that the item announces.
    pub(super) fn leader(&self) -> Option<Leader> {
        let Place::Announcement(token, value) = self.place() else { return None };
        Some(Leader { token, lease: self.lease, value: value.into() })
    }
}
