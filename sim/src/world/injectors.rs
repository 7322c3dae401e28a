//! Runs the registered faults of `inject` steps.

use std::sync::Arc;
use std::time::Duration;

use lessor::{MemberId, Request};

use super::agenda::Due;
use super::{Phase, World};
use crate::fault::{Context, Injector, Operation, Registry};
use crate::scenario::{Injection, Instruction, ScriptStep};

/// The registered faults of a run.
#[derive(Default)]
pub(super) struct Injectors {
    registry: Registry,
    active: Vec<Active>,
    /// How many steps they have appended to the scenario.
    added_steps: usize,
    /// How many of those have not run.
    pub(super) pending_steps: usize,
    /// Tells the host that the agenda has changed, since any event can cause that.
    wake_host: Option<Box<dyn Fn() + Send>>,
}

struct Active {
    step: usize,
    name: &'static str,
    member: MemberId,
    until: Duration,
    actions: usize,
    had_effect: bool,
    injector: Box<dyn Injector>,
}

impl World {
    pub(crate) fn set_faults(&mut self, registry: Registry, wake_host: impl Fn() + Send + 'static) {
        self.injectors.registry = registry;
        self.injectors.wake_host = Some(Box::new(wake_host));
    }

    pub(super) fn start_injector(&mut self, step: usize, injection: &Injection) {
        let (name, injector) = self.injectors.registry.build(injection).expect("it was validated");
        let member = injection.member;
        let until = injection.span.map_or(Duration::MAX, |span| self.now.saturating_add(span.0));
        self.injected.count(name).ordered += 1;
        self.findings.without_effect.push(self.no_effect(step));
        let (text, role) = (self.scenario.steps[step].action_in_words(), self.with_role(member));
        self.watch.recorder.record(self.now, Some(role), "fault", text);
        self.injectors.active.push(Active {
            step,
            name,
            member,
            until,
            actions: 0,
            had_effect: false,
            injector,
        });
        self.wake_injector(step);
    }

    pub(super) fn wake_injector(&mut self, step: usize) {
        self.call_injectors(Some(step), |injector, context| {
            injector.on_wake(context);
            false
        });
    }

    /// Calls the injector of one step, or all. `call` returns whether it had an effect besides its actions.
    pub(super) fn call_injectors(
        &mut self,
        step: Option<usize>,
        mut call: impl FnMut(&mut dyn Injector, &mut Context) -> bool,
    ) {
        if self.injectors.active.is_empty() || self.phase != Phase::Faulty {
            return;
        }
        let mut all = std::mem::take(&mut self.injectors.active);
        all.retain(|active| self.now < active.until && active.actions < MAX_ACTIONS);
        for active in all.iter_mut().filter(|active| step.is_none_or(|step| step == active.step)) {
            let mut context = Context {
                now: self.now,
                member: active.member,
                members: self.scenario.members,
                actions: Vec::new(),
                operation: None,
                wake_after: None,
            };
            let mut has_effect = call(&mut *active.injector, &mut context);
            let is_harmless = context.operation.as_ref().is_some_and(Operation::is_harmless);
            if let Some(Operation::Recipe(_)) = context.operation {
                // A run has dozens, and each active injector is called with every event.
                active.until = self.now;
            }
            if let Some(operation) = context.operation {
                has_effect |= self.operate(active.member, operation, active.until);
            }
            if has_effect && !is_harmless {
                self.disturb_cluster();
            }
            for action in context.actions {
                active.actions += 1;
                has_effect |= self.add_step(ScriptStep {
                    at: self.now,
                    line: self.scenario.steps[active.step].line,
                    action,
                });
            }
            if let Some(delay) = context.wake_after {
                self.plan_and_wake(delay, Due::Injector(active.step));
            }
            if has_effect && !std::mem::replace(&mut active.had_effect, true) {
                self.injected.count(active.name).effective += 1;
                let finding = self.no_effect(active.step);
                self.findings.without_effect.retain(|other| *other != finding);
            }
        }
        self.injectors.active = all;
    }

    /// Whether an injector's action has yet to run. Members wait for it, so that it lands in the window it aims at.
    pub(crate) fn has_pending_injection(&self) -> bool {
        self.injectors.pending_steps > 0 && !self.has_ended()
    }

    /// The number of steps that the scenario started with.
    pub(super) fn original_steps(&self) -> usize {
        self.scenario.steps.len() - self.injectors.added_steps
    }

    /// Returns false if the scenario cannot have this step.
    fn add_step(&mut self, step: ScriptStep) -> bool {
        let scenario = Arc::make_mut(&mut self.scenario);
        let is_valid = match &step.action {
            Instruction::Fault(fault) => {
                !step.is_join()
                    && fault.is_possible_on(&scenario.log_name)
                    && fault.mistake(scenario.members).is_none()
            }
            // The keep-alive checker relies on a guard being the only one to renew its lease.
            Instruction::Request {
                request: Request::Renew { id } | Request::Grant { id: Some(id), .. },
                ..
            } => !scenario.herds.iter().any(|herd| herd.keep_alive && herd.has(*id)),
            request @ (Instruction::Request { .. } | Instruction::Inject(_)) => {
                !request.is_host_command() || scenario.has_host_commands()
            }
        };
        if is_valid {
            scenario.steps.push(step);
            self.injectors.added_steps += 1;
            self.injectors.pending_steps += 1;
            self.plan_and_wake(Duration::ZERO, Due::Step(self.scenario.steps.len() - 1));
        }
        is_valid
    }

    fn plan_and_wake(&mut self, delay: Duration, due: Due) {
        self.agenda.plan(self.now.saturating_add(delay), due);
        if let Some(wake) = &self.injectors.wake_host {
            wake();
        }
    }
}

/// Ends an injector that reacts to its own actions, which would stop virtual time.
const MAX_ACTIONS: usize = 10_000;
