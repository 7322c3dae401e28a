//! Starts the operations and the faults that are not primitive, and runs the injectors of those that have several stages.

use std::time::Duration;

use lessor::{MemberId, Request, Ttl};

use super::inject::IDLE_DISK;
use super::parts::agenda::Due;
use super::{ClientTask, HostAction, World};
use crate::fault::{Context, EditStore, Effect, Flap, Injector, Load, Registry, Retry, Trigger};
use crate::judge::Kind;
use crate::scenario::operation::{Activity, Operation, Procedure, Workload};
use crate::scenario::{Fault, Impaired, Injection, Instruction, Span};

pub(super) const LOCKS_NEED_HANDLE: &str =
    "locks, elections and watches need a `Handle`, but the host uses `serve_with`";
/// How often a lock's step looks whether a custom host has begun to serve.
const START_POLL_INTERVAL: Duration = Duration::from_millis(1);

enum Started {
    /// The operation is complete. The flag says whether it had an effect.
    Done(bool),
    /// The fault has an effect once an operation hits it.
    Waiting,
    Running(Box<dyn Injector>),
}

impl World {
    pub(crate) fn set_faults(&mut self, registry: Registry, wake_host: impl Fn() + Send + 'static) {
        self.faults.set_registry(registry);
        self.agenda.set_waker(wake_host);
    }

    pub(super) fn start_custom(&mut self, step: usize, injection: &Injection) {
        let words = format!("{} starts", injection.fault);
        let role = self.with_role(injection.member);
        self.observers.recorder_mut().record(self.run.now(), Some(role), "fault", words);
        let (name, injector) = self.faults.registry().build(injection).expect("it was validated");
        self.faults.outcomes.begin(self.run.now(), step, Some(name), 1);
        self.start_injector(step, injector, injection.member, injection.span);
    }

    pub(super) fn start_operation(&mut self, step: usize, operation: &Operation) {
        let Operation { member, span, ref what } = *operation;
        let workload = if let Activity::Client(workload) = what { Some(workload) } else { None };
        // Only a member that serves shows whether its host has a handle.
        if self.parts().is_host_custom
            && workload.is_some_and(Workload::watches)
            && !self.machines.has_served()
        {
            self.agenda.plan(self.now() + START_POLL_INTERVAL, Due::Step(step));
            return;
        }
        self.faults.outcomes.begin(self.run.now(), step, Some(what.name()), 1);
        if self.lacks_handle_for(workload) {
            return self.faults.outcomes.require_because(
                step,
                &self.steps.no_effect(step),
                LOCKS_NEED_HANDLE,
            );
        }
        let applies = self.allows_faults() && self.scenario.offers(what.needs());
        if let Some((kind, words)) = operation.narrate().filter(|_| applies) {
            let role = what.has_member().then(|| self.with_role(member));
            self.observers.recorder_mut().record(self.run.now(), role, kind, words);
        }
        let started = match what.clone() {
            _ if !applies => Started::Done(false),
            Activity::Client(workload) => self.start_workload(member, workload),
            Activity::Admin(procedure) => self.start_procedure(step, member, span, &procedure),
        };
        if self.record_start(step, member, span, started) && what.rebuilds() {
            self.steps.set_end(step, self.now().saturating_add(self.recovery_wait(member)));
            self.disturb_cluster();
        }
    }

    /// Starts a fault that is not primitive.
    pub(super) fn start_fault(&mut self, step: usize, fault: &Fault) {
        let kind = fault.kind();
        // A client's fault names no member, and uses none.
        let member = fault.members().first().copied().unwrap_or(MemberId(1));
        self.faults.outcomes.begin(self.run.now(), step, Some(kind.name()), 1);
        let mut started = Started::Done(false);
        if self.allows_faults() && self.scenario.offers(kind.needs()) {
            if let Some(words) = fault.narrate() {
                let role = self.with_role(member);
                self.observers.recorder_mut().record(self.run.now(), Some(role), "fault", words);
            }
            started = self.apply_fault(step, member, fault);
        }
        if self.record_start(step, member, fault.span(), started) {
            let lasts = self.deployment.has_condition(step);
            if let Some(Span(span)) = fault.span().filter(|_| lasts) {
                self.agenda.plan(self.now().saturating_add(span), Due::FaultEnds(step));
            }
            if lasts || kind.impairs().is_some() {
                self.emit(None, Kind::Ordered { step, fault });
            }
            // The others reach a member only through primitive faults.
            let Some(impaired) = kind.impairs() else { return };
            self.check(None, Kind::Struck { fault, members: &[self.situation(member)] });
            self.impair_at(member, impaired);
        }
    }

    /// Returns whether the step has begun, and has no injector.
    fn record_start(
        &mut self,
        step: usize,
        member: MemberId,
        span: Option<Span>,
        started: Started,
    ) -> bool {
        let has_begun = matches!(started, Started::Done(true) | Started::Waiting);
        match started {
            Started::Running(injector) => self.start_injector(step, injector, member, span),
            Started::Done(false) => self.faults.outcomes.require(step, self.steps.no_effect(step)),
            Started::Done(true) => self.faults.outcomes.record_effect(step),
            Started::Waiting => {}
        }
        has_begun
    }

    pub(super) fn lacks_handle_for(&self, workload: Option<&Workload>) -> bool {
        !self.parts().has_handle && workload.is_some_and(Workload::watches)
    }

    fn start_workload(&mut self, member: MemberId, workload: Workload) -> Started {
        match workload {
            Workload::Recipe(recipe) => Started::Done(self.start_recipe(recipe)),
            Workload::Recipes {} => Started::Done(self.start_recipes()),
            Workload::AwaitLeader {} => Started::Done(self.clients.await_leader()),
            Workload::Load { lease, every, keys, key_bytes } => {
                Started::Running(Box::new(Load { lease, every, keys, key_bytes, sent: 0 }))
            }
            Workload::Retry { lease, attempts } => {
                let request = Request::Grant { id: Some(lease), ttl: Ttl::from_secs(2) };
                Started::Running(Box::new(Retry { request, attempts }))
            }
            Workload::Oversized {} => {
                self.agenda.push_action(HostAction::SendOversized(member));
                Started::Done(true)
            }
        }
    }

    fn start_procedure(
        &mut self,
        step: usize,
        member: MemberId,
        span: Option<Span>,
        procedure: &Procedure,
    ) -> Started {
        match *procedure {
            Procedure::Compact {} => self.push_task(ClientTask::Compact),
            Procedure::Imitate { ref behaviour } => {
                let until = span.map_or(Duration::MAX, |span| self.now().saturating_add(span.0));
                self.clients.imitate(behaviour, until);
            }
            // The client that plays the operator reads its episodes from the scenario.
            Procedure::OperatorEpisode { .. } => return Started::Done(self.clients.are_of_user()),
            Procedure::Mistakes {} => self.agenda.push_action(HostAction::MakeMistakes(member)),
            Procedure::Rebuild(how) => self.agenda.push_action(HostAction::Rebuild { member, how }),
            Procedure::Reopen {} => self.agenda.push_action(HostAction::Reopen),
            Procedure::ReopenAtFsyncs { count } => {
                self.disk(member).image_fsyncs(count, self.machines.draw_for_disk());
            }
            Procedure::Move {} => {
                self.deployment.change_address(member);
                self.add_step(step, Instruction::Fault(Fault::Kill { member }));
                self.add_step(step, Instruction::Fault(Fault::Restart { member }));
            }
        }
        Started::Done(true)
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the simulated parts look the others up in `conditions`"
    )]
    fn apply_fault(&mut self, step: usize, member: MemberId, fault: &Fault) -> Started {
        match fault.clone() {
            Fault::Client(fault) => {
                let has_client = self.inject_at_clients(step, fault);
                return if has_client { Started::Waiting } else { Started::Done(false) };
            }
            Fault::EditStore { edit, .. } => {
                return Started::Running(Box::new(EditStore { edit, is_killed: false }));
            }
            Fault::Flap { down, up, .. } => return Started::Running(Box::new(Flap { down, up })),
            Fault::Trigger(spec) => return Started::Running(Box::new(Trigger::new(spec))),
            Fault::Reset { .. } => {
                self.network.reset_connections(self.now(), member, step);
                return Started::Waiting;
            }
            // The Raft log is in the same file, which no server holds.
            Fault::LateCommit { .. } | Fault::LoseLock { .. }
                if self.scenario.log_is_in_store() =>
            {
                return Started::Done(false);
            }
            Fault::LoseLock { span, .. } => self.lose_lock(member, self.end_of(span)),
            Fault::Descriptors { .. } => {
                self.faults.outcomes.explain(step, "the member never had that many connections");
            }
            Fault::ThrottleDisk { .. } => self.faults.outcomes.explain(step, IDLE_DISK),
            _ => {}
        }
        self.machines.storage_mut(member).take_written();
        self.deployment.impose(step, member, fault.clone(), self.end_of(fault.span()));
        Started::Waiting
    }

    fn start_injector(
        &mut self,
        step: usize,
        injector: Box<dyn Injector>,
        member: MemberId,
        span: Option<Span>,
    ) {
        let until = self.end_of(span);
        self.faults.outcomes.require(step, self.steps.no_effect(step));
        self.faults.start_injector(step, injector, member, until);
        self.wake_injector(step);
    }

    fn end_of(&self, span: Option<Span>) -> Duration {
        span.map_or(Duration::MAX, |span| self.now().saturating_add(span.0))
    }

    /// Schedules an action as a new step. Returns false if the action is invalid in this scenario.
    pub(super) fn add_step(&mut self, parent: usize, action: Instruction) -> bool {
        let added = self.steps.add(self.now(), &self.scenario, parent, action);
        added.map(|step| self.agenda.plan_and_wake(self.run.now(), Due::Step(step))).is_some()
    }

    /// Applies an injector's effect. Returns false if the effect is not applicable.
    fn apply_effect(&mut self, member: MemberId, effect: &Effect) -> bool {
        match effect {
            Effect::SendSnapshot => {
                self.log.modelled().map(|raft| raft.send_snapshot_next(member)).is_some()
            }
            Effect::EditStore(edit) => {
                self.scenario.has_editable_stores()
                    && self.parts().uses_store()
                    && self.parts().uses_log()
                    && self.machines.disk_is_free(member)
                    && self.machines.storage_mut(member).edit(*edit)
            }
        }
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
        if !self.faults.has_injectors() || !self.allows_faults() {
            return;
        }
        let now = self.now();
        let has_tap = self.parts().follows_members();
        let mut all = self.faults.take_injectors(now);
        for running in all.iter_mut().filter(|it| step.is_none_or(|step| step == it.step())) {
            let (mut has_effect, context) =
                running.call(now, self.scenario.members, has_tap, &mut call);
            // A user's fault may have changed a message between any two members.
            if has_effect {
                self.disturb_cluster();
            }
            if let Some((member, effect)) = context.effect
                && self.apply_effect(member, &effect)
            {
                self.impair_at(member, Impaired::Process);
                has_effect = true;
            }
            for action in context.actions {
                has_effect |= self.add_step(running.step(), action);
            }
            if let Some(delay) = context.wake_after {
                self.agenda.plan_and_wake(now.saturating_add(delay), Due::Injector(running.step()));
            }
            if has_effect {
                self.faults.outcomes.fire(now, running.step());
            }
        }
        self.faults.return_injectors(all);
    }

    /// Whether an injector's action has yet to run. Members wait for it, so that it lands in the window it aims at.
    pub(crate) fn has_pending_injection(&self) -> bool {
        self.steps.has_pending() && !self.has_ended()
    }
}
