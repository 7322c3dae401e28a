//! The faults of a run, built-in and registered: which are active, and which have had an effect.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;

use super::outcomes::Outcomes;
use crate::env::active_faults::Lasting;
use crate::fault::{Context, Injector, Registry};
use crate::scenario::{Fault, FaultKind};

#[derive(Default)]
pub(crate) struct Faults {
    active: Lasting,
    registry: Registry,
    injectors: Vec<RunningInjector>,
    pub(crate) outcomes: Outcomes,
    /// The members that campaign because of a step, each with that step, until they win or lose.
    candidates: BTreeMap<MemberId, usize>,
}

/// The registered fault of a step.
pub(crate) struct RunningInjector {
    step: usize,
    member: MemberId,
    until: Duration,
    /// The actions since `counted_from`.
    actions: usize,
    counted_from: Duration,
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

    /// A fault that was armed at a member fires.
    pub(crate) fn fire(&mut self, now: Duration, name: &str, member: MemberId) {
        if let Some(step) = self.outcomes.armed(name, member) {
            self.outcomes.fire(now, step);
        }
    }

    /// Work that a step has started at a member completes.
    pub(crate) fn complete(&mut self, kind: FaultKind, member: MemberId) {
        if let Some(step) = self.outcomes.armed(kind.name(), member) {
            self.outcomes.record_effect(step);
        }
    }

    /// A member campaigns, because of this step or else an election timeout.
    pub(crate) fn campaigns(&mut self, candidate: MemberId, step: Option<usize>) {
        self.candidates.remove(&candidate);
        self.candidates.extend(step.map(|step| (candidate, step)));
    }

    /// A campaign has ended.
    pub(crate) fn election_ends(&mut self, candidate: MemberId, is_elected: bool) {
        if let Some(step) = self.candidates.remove(&candidate).filter(|_| is_elected) {
            self.outcomes.record_effect(step);
        }
    }

    /// An operation hits the member's active faults of this kind.
    pub(crate) fn count_hit_at(&mut self, kind: FaultKind, member: MemberId) {
        self.count_hit(|fault| fault.is(kind, member));
    }

    /// An operation hits these active faults. Each counts as effective once.
    pub(crate) fn count_hit(&mut self, which: impl Fn(&Fault) -> bool) {
        for (step, _) in self.active.meet_steps(which) {
            self.outcomes.record_effect(step);
        }
    }

    pub(crate) fn set_registry(&mut self, registry: Registry) {
        self.registry = registry;
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(crate) fn start_injector(
        &mut self,
        step: usize,
        injector: Box<dyn Injector>,
        member: MemberId,
        until: Duration,
    ) {
        self.injectors.push(RunningInjector {
            step,
            member,
            until,
            actions: 0,
            counted_from: Duration::ZERO,
            injector,
        });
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
        if now >= self.counted_from + Duration::from_millis(1) {
            self.counted_from = now;
            self.actions = 0;
        }
        self.actions += context.actions.len();
        (result, context)
    }
}

/// The most actions of one injector in a millisecond. Without a limit, one that reacts to its own actions would stop virtual time.
const MAX_ACTIONS: usize = 10_000;
