//! The scenario's steps, those that injectors add, and the responses to their requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, RequestError, Response};

use super::calls::Origin;
use crate::env::lessee::{self, Whom};
use crate::record::report::Unmet;
use crate::scenario::operation::Operation;
use crate::scenario::{AnswerKind, Fault, Injection, Instruction, Script, ScriptStep};

pub(crate) struct Steps {
    /// The scenario's steps, followed by those that injectors have added.
    all: Vec<ScriptStep>,
    /// The number of the scenario's own steps.
    original: usize,
    /// How many added steps have not run.
    pending: usize,
    /// The last response to each request.
    answers: BTreeMap<usize, AnswerKind>,
    /// The requests that have a timeout, and are retried until they are served.
    retries: BTreeMap<usize, Retry>,
}

struct Retry {
    target: Whom,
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
        Self { all, original, pending: 0, answers: BTreeMap::new(), retries: BTreeMap::new() }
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
        self.all.iter().any(|step| step.at > at && matches!(step.action, Instruction::Fault(_)))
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
        let step = ScriptStep { at: now, line: self.all[parent].line, action };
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
                if timeout.is_some() {
                    let target = member.map_or(Whom::Leader, Whom::Member);
                    self.retries.insert(step, Retry { target, timeouts: 0 });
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
        self.answers.insert(step, AnswerKind::of(response));
        let Some(retry) = self.retries.get_mut(&step) else { return false };
        retry.target = Whom::told(member, response);
        true
    }

    pub(crate) fn handle_timeout(&mut self, step: usize, member: MemberId) {
        self.answers.insert(step, AnswerKind::Unknown);
        if let Some(retry) = self.retries.get_mut(&step) {
            *retry = Retry { target: Whom::After(member), timeouts: retry.timeouts + 1 };
        }
    }

    /// The responses that differ from what their steps expect, each with what was found.
    pub(crate) fn unexpected_answers(&self, now: Duration) -> Vec<(String, Unmet)> {
        let unexpected = |(number, step): (usize, &ScriptStep)| {
            let Instruction::Request { request, expected: Some(expected), .. } = &step.action
            else {
                return None;
            };
            let answer = self.answers.get(&number).copied().unwrap_or(AnswerKind::None);
            (answer != *expected).then(|| {
                let found = format!("{request} was answered {}", answer.word());
                let words = format!("{}: {found}, expected {}", step.location(), expected.word());
                (found, Unmet { line: step.line, at: now, lease: request.lease(), words })
            })
        };
        self.all.iter().enumerate().filter_map(unexpected).collect()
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
