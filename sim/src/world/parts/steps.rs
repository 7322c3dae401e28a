//! The scenario's steps, those that injectors add, and the responses to their requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, RequestError, Response};

use super::calls::Origin;
use crate::env::lessee::{self, Whom};
use crate::env::rotation::Rotation;
use crate::scenario::operation::Operation;
use crate::scenario::variables::Variables;
use crate::scenario::{AnswerKind, ExpectId, Fault, Injection, Instruction, Script, ScriptStep};

pub(crate) struct Steps {
    /// The scenario's steps, followed by those that injectors have added.
    all: Vec<ScriptStep>,
    /// The number of the scenario's own steps.
    original: usize,
    /// How many added steps have not run.
    pending: usize,
    /// The steps whose downtime begins when their member's process exits.
    downtimes: Vec<(MemberId, usize)>,
    /// The last response to each request that was sent.
    answers: BTreeMap<usize, AnswerKind>,
    /// The requests whose expected answers are still to be checked.
    unchecked: BTreeSet<usize>,
    /// The requests that have a timeout, and are retried until they are served.
    retries: BTreeMap<usize, Retry>,
}

struct Retry {
    target: Whom,
    rotation: Rotation,
    timeouts: u32,
}

/// What a step does.
pub(crate) enum Task {
    /// Sends its [request](Steps::request) to this member, or to the leader.
    Request(Option<MemberId>),
    Fault(Fault),
    Operation(Operation),
    Inject(Injection),
}

impl Steps {
    pub(crate) fn new(scenario: &Script) -> Self {
        let all = scenario.steps.clone();
        let original = scenario.steps.len();
        let expects = |step: &usize| all[*step].answer_id().is_some();
        let unchecked = (0..original).filter(expects).collect();
        Self {
            all,
            original,
            pending: 0,
            downtimes: Vec::new(),
            answers: BTreeMap::new(),
            unchecked,
            retries: BTreeMap::new(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn times(&self) -> impl Iterator<Item = Duration> {
        self.all.iter().map(|step| step.at)
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.pending > 0
    }

    pub(crate) fn has_fault_after(&self, at: Duration) -> bool {
        self.all.iter().any(|step| step.at > at && step.action.is_primitive_fault())
    }

    /// Appends an action of the injector of step `parent`. Returns the new step's number, or `None` if the action is
    /// invalid in this scenario.
    pub(crate) fn add(
        &mut self,
        now: Duration,
        scenario: &Script,
        parent: usize,
        action: Instruction,
    ) -> Option<usize> {
        let step = ScriptStep::new(now, self.all[parent].line, action);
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
            request @ Instruction::Request { .. } => {
                !request.is_host_command() || scenario.has_host_commands()
            }
            Instruction::Operation(_) | Instruction::Inject(_) => false,
        };
        is_valid.then(|| {
            self.all.push(step);
            self.pending += 1;
            self.all.len() - 1
        })
    }

    /// Starts a step that is due. Added steps are skipped once faults have ended.
    pub(crate) fn start(&mut self, step: usize, allows_faults: bool) -> Option<Task> {
        let action = &self.all[step].action;
        if step >= self.original {
            self.pending -= 1;
            if !allows_faults {
                return None;
            }
        }
        Some(match action {
            Instruction::Fault(fault) => Task::Fault(fault.clone()),
            Instruction::Operation(operation) => Task::Operation(operation.clone()),
            Instruction::Inject(injection) => Task::Inject(injection.clone()),
            Instruction::Request { member, timeout, .. } => {
                self.answers.insert(step, AnswerKind::None);
                if timeout.is_some() {
                    let target = member.map_or(Whom::Leader, Whom::Member);
                    self.retries
                        .insert(step, Retry { target, rotation: Rotation::default(), timeouts: 0 });
                }
                Task::Request(*member)
            }
        })
    }

    pub(crate) fn request(&self, step: usize) -> Request {
        let Instruction::Request { request, .. } = &self.all[step].action else { no_request() };
        request.clone()
    }

    pub(crate) fn origin(&self, step: usize) -> Origin {
        let ScriptStep { action: Instruction::Request { client, member, .. }, line, .. } =
            &self.all[step]
        else {
            no_request()
        };
        Origin::Named { name: client.clone(), member: *member, line: *line }
    }

    pub(crate) fn timeout(&self, step: usize) -> Option<Duration> {
        let Instruction::Request { timeout, .. } = self.all[step].action else { no_request() };
        Some(lessee::growing(timeout?, self.retries.get(&step).map_or(0, |retry| retry.timeouts)))
    }

    /// The recipient of the step's next retry.
    pub(crate) fn target(&self, step: usize) -> Whom {
        self.retries.get(&step).map_or(Whom::Leader, |retry| retry.target)
    }

    /// Returns whether the step retries a request that was not served.
    pub(crate) fn handle_response(
        &mut self,
        step: usize,
        member: MemberId,
        response: &Result<Response, RequestError>,
    ) -> bool {
        self.answers.entry(step).and_modify(|last| *last = AnswerKind::of(response));
        let Some(retry) = self.retries.get_mut(&step) else { return false };
        retry.target = retry.rotation.handle_response(member, response);
        true
    }

    pub(crate) fn handle_timeout(&mut self, step: usize, member: MemberId) {
        self.answers.entry(step).and_modify(|last| *last = AnswerKind::Unknown);
        if let Some(retry) = self.retries.get_mut(&step) {
            retry.target = retry.rotation.handle_failure(member, None);
            retry.timeouts += 1;
        }
    }

    /// The steps whose expected answers are still to be checked.
    pub(crate) fn unchecked_answers(&self) -> Vec<usize> {
        self.unchecked.iter().copied().collect()
    }

    /// Returns a step's expected and last answer, if they are still to be compared.
    pub(crate) fn take_answer(
        &mut self,
        step: usize,
    ) -> Option<(ExpectId, AnswerKind, AnswerKind)> {
        self.unchecked.take(&step)?;
        let last = self.answers.get(&step).copied().unwrap_or(AnswerKind::None);
        let Instruction::Request { expected, .. } = self.all[step].action else { no_request() };
        Some((self.all[step].answer_id()?, expected?, last))
    }

    /// The last step that has tried to grant a lease, with its answer.
    pub(crate) fn answer_to_grant(&self, lease: LeaseId) -> Option<(usize, AnswerKind)> {
        let grants =
            |step| matches!(self.request(step), Request::Grant { id, .. } if id == Some(lease));
        self.answers.iter().rfind(|(step, _)| grants(**step)).map(|(step, answer)| (*step, *answer))
    }

    /// The variables and the action of a step that has placeholders.
    pub(crate) fn unresolved(&self, step: usize) -> Option<(Variables, Instruction)> {
        let ScriptStep { variables, action, .. } = &self.all[step];
        (!variables.members.is_empty()).then(|| (variables.clone(), action.clone()))
    }

    pub(crate) fn set_action(&mut self, step: usize, action: Instruction) {
        self.all[step].action = action;
    }

    /// Makes the step's downtime, if it has one, wait for the exit of its member.
    pub(crate) fn arm_downtime(&mut self, step: usize) {
        if let ScriptStep { action: Instruction::Fault(fault), downtime: Some(_), .. } =
            &self.all[step]
        {
            self.downtimes.extend(fault.members().into_iter().map(|member| (member, step)));
        }
    }

    /// Returns how long a member that has exited stays down. `armed` is the step of a crash that has yet to happen.
    pub(crate) fn take_downtime(
        &mut self,
        member: MemberId,
        armed: Option<usize>,
    ) -> Option<Duration> {
        let due = self.downtimes.extract_if(.., |(of, step)| *of == member && Some(*step) != armed);
        due.filter_map(|(_, step)| Some(self.all[step].downtime?.0)).last()
    }

    /// The name of the client that uses a lease, unless several do.
    pub(crate) fn client_of(&self, lease: LeaseId) -> Option<String> {
        let names = self.all.iter().filter_map(|step| {
            let Instruction::Request { request, client, .. } = &step.action else { return None };
            client.as_ref().filter(|_| request.lease() == Some(lease))
        });
        let names: BTreeSet<_> = names.collect();
        names.first().filter(|_| names.len() == 1).map(|name| (*name).clone())
    }

    pub(crate) fn location(&self, step: usize) -> String {
        self.all[step].location()
    }

    pub(crate) fn describe(&self, step: usize) -> String {
        self.all[step].action_in_words()
    }

    /// The report's line for a fault without effect.
    pub(crate) fn no_effect(&self, step: usize) -> String {
        format!("{}: {} had no effect", self.location(step), self.describe(step))
    }
}

fn no_request() -> ! {
    unreachable!("the step sends no request")
}
