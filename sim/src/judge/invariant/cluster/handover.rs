//! L15, handover: when the primary of a settled cluster is stopped or demoted, a successor leads in
//! less than an election timeout, and before `demote` returns.

use std::time::Duration;

use lessor::{MemberId, MemberInput, Request};

use super::is_fast_cluster;
use crate::env::raft::Note;
use crate::judge::Topic;
use crate::judge::bound::{Bounds, Promise};
use crate::judge::{Check, Checker, Event, Health, Kind, PropertyDef};
use crate::scenario::{Fault, Script};

#[derive(Default)]
pub(crate) struct Handover {
    applies: bool,
    bound: Duration,
    /// The primary of a settled cluster.
    primary: Option<MemberId>,
    /// The member that is handing over leadership, and when it began.
    pending: Option<(MemberId, Duration)>,
}

impl Handover {
    pub(crate) fn new(scenario: &Script) -> Self {
        let bound = Bounds::new(scenario).of(Promise::Handover);
        Self {
            bound,
            applies: is_fast_cluster(scenario)
                && scenario
                    .config
                    .own
                    .values()
                    .chain([&scenario.config.all])
                    .all(|config| config.request_timeout >= 2 * bound),
            ..Self::default()
        }
    }

    fn handle_health(&mut self, now: Duration, health: &Health) -> Check {
        self.primary = health.primary.filter(|_| health.is_settled);
        match self.pending {
            Some((_, since)) if health.disturbed_at > since => self.pending = None,
            Some((member, since)) if now > since + self.bound => {
                return Check::fail(format_args!("a successor within {:?}", self.bound), "none")
                    .with_member(member);
            }
            _ => {}
        }
        Check::skip()
    }
}

impl Checker for Handover {
    const PROPERTY: PropertyDef =
        PropertyDef::liveness("L15", "handover").rare().showing(&[Topic::Vote, Topic::Role]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        let leaving = match &event.kind {
            Kind::Health(health) => return self.handle_health(event.now, health),
            Kind::Struck { fault: Fault::Stop { member }, .. } => Some(*member),
            Kind::Input(MemberInput::Request { request: Request::Demote, .. }) => event.member,
            Kind::Log(Note::Elected { .. }) if self.pending.take().is_some() => {
                return Check::pass();
            }
            Kind::Answered { request: Request::Demote, answer: Ok(_), .. }
                if self.pending.is_some_and(|(member, _)| Some(member) == event.member) =>
            {
                return Check::fail("a successor before `demote` returns", "none");
            }
            Kind::Struck { .. } | Kind::WriteFailed | Kind::PowerLost { .. } => None,
            _ => return Check::skip(),
        };
        self.pending =
            leaving.filter(|_| leaving == self.primary).map(|member| (member, event.now));
        Check::skip()
    }
}
