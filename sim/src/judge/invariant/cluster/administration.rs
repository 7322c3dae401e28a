//! S34, administration: a member refuses every caller whose handshake is not meant for it. In an
//! unimpaired cluster, each call of an operator has the result that docs/CLUSTER.md gives.
//!
//! L21, membership progress: while the cluster is unimpaired, a change of its members completes in
//! 12 s, plus the time to transfer the state. A removal has 12 s even if that member has failed.

use std::time::Duration;

use lessor::MemberId;
use lessor_raft::GroupError;

use super::{SETTLE_TIME, entry_bytes, hop, is_fast_cluster, requests_role_change, transfer_time};
use crate::judge::{AdminCall, Check, Checker, ClusterEvent, Event, Health, Kind, PropertyDef};
use crate::scenario::Scenario;

#[derive(Default)]
pub(crate) struct Administration {
    applies: bool,
    is_fast: bool,
    health: Health,
    /// Calls from then on have a known result.
    stable_from: Duration,
}

impl Administration {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let (applies, is_fast) = (scenario.runs_raft_host(), is_fast_cluster(scenario));
        Self { applies, is_fast, stable_from: SETTLE_TIME, ..Self::default() }
    }

    fn expected(
        &self,
        call: AdminCall,
        at: MemberId,
        sent: Duration,
    ) -> Option<Result<(), Option<GroupError>>> {
        let is_stable = self.is_fast && sent >= self.stable_from;
        let leader = self.health.primary;
        let refusal = match call {
            AdminCall::WrongGroup | AdminCall::WrongMember | AdminCall::WrongProtocol => None,
            _ if !is_stable || leader.is_none() => return None,
            AdminCall::Flood | AdminCall::AskIfRemoved => return Some(Ok(())),
            _ if !self.health.quorum.contains(&at) => return None,
            _ if leader != Some(at) => Some(GroupError::NotLeader { leader }),
            AdminCall::AddItself | AdminCall::RemoveUnknown => return Some(Ok(())),
            AdminCall::AddZero => Some(GroupError::Zero),
            AdminCall::RemoveItself => Some(GroupError::Leads),
            AdminCall::AddRemoved(member) => Some(GroupError::Removed(member)),
        };
        Some(Err(refusal))
    }
}

impl Checker for Administration {
    const PROPERTY: PropertyDef = PropertyDef::safety("S34", "administration");

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        if requests_role_change(&event.kind) || matches!(event.kind, Kind::Log(_)) {
            self.stable_from = self.stable_from.max(event.now + ELECTION_NEWS);
        }
        Check::skip()
    }

    fn on_cluster_event(&mut self, now: Duration, event: &ClusterEvent<'_>) -> Check {
        match *event {
            ClusterEvent::Health(health) => {
                if !health.is_unimpaired {
                    self.stable_from = now + SETTLE_TIME;
                }
                self.health.clone_from(health);
                Check::skip()
            }
            ClusterEvent::AdminReturned { call, at, sent, result } => {
                match self.expected(call, at, sent) {
                    None => Check::skip(),
                    Some(expected) if expected == result => Check::pass(),
                    Some(expected) => Check::fail(
                        format_args!("{} for {call:?}", in_words(expected)),
                        in_words(result),
                    ),
                }
            }
            _ => Check::skip(),
        }
    }
}

fn in_words(result: Result<(), Option<GroupError>>) -> String {
    match result {
        Ok(()) => "success".to_owned(),
        Err(None) => "a failure".to_owned(),
        Err(Some(error)) => format!("\"{error}\""),
    }
}

/// By then all members know the outcome of a handover or an election.
const ELECTION_NEWS: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct MembershipProgress {
    applies: bool,
    hop: Duration,
    committed_bytes: u64,
    /// Since when a change has been unobstructed.
    since: Duration,
}

impl MembershipProgress {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        Self { applies: is_fast_cluster(scenario), hop: hop(scenario), ..Self::default() }
    }
}

impl Checker for MembershipProgress {
    const PROPERTY: PropertyDef = PropertyDef::liveness("L21", "membership progress");

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        match &event.kind {
            Kind::Committed(entry) => self.committed_bytes += entry_bytes(entry.proposal.as_ref()),
            Kind::GroupChanged { .. } => self.since = event.now,
            kind if requests_role_change(kind) => self.since = event.now,
            _ => {}
        }
        Check::skip()
    }

    fn on_cluster_event(&mut self, now: Duration, event: &ClusterEvent<'_>) -> Check {
        let ClusterEvent::Health(health) = event else { return Check::skip() };
        if health.changing == 0 || !(health.is_unimpaired || health.is_removal_due) {
            self.since = now;
            return Check::skip();
        }
        let bytes = if health.is_removal_due { 0 } else { self.committed_bytes };
        let limit = CHANGE_TIME + transfer_time(bytes, health.max_log_bytes, self.hop);
        if now - self.since <= limit {
            return Check::pass();
        }
        Check::fail(format_args!("a membership change to complete within {limit:?}"), "none")
    }
}

/// Two calls of the operator may time out first.
const CHANGE_TIME: Duration = Duration::from_secs(12);
