//! L5, bounded lifetime: an unrenewed lease is revoked within `ttl + n * (extend +
//! checkpoint_interval + bound)` under `n` leaders. A failover never adds the whole TTL again.
//!
//! Time counts only between entries of one term that are at most a second apart, which shows that the leader could
//! commit, and not during subscriber backpressure, or while a starved primary falls behind in applying entries. Needs
//! steady clocks and no injected proposal loss.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Command, LeaseId, MemberId, Request, Response, Term, Ttl};

use crate::judge::bound::{Bounds, Promise};
use crate::judge::invariant::client::ttl_guarantee::guaranteed_part;
use crate::judge::invariant::{End, Fact, FactCheck, Finding, Judgements, Property, Scene};
use crate::scenario::Script;

/// The total time under a leader, and its value at each lease's last grant or renew.
#[derive(Debug, Default)]
pub(crate) struct BoundedLifetime {
    bounds: Bounds,
    last: Option<(Term, Duration)>,
    total: Led,
    since: BTreeMap<LeaseId, (Ttl, Led)>,
    /// Until when backpressure may last on each member.
    held: BTreeMap<MemberId, Duration>,
    primary: Option<MemberId>,
    starved_until: Duration,
    peak_leases: usize,
    /// The first lease that outlived its bound; it counts unless proposals were lost.
    outlived: Option<(LeaseId, String)>,
    checks: u64,
}

/// Time under a leader, and the number of promotions.
#[derive(Clone, Copy, Debug, Default)]
struct Led {
    time: Duration,
    leaderships: u32,
}

impl FactCheck for BoundedLifetime {
    wants!(Agreed BeganAnew Demoted Ended Held Opened Promoted Scheduled Served);

    fn configure(&mut self, scenario: &Script) {
        self.bounds = Bounds::new(scenario);
    }

    fn outlives_the_log(&self) -> bool {
        true
    }

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match fact {
            Fact::BeganAnew => *self = Self { bounds: self.bounds, ..Self::default() },
            Fact::Promoted { .. } => {
                self.total.leaderships += 1;
                self.primary = Some(scene.member);
            }
            Fact::Scheduled if self.primary == Some(scene.member) => {
                self.starved_until = scene.now + Duration::from_secs(1);
            }
            Fact::Held { hold: true } => {
                let until = scene.now.saturating_add(scene.config.subscriber_patience);
                self.held.entry(scene.member).or_insert(until);
            }
            Fact::Held { hold: false } | Fact::Demoted | Fact::Opened { .. } => {
                self.held.remove(&scene.member);
            }
            Fact::Served { request: Request::Renew { id }, response, .. } => {
                if let (Response::Renewed { ttl }, true) = (response, self.since.contains_key(id)) {
                    self.since.insert(*id, (*ttl, self.total));
                }
            }
            Fact::Agreed { entry, applied } => {
                let gap = match self.last.replace((entry.term, scene.now)) {
                    Some((term, at)) if term == entry.term => scene.now.saturating_sub(at),
                    Some(_) | None => Duration::ZERO,
                };
                let held = self.held.values().any(|until| scene.now <= *until);
                if gap <= Duration::from_secs(1) && !held && scene.now >= self.starved_until {
                    self.total.time += gap;
                }
                if let Some((id, _)) = &applied.revoked {
                    self.check(scene, *id);
                    self.since.remove(id);
                }
                if let Some(proposal) = &entry.proposal
                    && let Command::Grant { id, ttl } = proposal.command
                    && applied.leases.contains(&id)
                {
                    self.since.insert(id, (ttl, self.total));
                    self.peak_leases = self.peak_leases.max(scene.state.leases.len());
                }
            }
            Fact::Ended { end } => return self.end(scene, end, checks),
            _ => {}
        }
        Ok(())
    }
}

impl BoundedLifetime {
    fn check(&mut self, scene: &Scene<'_>, id: LeaseId) {
        let Some((ttl, since)) = self.since.get(&id) else { return };
        let leaderships = self.total.leaderships - since.leaderships + 1;
        let config = scene.config;
        let bound = self.bounds.of(Promise::Revoke { leases: self.peak_leases });
        let per_leader = config.checkpoint_interval.saturating_add(config.extend + bound);
        let most = ttl.as_duration().saturating_add(per_leader.saturating_mul(leaderships));
        let led = guaranteed_part(self.total.time.saturating_sub(since.time), scene.bound_ppm);
        self.checks += u64::from(leaderships > 1);
        if scene.clocks_steady && led > most && self.outlived.is_none() {
            let what = format!(
                "expected lease {id} (TTL {ttl}) to end within {most:?} under {leaderships} \
                 leaders, but it lasted {led:?}"
            );
            self.outlived = Some((id, what));
        }
    }

    fn end(
        &mut self,
        scene: &Scene<'_>,
        end: &End,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        for id in scene.state.leases.keys() {
            self.check(scene, *id);
        }
        if end.losses > 0 || !scene.clocks_steady {
            return Ok(());
        }
        match self.outlived.take() {
            Some((id, what)) => Err(Finding::new(Property::L5, what).about(id)),
            None if self.checks > 0 => checks.pass(&[Property::L5]),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::{Checked, History, entry, granted, promoted};
    use crate::model::Applied;

    /// A lease of ten minutes whose leader changes every five.
    fn led_for(minutes: u64, losses: u32) -> Result<Checked, Property> {
        let mut history = History::<BoundedLifetime>::default();
        history.config.checkpoint_interval = Duration::from_secs(20);
        history.holds(promoted());
        history.log(1, granted(7, 600_000));
        for second in 1..=minutes * 60 {
            history.at(second * 1_000);
            if second.is_multiple_of(300) {
                history.holds(promoted());
            }
            let mut entry = entry(second + 1, granted(7, 600_000));
            entry.term = Term(1 + second / 300);
            history.holds(Fact::Agreed { entry: &entry, applied: &Applied::default() });
        }
        let end = End { losses, ..End::default() };
        history.check(Fact::Ended { end: &end }).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_backpressure_outlasts_timeout() {
        for (timeout, verdict) in [(12, Ok(Checked::Skipped)), (2, Err(Property::L5))] {
            let mut history = History::<BoundedLifetime>::default();
            history.config.subscriber_patience = Duration::from_secs(timeout * 60);
            history.config.checkpoint_interval = Duration::from_secs(20);
            history.holds(promoted());
            history.log(1, granted(7, 60_000));
            history.holds(Fact::Held { hold: true });
            for second in 1..=5 * 60 {
                history.at(second * 1_000);
                let entry = entry(second + 1, granted(8, 60_000));
                history.holds(Fact::Agreed { entry: &entry, applied: &Applied::default() });
            }
            let ended = history.check(Fact::Ended { end: &End::default() });
            assert_eq!(ended.map_err(|broken| broken.property), verdict, "{timeout} minutes");
        }
    }

    #[test]
    fn canary_failover_resets_ttl() {
        assert_eq!(led_for(11, 0), Ok(Checked::Holds));
        assert_eq!(led_for(20, 0), Err(Property::L5));
        assert_eq!(led_for(20, 1), Ok(Checked::Skipped));
    }
}
