//! Picks the latest lines of each group that concerns a failure. Each group has a quota of its own, so that frequent
//! events cannot crowd out rare ones.

use std::collections::{BTreeMap, BTreeSet};

use super::fold::Repeat;
use super::{Annotated, Failure};
use crate::judge::{Subject, Topic};
use crate::record::tag::{CallStage, CallTag};

/// Returns the first position of each repeat to show.
pub(super) fn select(failure: &Failure, lines: &[Annotated<'_>], repeats: &[Repeat]) -> Vec<usize> {
    let mut latest_first =
        Vec::from_iter(repeats.iter().filter(|it| failure.follows(lines[it.first])));
    latest_first.sort_unstable_by_key(|repeat| std::cmp::Reverse(repeat.last));
    let mut quotas = Quotas::new(failure, lines);
    let mut shown = Vec::new();
    let mut oldest_entry = None;
    for &Repeat { first, last, .. } in latest_first {
        let (_, note) = lines[first];
        if quotas.is_repeated_elsewhere(last) {
            continue;
        }
        if note.tag.topic == Topic::Entry && note.tag.names_any(&failure.subjects) {
            oldest_entry = Some(first);
        }
        if quotas.admit(first) {
            shown.push(first);
        }
    }
    // A lease's history begins with its grant, however much has happened since.
    shown.extend(oldest_entry);
    shown
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Group<'a> {
    /// What affects the whole run, such as faults.
    Context(Topic),
    /// The same, of the member at fault.
    LocalContext(Topic),
    /// The lines that name a lease, a key or an entry of the failure.
    History(Topic),
    /// The lines of a topic that the checker has named.
    Named(Topic),
    /// The disk operations that precede this many faults of the member.
    Disk {
        faults: usize,
    },
    /// What the member at fault did last.
    Member,
    Clients(Topic),
    Client(&'a str),
    Renews(&'a str),
    /// The calls that precede this many faults, which show what the last of them interrupted.
    Interrupted {
        faults: usize,
    },
}

struct Quotas<'a> {
    failure: &'a Failure,
    lines: &'a [Annotated<'a>],
    taken: BTreeMap<Group<'a>, usize>,
    /// The calls whose success was passed.
    succeeded: BTreeSet<u64>,
    /// The entries for which a line was considered.
    applied: BTreeSet<&'a str>,
    /// The faults that were passed so far: all, and those of the member at fault.
    faults: usize,
    local_faults: usize,
    /// The values of `local_faults` at which a disk operation was passed.
    disk_stretches: BTreeSet<usize>,
    /// The first calls and writes after each of the last faults.
    after_faults: BTreeSet<usize>,
    /// Whether the failure is about particular leases, keys or entries.
    has_data: bool,
    has_clients: bool,
    /// Whether it may be due to any client, so that the last steps of each are shown.
    is_of_all_clients: bool,
}

impl<'a> Quotas<'a> {
    fn new(failure: &'a Failure, lines: &'a [Annotated<'a>]) -> Self {
        let has_data = failure.subjects.iter().any(Subject::is_data);
        let has_clients = lines.iter().any(|(_, note)| note.tag.client.is_some());
        // A scenario's steps are its clients, if it has no others.
        let is_of_steps = !has_clients && !has_data && failure.members().next().is_none();
        let is_of_all_clients = is_of_steps || failure.subjects.contains(&Subject::AllClients);
        let topic = |at: usize| lines[at].1.tag.topic;
        let is_step = |at: &usize| {
            matches!(topic(*at), Topic::Call | Topic::Error | Topic::Write | Topic::Log)
        };
        let faults = (0..lines.len()).rev().filter(|at| topic(*at) == Topic::Fault).take(4);
        let after_faults = faults.flat_map(|fault| (fault..lines.len()).filter(is_step).take(4));
        Self {
            failure,
            lines,
            taken: BTreeMap::new(),
            succeeded: BTreeSet::new(),
            applied: BTreeSet::new(),
            faults: 0,
            local_faults: 0,
            disk_stretches: BTreeSet::new(),
            after_faults: after_faults.collect(),
            has_data,
            has_clients,
            is_of_all_clients,
        }
    }

    /// Whether another line says the same: that of another member, the response that quotes a request, or the next of
    /// several writes to a disk.
    fn is_repeated_elsewhere(&mut self, position: usize) -> bool {
        let annotated @ (line, note) = self.lines[position];
        let topic = note.tag.topic;
        let is_next_alike =
            |(next, note): &Annotated<'_>| note.tag.topic == topic && next.member == line.member;
        let is_applied = note.tag.subjects.iter().any(|it| matches!(it, Subject::Entry(_)))
            && matches!(topic, Topic::Entry | Topic::Checkpoint);
        let is_of_followers = self.failure.members().next().is_none() && topic == Topic::Role;
        !(self.failure.is_in_view(annotated) || is_of_followers)
            || topic == Topic::DiskWrite && self.lines.get(position + 1).is_some_and(is_next_alike)
            || note.tag.call.is_some_and(|call| self.has_succeeded(call))
            || is_applied && !self.applied.insert(&line.words)
    }

    /// Whether a line sends a call that has succeeded.
    fn has_succeeded(&mut self, call: CallTag) -> bool {
        self.succeeded.extend((call.stage == CallStage::Succeeded).then_some(call.id));
        call.stage == CallStage::Sent && self.succeeded.contains(&call.id)
    }

    /// Counts a line in each of its groups, and returns whether any had room.
    fn admit(&mut self, position: usize) -> bool {
        let annotated @ (_, note) = self.lines[position];
        let topic = note.tag.topic;
        let is_local = self.failure.is_local(annotated);
        if topic == Topic::Fault {
            self.faults += 1;
            self.local_faults += usize::from(is_local);
        }
        let is_related = note.tag.names_any(&self.failure.subjects);
        let names_lease = note.tag.subjects.iter().any(|it| matches!(it, Subject::Lease(_)));
        let is_of_others = self.has_data && names_lease && !is_related;

        let mut groups = Vec::new();
        if !is_of_others || self.is_of_all_clients {
            groups.push((Group::Context(topic), context_quota(topic)));
        }
        if is_local && !is_of_others {
            let quota = if topic == Topic::Role { 2 } else { context_quota(topic) / 2 };
            groups.push((Group::LocalContext(topic), quota));
        }
        if is_related {
            groups.push((Group::History(topic), history_quota(topic)));
        }
        if matches!(topic, Topic::Disk | Topic::DiskWrite) {
            // A torn write may show only after another restart, so the last three stretches between faults count.
            self.disk_stretches.insert(self.local_faults);
            let is_shown = self.failure.has(Topic::Disk) && self.disk_stretches.len() <= 3;
            groups.push((Group::Disk { faults: self.local_faults }, if is_shown { 4 } else { 0 }));
        } else if self.failure.has(topic) && !is_of_others {
            // A failure about a response needs the pending call, which `causes` adds, not earlier responses.
            groups.push((Group::Named(topic), if topic == Topic::Response { 0 } else { 5 }));
        }
        let is_frequent =
            matches!(topic, Topic::Message | Topic::Timer | Topic::Disk | Topic::DiskWrite);
        if is_local && topic.is_inside_member() && !is_frequent {
            groups.push((Group::Member, if self.has_data { 2 } else { 12 }));
        }
        groups.extend(self.client_groups(position));

        let mut has_room = self.is_of_all_clients && self.after_faults.contains(&position);
        for (group, quota) in groups {
            let taken = self.taken.entry(group).or_default();
            *taken += 1;
            has_room |= *taken <= quota;
        }
        has_room && topic != Topic::Routine
    }

    fn client_groups(&self, position: usize) -> Vec<(Group<'a>, usize)> {
        let (_, note) = self.lines[position];
        let topic = note.tag.topic;
        let client = note.tag.client.as_deref();
        let is_at_fault = self.failure.is_of_client(note);
        let is_step = matches!(
            topic,
            Topic::Call | Topic::Error | Topic::Acquire | Topic::State | Topic::Log
        );
        let mut groups = Vec::new();
        if let Some(client) = client.filter(|_| is_at_fault || self.is_of_all_clients) {
            if topic == Topic::Renew {
                groups.push((Group::Renews(client), 1));
            } else if !self.is_of_all_clients {
                // The failure names the call, so the client's state and logs add nothing.
                let is_call = matches!(topic, Topic::Call | Topic::Error | Topic::Acquire);
                groups.extend(is_call.then_some((Group::Client(client), 4)));
            } else if is_step || topic == Topic::ClientProcess {
                groups.push((Group::Client(client), if is_at_fault { 8 } else { 3 }));
            }
        }
        // An application's client has lines of its own for the requests that it makes.
        if self.is_of_all_clients
            && (client.is_some() || note.tag.call.is_none() || !self.has_clients)
        {
            groups.push((Group::Clients(topic), clients_quota(topic)));
            if is_step && (1..=4).contains(&self.faults) {
                groups.push((Group::Interrupted { faults: self.faults }, 2));
            }
        }
        groups
    }
}

/// How many lines of a topic any evidence shows.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others must concern the failure")]
fn context_quota(topic: Topic) -> usize {
    match topic {
        Topic::Setup => usize::MAX,
        Topic::Fault => 10,
        Topic::Operation => 16,
        Topic::Leadership => 8,
        Topic::FaultEnd => 3,
        Topic::Process | Topic::Write => 4,
        Topic::Audit | Topic::Loss | Topic::Snapshot | Topic::Compaction | Topic::Imitation => 2,
        _ => 0,
    }
}

/// How many lines of a topic are shown about the failure's leases, keys and entries.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others get a few")]
fn history_quota(topic: Topic) -> usize {
    match topic {
        Topic::Call => 6,
        Topic::Entry | Topic::Write => 6,
        Topic::Renew | Topic::Error | Topic::Acquire | Topic::Checkpoint | Topic::Deadline => 4,
        // The call's own lines say the same, unless the checker names these topics.
        Topic::Request | Topic::Response | Topic::Proposal | Topic::Commit => 0,
        _ => 2,
    }
}

/// How many lines of a topic are shown if any client may be at fault.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others are not of clients")]
fn clients_quota(topic: Topic) -> usize {
    match topic {
        Topic::Call | Topic::Log => 10,
        Topic::Error | Topic::Write => 6,
        Topic::Acquire | Topic::State | Topic::Expiry | Topic::ClientProcess => 4,
        _ => 0,
    }
}
