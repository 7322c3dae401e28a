//! The clients of a run: their requests, the answers, and the probes between the steps.

use std::time::Duration;

use super::{MODEL, RESPONSE, Run, Stop, TICK};
use crate::failure::Violation;
use crate::model::Event;
use crate::{Exchange, Model, lock};

/// A call without an answer.
pub(super) struct Pending<M: Model> {
    pub(super) process: usize,
    request: M::Request,
    sent: Duration,
    /// Whether the transcript shows it.
    is_shown: bool,
    /// Whether it goes to the primary, and no change of roles has begun since.
    pub(super) must_be_served: bool,
}

impl<M: Model> Run<'_, M> {
    /// Sends a request, and returns its answer once the host has answered all.
    pub(super) fn call(
        &mut self,
        process: usize,
        request: M::Request,
        is_shown: bool,
    ) -> Result<Option<M::Answer>, Stop> {
        let number = self.send(process, request, is_shown);
        self.settle()?;
        Ok(self.exchanges.remove(&number).expect("every call has ended").answer)
    }

    pub(super) fn send(&mut self, to: usize, request: M::Request, is_shown: bool) -> u64 {
        let number = self.open_call(to, request.clone(), is_shown);
        let answers = self.answers.clone();
        let deliver = move |answer| lock(&answers).push((number, answer));
        let process = self.processes[to].as_mut().expect("a request goes to a running process");
        process.inbox.push(process.replies.call(request, process.clock(self.now), deliver));
        number
    }

    pub(super) fn open_call(&mut self, process: usize, request: M::Request, is_shown: bool) -> u64 {
        self.last_call += 1;
        self.model.hear(Event::Sent { number: self.last_call, request: &request, at: self.now });
        let must_be_served = self.is_served && process == self.primary;
        let pending = Pending { process, request, sent: self.now, is_shown, must_be_served };
        self.pending.insert(self.last_call, pending);
        self.last_call
    }

    /// Gives the host its turns until it has answered every call.
    pub(super) fn settle(&mut self) -> Result<(), Stop> {
        self.exchanges.clear();
        for process in 0..self.processes.len() {
            if self.processes[process].as_ref().is_some_and(|it| !it.inbox.is_empty()) {
                self.turn(process)?;
            }
        }
        let timeout = self.config.request_timeout;
        let end = self.now + timeout;
        while !self.pending.is_empty() && self.next_turn(end)? {}
        if let Some(Pending { request, process, .. }) = self.pending.values().next() {
            if self.has_had_disk_error(*process) {
                return Err(Stop::unserved(*process));
            }
            let expected =
                format!("a response to \"{}\" within {timeout:?}", M::describe(request, None));
            return Err(
                Violation::new(RESPONSE, expected, format!("none{}", M::advice(request))).into()
            );
        }
        self.model.hear(Event::Settled);
        Ok(())
    }

    pub(super) fn take_answers(&mut self) -> Result<(), Violation> {
        let mut answers = std::mem::take(&mut *lock(&self.answers));
        answers.sort_by_key(|(number, _)| *number);
        for (number, answer) in answers {
            // A process that has ended may respond from another thread.
            let Some(pending) = self.pending.get(&number) else { continue };
            let Pending { process, request, must_be_served, .. } = pending;
            let is_unknown = answer.as_ref().is_none_or(M::is_unknown);
            let is_unserved = is_unknown || answer.as_ref().is_some_and(M::is_not_primary);
            let process =
                self.processes[*process].as_mut().expect("only a running process has calls");
            if is_unknown {
                process.unknown.push(request.clone());
            }
            if is_unserved && *must_be_served {
                if !process.has_had_disk_error {
                    let mut got = format!("\"{}\"", self.words(pending, answer.as_ref()));
                    got.extend(is_unknown.then(|| M::advice(request)));
                    self.recorder.push(self.now, self.words(pending, answer.as_ref()));
                    return Err(Violation::new(
                        RESPONSE,
                        "the primary to serve, since nothing has failed",
                        got,
                    ));
                }
                process.has_refused = true;
            }
            self.close_call(number, answer.filter(|_| !is_unknown))?;
        }
        Ok(())
    }

    /// Tells the model how a call has ended.
    pub(super) fn close_call(
        &mut self,
        number: u64,
        answer: Option<M::Answer>,
    ) -> Result<(), Violation> {
        let pending = self.pending.remove(&number).expect("the call is open");
        let request = pending.request.clone();
        let Self { now: ended, delays, .. } = *self;
        let exchange = Exchange { request, answer, sent: pending.sent, ended, number, delays };
        let result = self.model.check(&exchange);
        if pending.is_shown || result.is_err() {
            self.recorder.push(ended, self.words(&pending, exchange.answer.as_ref()));
        }
        self.exchanges.insert(number, exchange);
        result.map_err(|error| match error.downcast() {
            Ok(violation) => *violation,
            Err(error) => Violation { property: MODEL, message: error.to_string() },
        })
    }

    /// Sends the model's probes, so that a failure shows at the step that has caused it.
    pub(super) fn probe(&mut self) -> Result<(), Stop> {
        if !self.sends_probes {
            return self.settle();
        }
        let probes = self.model.probes().into_iter();
        let numbers = Vec::from_iter(probes.map(|probe| self.send(self.primary, probe, false)));
        self.settle()?;
        let probes = Vec::from_iter(numbers.iter().filter_map(|it| self.exchanges.remove(it)));
        let state = M::describe_probes(&probes);
        if state != self.state {
            self.recorder.push(self.now - TICK, format_args!("  {state}"));
            self.state = state;
        }
        Ok(())
    }

    fn words(&self, call: &Pending<M>, answer: Option<&M::Answer>) -> String {
        let place = (self.processes.len() > 1).then(|| format!("process {}: ", call.process + 1));
        let unknown = if answer.is_none() { ": the outcome is unknown" } else { "" };
        format!("{}{}{unknown}", place.unwrap_or_default(), M::describe(&call.request, answer))
    }
}
