//! What has become of the faults that a scenario orders.

use std::collections::{BTreeMap, BTreeSet};

use lessor::MemberId;

use crate::env::active_faults::Lasting;
use crate::record::report::FaultCount;
use crate::scenario::{Fault, FaultKind};

/// The faults of a run.
#[derive(Default)]
pub(super) struct Injected {
    /// Those that have begun and not ended.
    pub(super) lasting: Lasting,
    /// How often each kind was ordered, and had an effect.
    counts: BTreeMap<&'static str, FaultCount>,
    /// Those who were ordered to campaign, until they are elected or not. Others campaign by themselves.
    candidates: BTreeSet<MemberId>,
}

impl Injected {
    /// By the names of the kinds.
    pub(super) fn counts(&self) -> BTreeMap<&'static str, FaultCount> {
        self.counts.clone()
    }

    pub(super) fn count(&mut self, name: &'static str) -> &mut FaultCount {
        self.counts.entry(name).or_default()
    }

    /// A fault of this kind was ordered this often.
    pub(super) fn ordered(&mut self, kind: FaultKind, times: u64) {
        self.count(kind.name()).ordered += times;
    }

    /// How often this kind has had an effect.
    pub(super) fn effective(&self, kind: FaultKind) -> u64 {
        self.counts.get(kind.name()).map_or(0, |count| count.effective)
    }

    /// A fault of this kind has had an effect.
    pub(super) fn has_effect(&mut self, kind: FaultKind) {
        self.count(kind.name()).effective += 1;
    }

    /// A member campaigns, by the order of a step or by itself.
    pub(super) fn campaigns(&mut self, candidate: MemberId, is_ordered: bool) {
        self.candidates.remove(&candidate);
        if is_ordered {
            self.candidates.insert(candidate);
        }
    }

    /// A campaign has ended.
    pub(super) fn election_ends(&mut self, candidate: MemberId, is_elected: bool) {
        if self.candidates.remove(&candidate) && is_elected {
            self.has_effect(FaultKind::Elect);
        }
    }

    /// Those of this kind that last, of this member, have had an effect.
    pub(super) fn meets_member(&mut self, kind: FaultKind, member: MemberId) {
        self.meets(|fault| fault.is(kind, member));
    }

    /// These of the faults that last have had an effect.
    pub(super) fn meets(&mut self, which: impl Fn(&Fault) -> bool) {
        for kind in self.lasting.meet(which) {
            self.has_effect(kind);
        }
    }
}
