//! L4a, prompt expiry: no due lease survives a primary's timer, or the time between two inputs.
//!
//! Covers leases granted under this primary and never renewed, whose deadline is known exactly. Not
//! checked while the rate limit or subscriber backpressure could delay expiry.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use lessor::{Command, Instant, LeaseId, MemberId, Request};

use crate::judge::invariant::waiting::{Backpressure, Renewing};
use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

#[derive(Debug, Default)]
pub(crate) struct PromptExpiry {
    leaderships: BTreeMap<MemberId, Leadership>,
    renewing: Renewing,
    held: Backpressure,
}

#[derive(Debug, Default)]
struct Leadership {
    /// Deadlines of unrenewed, unexpired leases.
    due: BTreeMap<LeaseId, Instant>,
    /// When the rate limit could last have applied.
    busy: Instant,
    /// How many renews were pending at recent timers. A due lease that stays for one counts against the rate limit,
    /// but is in no batch.
    kept: VecDeque<(Instant, usize)>,
    /// When a lease was first seen overdue since the last timer: in true time, because requests
    /// carry their send time, and on the member's clock.
    overdue: Option<(Duration, Instant)>,
    /// False in the middle of a command.
    between_commands: bool,
}

impl Invariant for PromptExpiry {
    wants!(
        Applied Came Decided Demoted Expired Forgot Held Opened Promoted Resumed Scheduled
        Stands Timer
    );

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        let member = scene.member;
        self.held.note(scene, fact);
        let decided = self.renewing.note(scene, fact);
        match fact {
            Fact::Promoted { .. } => {
                // A promotion extends every lease.
                self.leaderships
                    .insert(member, Leadership { busy: scene.latest, ..Leadership::default() });
            }
            Fact::Demoted | Fact::Opened { .. } => {
                self.leaderships.remove(&member);
            }
            _ => {}
        }
        let Some(leadership) = self.leaderships.get_mut(&member) else { return Ok(()) };
        if let Some(id) = decided {
            leadership.due.remove(&id);
        }
        if let Fact::Timer { .. } = fact
            && let renews @ 1.. = self.renewing.count(member)
        {
            leadership.kept.push_back((scene.latest, renews));
        }
        match fact {
            Fact::Applied { entry, applied } => {
                leadership.between_commands = false;
                let command = entry.proposal.as_ref().map(|proposal| &proposal.command);
                if let Some(Command::Grant { id, ttl }) = command
                    && applied.leases.contains(id)
                {
                    leadership.due.insert(*id, scene.latest.saturating_add(ttl.as_duration()));
                }
                if let Some((id, _)) = &applied.revoked {
                    leadership.due.remove(id);
                }
            }
            Fact::Came { request: Request::Renew { id }, .. } => {
                leadership.due.remove(id);
            }
            Fact::Expired { batch } => {
                leadership.due.retain(|id, _| !batch.leases.contains(id));
                leadership.busy = scene.latest;
            }
            Fact::Resumed | Fact::Scheduled => leadership.overdue = None,
            Fact::Stands { .. } => {
                leadership.between_commands = true;
                // After a backward step, no timer fires until the clock has caught up.
                if !scene.clocks_steady && scene.clock < scene.latest {
                    leadership.overdue = None;
                } else if self.may_expire(scene)
                    && let Some((id, due)) = self.first_due(scene)
                {
                    let (since, clock) =
                        *self.leadership(scene).overdue.get_or_insert((scene.now, scene.latest));
                    let clock_runs =
                        scene.clocks_steady || scene.latest > clock.saturating_add(TOLERANCE);
                    if scene.now > since + TOLERANCE && clock_runs {
                        return Err(overdue(scene, id, due));
                    }
                }
            }
            Fact::Timer { .. } if std::mem::take(&mut leadership.between_commands) => {
                leadership.overdue = None;
                if self.may_expire(scene) {
                    return match self.first_due(scene) {
                        Some((id, due)) => Err(overdue(scene, id, due)),
                        None => checks.hold(&[Property::L4a]),
                    };
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl PromptExpiry {
    fn leadership(&mut self, scene: &Scene<'_>) -> &mut Leadership {
        self.leaderships.entry(scene.member).or_default()
    }

    /// Whether neither backpressure nor the rate limit can delay expiry.
    fn may_expire(&mut self, scene: &Scene<'_>) -> bool {
        let waits = self.held.may_wait(scene, scene.latest);
        let in_a_batch = (scene.config.revoke_rate.get() / 2).max(1) as usize;
        let leadership = self.leadership(scene);
        leadership.kept.retain(|(at, _)| at.saturating_add(A_SECOND) >= scene.latest);
        let kept: usize = leadership.kept.iter().map(|(_, renews)| renews).sum();
        if scene.state.leases.len() + kept > in_a_batch {
            leadership.busy = scene.latest;
        }
        !waits && scene.latest > leadership.busy.saturating_add(A_SECOND)
    }

    /// An overdue lease without a pending renew.
    fn first_due(&self, scene: &Scene<'_>) -> Option<(LeaseId, Instant)> {
        let mut due = self.leaderships.get(&scene.member)?.due.iter();
        let is_due = |due: &Instant| due.saturating_add(TOLERANCE) <= scene.latest;
        let overdue = due.find(|(id, due)| is_due(due) && !self.renewing.has(scene.member, **id));
        overdue.map(|(id, due)| (*id, *due))
    }
}

fn overdue(scene: &Scene<'_>, id: LeaseId, due: Instant) -> Broken {
    let late = scene.latest.saturating_since(due);
    let what = format!("expected lease {id} to expire {late:?} ago, but it has not");
    Broken::new(Property::L4a, what).about(id)
}

/// A host rearms its timer within this time, and is this accurate.
const TOLERANCE: Duration = Duration::from_millis(10);
/// The rate limit's window.
const A_SECOND: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use lessor::{Digest, LogIndex, RequestError, Ticket};

    use super::*;
    use crate::judge::invariant::harness::{
        Checked, History, batch, granted, millis, promoted, renew, renewed as renewed_for,
    };

    /// A primary since 1 s, with a lease that is due at 10 s.
    fn primary() -> History<PromptExpiry> {
        let mut history = History::<PromptExpiry>::default();
        at(&mut history, 1_000);
        history.holds(promoted());
        history.log(1, granted(7, 9_000));
        history
    }

    fn at(history: &mut History<PromptExpiry>, moment: u64) {
        history.at(moment);
        history.latest = millis(moment);
    }

    fn between_commands() -> Fact<'static> {
        Fact::Stands { applied: LogIndex(1), digest: Digest::default() }
    }

    fn timer(history: &mut History<PromptExpiry>, moment: u64) -> Result<Checked, Property> {
        at(history, moment);
        history.see(between_commands()).map_err(|broken| broken.property)?;
        history.see(Fact::Timer { idle: false }).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_a_lease_that_stays_when_the_timer_has_come_is_found() {
        assert_eq!(timer(&mut primary(), 9_999), Ok(Checked::Holds));
        assert_eq!(timer(&mut primary(), 10_009), Ok(Checked::Holds));
        assert_eq!(timer(&mut primary(), 10_010), Err(Property::L4a));
    }

    #[test]
    fn canary_a_lease_that_stays_when_a_subscriber_takes_again_is_found() {
        let mut history = primary();
        at(&mut history, 9_000);
        history.holds(Fact::Held { hold: true });
        assert_eq!(timer(&mut history, 12_000), Ok(Checked::NotConcerned));
        // Its timer has to come before the next input.
        history.holds(Fact::Held { hold: false });
        history.holds(between_commands());
        at(&mut history, 12_010);
        history.holds(between_commands());
        at(&mut history, 12_011);
        assert_eq!(
            history.see(between_commands()).map_err(|broken| broken.property),
            Err(Property::L4a)
        );
        // Backpressure ends at the timeout of ten seconds.
        let mut patient = primary();
        at(&mut patient, 9_000);
        patient.holds(Fact::Held { hold: true });
        assert_eq!(timer(&mut patient, 19_000), Ok(Checked::NotConcerned));
        assert_eq!(timer(&mut patient, 19_001), Err(Property::L4a));
    }

    #[test]
    fn a_due_lease_may_stay_only_until_a_clock_that_stepped_back_has_caught_up() {
        let mut history = primary();
        history.clocks_hold = false;
        history.latest = millis(12_000);
        history.holds(between_commands());
        history.at(5_000);
        history.holds(between_commands());
        // Requests that were sent before the step raise the latest reading.
        history.latest = millis(12_011);
        history.holds(between_commands());
        at(&mut history, 12_011);
        history.holds(between_commands());
        at(&mut history, 12_022);
        assert_eq!(
            history.see(between_commands()).map_err(|broken| broken.property),
            Err(Property::L4a)
        );
    }

    #[test]
    fn canary_a_renew_that_was_refused_before_the_term_holds_up_nothing() {
        let mut history = History::<PromptExpiry>::default();
        history.holds(Fact::Came { ticket: Ticket(1), request: &renew(7) });
        let refused = &Err(RequestError::NotPrimary { leader: None });
        history.holds(Fact::Decided { ticket: Ticket(1), answer: refused });
        at(&mut history, 1_000);
        history.holds(promoted());
        history.log(1, granted(7, 9_000));
        assert_eq!(timer(&mut history, 10_010), Err(Property::L4a));
    }

    #[test]
    fn a_lease_that_stays_for_a_renew_counts_against_the_rate() {
        // Two leases and one pending renew.
        for (rate, verdict) in [(5, Ok(Checked::NotConcerned)), (6, Err(Property::L4a))] {
            let mut history = primary();
            history.config.revoke_rate = rate.try_into().unwrap();
            history.log(2, granted(8, 8_900));
            history.holds(Fact::Came { ticket: Ticket(1), request: &renew(8) });
            at(&mut history, 9_900);
            history.holds(Fact::Timer { idle: false });
            history.holds(Fact::Decided { ticket: Ticket(1), answer: &Ok(renewed_for(8_900)) });
            assert_eq!(timer(&mut history, 10_010), verdict, "at a rate of {rate}");
        }
    }

    #[test]
    fn a_lease_that_left_or_is_renewed_or_waits_for_the_rate_may_stay() {
        let mut left = primary();
        at(&mut left, 10_000);
        left.holds(Fact::Expired { batch: &batch(&[7]) });
        assert_eq!(timer(&mut left, 12_000), Ok(Checked::Holds));
        let mut renewed = primary();
        renewed.holds(Fact::Came { ticket: Ticket(1), request: &renew(7) });
        assert_eq!(timer(&mut renewed, 12_000), Ok(Checked::Holds));
        // The renew may come before the grant is applied, and be answered after.
        let mut early = primary();
        early.holds(Fact::Came { ticket: Ticket(1), request: &renew(8) });
        early.log(2, granted(8, 5_000));
        assert_eq!(timer(&mut early, 7_000), Ok(Checked::Holds));
        early.holds(Fact::Decided { ticket: Ticket(1), answer: &Ok(renewed_for(5_000)) });
        assert_eq!(timer(&mut early, 8_000), Ok(Checked::Holds));
        let mut others = primary();
        at(&mut others, 9_500);
        others.holds(Fact::Expired { batch: &batch(&[8]) });
        assert_eq!(timer(&mut others, 10_500), Ok(Checked::NotConcerned));
        assert_eq!(timer(&mut others, 10_501), Err(Property::L4a));
        let mut applying = primary();
        at(&mut applying, 12_000);
        let timer_alone = applying.see(Fact::Timer { idle: false });
        assert_eq!(timer_alone.map_err(|broken| broken.property), Ok(Checked::NotConcerned));
    }
}
