//! The active faults, and their combined effect on links, disks and clocks.

use std::collections::BTreeMap;
use std::slice;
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

/// The effect of a fault while it is active.
#[derive(Clone, Copy, Debug)]
enum Effect<'a> {
    /// Partitions these members from the others.
    Partitions(&'a [MemberId]),
    /// Blocks messages in one direction.
    Blocks { from: MemberId, to: MemberId },
    /// Delays messages in one direction.
    Slows { from: MemberId, to: MemberId, by: Duration },
    /// Drops or duplicates messages at random.
    Noise { loss_ppm: u32, duplicate_ppm: u32 },
    /// Slows a member's disk.
    SlowsDisk { member: MemberId, by: Duration },
    /// Starves a member's engine of CPU time.
    Starves { member: MemberId, by: Duration },
    /// Changes the rate of a member's clock.
    Drifts { member: MemberId, ppm: i32 },
    /// Holds a resource in a member's process, and ends when the process exits.
    HoldsResource(MemberId),
    /// The world polls for the fault with [`Lasting::has`].
    Polled,
    /// The fault has no duration.
    Nothing,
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
        let fresh = self.0.values_mut().filter(|active| !active.had_effect && which(&active.fault));
        let meet = |active: &mut ActiveFault| {
            active.had_effect = true;
            active.fault.kind()
        };
        fresh.map(meet).collect()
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
            let effect = fault.effect();
            if let Effect::Slows { by, .. } = effect
                && fault.slows(from, to)
            {
                link.slower += by;
            }
            if let Effect::Noise { loss_ppm, duplicate_ppm } = effect {
                link.loss_ppm = link.loss_ppm.max(loss_ppm);
                link.duplicate_ppm = link.duplicate_ppm.max(duplicate_ppm);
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
        let mut slower = Duration::ZERO;
        for fault in self.faults() {
            if let Effect::SlowsDisk { member: of, by } = fault.effect()
                && of == member
            {
                slower += by;
            }
        }
        slower
    }

    /// The scheduling delay of a member's engine at each wake-up.
    #[must_use]
    pub fn starved(&self, member: MemberId) -> Duration {
        let mut waits = Duration::ZERO;
        for fault in self.faults() {
            if let Effect::Starves { member: of, by } = fault.effect()
                && of == member
            {
                waits = waits.max(by);
            }
        }
        waits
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
        self.end_if(|fault| matches!(fault.effect(), Effect::HoldsResource(of) if of == member))
    }

    /// The drift added to a member's clock, in parts per million.
    #[must_use]
    pub fn drift_ppm(&self, member: MemberId) -> i32 {
        let mut drift = 0_i32;
        for fault in self.faults() {
            if let Effect::Drifts { member: of, ppm } = fault.effect()
                && of == member
            {
                drift = drift.saturating_add(ppm);
            }
        }
        drift
    }
}

impl Fault {
    /// Whether the fault blocks messages from `from` to `to`.
    #[must_use]
    pub fn blocks(&self, from: MemberId, to: MemberId) -> bool {
        let effect = self.effect();
        matches!(effect, Effect::Partitions(side) if side.contains(&from) != side.contains(&to))
            || matches!(effect, Effect::Blocks { from: a, to: b } if (from, to) == (a, b))
    }

    /// Whether the fault delays messages from `from` to `to`.
    #[must_use]
    pub fn slows(&self, from: MemberId, to: MemberId) -> bool {
        matches!(self.effect(), Effect::Slows { from: a, to: b, .. } if (from, to) == (a, b))
    }

    fn is_network_fault(&self) -> bool {
        matches!(
            self.effect(),
            Effect::Partitions(_)
                | Effect::Blocks { .. }
                | Effect::Slows { .. }
                | Effect::Noise { .. }
        )
    }

    fn affects(&self, member: MemberId) -> bool {
        self.members().contains(&member)
    }

    /// The match is exhaustive, so that a new fault must be classified here.
    fn effect(&self) -> Effect<'_> {
        match self {
            Self::Isolate { member, .. } => Effect::Partitions(slice::from_ref(member)),
            Self::Partition { side, .. } => Effect::Partitions(side),
            Self::Block { from, to, .. } => Effect::Blocks { from: *from, to: *to },
            Self::Delay { from, to, by, .. } => Effect::Slows { from: *from, to: *to, by: by.0 },
            Self::Noise { loss_ppm, duplicate_ppm, .. } => {
                Effect::Noise { loss_ppm: *loss_ppm, duplicate_ppm: *duplicate_ppm }
            }
            Self::SlowDisk { member, by, .. } => Effect::SlowsDisk { member: *member, by: by.0 },
            Self::Starve { member, by, .. } => Effect::Starves { member: *member, by: by.0 },
            Self::Drift { member, ppm, .. } => Effect::Drifts { member: *member, ppm: *ppm },
            Self::Subscribe { member, .. } | Self::HoldStore { member, .. } => {
                Effect::HoldsResource(*member)
            }
            Self::FullDisk { .. }
            | Self::RefuseDeletion { .. }
            | Self::LoseRequests { .. }
            | Self::LoseAnswers { .. } => Effect::Polled,
            Self::Elect { .. }
            | Self::Crash(_)
            | Self::Kill { .. }
            | Self::Restart { .. }
            | Self::Stop { .. }
            | Self::Pause { .. }
            | Self::Depose {}
            | Self::Heal { .. }
            | Self::Lose { .. }
            | Self::Repeat { .. }
            | Self::FailSync { .. }
            | Self::Rot { .. }
            | Self::ReplaceDisk { .. }
            | Self::CopyDisk { .. }
            | Self::PutBack { .. }
            | Self::Restore { .. }
            | Self::Jump { .. }
            | Self::Abort { .. }
            | Self::OpenAgain { .. }
            | Self::CreateAtOnce { .. }
            | Self::Join { .. }
            | Self::Leave { .. }
            | Self::FailLog { .. } => Effect::Nothing,
        }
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
