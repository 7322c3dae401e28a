//! Checks liveness when a scenario's time is up.
//!
//! A scenario with an `[ending]` is audited: its workload stops, and the run goes on until nothing is pending, or fails
//! at the bound. Then a probe uses each healthy member, and the same must hold again. The probes come second because
//! their traffic would make up for a lost timer. Any other run ends on time, and fails for what is overdue by then.

use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, RequestError, Response};

use super::agenda::Due;
use super::calls::Caller;
use super::report::Unseen;
use super::{HostAction, Phase, World};
use crate::env::probe::Probe;
use crate::judge::bound::{Backlog, Promise};
use crate::judge::obligation::{Healthy, MEMBERSHIP_PROGRESS, Obligation, WAKE_UP};
use crate::judge::{Property, PropertyDef};
use crate::model::text;
use crate::scenario::PartName;

pub(super) struct Audit {
    began: Duration,
    bound: Duration,
    stage: Stage,
    probes: Vec<Probe>,
    /// When the lease that a probe has abandoned is due.
    abandoned_until: Duration,
}

#[derive(Clone, Copy)]
enum Stage {
    /// Waits for what the workload has left.
    Draining,
    Probing {
        since: Duration,
    },
    /// Waits for what the probes have left. What arises later is of guards and checkpoints, which never end.
    Probed {
        since: Duration,
        until: Duration,
    },
}

impl World {
    /// Whether the run goes on past its duration. An application's invariants know nothing of probes.
    pub(super) fn has_audit(&self) -> bool {
        self.scenario.ending.is_some() && !self.clients.are_of_user
    }

    pub(super) fn time_is_up(&mut self) {
        self.check_expectations();
        if self.findings.unseen.contains(&Unseen::Log) {
            return self.end_unchecked("the host shows no log");
        }
        if self.has_audit() { self.begin_audit() } else { self.check_overdue() }
    }

    fn check_overdue(&mut self) {
        self.update_health();
        let members = self.healthy_quorum();
        // Without an ending, nothing holds an election on the modelled log.
        let is_led = self.primary().is_some() || self.scenario.ending.is_some();
        let since = self.healthy_since(&members).filter(|_| is_led && !members.is_empty());
        let healthy = since.map(|since| Healthy { since, bound: self.recovery_bound() });
        let Some(healthy) = healthy.filter(|it| it.is_overdue(self.now, Duration::ZERO)) else {
            return self.end();
        };
        match healthy.check(self.now, &self.obligations(&members)) {
            Ok(()) => self.end_checked(),
            Err(broken) => self.report_violation(broken),
        }
    }

    fn begin_audit(&mut self) {
        self.heal_for_audit();
        let members = self.audited_members();
        let absent = self.members().filter(|member| !self.is_in_core_and_intact(*member));
        let voters = members.iter().filter(|member| self.deployment.voters.contains(member));
        if voters.count() <= absent.count() {
            return self.end_unchecked("no majority is left");
        }
        let timeout = members.iter().map(|member| self.config(*member).request_timeout).min();
        if !timeout.is_some_and(|timeout| self.vitals.bounds.allows_requests(timeout)) {
            return self.end_unchecked("network and disks are too slow for the request timeout");
        }
        self.note_audit(format!("begins at members {}", text::list(&members, "none")));
        self.phase = Phase::Audit;
        self.audit = Some(Audit {
            began: self.now,
            bound: self.recovery_bound(),
            stage: Stage::Draining,
            probes: Vec::new(),
            abandoned_until: Duration::ZERO,
        });
        self.agenda.plan(self.now, Due::Audit);
    }

    fn start_probes(&mut self, members: &[MemberId]) {
        let has_watch = !self.findings.unseen.contains(&Unseen::Handle);
        let awaits_expiry =
            self.scenario.config.slowest().min_ttl.as_duration() <= LONGEST_AWAITED_TTL;
        let probe = |member| Probe::new(member, awaits_expiry && member == members[0], has_watch);
        let probes: Vec<_> = members.iter().copied().map(probe).collect();
        for (number, probe) in probes.iter().enumerate() {
            self.agenda.plan(self.now, Due::Probe(number));
            let (member, item) = (probe.member, probe.item());
            self.actions.extend(has_watch.then_some(HostAction::Watch { number, member, item }));
        }
        if let Some(audit) = &mut self.audit {
            (audit.stage, audit.probes) = (Stage::Probing { since: self.now }, probes);
        }
    }

    /// Ends the run if nothing is pending, or if something is overdue.
    pub(super) fn continue_audit(&mut self) {
        self.update_health();
        let (members, now) = (self.audited_members(), self.now);
        let Some(audit) = &mut self.audit else { return };
        if let Stage::Probing { since } = audit.stage
            && audit.probes.iter().all(Probe::is_done)
        {
            audit.stage = Stage::Probed { since, until: now };
        }
        let Audit { began, bound, stage, abandoned_until, .. } = *audit;
        let (from, until) = match stage {
            Stage::Draining => (began, began),
            Stage::Probing { since } => (since, now),
            Stage::Probed { since, until } => (since, until),
        };
        let is_awaited = |obligation: &Obligation| match obligation.property {
            WAKE_UP => obligation.since < began + LONGEST_AUDIT,
            property if property == Property::L1.into() => {
                obligation.since <= until.max(abandoned_until)
            }
            _ => obligation.since <= until,
        };
        let mut pending = self.obligations(&members);
        pending.retain(is_awaited);
        let Some(first) = pending.first() else {
            if let Stage::Draining = stage {
                self.start_probes(&members);
                self.agenda.plan(now + POLL_INTERVAL, Due::Audit);
                return;
            }
            self.note_audit("nothing is pending".to_owned());
            return self.end_checked();
        };
        if let Some(since) = self.healthy_since(&members)
            && let Err(broken) = (Healthy { since: since.max(from), bound }).check(now, &pending)
        {
            return self.report_violation(broken);
        }
        // With settings that are as good as endless, waiting would prove nothing.
        let limit = if bound < LONGEST_AUDIT { 2 * LONGEST_AUDIT } else { LONGEST_AUDIT / 30 };
        if now >= began + limit {
            return self.end_unchecked(&format!("still waiting for {}", first.expected));
        }
        self.promote_sole_member();
        self.agenda.plan(now + POLL_INTERVAL.max((now - from) / 16), Due::Audit);
    }

    /// Fails if a log elects a leader long after the last fault. The world itself elects those of the modelled log.
    pub(super) fn check_election(&mut self, leader: MemberId) {
        if self.phase == Phase::Faulty || self.scenario.log_name == PartName::MODELLED {
            return;
        }
        let bound = self.vitals.bounds.of(Promise::Election);
        if self.vitals.bounds.allows_elections()
            && let Some(since) = self.healthy_since(&self.core())
            && let Err(broken) = (Healthy { since, bound }).check_election(self.now, leader)
        {
            self.report_violation(broken);
        }
    }

    pub(super) fn send_probe(&mut self, number: usize) {
        let request = self.audit.as_ref().and_then(|audit| audit.probes[number].request());
        if let Some((member, request)) = request {
            self.ask(Caller::Probe(number), Some(member), request, false);
        }
    }

    pub(super) fn probe_answered(
        &mut self,
        number: usize,
        response: &Result<Response, RequestError>,
    ) {
        let Some(audit) = &mut self.audit else { return };
        if let Ok(Response::Granted { ttl, .. }) = response
            && ttl.as_duration() <= LONGEST_AWAITED_TTL
        {
            // Twice, for a slow clock or a promotion in between.
            audit.abandoned_until = self.now + 2 * ttl.as_duration();
        }
        let goes_on = audit.probes[number].handle_response(response);
        let pause = POLL_INTERVAL.max((self.now - audit.began) / 16);
        self.agenda.plan(if goes_on { self.now } else { self.now + pause }, Due::Probe(number));
    }

    /// The watch of a probe reports the holder of its item.
    pub(crate) fn probe_watched(&mut self, number: usize, holder: Option<LeaseId>) {
        if self.audit.as_mut().is_some_and(|audit| audit.probes[number].handle_watch(holder)) {
            self.agenda.plan(self.now, Due::Probe(number));
        }
    }

    pub(super) fn unfinished_probes(&self) -> impl Iterator<Item = Obligation> {
        let probes = self.audit.iter().flat_map(|audit| &audit.probes);
        probes.filter_map(|probe| {
            Some(Obligation::new(Property::L12, Duration::ZERO, probe.pending()?).at(probe.member))
        })
    }

    /// The members of the core that are to stay in the cluster.
    fn audited_members(&self) -> Vec<MemberId> {
        let stays = |member: &MemberId| !self.deployment.leaving.contains(member);
        self.members().filter(|member| self.is_in_core_and_intact(*member)).filter(stays).collect()
    }

    fn is_in_core_and_intact(&self, member: MemberId) -> bool {
        self.is_in_core(member) && !self.machines.of(member).has_lost_its_log
    }

    fn recovery_bound(&self) -> Duration {
        self.vitals.bounds.of(Promise::Recovery(Backlog {
            leases: self.watch.oracle.agreed_state().leases.len(),
            requests: self.calls.len(),
            operations: self.unfinished_recipes(),
            transfer: self.vitals.record.catch_up(),
            age: self.now,
        }))
    }

    /// No election follows the demotion of a standalone member, so its operator promotes it.
    fn promote_sole_member(&mut self) {
        let member = MemberId(1);
        if self.scenario.log_name == PartName::LOCAL && self.machines.of(member).resigned {
            self.ask(Caller::Operator, Some(member), Request::Promote, false);
        }
    }

    fn end_checked(&mut self) {
        use Property::{L1, L3, L6, L7, L10, L11, L12};
        let (scenario, shows_inside) =
            (&self.scenario, !self.findings.unseen.contains(&Unseen::Inside));
        let checked: [(PropertyDef, bool); 9] = [
            (L1.into(), shows_inside),
            (L3.into(), shows_inside),
            (L6.into(), true),
            (L7.into(), shows_inside),
            (L10.into(), true),
            (L11.into(), scenario.store == PartName::REDB_KEYS),
            (L12.into(), self.audit.is_some()),
            (WAKE_UP, scenario.has_recipes()),
            (MEMBERSHIP_PROGRESS, !self.vitals.reconfigured_at.is_zero()),
        ];
        for (property, _) in checked.into_iter().filter(|(_, applies)| *applies) {
            self.watch.oracle.count_check(property);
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
        self.watch.recorder.record(self.now, None, "audit", words);
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The audit waits for a lease of its own to expire, unless the minimum TTL exceeds this.
const LONGEST_AWAITED_TTL: Duration = Duration::from_secs(10);
const LONGEST_AUDIT: Duration = Duration::from_secs(3_600);
