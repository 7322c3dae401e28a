//! The active faults, and their combined effect on links, disks and clocks.
#![expect(clippy::wildcard_enum_match_arm, reason = "few kinds matter here")]

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;

use crate::scenario::{Fault, FaultKind};

/// The active faults, keyed by the index of the step that injected each.
#[derive(Clone, Debug, Default)]
pub struct Lasting(BTreeMap<usize, ActiveFault>);

/// An active fault, and whether it has had an effect.
#[derive(Clone, Debug)]
struct ActiveFault {
    fault: Fault,
    had_effect: bool,
}

/// The combined effect of the active faults on messages from one member to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Link {
    /// Whether all messages are dropped.
    pub blocked: bool,
    /// The added latency.
    pub slower: Duration,
    /// The additional loss rate, in parts per million.
    pub loss_ppm: u32,
    /// The duplication rate, in parts per million.
    pub duplicate_ppm: u32,
}

impl Lasting {
    /// Activates the fault of a step.
    pub fn begin(&mut self, step: usize, fault: Fault) {
        self.0.insert(step, ActiveFault { fault, had_effect: false });
    }

    /// Ends the fault of a step and returns it; `None` if it is not active.
    pub fn end(&mut self, step: usize) -> Option<Fault> {
        self.0.remove(&step).map(|active| active.fault)
    }

    /// Ends and returns the network faults of one member, or of all.
    pub fn heal(&mut self, member: Option<MemberId>) -> Vec<(usize, Fault)> {
        let healed = |fault: &Fault| member.is_none_or(|member| fault.affects(member));
        self.end_if(|fault| fault.is_network_fault() && healed(fault))
    }

    /// Ends and returns all faults that affect one of these members, and all noise.
    pub fn end_for(&mut self, members: &[MemberId]) -> Vec<(usize, Fault)> {
        self.end_if(|fault| {
            matches!(fault, Fault::Noise { .. })
                || members.iter().any(|member| fault.affects(*member))
        })
    }

    /// Ends and returns the faults that match the predicate.
    fn end_if(&mut self, ends: impl Fn(&Fault) -> bool) -> Vec<(usize, Fault)> {
        let ended = self.0.extract_if(.., |_, active| ends(&active.fault));
        ended.map(|(step, active)| (step, active.fault)).collect()
    }

    /// Marks the matching faults as having had an effect, and returns the kinds of those newly
    /// marked.
    pub fn meet(&mut self, which: impl Fn(&Fault) -> bool) -> Vec<FaultKind> {
        self.meet_steps(which).map(|(_, kind)| kind).collect()
    }

    /// As [`meet`](Self::meet), with the step of each fault.
    pub(crate) fn meet_steps(
        &mut self,
        which: impl Fn(&Fault) -> bool,
    ) -> impl Iterator<Item = (usize, FaultKind)> {
        let fresh = self.0.iter_mut().filter(move |(_, it)| !it.had_effect && which(&it.fault));
        fresh.map(|(step, active)| {
            active.had_effect = true;
            (*step, active.fault.kind())
        })
    }

    fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.0.values().map(|active| &active.fault)
    }

    /// The effect on messages from `from` to `to`.
    #[must_use]
    pub fn link(&self, from: MemberId, to: MemberId) -> Link {
        let mut link = Link::default();
        for fault in self.faults() {
            link.blocked |= fault.blocks(from, to);
            match *fault {
                Fault::Delay { by, .. } if fault.slows(from, to) => link.slower += by.0,
                Fault::Noise { loss_ppm, duplicate_ppm, .. } => {
                    link.loss_ppm = link.loss_ppm.max(loss_ppm);
                    link.duplicate_ppm = link.duplicate_ppm.max(duplicate_ppm);
                }
                _ => {}
            }
        }
        link
    }

    /// Whether messages pass in both directions between two members.
    #[must_use]
    pub fn connects(&self, one: MemberId, other: MemberId) -> bool {
        !self.faults().any(|fault| fault.blocks(one, other) || fault.blocks(other, one))
    }

    /// The latency added to a member's disk.
    #[must_use]
    pub fn slower_disk(&self, member: MemberId) -> Duration {
        self.faults().fold(Duration::ZERO, |sum, fault| match *fault {
            Fault::SlowDisk { member: of, by, .. } if of == member => sum + by.0,
            _ => sum,
        })
    }

    /// The scheduling delay of a member's engine at each wake-up.
    #[must_use]
    pub fn starved(&self, member: MemberId) -> Duration {
        self.faults().fold(Duration::ZERO, |max, fault| match *fault {
            Fault::Starve { member: of, by, .. } if of == member => max.max(by.0),
            _ => max,
        })
    }

    /// Whether a fault of this kind is active on this member.
    #[must_use]
    pub fn has(&self, kind: FaultKind, member: MemberId) -> bool {
        self.faults().any(|fault| fault.is(kind, member))
    }

    /// Whether the fault of this step is active.
    #[must_use]
    pub fn lasts(&self, step: usize) -> bool {
        self.0.contains_key(&step)
    }

    /// Ends and returns the faults that held a resource in a member's process, which has exited.
    pub fn process_ended(&mut self, member: MemberId) -> Vec<(usize, Fault)> {
        self.end_if(|it| it.is(FaultKind::Subscribe, member) || it.is(FaultKind::HoldStore, member))
    }

    /// The drift added to a member's clock, in parts per million.
    #[must_use]
    pub fn drift_ppm(&self, member: MemberId) -> i32 {
        self.faults().fold(0, |sum, fault| match *fault {
            Fault::Drift { member: of, ppm, .. } if of == member => ppm.saturating_add(sum),
            _ => sum,
        })
    }
}

impl Fault {
    /// Whether the fault blocks messages from `from` to `to`.
    #[must_use]
    pub fn blocks(&self, from: MemberId, to: MemberId) -> bool {
        match *self {
            Self::Isolate { member, .. } => (member == from) != (member == to),
            Self::Partition { ref side, .. } => side.contains(&from) != side.contains(&to),
            Self::Block { from: a, to: b, .. } => (from, to) == (a, b),
            _ => false,
        }
    }

    /// Whether the fault delays messages from `from` to `to`.
    #[must_use]
    pub fn slows(&self, from: MemberId, to: MemberId) -> bool {
        matches!(*self, Self::Delay { from: a, to: b, .. } if (from, to) == (a, b))
    }

    fn is_network_fault(&self) -> bool {
        use FaultKind::{Block, Delay, Isolate, Noise, Partition};
        matches!(self.kind(), Isolate | Partition | Block | Delay | Noise)
    }

    fn affects(&self, member: MemberId) -> bool {
        self.members().contains(&member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Span;

    const A: MemberId = MemberId(1);
    const B: MemberId = MemberId(2);
    const C: MemberId = MemberId(3);

    fn lasting(faults: impl IntoIterator<Item = Fault>) -> Lasting {
        let mut lasting = Lasting::default();
        for (step, fault) in faults.into_iter().enumerate() {
            lasting.begin(step, fault);
        }
        lasting
    }

    #[test]
    fn partition_and_one_way_block() {
        let partitioned = lasting([Fault::Partition { side: vec![A], span: None }]);
        assert!(
            !partitioned.connects(A, B)
                && !partitioned.connects(C, A)
                && partitioned.connects(B, C)
        );
        let one_way = lasting([Fault::Block { from: A, to: B, span: None }]);
        assert!(one_way.link(A, B).blocked && !one_way.link(B, A).blocked);
    }

    #[test]
    fn overlapping_faults_heal_separately() {
        let isolate = |member| Fault::Isolate { member, span: None };
        let mut both = lasting([isolate(A), isolate(B)]);
        both.heal(Some(A));
        assert!(!both.connects(A, B) && both.connects(A, C));
        assert_eq!(both.end(1), Some(isolate(B)));
        assert!(both.connects(A, B));
        assert_eq!(both.end(1), None);
    }

    #[test]
    fn overlapping_effects_accumulate() {
        let span = None;
        let by = Span(Duration::from_secs(1));
        let mut all = lasting([
            Fault::Delay { from: A, to: B, by, span },
            Fault::Delay { from: A, to: B, by, span },
            Fault::SlowDisk { member: A, by, span },
            Fault::Drift { member: A, ppm: 5, span },
            Fault::Drift { member: A, ppm: -7, span },
            Fault::Noise { loss_ppm: 9, duplicate_ppm: 3, span },
        ]);
        assert_eq!(all.link(A, B).slower, by.0 * 2);
        assert_eq!((all.link(B, A).slower, all.link(B, A).loss_ppm), (Duration::ZERO, 9));
        assert_eq!((all.slower_disk(A), all.drift_ppm(A), all.drift_ppm(B)), (by.0, -2, 0));
        assert_eq!(all.meet(|fault| fault.slows(A, B)), [FaultKind::Delay; 2]);
        assert!(all.meet(|fault| fault.slows(A, B)).is_empty());
        all.end_for(&[A]);
        assert_eq!(all.link(A, B), Link::default());
    }
}
