//! The faults of a run, built-in and registered: which are active, and which have had an effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::MemberId;

use crate::env::active_faults::Lasting;
use crate::fault::{Context, Injector, Registry};
use crate::record::report::FaultCount;
use crate::scenario::{Fault, FaultKind};

#[derive(Default)]
pub(crate) struct Faults {
    active: Lasting,
    registry: Registry,
    injectors: Vec<RunningInjector>,
    /// How often each fault was injected and how often it had an effect, by the fault's name.
    counts: BTreeMap<&'static str, FaultCount>,
    /// The report's lines for faults that had no effect, each with its step.
    without_effect: Vec<(Option<usize>, String)>,
    /// The members that campaign because of a step, until they win or lose.
    candidates: BTreeSet<MemberId>,
}

/// The registered fault of a step.
pub(crate) struct RunningInjector {
    step: usize,
    name: &'static str,
    member: MemberId,
    until: Duration,
    actions: usize,
    had_effect: bool,
    injector: Box<dyn Injector>,
}

impl Faults {
    /// The built-in faults that have begun and not ended.
    pub(crate) fn active(&self) -> &Lasting {
        &self.active
    }

    pub(crate) fn active_mut(&mut self) -> &mut Lasting {
        &mut self.active
    }

    pub(crate) fn counts(&self) -> &BTreeMap<&'static str, FaultCount> {
        &self.counts
    }

    pub(crate) fn without_effect(&self) -> &[(Option<usize>, String)] {
        &self.without_effect
    }

    pub(crate) fn had_no_effect(&mut self, step: Option<usize>, line: String) {
        self.without_effect.push((step, line));
    }

    pub(crate) fn count_injected(&mut self, kind: FaultKind, times: u64) {
        self.count(kind.name()).ordered += times;
    }

    /// How often this kind has had an effect.
    pub(crate) fn effective(&self, kind: FaultKind) -> u64 {
        self.counts.get(kind.name()).map_or(0, |count| count.effective)
    }

    pub(crate) fn record_effect(&mut self, kind: FaultKind) {
        self.count(kind.name()).effective += 1;
    }

    /// A member campaigns, because of a step or an election timeout.
    pub(crate) fn campaigns(&mut self, candidate: MemberId, is_ordered: bool) {
        self.candidates.remove(&candidate);
        if is_ordered {
            self.candidates.insert(candidate);
        }
    }

    /// A campaign has ended.
    pub(crate) fn election_ends(&mut self, candidate: MemberId, is_elected: bool) {
        if self.candidates.remove(&candidate) && is_elected {
            self.record_effect(FaultKind::Elect);
        }
    }

    /// An operation hits the member's active faults of this kind.
    pub(crate) fn count_hit_at(&mut self, kind: FaultKind, member: MemberId) {
        self.count_hit(|fault| fault.is(kind, member));
    }

    /// An operation hits these active faults. Each counts as effective once.
    pub(crate) fn count_hit(&mut self, which: impl Fn(&Fault) -> bool) {
        for kind in self.active.meet(which) {
            self.record_effect(kind);
        }
    }

    pub(crate) fn set_registry(&mut self, registry: Registry) {
        self.registry = registry;
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The step is reported with the line `no_effect` until its injector has an effect.
    pub(crate) fn start_injector(
        &mut self,
        step: usize,
        (name, injector): (&'static str, Box<dyn Injector>),
        member: MemberId,
        until: Duration,
        no_effect: String,
    ) {
        self.count_operation(step, name, Some(no_effect));
        self.injectors.push(RunningInjector {
            step,
            name,
            member,
            until,
            actions: 0,
            had_effect: false,
            injector,
        });
    }

    pub(crate) fn count_operation(
        &mut self,
        step: usize,
        name: &'static str,
        no_effect: Option<String>,
    ) {
        self.count(name).ordered += 1;
        self.count(name).effective += u64::from(no_effect.is_none());
        self.without_effect.extend(no_effect.map(|line| (Some(step), line)));
    }

    pub(crate) fn has_injectors(&self) -> bool {
        !self.injectors.is_empty()
    }

    /// Lends out the injectors that still run, so that the events they cause do not call them again.
    pub(crate) fn take_injectors(&mut self, now: Duration) -> Vec<RunningInjector> {
        self.injectors.retain(|running| now < running.until && running.actions < MAX_ACTIONS);
        std::mem::take(&mut self.injectors)
    }

    pub(crate) fn return_injectors(&mut self, injectors: Vec<RunningInjector>) {
        self.injectors = injectors;
    }

    pub(crate) fn injector_had_effect(&mut self, running: &mut RunningInjector) {
        if !std::mem::replace(&mut running.had_effect, true) {
            self.count(running.name).effective += 1;
            self.without_effect.retain(|(step, _)| *step != Some(running.step));
        }
    }

    fn count(&mut self, name: &'static str) -> &mut FaultCount {
        self.counts.entry(name).or_default()
    }
}

impl RunningInjector {
    pub(crate) fn step(&self) -> usize {
        self.step
    }

    /// Returns the result of `call`, and the context with what the injector wants done.
    pub(crate) fn call(
        &mut self,
        now: Duration,
        members: u8,
        has_tap: bool,
        call: impl FnOnce(&mut dyn Injector, &mut Context) -> bool,
    ) -> (bool, Context) {
        let member = self.member;
        let actions = Vec::new();
        let mut context =
            Context { now, member, members, has_tap, actions, effect: None, wake_after: None };
        let result = call(&mut *self.injector, &mut context);
        self.actions += context.actions.len();
        (result, context)
    }
}

/// The most actions of one injector. Without a limit, one that reacts to its own actions would stop virtual time.
const MAX_ACTIONS: usize = 10_000;
