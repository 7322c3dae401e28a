//! Checks liveness when a scenario's time is up.
//!
//! A scenario with an `[ending]` is audited: its workload stops, and the run goes on until nothing is pending, or fails
//! at the bound. Then a probe uses each healthy member, and the same must hold again. The probes come second because
//! their traffic would make up for a lost timer. Last, the audit reads back what clients have seen. Any other run ends on
//! time, and fails for what is overdue by then.

mod levels;
mod obligations;
mod read_back;
mod reader;
pub(super) mod resources;
pub(super) mod stages;

use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, RequestError, Response};

use self::stages::POLL_INTERVAL;
use super::clients::Recipes;
use super::parts::agenda::Due;
use super::parts::calls::Caller;
use super::{HostAction, World};
use crate::judge::PropertyDef;
use crate::judge::bound::{Backlog, Promise};
use crate::judge::obligation::{
    EVENTUAL_EXPIRY, Healthy, IDLE_RESOURCES, MEMBERSHIP_PROGRESS, WAKE_UP,
};
use crate::model::text;
use crate::scenario::{Need, PartName};

impl World {
    /// Whether an audit follows the run's duration. A user's application gets none, because its invariants do not allow
    /// for the probes.
    pub(super) fn has_audit(&self) -> bool {
        self.scenario.ending.is_some() && !self.clients.are_of_user()
    }

    pub(super) fn time_is_up(&mut self) {
        self.check_expectations();
        self.expect_log();
        if self.has_audit() { self.begin_audit() } else { self.check_overdue() }
    }

    fn check_overdue(&mut self) {
        self.update_health();
        let members = self.healthy_quorum();
        // Without an ending, the modelled log need not hold an election, so a missing primary is no violation.
        let is_led =
            self.can_elect() && (self.primary().is_some() || self.scenario.ending.is_some());
        let since = self.health.healthy_since(&members).filter(|_| is_led && !members.is_empty());
        let healthy = since.map(|since| Healthy { since, bound: self.recovery_bound() });
        let Some(healthy) = healthy.filter(|it| it.is_overdue(self.now(), Duration::ZERO)) else {
            return self.end();
        };
        match healthy.check(self.now(), &self.obligations(&members)) {
            Ok(()) => self.end_checked(),
            Err(finding) => self.report_violation(finding),
        }
    }

    fn begin_audit(&mut self) {
        self.heal_for_audit();
        let members = self.audited_members();
        let absent = self.members().filter(|member| !self.is_in_core_and_intact(*member));
        let voters = members.iter().filter(|member| self.deployment.voters().contains(member));
        // Only faults excuse a lost quorum: the cluster must refuse a removal that would cost it its majority.
        if voters.count() + self.deployment.leaving_after_loss() <= absent.count() {
            return self.end_unchecked("no majority is left");
        }
        let timeout = members.iter().map(|member| self.config(*member).request_timeout).min();
        if !timeout.is_some_and(|timeout| self.health.bounds().allows_requests(timeout)) {
            return self.end_unchecked("network and disks are too slow for the request timeout");
        }
        if !self.can_elect() {
            return self.end_unchecked("network and disks are too slow for the election timeout");
        }
        self.note_audit(format!("begins at members {}", text::list(&members, "none")));
        self.run.begin_audit(self.recovery_bound());
        self.audit_recipes();
        self.agenda.plan(self.now(), Due::Audit);
    }

    /// Whether the log can be expected to elect a leader and keep it. Only Raft's election timeout is known to matter.
    fn can_elect(&self) -> bool {
        !self.scenario.offers(&[Need::Raft, Need::Peers]) || self.health.bounds().allows_elections()
    }

    /// Starts the probes. Returns false if they have already run.
    fn start_probes(&mut self, members: &[MemberId]) -> bool {
        let now = self.now();
        let has_watch = self.parts().has_handle;
        let min_ttl = self.scenario.config.slowest().min_ttl.as_duration();
        let audit = self.run.audit_mut();
        let probes = audit.and_then(|audit| audit.start_probes(now, members, min_ttl, has_watch));
        let Some(probes) = probes else { return false };
        for (number, probe) in probes.iter().enumerate() {
            self.agenda.plan(now, Due::Probe(number));
            if has_watch {
                let member = probe.member;
                let item = probe.item();
                self.agenda.push_action(HostAction::Watch { number, member, item });
            }
        }
        self.agenda.plan(now + POLL_INTERVAL, Due::Audit);
        true
    }

    /// Ends the run if nothing is pending, or if something is overdue.
    pub(super) fn continue_audit(&mut self) {
        self.update_health();
        let members = self.audited_members();
        let now = self.now();
        let mut pending = self.obligations(&members);
        let Some(audit) = self.run.audit_mut() else { return };
        audit.retain_awaited(now, &mut pending);
        let Some(first) = pending.first() else {
            if !self.start_probes(&members) && !self.start_read_back(&members) {
                self.note_audit("nothing is pending".to_owned());
                self.end_checked();
            }
            return;
        };
        if let Some(since) = self.health.healthy_since(&members)
            && let Err(finding) = audit.deadline(since).check(now, &pending)
        {
            return self.report_violation(finding);
        }
        let Some(next_poll) = audit.next_poll(now) else {
            return self.end_unchecked(&format!("still waiting for {}", first.expected));
        };
        self.promote_sole_member();
        self.agenda.plan(next_poll, Due::Audit);
    }

    /// Fails the run if a log elects a leader long after the last fault. The modelled log is exempt, because the world
    /// holds its elections.
    pub(super) fn check_election(&mut self, leader: MemberId) {
        if self.allows_faults() || self.log.is_modelled() {
            return;
        }
        let bound = self.health.bounds().of(Promise::Election);
        if self.health.bounds().allows_elections()
            && let Some(since) = self.health.healthy_since(&self.core())
            && let Err(finding) = (Healthy { since, bound }).check_election(self.now(), leader)
        {
            self.report_violation(finding);
        }
    }

    pub(super) fn send_probe(&mut self, number: usize) {
        let request = self.run.audit().and_then(|audit| audit.probe_request(number));
        if let Some((member, request)) = request {
            self.send_request(Caller::Probe(number), Some(member), request, false);
        }
    }

    pub(super) fn probe_answered(
        &mut self,
        number: usize,
        response: &Result<Response, RequestError>,
    ) {
        let now = self.now();
        if let Some(audit) = self.run.audit_mut() {
            self.agenda.plan(audit.handle_response(now, number, response), Due::Probe(number));
        }
    }

    /// Records the holder of a probe's item, as the probe's watch reports it.
    pub(crate) fn probe_watched(&mut self, number: usize, holder: Option<LeaseId>) {
        if self.run.audit_mut().is_some_and(|audit| audit.handle_watch(number, holder)) {
            self.agenda.plan(self.now(), Due::Probe(number));
        }
    }

    /// The members of the core that are to stay in the cluster.
    pub(super) fn audited_members(&self) -> Vec<MemberId> {
        let stays = |member: &MemberId| !self.deployment.is_leaving(*member);
        self.members().filter(|member| self.is_in_core_and_intact(*member)).filter(stays).collect()
    }

    fn is_in_core_and_intact(&self, member: MemberId) -> bool {
        self.is_in_core(member) && !self.machines.storage(member).has_lost_log()
    }

    fn recovery_bound(&self) -> Duration {
        let oracle = self.observers.oracle();
        let logged = oracle.agreed_state().leases.len();
        self.health.bounds().of(Promise::Recovery(Backlog {
            leases: if self.parts().shows_state() {
                logged
            } else {
                oracle.history().most_leases()
            },
            requests: self.calls.len(),
            operations: self.clients.recipes().map_or(0, Recipes::unfinished),
            transfer: self.health.record().catch_up(),
            age: self.now(),
        }))
    }

    /// No election follows the demotion of a standalone member, so its operator promotes it.
    fn promote_sole_member(&mut self) {
        let member = MemberId(1);
        if self.scenario.log_name == PartName::LOCAL && self.machines.process(member).has_resigned()
        {
            self.send_request(Caller::Operator, Some(member), Request::Promote, false);
        }
    }

    fn end_checked(&mut self) {
        let scenario = &self.scenario;
        let shows_inside = self.parts().shows_state();
        let checked: [(PropertyDef, bool); 11] = [
            (PropertyDef::L1, shows_inside),
            (PropertyDef::L3, shows_inside),
            (PropertyDef::L6, true),
            (PropertyDef::L7, shows_inside),
            (PropertyDef::L10, true),
            (PropertyDef::L11, scenario.store == PartName::REDB_KEYS),
            (PropertyDef::L12, self.run.audit().is_some()),
            (EVENTUAL_EXPIRY, self.run.audit().is_some()),
            (IDLE_RESOURCES, scenario.host == PartName::DRIVER),
            (WAKE_UP, scenario.has_recipes()),
            (MEMBERSHIP_PROGRESS, self.health.was_reconfigured()),
        ];
        for (property, _) in checked.into_iter().filter(|(_, applies)| *applies) {
            self.observers.oracle_mut().count_check(property);
        }
        self.end();
    }

    fn end_unchecked(&mut self, reason: &str) {
        if self.has_audit() {
            self.note_audit(format!("liveness not checked: {reason}"));
        }
        self.end();
    }

    fn note_audit(&mut self, words: String) {
        self.observers.recorder_mut().record(self.run.now(), None, "audit", words);
    }
}
