//! The single definition of health: until when injected faults, and the operations that they
//! delayed, impair each member and link. Actions of the code under test, such as elections, never
//! change the record.

use std::time::Duration;

use lessor::MemberId;

/// A part of the cluster that a fault can impair.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Part {
    /// A member's process, clock or host.
    Process(MemberId),
    Disk(MemberId),
    /// The bandwidth of a member's connections.
    Bandwidth(MemberId),
    Link {
        from: MemberId,
        to: MemberId,
    },
}

#[derive(Debug)]
pub(crate) struct HealthRecord {
    members: usize,
    /// The impairments, by member: first its process, disk and bandwidth, then its outgoing links.
    parts: Vec<Impairment>,
    /// How long a member that recovers now may take to catch up.
    catch_up: Duration,
    disturbed_at: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct Impairment {
    is_active: bool,
    until: Duration,
    /// `until`, plus the time to catch up.
    healthy_from: Duration,
}

impl HealthRecord {
    pub(crate) fn new(members: u8) -> Self {
        let members = usize::from(members);
        let parts = vec![Impairment::default(); members * (OWN_PARTS + members)];
        Self { members, parts, catch_up: Duration::ZERO, disturbed_at: Duration::ZERO }
    }

    pub(crate) fn set_catch_up(&mut self, catch_up: Duration) {
        self.catch_up = catch_up;
    }

    pub(crate) fn catch_up(&self) -> Duration {
        self.catch_up
    }

    /// Records whether a fault is active on this part.
    pub(crate) fn set_faulty(&mut self, now: Duration, part: Part, is_active: bool) {
        let position = self.position(part);
        if std::mem::replace(&mut self.parts[position].is_active, is_active) {
            self.impair(part, now);
        }
    }

    /// Records a fault without a duration, or an operation that a fault has delayed.
    pub(crate) fn impair(&mut self, part: Part, until: Duration) {
        let position = self.position(part);
        let impairment = &mut self.parts[position];
        impairment.until = impairment.until.max(until);
        impairment.healthy_from = impairment.healthy_from.max(until.saturating_add(self.catch_up));
    }

    /// Records a fault of the whole cluster, such as an injected election or a restore.
    pub(crate) fn disturb(&mut self, now: Duration) {
        self.disturbed_at = now;
    }

    pub(crate) fn disturbed_at(&self) -> Duration {
        self.disturbed_at
    }

    /// Since when these members and the links between them are healthy, which may be in the future.
    /// `None` while a fault is active.
    pub(crate) fn healthy_since(&self, members: &[MemberId]) -> Option<Duration> {
        self.healthy_since_except(members, |_| false)
    }

    /// Like `healthy_since`, but ignores some parts.
    pub(crate) fn healthy_since_except(
        &self,
        members: &[MemberId],
        is_ignored: impl Fn(Part) -> bool,
    ) -> Option<Duration> {
        let parts = parts_of(members).filter(|part| !is_ignored(*part));
        self.latest(parts, |impairment| impairment.healthy_from)
    }

    /// Since when these members are up and connected, regardless of disks and bandwidth.
    pub(crate) fn connected_since(&self, members: &[MemberId]) -> Option<Duration> {
        let parts = parts_of(members);
        let parts = parts.filter(|part| matches!(part, Part::Process(_) | Part::Link { .. }));
        self.latest(parts, |impairment| impairment.until)
    }

    /// The largest set of these members that are healthy and connected now.
    pub(crate) fn largest_healthy_set(&self, now: Duration, among: &[MemberId]) -> Vec<MemberId> {
        let is_healthy = |set: &[MemberId]| self.healthy_since(set).is_some_and(|at| at <= now);
        let healthy: Vec<_> = among.iter().copied().filter(|one| is_healthy(&[*one])).collect();
        let mut largest = Vec::new();
        for mask in (1..1_u32 << healthy.len()).rev() {
            if mask.count_ones() as usize > largest.len() {
                let chosen = healthy.iter().enumerate().filter(|(at, _)| mask >> at & 1 == 1);
                let subset: Vec<_> = chosen.map(|(_, member)| *member).collect();
                if is_healthy(&subset) {
                    largest = subset;
                }
            }
        }
        largest
    }

    fn latest(
        &self,
        parts: impl Iterator<Item = Part>,
        end: impl Fn(Impairment) -> Duration,
    ) -> Option<Duration> {
        let mut impairments = parts.map(|part| self.parts[self.position(part)]);
        impairments.try_fold(self.disturbed_at, |latest, impairment| {
            (!impairment.is_active).then(|| latest.max(end(impairment)))
        })
    }

    fn position(&self, part: Part) -> usize {
        let index = |member: MemberId| usize::try_from(member.0 - 1).expect("members are few");
        let (member, offset) = match part {
            Part::Process(member) => (member, 0),
            Part::Disk(member) => (member, 1),
            Part::Bandwidth(member) => (member, 2),
            Part::Link { from, to } => (from, OWN_PARTS + index(to)),
        };
        index(member) * (OWN_PARTS + self.members) + offset
    }
}

const OWN_PARTS: usize = 3;

/// The members' own parts, and the links between them.
pub(crate) fn parts_of(members: &[MemberId]) -> impl Iterator<Item = Part> {
    members.iter().flat_map(move |&from| {
        let others = members.iter().filter(move |to| **to != from);
        [Part::Process(from), Part::Disk(from), Part::Bandwidth(from)]
            .into_iter()
            .chain(others.map(move |&to| Part::Link { from, to }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    #[test]
    fn fault_impairs_only_its_members() {
        let mut record = HealthRecord::new(3);
        record.set_faulty(secs(1), Part::Link { from: ALL[0], to: ALL[2] }, true);
        record.set_faulty(secs(1), Part::Process(ALL[0]), true);
        assert_eq!(record.healthy_since(&ALL), None);
        assert_eq!(record.healthy_since(&ALL[1..]), Some(secs(0)));
        record.set_faulty(secs(5), Part::Process(ALL[0]), false);
        assert_eq!(record.healthy_since(&ALL[..2]), Some(secs(5)));
        assert_eq!(record.largest_healthy_set(secs(5), &ALL), ALL[1..]);
    }

    #[test]
    fn impairment_outlasts_fault() {
        let mut record = HealthRecord::new(3);
        let disk = Part::Disk(ALL[0]);
        record.set_catch_up(secs(2));
        record.set_faulty(secs(1), disk, true);
        record.impair(disk, secs(9));
        record.set_faulty(secs(3), disk, false);
        assert_eq!(record.healthy_since(&ALL), Some(secs(11)));
        assert_eq!(record.connected_since(&ALL), Some(secs(0)));
        assert_eq!(record.largest_healthy_set(secs(10), &ALL), ALL[1..]);
        assert_eq!(record.largest_healthy_set(secs(11), &ALL), ALL);
    }
}
