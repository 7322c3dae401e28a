//! The clients of a run: their requests, the responses, and the reads between the steps.

use std::time::Duration;

use lessor::{Request, RequestError, Response};
use lessor_spec::words;

use super::{RESPONSE, Run, Stop, is_not_primary};
use crate::call::Answer;
use crate::failure::Violation;
use crate::history::{self, Interval};
use crate::{RequestKind, lock};

pub(super) const NO_LEASES: &str = "no lease";

/// A call without a response.
pub(super) struct Pending {
    pub(super) process: usize,
    request: Request,
    sent: Duration,
    /// Whether the transcript shows it.
    is_shown: bool,
    /// Whether it goes to the primary, and no change of roles has begun since.
    pub(super) must_be_served: bool,
}

impl Run<'_> {
    /// Sends a request, and returns its response once the host has answered all.
    pub(super) fn call(
        &mut self,
        process: usize,
        request: Request,
        is_shown: bool,
    ) -> Result<Answer, Stop> {
        let number = self.send(process, request, is_shown);
        self.settle()?;
        Ok(self.answers.remove(&number).expect("every call has a response"))
    }

    pub(super) fn send(&mut self, to: usize, request: Request, is_shown: bool) -> u64 {
        self.last_call += 1;
        let number = self.last_call;
        self.judge.handle_request(self.now, number, &request);
        if is_shown {
            self.leases.extend(request.lease());
            if let Request::Attach { items, .. } | Request::Claim { items, .. } = &request {
                self.items.extend(items.iter().cloned());
            }
        }
        let responses = self.responses.clone();
        let deliver = move |answer| lock(&responses).push((number, answer));
        let process = self.processes[to].as_mut().expect("a request goes to a running process");
        let call = process.replies.call(
            &self.directory,
            request.clone(),
            process.clock(self.now),
            deliver,
        );
        process.inbox.push(call);
        let must_be_served = self.is_served && to == self.primary;
        self.pending.insert(
            number,
            Pending { process: to, request, sent: self.now, is_shown, must_be_served },
        );
        number
    }

    /// Gives the host its turns until it has answered every call.
    pub(super) fn settle(&mut self) -> Result<(), Stop> {
        self.answers.clear();
        for process in 0..self.processes.len() {
            if self.processes[process].as_ref().is_some_and(|it| !it.inbox.is_empty()) {
                self.turn(process)?;
            }
        }
        let timeout = self.config.request_timeout;
        let end = self.now + timeout;
        while !self.pending.is_empty() && self.next_turn(end)? {}
        if let Some(Pending { request, .. }) = self.pending.values().next() {
            let expected = format!("a response to \"{request}\" within {timeout:?}");
            return Err(Violation::new(RESPONSE, expected, unserved("none", request)).into());
        }
        self.judge.settle();
        Ok(())
    }

    pub(super) fn take_responses(&mut self) -> Result<(), Violation> {
        let responses = std::mem::take(&mut *lock(&self.responses));
        for (number, answer) in responses {
            // A process that has ended may respond from another thread.
            let Some(pending) = self.pending.remove(&number) else { continue };
            self.take_response(number, &pending, &answer)?;
            self.answers.insert(number, answer);
        }
        Ok(())
    }

    fn take_response(
        &mut self,
        number: u64,
        pending: &Pending,
        answer: &Answer,
    ) -> Result<(), Violation> {
        let Pending { process, request, sent, is_shown, must_be_served } = pending;
        let during = Interval { sent: *sent, answered: self.now };
        let call = history::Call { request, answer, during };
        if *is_shown {
            let place = if self.processes.len() > 1 {
                format!(" at process {}", process + 1)
            } else {
                String::new()
            };
            self.recorder
                .push(self.now, format_args!("{request}{place}: {}", words::answer(answer)));
        }
        let is_unknown = matches!(answer, Err(RequestError::Unknown));
        if *must_be_served
            && (is_unknown || is_not_primary(answer) || *answer == Err(RequestError::Stopped))
        {
            let got = if is_unknown { unserved(call, request) } else { call.to_string() };
            return Err(Violation::new(
                RESPONSE,
                "the primary to serve, since nothing has failed",
                got,
            ));
        }
        if is_unknown {
            self.judge.handle_abandoned(self.now, number);
            return Ok(());
        }
        if let Ok(Response::Granted { id, .. }) = answer {
            self.leases.insert(*id);
            self.has_changed = true;
        }
        self.judge.handle_response(number, call)
    }

    /// Reads every lease and item, so that a failure shows at the step that has caused it.
    pub(super) fn read_back(&mut self) -> Result<(), Stop> {
        let of_leases = self.leases.iter().filter_map(|id| self.guarantees.read_of(*id));
        let of_items = self.items.iter().map(|item| Request::LeaseOf { item: item.clone() });
        let reads =
            Vec::from_iter(of_leases.chain(of_items).filter(|it| self.guarantees.serves(it)));
        let numbers =
            Vec::from_iter(reads.iter().map(|read| self.send(self.primary, read.clone(), false)));
        self.settle()?;
        let found = |(read, number): (&Request, u64)| match (
            read,
            self.answers.get(&number)?.as_ref().ok()?,
        ) {
            (Request::LeaseOf { item }, Response::LeaseOf(holder)) => {
                Some(format!("{item} of lease {}", (*holder)?))
            }
            (_, Response::Lookup(None) | Response::TimeToLive(None) | Response::Items(None)) => {
                None
            }
            _ => Some(format!("lease {}", read.lease()?)),
        };
        let found = Vec::from_iter(reads.iter().zip(numbers).filter_map(found));
        let state = if found.is_empty() { NO_LEASES.to_owned() } else { found.join(", ") };
        if state != self.state {
            self.recorder.push(self.now - super::TICK, format_args!("  reads find {state}"));
            self.state = state;
        }
        Ok(())
    }

    /// Sends a request if the host serves it, and returns its response if it succeeds.
    pub(super) fn try_call(&mut self, request: Request) -> Result<Option<Response>, Stop> {
        if !self.guarantees.serves(&request) {
            return Ok(None);
        }
        Ok(self.call(self.primary, request, true)?.ok())
    }
}

fn unserved(got: impl std::fmt::Display, request: &Request) -> String {
    let kind = RequestKind::of(request);
    format!(
        "{got}; if the host lacks this request, declare `Guarantees::without_requests([RequestKind::{kind:?}])`"
    )
}
