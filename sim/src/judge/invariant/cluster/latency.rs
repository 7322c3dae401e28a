//! L25, response time: while a caller waits, a settled cluster never idles for longer than a few round trips and
//! fsyncs. So a request waits for the work ahead of it, but not for a timer or for another client to wake the cluster.
//! The exception is a renew that waits for a revoke, which the rate limit can delay.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{MemberInput, Request};

use super::{ExpiredLeases, is_fast_cluster};
use crate::judge::Topic;
use crate::judge::bound::{Bounds, Promise};
use crate::judge::{Check, Checker, Event, GuardNews, Kind, PropertyDef};
use crate::model::text;
use crate::scenario::Script;

pub(crate) struct ResponseTime {
    applies: bool,
    bound: Duration,
    is_settled: bool,
    /// The calls that were sent to the settled cluster and have no response yet.
    waiting: BTreeMap<u64, (Duration, Request)>,
    expired: ExpiredLeases,
    last_step: Duration,
}

impl ResponseTime {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self {
            applies: is_fast_cluster(scenario),
            bound: Bounds::new(scenario).of(Promise::Step),
            is_settled: false,
            waiting: BTreeMap::new(),
            expired: ExpiredLeases::default(),
            last_step: Duration::ZERO,
        }
    }

    fn handle_step(&mut self, now: Duration) -> Check {
        let idle_since = std::mem::replace(&mut self.last_step, now);
        while let Some(oldest) = self.waiting.first_entry() {
            let (sent, request) = oldest.get();
            let since = idle_since.max(*sent);
            if self.expired.may_delay(request) {
                oldest.remove();
            } else if now > since + self.bound {
                let expected = format!("progress on {request} within {}", text::span(self.bound));
                return Check::fail(expected, format_args!("none since {}", text::moment(since)))
                    .with_lease(request.lease());
            } else {
                return Check::pass();
            }
        }
        Check::skip()
    }
}

impl Checker for ResponseTime {
    const PROPERTY: PropertyDef = PropertyDef::liveness("L25", "response time")
        .rare()
        .showing(&[Topic::Response, Topic::Message]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        self.expired.handle_event(event);
        match event.kind {
            Kind::Health(health) => {
                self.is_settled = health.is_settled;
                if !self.is_settled {
                    self.waiting.clear();
                }
            }
            // A change of the role waits for an election.
            Kind::Sent { request: Request::Promote | Request::Demote, .. } => {}
            Kind::Sent { call, request } if self.is_settled => {
                self.waiting.insert(call, (event.now, request.clone()));
            }
            Kind::Answered { call, .. }
            | Kind::GaveUp { call, .. }
            | Kind::Guard { news: GuardNews::Lives { call }, .. } => {
                let check = self.handle_step(event.now);
                self.waiting.remove(&call);
                return check;
            }
            Kind::Heard(_) | Kind::Committed(_) | Kind::Input(MemberInput::Persisted(_)) => {
                return self.handle_step(event.now);
            }
            _ => {}
        }
        Check::skip()
    }
}
