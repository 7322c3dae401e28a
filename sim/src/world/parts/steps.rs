//! The scenario's steps, those that injectors add, and the responses to their requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{LeaseId, LogIndex, MemberId, Request, RequestError, Response};

use super::calls::Origin;
use crate::env::lessee::{self, Whom};
use crate::env::rotation::Rotation;
use crate::record::fulfilment::Retried;
use crate::scenario::operation::Operation;
use crate::scenario::variables::Variables;
use crate::scenario::{
    AnswerKind, ExpectId, ExpectedAnswer, Fault, Injection, Instruction, Script, ScriptStep, Until,
};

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
    /// The requests that are retried until they are served.
    retries: BTreeMap<usize, Retry>,
    /// Whether the scenario's requests are retried without a `timeout`.
    retries_by_default: bool,
    /// When the requests got their final responses, and the downtimes end.
    ends: BTreeMap<usize, Duration>,
    /// The entries that are known to be those of a step's request.
    owned: BTreeSet<LogIndex>,
    /// The demotions with a `for` that are in effect, each with its member.
    demotions: Vec<(usize, MemberId)>,
}

struct Retry {
    target: Whom,
    rotation: Rotation,
    timeout: Duration,
    timeouts: u32,
    /// Whether an earlier attempt may have been applied.
    is_in_doubt: bool,
    began: Duration,
    /// The answer to the first attempt, and the number of attempts that have one.
    attempts: Option<(AnswerKind, u32)>,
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
            retries_by_default: scenario.retries,
            ends: BTreeMap::new(),
            owned: BTreeSet::new(),
            demotions: Vec::new(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.pending > 0
    }

    pub(crate) fn added(&self) -> &[ScriptStep] {
        &self.all[self.original..]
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
    pub(crate) fn start(
        &mut self,
        now: Duration,
        step: usize,
        allows_faults: bool,
        default_timeout: Duration,
    ) -> Option<Task> {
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
            Instruction::Request { request, member, timeout, until, .. } => {
                if *request == Request::Promote {
                    self.demotions.clear();
                }
                self.answers.insert(step, AnswerKind::None);
                let is_persistent =
                    self.retries_by_default && step < self.original && member.is_none();
                if *until == Some(Until::Kind(AnswerKind::None)) {
                    self.ends.insert(step, now);
                } else if let Some(timeout) = timeout.or(is_persistent.then_some(default_timeout)) {
                    let retry = Retry {
                        target: member.map_or(Whom::Leader, Whom::Member),
                        rotation: Rotation::default(),
                        timeout,
                        timeouts: 0,
                        is_in_doubt: false,
                        began: now,
                        attempts: None,
                    };
                    self.retries.insert(step, retry);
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
        self.retries.get(&step).map(|retry| lessee::growing(retry.timeout, retry.timeouts))
    }

    pub(crate) fn is_retried(&self, step: usize) -> bool {
        self.retries.contains_key(&step)
    }

    /// Whether the run is vacuous unless the step's request gets a final response, or that of its `until`.
    pub(crate) fn must_be_served(&self, step: usize) -> bool {
        self.retries_by_default && step < self.original && self.is_retried(step)
    }

    /// Whether the run is vacuous if the step's request fails. Without retries, a file allows for failures.
    pub(crate) fn must_succeed(&self, step: usize) -> bool {
        let step = &self.all[step];
        self.retries_by_default && step.position.is_some() && step.answer_id().is_none()
    }

    /// Whether a step of the scenario harms the cluster or a lease, and is not what an expectation is about.
    pub(crate) fn is_optional_harm(&self, step: usize) -> bool {
        let action = &self.all[step].action;
        let removes = matches!(
            action,
            Instruction::Request { request: Request::Revoke { .. } | Request::Detach { .. }, .. }
        );
        step < self.original && (removes || action.is_harmful()) && !self.unchecked.contains(&step)
    }

    pub(crate) fn end(&self, step: usize) -> Option<Duration> {
        self.ends.get(&step).copied()
    }

    /// Records when a step is over, unless that is known.
    pub(crate) fn set_end(&mut self, step: usize, at: Duration) {
        self.ends.entry(step).or_insert(at);
    }

    /// How long after its demotion a step promotes the member again.
    pub(crate) fn time_demoted(&self, step: usize) -> Option<Duration> {
        self.all[step].downtime.map(|span| span.0)
    }

    pub(crate) fn begin_demotion(&mut self, step: usize, member: MemberId) {
        self.demotions.push((step, member));
    }

    /// Returns the demotions that the promotion of a member has cut short. Those of other members have ended in a handover.
    pub(crate) fn end_demotions(&mut self, promoted: MemberId) -> Vec<usize> {
        let own = self.demotions.drain(..).filter(|(_, member)| *member == promoted);
        own.map(|(step, _)| step).collect()
    }

    /// The recipient of the step's next retry.
    pub(crate) fn target(&self, step: usize) -> Whom {
        self.retries.get(&step).map_or(Whom::Leader, |retry| retry.target)
    }

    /// Returns whether the step sends its request again. `entries` lists those that an earlier attempt may have
    /// committed, or `None` if the log cannot be observed.
    pub(crate) fn handle_response(
        &mut self,
        step: usize,
        member: MemberId,
        response: &Result<Response, RequestError>,
        entries: impl FnOnce() -> Option<Vec<LogIndex>>,
    ) -> bool {
        let is_served = matches!(response, Ok(_) | Err(RequestError::Refused(_)));
        if let Ok(Response::Granted { index, .. } | Response::Applied { index }) = response {
            self.owned.insert(*index);
        }
        let mut answer = AnswerKind::of(response);
        if self.may_follow_own_success(step, answer)
            && entries().is_none_or(|all| all.into_iter().any(|it| self.owned.insert(it)))
        {
            answer = AnswerKind::Ok;
        }
        let wants_more = self.record_answer(step, answer);
        let Some(retry) = self.retries.get_mut(&step) else { return false };
        retry.target = retry.rotation.handle_response(member, response);
        wants_more && !is_served
    }

    /// Returns whether the step sends its request again.
    pub(crate) fn handle_timeout(&mut self, step: usize, member: MemberId) -> bool {
        if let Some(retry) = self.retries.get_mut(&step) {
            retry.target = retry.rotation.handle_failure(member, None);
            retry.timeouts += 1;
        }
        self.record_answer(step, AnswerKind::Unknown)
    }

    /// Whether a step has the answer that its retry would get, had an earlier attempt been applied.
    fn may_follow_own_success(&self, step: usize, answer: AnswerKind) -> bool {
        let Instruction::Request { request, until, .. } = &self.all[step].action else {
            no_request()
        };
        let is_repeat = matches!(
            (request, answer),
            (Request::Grant { .. }, AnswerKind::Exists)
                | (Request::Revoke { .. }, AnswerKind::NotFound)
        );
        is_repeat
            && *until != Some(Until::Kind(answer))
            && self.retries.get(&step).is_some_and(|retry| retry.is_in_doubt)
    }

    /// Returns false if the step's `until` stops it at this answer.
    fn record_answer(&mut self, step: usize, answer: AnswerKind) -> bool {
        let Instruction::Request { until, .. } = self.all[step].action else { no_request() };
        if let Some(retry) = self.retries.get_mut(&step) {
            retry.is_in_doubt |= self.retries_by_default && answer == AnswerKind::Unknown;
            retry.attempts.get_or_insert((answer, 0)).1 += 1;
        }
        self.answers.insert(step, answer);
        until != Some(Until::Any) && until != Some(Until::Kind(answer))
    }

    /// How a step has got its answer, if its first attempt had another one.
    pub(crate) fn retried(&self, now: Duration, step: usize) -> Option<Retried> {
        let retry = self.retries.get(&step)?;
        let (first, attempts) = retry.attempts?;
        let line = self.all[step].line;
        let retried = Retried { line, first, attempts, took: now - retry.began };
        (first != self.answers[&step]).then_some(retried)
    }

    /// The steps whose expected answers are still to be checked.
    pub(crate) fn unchecked_answers(&self) -> Vec<usize> {
        self.unchecked.iter().copied().collect()
    }

    pub(crate) fn are_answers_checked(&self) -> bool {
        self.unchecked.is_empty()
    }

    /// The requests that must succeed and have not, each with its last answer.
    pub(crate) fn unstated_failures(&self) -> Vec<(usize, AnswerKind)> {
        let has_failed = |(step, answer): &(usize, AnswerKind)| {
            let is_read = matches!(
                self.all[*step].action.as_request(),
                Some(
                    Request::Lookup { .. }
                        | Request::TimeToLive { .. }
                        | Request::Items { .. }
                        | Request::LeaseOf { .. }
                )
            );
            let is_served = *answer == AnswerKind::Ok || is_read && *answer == AnswerKind::NotFound;
            !is_served && self.must_succeed(*step)
        };
        self.answers.iter().map(|(step, answer)| (*step, *answer)).filter(has_failed).collect()
    }

    /// Returns a step's expected and last answer, if they are still to be compared.
    pub(crate) fn take_answer(
        &mut self,
        step: usize,
    ) -> Option<(ExpectId, ExpectedAnswer, AnswerKind)> {
        self.unchecked.take(&step)?;
        let last = self.answers.get(&step).copied().unwrap_or(AnswerKind::None);
        let Instruction::Request { expected, .. } = self.all[step].action else { no_request() };
        Some((self.all[step].answer_id()?, expected?, last))
    }

    /// The last step that has tried to grant this lease, and its answer.
    pub(crate) fn answer_to_grant(&self, lease: LeaseId) -> Option<(usize, AnswerKind)> {
        let grants =
            |step| matches!(self.request(step), Request::Grant { id, .. } if id == Some(lease));
        self.answers.iter().rfind(|(step, _)| grants(**step)).map(|(step, answer)| (*step, *answer))
    }

    /// Whether a step states the answer to a request for this lease or item, and so may mean it to fail.
    pub(crate) fn states_answer(&self, is_meant: impl Fn(&Request) -> bool) -> bool {
        self.all.iter().any(|step| {
            matches!(&step.action, Instruction::Request { request, expected: Some(_), .. } if is_meant(request))
        })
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

    /// Returns when a member that has exited restarts. `armed` is the step of a crash that has yet to happen.
    pub(crate) fn take_downtime(
        &mut self,
        now: Duration,
        member: MemberId,
        armed: Option<usize>,
    ) -> Option<Duration> {
        let due = self.downtimes.extract_if(.., |(of, step)| *of == member && Some(*step) != armed);
        let ends = due
            .filter_map(|(_, step)| Some((step, now.saturating_add(self.all[step].downtime?.0))));
        ends.map(|(step, end)| *self.ends.entry(step).insert_entry(end).get()).last()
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
