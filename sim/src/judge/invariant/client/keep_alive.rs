//! S18, keep-alive: a guard reports a loss at most one TTL after it sent its last successful renew,
//! on its own clock, and immediately when its engine ends. It times out no earlier, and reports a
//! missing lease only after such a response. It renews a third of the TTL after a success, and no
//! sooner than a tenth after a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::driver::CallError;
use lessor::{Error, Instant, LeaseId, MemberId, Request, RequestError, Response, Ticket, Ttl};

use crate::judge::invariant::{
    Fact, FactCheck, Finding, GuardNews, Judgements, PropertyDef, Scene,
};
use crate::model::clock::Clock;

#[derive(Debug, Default)]
pub(crate) struct KeepAlive {
    guards: BTreeMap<LeaseId, GuardModel>,
    /// The lease of each pending renew. Its guard may since have moved to another member, which reuses the ticket.
    renews: BTreeMap<(MemberId, Ticket), LeaseId>,
    /// Renews in flight from other clients.
    others: BTreeMap<(LeaseId, MemberId), u64>,
}

#[derive(Debug)]
struct GuardModel {
    of: MemberId,
    clock: Clock,
    is_established: bool,
    /// The guard's last clock reading, unless it has sent a renew since.
    last_read: Option<Instant>,
    /// When the guard sent the last renew that reached its member.
    last_sent: Option<Instant>,
    /// When the next renew is due.
    next: Option<Instant>,
    /// Pending renews: send time, and the TTL once they succeed.
    pending: BTreeMap<Ticket, (Instant, Option<Ttl>)>,
    /// Send time of the last renew that may have been forwarded.
    forwarded: Option<Instant>,
    /// The last success: send time, TTL and response time.
    last_success: Option<(Instant, Ttl, Duration)>,
    /// When the member decided on `LeaseNotFound`.
    refused: Option<Duration>,
    /// Whether that response was sent immediately, so that no renew may follow.
    is_over: bool,
    /// When the guard's engine ended.
    engine_ended: Option<Duration>,
}

impl FactCheck for KeepAlive {
    wants!(
        CallEnded Ended Guard ProcessExited RequestCancelled RequestInFlight RequestReceived
        ResponseDecided ResponseRelayed ResponseSent Scheduled StoreOpened
    );

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match fact {
            Fact::Guard { lease, news } => return self.handle_guard(scene, *lease, *news, checks),
            Fact::RequestInFlight { call, request: Request::Renew { id } } => {
                self.others.insert((*id, scene.member), *call);
            }
            Fact::CallEnded { call, request: Request::Renew { id }, .. } => {
                let of_lease = (*id, MemberId(0))..=(*id, MemberId(u64::MAX));
                self.others.extract_if(of_lease, |_, other| other == call).for_each(drop);
            }
            Fact::RequestReceived { ticket, request: Request::Renew { id } } => {
                if self.others.remove(&(*id, scene.member)).is_some() {
                    return Ok(());
                }
                if let Some(guard) = self.guards.get_mut(id)
                    && guard.of == scene.member
                    && let Some(sent) = guard.last_read.take()
                {
                    if guard.is_over {
                        let what = format!(
                            "expected lease {id}'s guard to stop after its end, but it renewed"
                        );
                        return Err(Finding::new(PropertyDef::S18, what).about(*id));
                    }
                    guard.check_interval(*id, sent)?;
                    guard.pending.insert(*ticket, (sent, None));
                    self.renews.insert((scene.member, *ticket), *id);
                }
            }
            Fact::ResponseDecided { ticket, answer } => {
                if let Some(id) = self.renews.get(&(scene.member, *ticket))
                    && let Some(guard) = self.guards.get_mut(id)
                    && guard.of == scene.member
                {
                    guard.decided(scene.now, *ticket, answer);
                }
            }
            Fact::ResponseSent { ticket, .. } => {
                if let Some(id) = self.renews.remove(&(scene.member, *ticket))
                    && let Some(guard) = self.guards.get_mut(&id)
                    && guard.of == scene.member
                    && let Some((sent, ttl)) = guard.pending.remove(ticket)
                {
                    guard.forwarded = Some(sent);
                    guard.is_over |= guard.refused == Some(scene.now);
                    if let Some(ttl) = ttl {
                        guard.handle_success(scene, id, sent, ttl)?;
                    }
                }
            }
            Fact::ResponseRelayed { request: Request::Renew { id }, answer } => {
                if let Some(guard) = self.guards.get_mut(id)
                    && guard.of == scene.member
                    && let Some(sent) = guard.forwarded
                {
                    guard.handle_rejection(scene.now, answer);
                    if let Ok(Response::Renewed { ttl }) = answer {
                        guard.handle_success(scene, *id, sent, *ttl)?;
                    }
                }
            }
            Fact::RequestCancelled { ticket } => {
                self.renews.remove(&(scene.member, *ticket));
            }
            Fact::ProcessExited => {
                self.renews.retain(|(member, _), _| *member != scene.member);
                for guard in self.guards.values_mut().filter(|guard| guard.of == scene.member) {
                    guard.engine_ended.get_or_insert(scene.now);
                }
            }
            // A starved engine notices an abort only when it is scheduled.
            Fact::Scheduled => {
                for guard in self.guards.values_mut().filter(|guard| guard.of == scene.member) {
                    guard.engine_ended = guard.engine_ended.map(|_| scene.now);
                }
            }
            Fact::StoreOpened { .. } | Fact::Ended { .. } => {
                for (id, guard) in self.guards.iter().filter(|(_, guard)| guard.is_established) {
                    guard.check_overdue_loss(scene, *id)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl KeepAlive {
    fn handle_guard(
        &mut self,
        scene: &Scene<'_>,
        id: LeaseId,
        news: GuardNews<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match news {
            GuardNews::Wanted { of, clock, .. } => {
                self.guards.insert(id, GuardModel::new(of, clock));
            }
            GuardNews::Looks => {
                if let Some(guard) = self.guards.get_mut(&id) {
                    guard.handle_clock_read(id, guard.clock.read(scene.now))?;
                }
            }
            GuardNews::Lives { .. } => {
                if let Some(guard) = self.guards.get_mut(&id) {
                    guard.is_established = true;
                }
            }
            GuardNews::Dropped => {
                self.guards.remove(&id);
            }
            GuardNews::Lost { why } => {
                let Some(guard) = self.guards.remove(&id) else { return Ok(()) };
                guard.check_overdue_loss(scene, id)?;
                guard.check_reason(scene, id, why)?;
                return checks.pass(&[PropertyDef::S18]);
            }
        }
        Ok(())
    }
}

impl GuardModel {
    fn new(of: MemberId, clock: Clock) -> Self {
        Self {
            of,
            clock,
            is_established: false,
            last_read: None,
            last_sent: None,
            next: None,
            pending: BTreeMap::new(),
            forwarded: None,
            last_success: None,
            refused: None,
            is_over: false,
            engine_ended: None,
        }
    }

    fn decided(&mut self, now: Duration, ticket: Ticket, answer: &Result<Response, RequestError>) {
        let Some((_, granted)) = self.pending.get_mut(&ticket) else { return };
        *granted = match answer {
            Ok(Response::Renewed { ttl }) => Some(*ttl),
            Ok(_) | Err(_) => None,
        };
        self.handle_rejection(now, answer);
    }

    fn handle_rejection(&mut self, now: Duration, answer: &Result<Response, RequestError>) {
        if *answer == Err(RequestError::Refused(Error::LeaseNotFound)) {
            self.refused = Some(now);
        }
    }

    /// Records the success of the renew that was sent at `sent`. It does not make up for a deadline that has passed.
    fn handle_success(
        &mut self,
        scene: &Scene<'_>,
        id: LeaseId,
        sent: Instant,
        ttl: Ttl,
    ) -> Result<(), Finding> {
        self.check_overdue_loss(scene, id)?;
        self.last_success = Some((sent, ttl, scene.now));
        let next = sent.saturating_add(ttl.as_duration() / 3);
        self.next = Some(next.max(self.clock.read(scene.now)));
        Ok(())
    }

    /// Records a clock reading of the guard, and checks that a due renew is not late.
    fn handle_clock_read(&mut self, id: LeaseId, clock: Instant) -> Result<(), Finding> {
        self.last_read = Some(clock);
        let Some(next) = self.next.take_if(|next| *next <= clock) else { return Ok(()) };
        let late = clock.saturating_since(next);
        // The timer itself may be late.
        if late > 2 * TOLERANCE {
            let what =
                format!("expected lease {id}'s guard to renew on time, but it is {late:?} late");
            return Err(Finding::new(PropertyDef::S18, what).about(id).of(self.of));
        }
        Ok(())
    }

    /// Checks the interval since the previous renew.
    fn check_interval(&mut self, id: LeaseId, sent: Instant) -> Result<(), Finding> {
        let Some(before) = self.last_sent.replace(sent) else { return Ok(()) };
        let Some((last_success, ttl, _)) = self.last_success else { return Ok(()) };
        let least = ttl.as_duration() / if last_success == before { 3 } else { 10 };
        let waited = sent.saturating_since(before);
        if waited < least {
            let what = format!("expected {least:?} between renews of lease {id}, got {waited:?}");
            return Err(Finding::new(PropertyDef::S18, what).about(id).of(self.of));
        }
        Ok(())
    }

    /// When the guard must report a loss.
    fn end(&self) -> Option<Instant> {
        self.last_success.map(|(sent, ttl, _)| sent.saturating_add(ttl.as_duration()))
    }

    /// Checks that no loss report is overdue.
    fn check_overdue_loss(&self, scene: &Scene<'_>, id: LeaseId) -> Result<(), Finding> {
        if let Some(engine_ended) = self.engine_ended
            && scene.now > engine_ended + TOLERANCE
        {
            let late = scene.now.saturating_sub(engine_ended);
            let what = format!(
                "expected lease {id}'s guard to report its engine's end, got nothing for \
                 {late:?}"
            );
            return Err(Finding::new(PropertyDef::S18, what).about(id).of(self.of));
        }
        let clock = self.clock.read(scene.now);
        // A late response may arrive after its TTL has passed.
        let is_received = self
            .last_success
            .is_some_and(|(_, _, acknowledged)| scene.now > acknowledged + TOLERANCE);
        if let Some(end) = self.end()
            && is_received
            && clock > end.saturating_add(TOLERANCE)
        {
            let late = clock.saturating_since(end);
            let what =
                format!("expected lease {id}'s guard to time out {late:.3?} ago, but it did not");
            return Err(Finding::new(PropertyDef::S18, what).about(id).of(self.of));
        }
        Ok(())
    }

    /// Checks the reason given for a loss.
    fn check_reason(&self, scene: &Scene<'_>, id: LeaseId, why: &CallError) -> Result<(), Finding> {
        let wrong = match why {
            CallError::Request(RequestError::Unknown | RequestError::NotPrimary { .. })
            | CallError::Rejected(_) => {
                let clock = self.clock.read(scene.now);
                // The guard may not have seen the latest response yet.
                let is_received = self
                    .last_success
                    .filter(|(_, _, acknowledged)| scene.now > *acknowledged + TOLERANCE);
                is_received
                    .is_some_and(|(sent, ttl, _)| clock < sent.saturating_add(ttl.as_duration()))
            }
            CallError::Request(RequestError::Refused(_)) => self.refused.is_none(),
            CallError::Request(RequestError::Stopped) | CallError::Failed(_) => false,
            CallError::Request(_) | CallError::Unattended => true,
            _ => unreachable!("{why:?}"),
        };
        if wrong {
            let what = format!("expected lease {id}'s guard to continue, got: {why}");
            return Err(Finding::new(PropertyDef::S18, what).about(id).of(self.of));
        }
        Ok(())
    }
}

/// The timing tolerance, which covers a few turns of the executor.
const TOLERANCE: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use lessor::LogIndex;

    use super::*;
    use crate::judge::invariant::harness::{
        Checked, History, granted, lease, millis, renew, renewed,
    };

    const UNKNOWN: CallError = CallError::Request(RequestError::Unknown);
    const NOT_FOUND: CallError = CallError::Request(RequestError::Refused(Error::LeaseNotFound));

    fn guard_event(
        history: &mut History<KeepAlive>,
        news: GuardNews<'_>,
    ) -> Result<Checked, PropertyDef> {
        let fact = Fact::Guard { lease: lease(7), news };
        history.check(fact).map_err(|broken| broken.property)
    }

    fn renews(history: &mut History<KeepAlive>, ticket: Ticket, sent: u64, acknowledged: u64) {
        history.at(sent);
        guard_event(history, GuardNews::Looks).expect("the lease is live");
        history.holds(Fact::RequestReceived { ticket, request: &renew(7) });
        history.at(acknowledged);
        let answer = Ok(renewed(10_000));
        history.holds(Fact::ResponseDecided { ticket, answer: &answer });
        let speaks_of = LogIndex(0);
        let durable = LogIndex(0);
        history.holds(Fact::ResponseSent { ticket, asked: true, speaks_of, durable });
    }

    /// The guard of a 10 s lease, whose renew was sent at 5 s and acknowledged at 6 s. Its clock is
    /// an hour ahead.
    fn guarded() -> History<KeepAlive> {
        let mut history = History::<KeepAlive>::default();
        history.log(1, granted(7, 10_000));
        let clock = Clock::new(Duration::from_secs(3_600), 0);
        let wanted = GuardNews::Wanted { of: MemberId(1), clock, in_bound: true };
        assert_eq!(guard_event(&mut history, wanted), Ok(Checked::Skipped));
        renews(&mut history, Ticket(1), 5_000, 6_000);
        assert_eq!(guard_event(&mut history, GuardNews::Lives { call: 1 }), Ok(Checked::Skipped));
        history
    }

    fn lost(
        history: &mut History<KeepAlive>,
        at: u64,
        why: &CallError,
    ) -> Result<Checked, PropertyDef> {
        history.at(at);
        guard_event(history, GuardNews::Lost { why })
    }

    #[test]
    fn canary_guard_counts_from_response() {
        assert_eq!(lost(&mut guarded(), 15_000, &UNKNOWN), Ok(Checked::Holds));
        assert_eq!(lost(&mut guarded(), 16_000, &UNKNOWN), Err(PropertyDef::S18));
    }

    #[test]
    fn canary_guard_never_reports_loss() {
        let end = crate::judge::fact::End::default();
        for (at, verdict) in [(14_999, None), (15_002, Some(PropertyDef::S18))] {
            let mut history = guarded();
            history.at(at);
            let seen = history.check(Fact::Ended { end: &end });
            assert_eq!(seen.err().map(|broken| broken.property), verdict);
        }
    }

    #[test]
    fn canary_guard_awaits_a_response_beyond_its_deadline() {
        for (at, verdict) in [(15_000, None), (15_002, Some(PropertyDef::S18))] {
            let mut history = guarded();
            let ticket = Ticket(2);
            history.at(8_334);
            assert_eq!(guard_event(&mut history, GuardNews::Looks), Ok(Checked::Skipped));
            history.holds(Fact::RequestReceived { ticket, request: &renew(7) });
            history.at(at);
            history.holds(Fact::ResponseDecided { ticket, answer: &Ok(renewed(10_000)) });
            let durable = LogIndex(0);
            let seen = history.check(Fact::ResponseSent {
                ticket,
                asked: true,
                speaks_of: durable,
                durable,
            });
            assert_eq!(seen.err().map(|broken| broken.property), verdict);
        }
    }

    #[test]
    fn canary_guard_misses_engine_exit() {
        let stopped = CallError::Request(RequestError::Stopped);
        for (at, verdict) in [(7_000, Ok(Checked::Holds)), (8_334, Err(PropertyDef::S18))] {
            let mut history = guarded();
            history.at(7_000);
            history.holds(Fact::ProcessExited);
            assert_eq!(lost(&mut history, at, &stopped), verdict);
        }
    }

    #[test]
    fn starved_engine_aborts_late() {
        let stopped = CallError::Request(RequestError::Stopped);
        for (at, verdict) in [(7_013, Ok(Checked::Holds)), (7_015, Err(PropertyDef::S18))] {
            let mut history = guarded();
            history.at(7_000);
            history.holds(Fact::ProcessExited);
            history.at(7_013);
            history.holds(Fact::Scheduled);
            assert_eq!(lost(&mut history, at, &stopped), verdict);
        }
    }

    #[test]
    fn canary_guard_times_out_early() {
        assert_eq!(lost(&mut guarded(), 14_999, &UNKNOWN), Err(PropertyDef::S18));
        assert_eq!(lost(&mut guarded(), 14_999, &CallError::Unattended), Err(PropertyDef::S18));
    }

    #[test]
    fn canary_invented_rejection() {
        assert_eq!(lost(&mut guarded(), 9_000, &NOT_FOUND), Err(PropertyDef::S18));
        let mut history = guarded();
        history.at(8_334);
        assert_eq!(guard_event(&mut history, GuardNews::Looks), Ok(Checked::Skipped));
        history.holds(Fact::RequestReceived { ticket: Ticket(2), request: &renew(7) });
        let answer = Err(RequestError::Refused(Error::LeaseNotFound));
        history.holds(Fact::ResponseDecided { ticket: Ticket(2), answer: &answer });
        assert_eq!(lost(&mut history, 9_000, &NOT_FOUND), Ok(Checked::Holds));
    }

    #[test]
    fn canary_guard_renews_after_rejection() {
        let mut history = guarded();
        for (at, ticket, verdict) in [(8_334, 2, None), (9_334, 3, Some(PropertyDef::S18))] {
            history.at(at);
            history.holds(Fact::Guard { lease: lease(7), news: GuardNews::Looks });
            let came = Fact::RequestReceived { ticket: Ticket(ticket), request: &renew(7) };
            assert_eq!(history.check(came).err().map(|broken| broken.property), verdict);
            let ticket = Ticket(2);
            let answer = Err(RequestError::Refused(Error::LeaseNotFound));
            history.holds(Fact::ResponseDecided { ticket, answer: &answer });
            let durable = LogIndex(0);
            history.holds(Fact::ResponseSent { ticket, asked: true, speaks_of: durable, durable });
        }
    }

    #[test]
    fn canary_wrong_renew_interval() {
        // The next renew is due a third of the 10 s TTL after the one at 5 s, or a tenth of the TTL after a failed one.
        for (at, verdict) in [(8_333, Err(PropertyDef::S18)), (8_334, Ok(()))] {
            let mut history = guarded();
            history.at(at);
            assert_eq!(guard_event(&mut history, GuardNews::Looks), Ok(Checked::Skipped));
            let came = Fact::RequestReceived { ticket: Ticket(2), request: &renew(7) };
            assert_eq!(history.check(came).map(drop).map_err(|broken| broken.property), verdict);
        }
        for (at, verdict) in [(9_333, Err(PropertyDef::S18)), (9_334, Ok(()))] {
            let mut history = guarded();
            history.at(8_334);
            assert_eq!(guard_event(&mut history, GuardNews::Looks), Ok(Checked::Skipped));
            history.holds(Fact::RequestReceived { ticket: Ticket(2), request: &renew(7) });
            history.at(at);
            assert_eq!(guard_event(&mut history, GuardNews::Looks), Ok(Checked::Skipped));
            let came = Fact::RequestReceived { ticket: Ticket(3), request: &renew(7) };
            assert_eq!(history.check(came).map(drop).map_err(|broken| broken.property), verdict);
        }
        let mut history = guarded();
        history.at(8_336);
        assert_eq!(guard_event(&mut history, GuardNews::Looks), Err(PropertyDef::S18));
    }

    /// A foreign renew can be, for example, an earlier guard's renew that the network has delayed.
    #[test]
    fn foreign_renew_is_ignored() {
        let mut history = guarded();
        history.at(6_000);
        assert_eq!(guard_event(&mut history, GuardNews::Looks), Ok(Checked::Skipped));
        history.holds(Fact::RequestInFlight { call: 5, request: &renew(7) });
        history.holds(Fact::RequestReceived { ticket: Ticket(2), request: &renew(7) });
        let came = Fact::RequestReceived { ticket: Ticket(3), request: &renew(7) };
        assert_eq!(history.check(came).map_err(|broken| broken.property), Err(PropertyDef::S18));
    }

    #[test]
    fn last_successful_renew_counts() {
        let mut history = guarded();
        renews(&mut history, Ticket(2), 8_334, 8_400);
        assert_eq!(lost(&mut history, 18_334, &UNKNOWN), Ok(Checked::Holds));
        let mut history = guarded();
        renews(&mut history, Ticket(2), 8_334, 8_400);
        assert_eq!(lost(&mut history, 17_000, &UNKNOWN), Err(PropertyDef::S18));
    }

    #[test]
    fn canary_guard_counts_from_forwarded_response() {
        for (at, verdict) in [(18_334, Ok(Checked::Holds)), (18_400, Err(PropertyDef::S18))] {
            let mut history = guarded();
            history.at(8_334);
            assert_eq!(guard_event(&mut history, GuardNews::Looks), Ok(Checked::Skipped));
            history.holds(Fact::RequestReceived { ticket: Ticket(2), request: &renew(7) });
            let answer = Err(RequestError::NotPrimary { leader: Some(MemberId(2)) });
            history.holds(Fact::ResponseDecided { ticket: Ticket(2), answer: &answer });
            let speaks_of = LogIndex(0);
            let durable = LogIndex(0);
            history.holds(Fact::ResponseSent {
                ticket: Ticket(2),
                asked: true,
                speaks_of,
                durable,
            });
            history.at(8_400);
            history
                .holds(Fact::ResponseRelayed { request: &renew(7), answer: &Ok(renewed(10_000)) });
            assert_eq!(lost(&mut history, at, &UNKNOWN), verdict);
        }
    }

    #[test]
    fn guard_uses_own_clock() {
        let mut history = History::<KeepAlive>::default();
        history.log(1, granted(7, 10_000));
        // Ten seconds on this clock take twenty in true time.
        let clock = Clock::new(Duration::ZERO, -500_000);
        let wanted = GuardNews::Wanted { of: MemberId(1), clock, in_bound: false };
        assert_eq!(guard_event(&mut history, wanted), Ok(Checked::Skipped));
        renews(&mut history, Ticket(1), 0, 0);
        assert_eq!(guard_event(&mut history, GuardNews::Lives { call: 1 }), Ok(Checked::Skipped));
        assert_eq!(clock.read(Duration::from_secs(20)), millis(10_000));
        assert_eq!(lost(&mut history, 20_000, &UNKNOWN), Ok(Checked::Holds));
    }
}
