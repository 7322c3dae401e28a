//! L1, timely revoke: under a stable primary, an unrenewed lease is gone from every connected
//! member by its deadline plus retries, rate limiting and one commit. Checked at the end, and for
//! each revoke after the faults, with no allowance for retries, unless a grant of the same ID was
//! in flight at the deadline, or a renew waited for a checkpoint reset that the log had lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{Command, Config, Instant, LeaseId, MemberId, Proposal, Term};

use crate::env::raft::Note;
use crate::judge::invariant::{
    Broken, End, Fact, Invariant, Judgements, Property, Scene, left, promised,
};
use crate::judge::{Event, Kind};

/// The latest allowed expiry of each lease, on each primary's clock.
#[derive(Debug, Default)]
pub(crate) struct Revocation {
    leaderships: BTreeMap<MemberId, BTreeMap<LeaseId, Instant>>,
    /// The leases that each member holds, as of its last fact.
    held: BTreeMap<MemberId, BTreeMap<LeaseId, ()>>,
    peak_leases: usize,
    /// Since when each primary has been fault-free, on its clock.
    stable: BTreeMap<MemberId, Instant>,
    /// When each member last ran again after a wait, on its clock. A request that waited carries an earlier time.
    resumed: BTreeMap<MemberId, Instant>,
    /// The members that have healed.
    core: Vec<MemberId>,
    /// When the faults that outlast the healing end: slow disk operations in flight, and later steps.
    faulty_until: BTreeMap<MemberId, Duration>,
    /// Each primary's lost grants, by sequence number. To it they are in flight until it applies a later proposal.
    lost_grants: BTreeMap<MemberId, BTreeMap<(Term, u64), LeaseId>>,
    /// The leases that a fault may delay by one retry: those that expired while faults were active, and those whose
    /// checkpoint reset was lost, since the renew that waits for it holds off the expiry.
    awaits_retry: BTreeSet<(MemberId, LeaseId)>,
    /// The longest delay of a revoke that was due without faults.
    latest: Option<(Duration, LeaseId)>,
}

impl Invariant for Revocation {
    wants!(
        Applied Demoted Ended Expired Installed Opened Promoted Resumed Scheduled Served Stands Timer
    );

    fn observe_fault(&mut self, event: &Event<'_>) {
        let (members, span) = match event.kind {
            Kind::Healed { core, .. } => return self.core = core.to_vec(),
            Kind::Log(Note::Lost { member, proposal }) => {
                match &proposal.command {
                    Command::Grant { id, .. } => {
                        let lost = self.lost_grants.entry(*member).or_default();
                        lost.insert((proposal.term, proposal.sequence), *id);
                    }
                    Command::Checkpoint { checkpoints } => {
                        let resets = checkpoints.iter().filter(|it| it.remaining.is_none());
                        self.awaits_retry.extend(resets.map(|reset| (*member, reset.id)));
                    }
                    _ => {}
                }
                return;
            }
            Kind::SlowDisk(by) => (Vec::from_iter(event.member), by),
            Kind::Struck { fault, .. } if !self.core.is_empty() => {
                (fault.members(), fault.span().map_or(Duration::ZERO, |span| span.0))
            }
            _ => return,
        };
        for member in members {
            let until = self.faulty_until.entry(member).or_default();
            *until = event.now.saturating_add(span).max(*until);
            if self.core.contains(&member) {
                self.stable.clear();
            }
        }
    }

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        let state = scene.state;
        if let Fact::Resumed | Fact::Scheduled = fact {
            self.resumed.insert(scene.member, scene.latest);
        }
        let is_healthy = |member| self.faulty_until.get(member) <= Some(&scene.now);
        if scene.healed.is_some()
            && !self.stable.contains_key(&scene.member)
            && self.leaderships.contains_key(&scene.member)
            && self.core.iter().all(is_healthy)
        {
            let resumed = self.resumed.get(&scene.member).copied().unwrap_or_default();
            self.stable.insert(scene.member, scene.latest.max(resumed));
        }
        match fact {
            Fact::Promoted { again, .. } => {
                let count = state.leases.len();
                let base = scene.latest + scene.config.extend;
                let spread = smoothing(scene.config, count);
                let leadership = self.leaderships.entry(scene.member).or_default();
                if !again {
                    leadership.clear();
                }
                for (id, lease) in &state.leases {
                    let deadline = leadership.entry(*id).or_default();
                    // One that has expired waits for its revoke as before.
                    if *again && *deadline != Instant::ZERO && *deadline <= scene.latest {
                        continue;
                    }
                    *deadline = (base + left(lease)).max(*deadline) + spread;
                }
            }
            // Its deadline here is an upper bound, and may lie after the faults.
            Fact::Expired { batch } if !self.stable.contains_key(&scene.member) => {
                self.awaits_retry.extend(batch.leases.iter().map(|id| (scene.member, *id)));
            }
            // Starvation can begin after the other faults have healed.
            Fact::Scheduled => drop(self.stable.remove(&scene.member)),
            Fact::Demoted => {
                self.leaderships.remove(&scene.member);
                self.stable.remove(&scene.member);
            }
            Fact::Opened { stored, .. } => {
                let leases = stored.snapshot.leases.iter().map(|record| (record.id, ()));
                self.held.insert(scene.member, leases.collect());
            }
            Fact::Installed => {
                let held = state.leases.keys().map(|id| (*id, ())).collect();
                self.held.insert(scene.member, held);
                self.peak_leases = self.peak_leases.max(state.leases.len());
            }
            Fact::Applied { entry, applied } => {
                if let Some((id, _)) = &applied.revoked {
                    self.note(scene, *id);
                }
                if let Some(proposal) = &entry.proposal {
                    self.settle_grants(scene, proposal, &applied.leases);
                }
                let held = self.held.entry(scene.member).or_default();
                if let Some((id, _)) = &applied.revoked {
                    held.remove(id);
                }
                if let Some(proposal) = &entry.proposal
                    && let Command::Grant { id, ttl } = proposal.command
                    && applied.leases.contains(&id)
                {
                    held.insert(id, ());
                    if let Some(deadlines) = self.leaderships.get_mut(&scene.member) {
                        deadlines.insert(id, scene.latest.saturating_add(ttl.as_duration()));
                    }
                }
                self.peak_leases = self.peak_leases.max(held.len());
            }
            Fact::Served { request, response, .. } => {
                if let Some((id, ttl)) = promised(scene.state, request, response)
                    && let Some(leadership) = self.leaderships.get_mut(&scene.member)
                    && let Some(deadline) = leadership.get_mut(&id)
                {
                    *deadline = scene.latest.saturating_add(ttl.as_duration()).max(*deadline);
                    self.awaits_retry.remove(&(scene.member, id));
                }
            }
            Fact::Ended { end } => return self.check(scene, end, checks),
            _ => {}
        }
        Ok(())
    }
}

impl Revocation {
    /// Ends the grants that this proposal shows to have had no effect: lost ones, and itself if it is a duplicate. A
    /// revoke behind one could have ended a new lease, so a lease that is due waits for its next retry.
    fn settle_grants(
        &mut self,
        scene: &Scene<'_>,
        proposal: &Proposal,
        changed: &BTreeSet<LeaseId>,
    ) {
        let Some(deadlines) = self.leaderships.get_mut(&scene.member) else { return };
        let duplicate = match proposal.command {
            Command::Grant { id, .. } if !changed.contains(&id) => Some(id),
            _ => None,
        };
        let earlier = (proposal.term, 0)..(proposal.term, proposal.sequence);
        let lost = self.lost_grants.entry(scene.member).or_default();
        for id in lost.extract_if(earlier, |_, _| true).map(|(_, id)| id).chain(duplicate) {
            if let Some(deadline) = deadlines.get_mut(&id)
                && *deadline <= scene.latest
            {
                *deadline = scene.latest.saturating_add(scene.config.retry_interval);
            }
        }
    }

    /// Records the delay of a revoke that was due without faults.
    fn note(&mut self, scene: &Scene<'_>, id: LeaseId) {
        let retries = u32::from(self.awaits_retry.remove(&(scene.member, id)));
        let deadline =
            self.leaderships.get(&scene.member).and_then(|leadership| leadership.get(&id));
        if let (Some(deadline), Some(stable)) = (deadline, self.stable.get(&scene.member))
            && deadline > stable
            && scene.clocks_steady
        {
            let late = scene.latest.saturating_since(*deadline);
            let late = late.saturating_sub(scene.config.retry_interval * retries);
            self.latest = self.latest.max(Some((late, id)));
        }
    }

    fn check(&self, scene: &Scene<'_>, end: &End, checks: &mut Judgements) -> Result<(), Broken> {
        let Some(leadership) = end.primary.and_then(|primary| self.leaderships.get(&primary))
        else {
            return Ok(());
        };
        let slack = slack(scene.config, self.peak_leases, end);
        if let Some((late, id)) = self.latest {
            checks.add_one(Property::L1);
            if late > slack - scene.config.retry_interval * (end.losses + 1) {
                let what = format!(
                    "expected a prompt revoke of lease {id} without faults, but it took \
                         {late:?}"
                );
                return Err(Broken::new(Property::L1, what).about(id));
            }
        }
        for member in &end.connected {
            for id in self.held.get(member).into_iter().flat_map(BTreeMap::keys) {
                // If the primary lacks the lease, its revoke is in flight.
                let deadline = leadership.get(id).copied().unwrap_or_default();
                let stable = scene.now >= end.stable_since.saturating_add(slack);
                if stable && end.clock >= deadline.saturating_add(slack) {
                    let late = end.clock.saturating_since(deadline);
                    let what = format!(
                        "expected lease {id} to be revoked, but it exists {late:?} past its \
                             deadline"
                    );
                    return Err(Broken::new(Property::L1, what).about(*id).of(*member));
                }
            }
            checks.add_one(Property::L1);
        }
        Ok(())
    }
}

/// The longest delay that smoothing gives to one of `count` leases.
pub(crate) fn smoothing(config: &Config, count: usize) -> Duration {
    let rate = config.revoke_rate.get();
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    if count < rate {
        return Duration::ZERO;
    }
    Duration::from_secs((count.saturating_sub(1) / (3 * rate / 4).max(1)).into())
}

/// How long after a deadline the last member may apply the revoke.
pub(crate) fn slack(config: &Config, leases: usize, end: &End) -> Duration {
    let per_second = match config.revoke_rate.get() {
        1 => 1,
        rate => 2 * (rate / 2),
    };
    let backlog = u32::try_from(leases).unwrap_or(u32::MAX).div_ceil(per_second);
    let tick = Duration::from_secs(1);
    config.retry_interval * (end.losses + 1)
        + Duration::from_secs(backlog.into())
        + tick
        + end.latency
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::{
        Checked, History, batch, granted, lease, promoted, revoked,
    };

    fn ended(history: &mut History<Revocation>, at: u64) -> Result<Checked, Broken> {
        history.at(at);
        let end = End {
            primary: Some(MemberId(1)),
            connected: vec![MemberId(1), MemberId(2)],
            clock: Instant::from_millis(at),
            latency: Duration::from_secs(1),
            ..End::default()
        };
        history.see(Fact::Ended { end: &end })
    }

    fn granted_on_both() -> History<Revocation> {
        let mut history = History::<Revocation>::default();
        history.on(1);
        history.holds(promoted());
        history.log(1, granted(7, 10_000));
        history.on(2);
        history.log(1, granted(7, 10_000));
        history
    }

    #[test]
    fn canary_a_lease_that_is_never_revoked_is_found() {
        // Ten seconds, one retry of three, one second for the backlog, one for the tick, one to commit.
        assert_eq!(ended(&mut granted_on_both(), 15_999), Ok(Checked::Holds));
        assert_eq!(
            ended(&mut granted_on_both(), 16_000).map_err(|b| b.property),
            Err(Property::L1)
        );
    }

    #[test]
    fn canary_a_revoke_that_came_only_with_a_retry_though_nothing_failed_is_found() {
        // One second for the backlog, one for the tick, one to commit; a retry takes three.
        for (at, verdict) in [(13_000, Ok(Checked::Holds)), (13_001, Err(Property::L1))] {
            let mut history = granted_on_both();
            history.healed = Some(Duration::ZERO);
            history.on(1);
            history.holds(Fact::Timer { idle: false });
            for member in [1, 2] {
                history.on(member);
                history.at(at);
                history.log(2, revoked(7));
            }
            assert_eq!(ended(&mut history, 60_000).map_err(|b| b.property), verdict, "at {at}");
        }
    }

    #[test]
    fn a_duplicate_grant_excuses_one_retry_only_if_it_was_in_flight_at_the_deadline() {
        let late = Err(Property::L1);
        for (grant, revoke, verdict) in
            [(10_001, 16_001, Ok(Checked::Holds)), (10_001, 16_002, late), (9_999, 16_000, late)]
        {
            let mut history = granted_on_both();
            history.healed = Some(Duration::ZERO);
            for (at, index, command) in
                [(1, 2, granted(7, 1)), (grant, 3, granted(7, 1)), (revoke, 4, revoked(7))]
            {
                history.at(at);
                for member in [1, 2] {
                    history.on(member);
                    history.log(index, command.clone());
                }
            }
            assert_eq!(
                ended(&mut history, 60_000).map_err(|b| b.property),
                verdict,
                "{grant}, {revoke}"
            );
        }
    }

    #[test]
    fn a_lost_grant_excuses_one_retry_only_if_no_proposal_followed_it_by_the_deadline() {
        let late = Err(Property::L1);
        for (next, revoke, verdict) in
            [(10_001, 16_001, Ok(Checked::Holds)), (10_001, 16_002, late), (9_999, 16_000, late)]
        {
            let mut history = granted_on_both();
            history.healed = Some(Duration::ZERO);
            let proposal = Proposal { term: Term(1), sequence: 1, command: granted(7, 1) };
            history.fault(Kind::Log(&Note::Lost { member: MemberId(1), proposal }));
            let nothing = Command::Checkpoint { checkpoints: Vec::new() };
            for (at, index, command) in
                [(1, 1, nothing.clone()), (next, 2, nothing), (revoke, 3, revoked(7))]
            {
                history.at(at);
                for member in [1, 2] {
                    history.on(member);
                    history.log(index, command.clone());
                }
            }
            let found = ended(&mut history, 60_000).map_err(|b| b.property);
            assert_eq!(found, verdict, "{next}, {revoke}");
        }
    }

    #[test]
    fn a_lost_reset_excuses_one_retry_for_its_own_lease() {
        let late = Err(Property::L1);
        for (id, revoke, verdict) in
            [(7, 16_000, Ok(Checked::Holds)), (7, 16_001, late), (8, 16_000, late)]
        {
            let mut history = granted_on_both();
            let checkpoints = vec![lessor::Checkpoint { id: lease(id), remaining: None }];
            let command = Command::Checkpoint { checkpoints };
            let proposal = Proposal { term: Term(1), sequence: 1, command };
            history.fault(Kind::Log(&Note::Lost { member: MemberId(1), proposal }));
            history.healed = Some(Duration::ZERO);
            history.on(1);
            history.holds(Fact::Timer { idle: false });
            history.at(revoke);
            for member in [1, 2] {
                history.on(member);
                history.log(2, revoked(7));
            }
            let found = ended(&mut history, 60_000).map_err(|b| b.property);
            assert_eq!(found, verdict, "{id}, {revoke}");
        }
    }

    #[test]
    fn an_expiry_excuses_one_retry_only_while_faults_are_active() {
        for (healed, verdict) in [(None, Ok(Checked::Holds)), (Some(0), Err(Property::L1))] {
            let mut history = granted_on_both();
            history.on(1);
            history.healed = healed.map(Duration::from_secs);
            history.holds(Fact::Expired { batch: &batch(&[7]) });
            history.healed = Some(Duration::ZERO);
            history.holds(Fact::Timer { idle: false });
            history.at(16_000);
            for member in [1, 2] {
                history.on(member);
                history.log(2, revoked(7));
            }
            assert_eq!(ended(&mut history, 60_000).map_err(|b| b.property), verdict, "{healed:?}");
        }
    }

    #[test]
    fn starvation_excuses_only_revokes_that_were_due_before_it_ended() {
        for (until, verdict) in [(12_000, Ok(Checked::Holds)), (9_000, Err(Property::L1))] {
            let mut history = granted_on_both();
            history.healed = Some(Duration::ZERO);
            history.on(1);
            history.holds(Fact::Timer { idle: false });
            history.at(until);
            history.holds(Fact::Scheduled);
            history.holds(Fact::Timer { idle: false });
            history.at(14_000);
            for member in [1, 2] {
                history.on(member);
                history.log(2, revoked(7));
            }
            assert_eq!(ended(&mut history, 60_000).map_err(|b| b.property), verdict, "{until}");
        }
    }

    #[test]
    fn canary_a_revoke_that_reaches_only_the_primary_is_found() {
        let mut history = granted_on_both();
        history.on(1);
        history.log(2, revoked(7));
        assert_eq!(ended(&mut history, 60_000).map_err(|b| b.property), Err(Property::L1));
        history.on(2);
        history.log(2, revoked(7));
        assert_eq!(ended(&mut history, 60_000), Ok(Checked::Holds));
    }
}
