//! S34, administration: a member rejects every caller whose handshake is not meant for it. In an
//! unimpaired cluster, each admin RPC has the result that docs/operate/cluster.md gives.
//!
//! L21, membership progress: while the cluster is unimpaired, a membership change completes in 12
//! s, plus the time to transfer the state. A removal has 12 s even if that member has failed.

use std::time::Duration;

use lessor::MemberId;
use lessor_raft::{GroupError, Roster, is_replacement_id};

use super::is_fast_cluster;
use crate::judge::bound::{Bounds, Promise};
use crate::judge::obligation::MEMBERSHIP_PROGRESS;
use crate::judge::{AdminCall, Check, Checker, Event, Health, Kind, PropertyDef};
use crate::model::text;
use crate::scenario::Script;

#[derive(Default)]
pub(crate) struct Administration {
    applies: bool,
    is_fast: bool,
    health: Health,
    settling: Duration,
}

impl Administration {
    pub(crate) fn new(scenario: &Script) -> Self {
        let applies = scenario.runs_raft_host();
        let is_fast = is_fast_cluster(scenario);
        let settling = Bounds::new(scenario).of(Promise::Settling);
        Self { applies, is_fast, settling, ..Self::default() }
    }

    fn is_stable_since(&self, sent: Duration) -> bool {
        self.is_fast
            && self.health.unimpaired_since.is_some_and(|since| sent >= since + self.settling)
    }

    /// Checks that a voter of a settled cluster lists the actual voters, each with its address.
    fn check_roster(
        &self,
        at: MemberId,
        roster: &Roster,
        addresses: &[(MemberId, String)],
    ) -> Check {
        let Health { quorum, primary, is_settled, .. } = &self.health;
        if !is_settled || !quorum.contains(&at) {
            return Check::skip();
        }
        let is_listed = |(member, address): &(MemberId, String)| {
            let replacement = roster.replacement_id(address);
            roster.at(address).is_some_and(|it| it.member == *member && it.votes && it.has_store)
                && !roster.retired.contains(member)
                && is_replacement_id(replacement)
                && roster.get(replacement).is_none()
        };
        if (roster.member, roster.leader, roster.members.len()) == (at, *primary, quorum.len())
            && addresses.iter().filter(|(member, _)| quorum.contains(member)).all(is_listed)
        {
            return Check::pass();
        }
        Check::fail(
            format_args!("a roster of the voters {}", text::list(quorum, "none")),
            format_args!("{roster:?}"),
        )
    }

    fn expected(
        &self,
        call: AdminCall,
        at: MemberId,
        sent: Duration,
    ) -> Option<Result<(), Option<GroupError>>> {
        let is_stable = self.is_stable_since(sent);
        let leader = self.health.primary;
        let refusal = match call {
            AdminCall::WrongGroup | AdminCall::WrongMember | AdminCall::WrongProtocol => None,
            _ if !is_stable || leader.is_none() => return None,
            AdminCall::Flood | AdminCall::AskIfRemoved | AdminCall::ReadRefusal => {
                return Some(Ok(()));
            }
            _ if !self.health.quorum.contains(&at) => return None,
            _ if leader != Some(at) => Some(GroupError::NotLeader { leader }),
            AdminCall::AddItself | AdminCall::RegisterItself | AdminCall::RemoveUnknown => {
                return Some(Ok(()));
            }
            AdminCall::AddZero => Some(GroupError::Zero),
            AdminCall::RemoveItself => Some(GroupError::Leads),
            AdminCall::AddRemoved(member) => Some(GroupError::Removed(member)),
        };
        Some(Err(refusal))
    }
}

impl Checker for Administration {
    const PROPERTY: PropertyDef = PropertyDef::safety("S34", "administration").rare();

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        match event.kind {
            Kind::Health(health) => {
                self.health.clone_from(health);
                Check::skip()
            }
            Kind::Roster { at, sent, roster, addresses } if self.is_stable_since(sent) => {
                self.check_roster(at, roster, addresses)
            }
            Kind::AdminReturned { call, at, sent, result } => match self.expected(call, at, sent) {
                None => Check::skip(),
                Some(expected) if expected == result => Check::pass(),
                Some(expected) => Check::fail(
                    format_args!("{} for {call:?}", describe(expected)),
                    describe(result),
                ),
            },
            _ => Check::skip(),
        }
    }
}

fn describe(result: Result<(), Option<GroupError>>) -> String {
    match result {
        Ok(()) => "success".to_owned(),
        Err(None) => "a failure".to_owned(),
        Err(Some(error)) => format!("\"{error}\""),
    }
}

#[derive(Default)]
pub(crate) struct MembershipProgress {
    applies: bool,
    bounds: Bounds,
    /// Since when a change has been unobstructed.
    since: Duration,
}

impl MembershipProgress {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self {
            applies: is_fast_cluster(scenario),
            bounds: Bounds::new(scenario),
            ..Self::default()
        }
    }
}

impl Checker for MembershipProgress {
    const PROPERTY: PropertyDef = MEMBERSHIP_PROGRESS;

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        if let Kind::GroupChanged { .. } = event.kind {
            self.since = event.now;
        }
        let Kind::Health(health) = event.kind else { return Check::skip() };
        let now = event.now;
        if health.changing == 0 || !(health.unimpaired_since.is_some() || health.is_removal_due) {
            self.since = now;
            return Check::skip();
        }
        self.since = self.since.max(health.disturbed_at);
        let transfer = if health.is_removal_due { Duration::ZERO } else { health.transfer };
        let limit = self.bounds.of(Promise::MembershipChange { transfer });
        if now - self.since <= limit {
            return Check::pass();
        }
        Check::fail(format_args!("a membership change to complete within {limit:?}"), "none")
    }
}
