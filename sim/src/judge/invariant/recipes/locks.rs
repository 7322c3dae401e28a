//! S28, mutual exclusion: no two calls hold one lock or lead one election, and a concurrent read of
//! the leader returns the holder.
//!
//! S29, rising tokens: each holder's token is larger than those before, and so is each token that
//! an observer reports.
//!
//! S30, fairness: no call overtakes one that was queued before it began.

use std::collections::BTreeMap;

use lessor::LogIndex;

use super::{Active, Calls, Rule, fail};
use crate::judge::{Check, PropertyDef};
use crate::model::queue::Queue;
use crate::model::recipe::{Method, Outcome};

#[derive(Default)]
pub(crate) struct Exclusion;

impl Rule for Exclusion {
    const PROPERTY: PropertyDef = PropertyDef::safety("S28", "mutual exclusion").rare();

    fn on_result(&mut self, calls: &Calls, call: &Active, outcome: &Outcome<'_>) -> Check {
        let conflict = match (&call.call.method, outcome) {
            (Method::Leader(queue), Outcome::Leader(leader)) => {
                calls.contenders(call, queue).find(|contender| {
                    contender.acquired.is_some_and(|(since, token)| {
                        since < call.began && leader.is_none_or(|leader| leader.token != token)
                    })
                })
            }
            _ => match acquired(calls, call, outcome) {
                Some((queue, _)) => {
                    calls.contenders(call, queue).find(|contender| contender.acquired.is_some())
                }
                None => return Check::skip(),
            },
        };
        match conflict.and_then(|holder| Some((holder, holder.acquired?.1))) {
            Some((holder, token)) => {
                let expected = format_args!("{holder} with token {token} as the only holder");
                fail(expected, call, outcome, None).with(holder.subjects())
            }
            None => Check::pass(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Tokens {
    /// Each queue's last token and holder.
    acquired: BTreeMap<Queue, (LogIndex, String)>,
    /// The last token of each observation.
    observed: BTreeMap<u64, LogIndex>,
}

impl Rule for Tokens {
    const PROPERTY: PropertyDef = PropertyDef::safety("S29", "rising tokens").rare();

    fn on_result(&mut self, calls: &Calls, call: &Active, outcome: &Outcome<'_>) -> Check {
        let (token, last) = match (&call.call.method, outcome, acquired(calls, call, outcome)) {
            (_, _, Some((queue, token))) => {
                (token, self.acquired.insert(queue.clone(), (token, call.to_string())))
            }
            (Method::Observe(_), Outcome::Leader(Some(leader)), _) => {
                let last = self.observed.insert(call.id, leader.token);
                (leader.token, last.map(|last| (last, "the leader observed before".to_owned())))
            }
            _ => return Check::skip(),
        };
        match last.filter(|(last, _)| token <= *last) {
            Some((last, of)) => {
                fail(format_args!("a token above the {last} of {of}"), call, outcome, None)
            }
            None => Check::pass(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Fairness;

impl Rule for Fairness {
    const PROPERTY: PropertyDef = PropertyDef::safety("S30", "fairness").rare();

    fn on_result(&mut self, calls: &Calls, call: &Active, outcome: &Outcome<'_>) -> Check {
        let Some((queue, _)) = acquired(calls, call, outcome) else { return Check::skip() };
        // A `try_lock` leaves the queue before it returns, and so does a call that a quota refuses.
        let waits = |contender: &&Active| {
            contender.acquired.is_none()
                && !contender.is_over_quota
                && !matches!(contender.call.method, Method::TryLock(_))
        };
        let mut waiters = calls.contenders(call, queue).filter(waits);
        match waiters.find(|contender| contender.queued.is_some_and(|queued| queued < call.began)) {
            Some(first) => {
                let expected = format_args!("the turn of {first}, which was queued first");
                fail(expected, call, outcome, None).with(first.subjects())
            }
            None => Check::pass(),
        }
    }
}

/// Returns the queue and the token, if an intact call has acquired a lock or won an election.
fn acquired<'a>(
    calls: &Calls,
    call: &'a Active,
    outcome: &Outcome<'_>,
) -> Option<(&'a Queue, LogIndex)> {
    let Outcome::Acquired(token) = outcome else { return None };
    call.call.method.contends_for().filter(|_| calls.is_intact(call)).zip(Some(*token))
}
