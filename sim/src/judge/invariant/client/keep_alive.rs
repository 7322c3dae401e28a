//! S18, a guard tells in time: a guard keeps a lease alive. It says that the lease is lost at the
//! latest one ttl after it asked for its last successful renew, on its own clock, and at once when
//! its engine has ended. If it gives up for lack of an answer, that ttl is over; if it says that
//! the lease is gone, it was told so. It asks for the next renew a third of the ttl after one that
//! succeeded, and no sooner than a tenth of it after one that failed.
//!
//! S18a, what is guarded stays: as long as a guard says nothing, its lease exists while its clock
//! shows less than `s + ttl * (1 - r) / (1 + r)`, where `s` is the time on that clock when it asked
//! for its last successful renew, unless a lessee asked for the revoke of the lease.
//!
//! S18 needs nothing, S18a needs Drift(r) as S2 does. If clocks went further before, L2 judges the renews that
//! were asked for after all faults were over. Broken by a guard that noticed the end of its
//! engine after a third of its ttl, and by engines that answered renews late.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::driver::CallError;
use lessor::{Error, Instant, LeaseId, MemberId, Request, RequestError, Response, Ticket, Ttl};

use super::revokes::Revokes;
use super::ttl_guarantee::certain;
use crate::judge::invariant::{Broken, Fact, GuardNews, Invariant, Judgements, Property, Scene};
use crate::model::clock::Clock;

/// The guards that there are, and which leases somebody asked to revoke.
#[derive(Debug, Default)]
pub(crate) struct KeepAlive {
    guards: BTreeMap<LeaseId, WatchedGuard>,
    /// Whose renew each ticket is.
    renews: BTreeMap<(MemberId, Ticket), LeaseId>,
    /// A moment from which on all faults are over.
    healed: Option<Duration>,
    revokes: Revokes,
    /// The calls by which others are about to renew these leases at these members.
    others: BTreeMap<(MemberId, LeaseId), u64>,
}

#[derive(Debug)]
struct WatchedGuard {
    of: MemberId,
    clock: Clock,
    in_bound: bool,
    lives: bool,
    /// When it last looked at its clock, if it has not asked since.
    looked: Option<Instant>,
    /// When it asked for the last renew that came in.
    asked: Option<Instant>,
    /// When it has to ask for the next one, until it has looked at its clock then.
    next: Option<Instant>,
    /// The renews that came in, with when they were asked for, and the ttl if they were granted.
    open: BTreeMap<Ticket, (Instant, Option<Ttl>)>,
    /// When it asked for the last one for which its member does not lead, and which may have gone on to another.
    forwarded: Option<Instant>,
    /// The last one that succeeded, and when it was told.
    kept: Option<(Instant, Ttl, Duration)>,
    /// When it was decided to tell it that there is no such lease.
    refused: Option<Duration>,
    /// Whether it was told so at the same moment: then there is nothing left to ask for.
    is_over: bool,
    /// When its engine ended.
    gone: Option<Duration>,
}

impl Invariant for KeepAlive {
    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        judged: &mut Judgements,
    ) -> Result<(), Broken> {
        if scene.healed.is_some() {
            self.healed.get_or_insert(scene.now);
        }
        self.revokes.note(fact);
        match fact {
            Fact::Guard { lease, news } => return self.hear(scene, *lease, *news, judged),
            Fact::Sent { call, request: Request::Renew { id } } => {
                self.others.insert((scene.member, *id), *call);
            }
            Fact::Left { call, .. } => self.others.retain(|_, other| other != call),
            Fact::Came { ticket, request: Request::Renew { id } } => {
                if self.others.remove(&(scene.member, *id)).is_some() {
                    return Ok(());
                }
                if let Some(guard) = self.guards.get_mut(id)
                    && guard.of == scene.member
                    && let Some(asked) = guard.looked.take()
                {
                    if guard.is_over {
                        let what = format!("the guard of lease {id} asks on, but knows of its end");
                        return Err(Broken::new(Property::S18, what).about(*id));
                    }
                    guard.judge_pace(*id, asked)?;
                    guard.open.insert(*ticket, (asked, None));
                    self.renews.insert((scene.member, *ticket), *id);
                }
            }
            Fact::Decided { ticket, answer } => {
                if let Some(id) = self.renews.get(&(scene.member, *ticket))
                    && let Some(guard) = self.guards.get_mut(id)
                {
                    guard.decided(scene.now, *ticket, answer);
                }
            }
            Fact::Told { ticket, .. } => {
                if let Some(id) = self.renews.remove(&(scene.member, *ticket))
                    && let Some(guard) = self.guards.get_mut(&id)
                    && let Some((asked, ttl)) = guard.open.remove(ticket)
                {
                    guard.forwarded = Some(asked);
                    guard.is_over |= guard.refused == Some(scene.now);
                    if let Some(ttl) = ttl {
                        guard.is_told(scene, asked, ttl);
                    }
                }
            }
            Fact::BroughtBack { request: Request::Renew { id }, answer } => {
                if let Some(guard) = self.guards.get_mut(id)
                    && guard.of == scene.member
                    && let Some(asked) = guard.forwarded
                {
                    guard.is_refused(scene.now, answer);
                    if let Ok(Response::Renewed { ttl }) = answer {
                        guard.is_told(scene, asked, *ttl);
                    }
                }
            }
            Fact::Forgot { ticket } => {
                self.renews.remove(&(scene.member, *ticket));
            }
            Fact::Agreed { applied, .. } => {
                if let Some((id, _)) = &applied.revoked {
                    return self.judge_end(scene, *id, judged);
                }
            }
            Fact::Gone => {
                self.renews.retain(|(member, _), _| *member != scene.member);
                for guard in self.guards.values_mut().filter(|guard| guard.of == scene.member) {
                    guard.gone.get_or_insert(scene.now);
                }
            }
            // An engine that is aborted while it waits for a processor notices when it has one.
            Fact::Scheduled => {
                for guard in self.guards.values_mut().filter(|guard| guard.of == scene.member) {
                    guard.gone = guard.gone.map(|_| scene.now);
                }
            }
            Fact::Opened { .. } | Fact::Ended { .. } => {
                for (id, guard) in self.guards.iter().filter(|(_, guard)| guard.lives) {
                    guard.judge_silence(scene, *id)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl KeepAlive {
    fn hear(
        &mut self,
        scene: &Scene<'_>,
        id: LeaseId,
        news: GuardNews<'_>,
        judged: &mut Judgements,
    ) -> Result<(), Broken> {
        match news {
            GuardNews::Wanted { of, clock, in_bound } => {
                self.guards.insert(id, WatchedGuard::new(of, clock, in_bound));
            }
            GuardNews::Looks => {
                if let Some(guard) = self.guards.get_mut(&id) {
                    guard.looks(id, guard.clock.read(scene.now))?;
                }
                if !scene.state.leases.contains_key(&id) {
                    return self.judge_end(scene, id, judged);
                }
                if let Some((property, left)) = self.promise(scene, id)
                    && !left.is_zero()
                {
                    return judged.hold(&[property]);
                }
            }
            GuardNews::Lives { .. } => {
                if let Some(guard) = self.guards.get_mut(&id) {
                    guard.lives = true;
                }
            }
            GuardNews::Dropped => {
                self.guards.remove(&id);
            }
            GuardNews::Lost { why } => {
                let Some(guard) = self.guards.remove(&id) else { return Ok(()) };
                guard.judge_silence(scene, id)?;
                guard.judge_reason(scene, id, why)?;
                return judged.hold(&[Property::S18]);
            }
        }
        Ok(())
    }

    /// Judges that a lease does not exist any more.
    fn judge_end(
        &self,
        scene: &Scene<'_>,
        id: LeaseId,
        judged: &mut Judgements,
    ) -> Result<(), Broken> {
        let Some((property, left)) = self.promise(scene, id) else { return Ok(()) };
        if !left.is_zero() && !self.revokes.has(id) {
            let what =
                format!("lease {id} is gone {left:?} before its guard must count on it no more");
            return Err(Broken::new(property, what).about(id));
        }
        judged.hold(&[property])
    }

    /// How much longer the guard of a lease can count on it, if it has one on a clock within the bound, and which
    /// property says so.
    fn promise(&self, scene: &Scene<'_>, id: LeaseId) -> Option<(Property, Duration)> {
        let guard = self.guards.get(&id).filter(|guard| guard.in_bound && guard.lives)?;
        let (asked, ttl, _) = guard.kept?;
        let is_healed = self.healed.is_some_and(|healed| guard.clock.read(healed) <= asked);
        let property = match (scene.clocks_hold, is_healed) {
            (true, _) => Property::S18a,
            (false, true) => Property::L2,
            (false, false) => return None,
        };
        let until = asked.saturating_add(certain(ttl.as_duration(), scene.bound_ppm));
        Some((property, until.saturating_since(guard.clock.read(scene.now))))
    }
}

impl WatchedGuard {
    fn new(of: MemberId, clock: Clock, in_bound: bool) -> Self {
        Self {
            of,
            clock,
            in_bound,
            lives: false,
            looked: None,
            asked: None,
            next: None,
            open: BTreeMap::new(),
            forwarded: None,
            kept: None,
            refused: None,
            is_over: false,
            gone: None,
        }
    }

    fn decided(&mut self, now: Duration, ticket: Ticket, answer: &Result<Response, RequestError>) {
        let Some((_, granted)) = self.open.get_mut(&ticket) else { return };
        *granted = match answer {
            Ok(Response::Renewed { ttl }) => Some(*ttl),
            Ok(_) | Err(_) => None,
        };
        self.is_refused(now, answer);
    }

    fn is_refused(&mut self, now: Duration, answer: &Result<Response, RequestError>) {
        if *answer == Err(RequestError::Refused(Error::LeaseNotFound)) {
            self.refused = Some(now);
        }
    }

    /// It is told that the renew for which it asked then has succeeded.
    fn is_told(&mut self, scene: &Scene<'_>, asked: Instant, ttl: Ttl) {
        self.kept = Some((asked, ttl, scene.now));
        let next = asked.saturating_add(ttl.as_duration() / 3);
        self.next = Some(next.max(self.clock.read(scene.now)));
    }

    /// It looks at its clock, and asks for a renew if it is time for one.
    fn looks(&mut self, id: LeaseId, clock: Instant) -> Result<(), Broken> {
        self.looked = Some(clock);
        let Some(next) = self.next.take_if(|next| *next <= clock) else { return Ok(()) };
        let late = clock.saturating_since(next);
        // A timer may itself come a moment late.
        if late > 2 * A_MOMENT {
            let what = format!("the guard of lease {id} renews it {late:?} too late");
            return Err(Broken::new(Property::S18, what).about(id).of(self.of));
        }
        Ok(())
    }

    /// Judges how long it has waited since it asked for a renew the last time.
    fn judge_pace(&mut self, id: LeaseId, asked: Instant) -> Result<(), Broken> {
        let Some(before) = self.asked.replace(asked) else { return Ok(()) };
        let Some((kept, ttl, _)) = self.kept else { return Ok(()) };
        let least = ttl.as_duration() / if kept == before { 3 } else { 10 };
        let waited = asked.saturating_since(before);
        if waited < least {
            let what =
                format!("the guard of lease {id} asks again after {waited:?}, not after {least:?}");
            return Err(Broken::new(Property::S18, what).about(id).of(self.of));
        }
        Ok(())
    }

    /// When it may count on its lease no more.
    fn end(&self) -> Option<Instant> {
        self.kept.map(|(asked, ttl, _)| asked.saturating_add(ttl.as_duration()))
    }

    /// Judges that it has said nothing until now.
    fn judge_silence(&self, scene: &Scene<'_>, id: LeaseId) -> Result<(), Broken> {
        if let Some(gone) = self.gone
            && scene.now > gone + A_MOMENT
        {
            let late = scene.now.saturating_sub(gone);
            let what = format!(
                "the guard of lease {id} was not told for {late:?} that its engine has ended"
            );
            return Err(Broken::new(Property::S18, what).about(id).of(self.of));
        }
        let clock = self.clock.read(scene.now);
        // A renew that is answered too late is told and is over at once.
        let heard = self.kept.is_some_and(|(_, _, told)| scene.now > told + A_MOMENT);
        if let Some(end) = self.end()
            && heard
            && clock > end.saturating_add(A_MOMENT)
        {
            let late = clock.saturating_since(end);
            let what = format!("the guard of lease {id} counts on it {late:?} longer than it may");
            return Err(Broken::new(Property::S18, what).about(id).of(self.of));
        }
        Ok(())
    }

    /// Judges why it says that its lease is lost.
    fn judge_reason(&self, scene: &Scene<'_>, id: LeaseId, why: &CallError) -> Result<(), Broken> {
        let wrong = match why {
            CallError::Request(RequestError::Unknown | RequestError::NotPrimary { .. }) => {
                let clock = self.clock.read(scene.now);
                // What was told just now it may not have heard.
                let heard = self.kept.filter(|(_, _, told)| scene.now > *told + A_MOMENT);
                heard.is_some_and(|(asked, ttl, _)| clock < asked.saturating_add(ttl.as_duration()))
            }
            CallError::Request(RequestError::Refused(_)) => self.refused.is_none(),
            CallError::Request(RequestError::Stopped) | CallError::Failed(_) => false,
            CallError::Unattended => true,
        };
        if wrong {
            let what = format!("the guard of lease {id} gave it up without need: {why}");
            return Err(Broken::new(Property::S18, what).about(id).of(self.of));
        }
        Ok(())
    }
}

/// What a few turns of the executor may take.
const A_MOMENT: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use lessor::LogIndex;

    use super::*;
    use crate::judge::invariant::harness::{
        History, Judged, granted, lease, millis, renew, renewed, revoked,
    };

    const UNKNOWN: CallError = CallError::Request(RequestError::Unknown);
    const NOT_FOUND: CallError = CallError::Request(RequestError::Refused(Error::LeaseNotFound));

    fn news(history: &mut History<KeepAlive>, news: GuardNews<'_>) -> Result<Judged, Property> {
        let fact = Fact::Guard { lease: lease(7), news };
        history.see(fact).map_err(|broken| broken.property)
    }

    fn renews(history: &mut History<KeepAlive>, ticket: Ticket, asked: u64, told: u64) {
        history.at(asked);
        news(history, GuardNews::Looks).expect("it counts on its lease");
        history.holds(Fact::Came { ticket, request: &renew(7) });
        history.at(told);
        let answer = Ok(renewed(10_000));
        history.holds(Fact::Decided { ticket, answer: &answer });
        let (speaks_of, durable) = (LogIndex(0), LogIndex(0));
        history.holds(Fact::Told { ticket, asked: true, speaks_of, durable });
    }

    /// A guard of a lease of 10 s, asked for at 5 s and answered at 6 s, on a clock that shows an hour more.
    fn guarded() -> History<KeepAlive> {
        guarded_after(History::default())
    }

    fn guarded_after(mut history: History<KeepAlive>) -> History<KeepAlive> {
        history.log(1, granted(7, 10_000));
        let clock = Clock::new(Duration::from_secs(3_600), 0);
        let wanted = GuardNews::Wanted { of: MemberId(1), clock, in_bound: true };
        assert_eq!(news(&mut history, wanted), Ok(Judged::NotConcerned));
        renews(&mut history, Ticket(1), 5_000, 6_000);
        assert_eq!(news(&mut history, GuardNews::Lives { call: 1 }), Ok(Judged::NotConcerned));
        history
    }

    fn lost(
        history: &mut History<KeepAlive>,
        at: u64,
        why: &CallError,
    ) -> Result<Judged, Property> {
        history.at(at);
        news(history, GuardNews::Lost { why })
    }

    #[test]
    fn canary_a_guard_that_counts_from_the_answer_is_found() {
        assert_eq!(lost(&mut guarded(), 15_000, &UNKNOWN), Ok(Judged::Holds));
        assert_eq!(lost(&mut guarded(), 16_000, &UNKNOWN), Err(Property::S18));
    }

    #[test]
    fn canary_a_guard_that_says_nothing_is_found() {
        let end = crate::judge::invariant::End::default();
        for (at, verdict) in [(14_999, None), (15_002, Some(Property::S18))] {
            let mut history = guarded();
            history.at(at);
            let seen = history.see(Fact::Ended { end: &end });
            assert_eq!(seen.err().map(|broken| broken.property), verdict);
        }
    }

    #[test]
    fn canary_a_guard_that_learns_of_the_end_of_its_engine_by_its_next_renew_is_found() {
        let stopped = CallError::Request(RequestError::Stopped);
        for (at, verdict) in [(7_000, Ok(Judged::Holds)), (8_334, Err(Property::S18))] {
            let mut history = guarded();
            history.at(7_000);
            history.holds(Fact::Gone);
            assert_eq!(lost(&mut history, at, &stopped), verdict);
        }
    }

    /// Seed 303020.
    #[test]
    fn an_engine_that_is_aborted_ends_when_it_has_a_processor() {
        let stopped = CallError::Request(RequestError::Stopped);
        for (at, verdict) in [(7_013, Ok(Judged::Holds)), (7_015, Err(Property::S18))] {
            let mut history = guarded();
            history.at(7_000);
            history.holds(Fact::Gone);
            history.at(7_013);
            history.holds(Fact::Scheduled);
            assert_eq!(lost(&mut history, at, &stopped), verdict);
        }
    }

    #[test]
    fn canary_a_guard_that_gives_up_too_soon_is_found() {
        assert_eq!(lost(&mut guarded(), 14_999, &UNKNOWN), Err(Property::S18));
        assert_eq!(lost(&mut guarded(), 14_999, &CallError::Unattended), Err(Property::S18));
    }

    #[test]
    fn canary_a_refusal_that_nobody_gave_is_found() {
        assert_eq!(lost(&mut guarded(), 9_000, &NOT_FOUND), Err(Property::S18));
        let mut history = guarded();
        history.at(8_334);
        assert_eq!(news(&mut history, GuardNews::Looks), Ok(Judged::Holds));
        history.holds(Fact::Came { ticket: Ticket(2), request: &renew(7) });
        let answer = Err(RequestError::Refused(Error::LeaseNotFound));
        history.holds(Fact::Decided { ticket: Ticket(2), answer: &answer });
        assert_eq!(lost(&mut history, 9_000, &NOT_FOUND), Ok(Judged::Holds));
    }

    #[test]
    fn canary_a_guard_that_asks_on_after_the_end_of_its_lease_is_found() {
        let mut history = guarded();
        for (at, ticket, verdict) in [(8_334, 2, None), (9_334, 3, Some(Property::S18))] {
            history.at(at);
            history.holds(Fact::Guard { lease: lease(7), news: GuardNews::Looks });
            let came = Fact::Came { ticket: Ticket(ticket), request: &renew(7) };
            assert_eq!(history.see(came).err().map(|broken| broken.property), verdict);
            let (ticket, answer) = (Ticket(2), Err(RequestError::Refused(Error::LeaseNotFound)));
            history.holds(Fact::Decided { ticket, answer: &answer });
            let durable = LogIndex(0);
            history.holds(Fact::Told { ticket, asked: true, speaks_of: durable, durable });
        }
    }

    #[test]
    fn canary_a_guard_that_asks_too_often_or_too_late_is_found() {
        // A third of 10 s after 5 s, and a tenth of it after a renew that failed.
        for (at, verdict) in [(8_333, Err(Property::S18)), (8_334, Ok(()))] {
            let mut history = guarded();
            history.at(at);
            assert_eq!(news(&mut history, GuardNews::Looks), Ok(Judged::Holds));
            let came = Fact::Came { ticket: Ticket(2), request: &renew(7) };
            assert_eq!(history.see(came).map(drop).map_err(|broken| broken.property), verdict);
        }
        for (at, verdict) in [(9_333, Err(Property::S18)), (9_334, Ok(()))] {
            let mut history = guarded();
            history.at(8_334);
            assert_eq!(news(&mut history, GuardNews::Looks), Ok(Judged::Holds));
            history.holds(Fact::Came { ticket: Ticket(2), request: &renew(7) });
            history.at(at);
            assert_eq!(news(&mut history, GuardNews::Looks), Ok(Judged::Holds));
            let came = Fact::Came { ticket: Ticket(3), request: &renew(7) };
            assert_eq!(history.see(came).map(drop).map_err(|broken| broken.property), verdict);
        }
        let mut history = guarded();
        history.at(8_336);
        assert_eq!(news(&mut history, GuardNews::Looks), Err(Property::S18));
    }

    /// For instance that of an earlier guard, which a slow network brings to the member.
    #[test]
    fn a_renew_of_somebody_else_is_not_taken_for_one_of_the_guard() {
        let mut history = guarded();
        history.at(6_000);
        assert_eq!(news(&mut history, GuardNews::Looks), Ok(Judged::Holds));
        history.holds(Fact::Sent { call: 5, request: &renew(7) });
        history.holds(Fact::Came { ticket: Ticket(2), request: &renew(7) });
        let came = Fact::Came { ticket: Ticket(3), request: &renew(7) };
        assert_eq!(history.see(came).map_err(|broken| broken.property), Err(Property::S18));
    }

    #[test]
    fn canary_a_lease_that_ends_under_its_guard_is_found() {
        for (at, verdict) in [(14_999, Err(Property::S18a)), (15_000, Ok(Judged::Holds))] {
            let mut history = guarded();
            history.at(at);
            assert_eq!(history.try_log(2, revoked(7)).map_err(|broken| broken.property), verdict);
        }
    }

    #[test]
    fn canary_after_the_faults_a_lease_stays_under_its_guard_whatever_clocks_did_before() {
        for (healed, verdict) in [(5_001, Ok(Judged::NotConcerned)), (5_000, Err(Property::L2))] {
            let mut history = History::<KeepAlive>::default();
            history.log(1, granted(7, 10_000));
            history.clocks_hold = false;
            let clock = Clock::new(Duration::from_secs(3_600), 0);
            let wanted = GuardNews::Wanted { of: MemberId(1), clock, in_bound: true };
            news(&mut history, wanted).expect("it may");
            let heals = |history: &mut History<KeepAlive>| {
                history.at(healed);
                history.healed = Some(Duration::from_millis(healed));
                history.holds(Fact::Resumed);
            };
            if healed == 5_000 {
                heals(&mut history);
            }
            renews(&mut history, Ticket(1), 5_000, 6_000);
            if healed > 5_000 {
                heals(&mut history);
            }
            news(&mut history, GuardNews::Lives { call: 1 }).expect("it may");
            history.at(14_999);
            assert_eq!(history.try_log(2, revoked(7)).map_err(|broken| broken.property), verdict);
        }
    }

    #[test]
    fn canary_a_guard_that_goes_on_without_its_lease_is_found() {
        let mut history = guarded();
        history.at(8_333);
        assert_eq!(news(&mut history, GuardNews::Looks), Ok(Judged::Holds));
        history.state().leases.clear();
        assert_eq!(news(&mut history, GuardNews::Looks), Err(Property::S18a));
    }

    #[test]
    fn a_lease_ends_if_a_lessee_asks_for_it_or_its_guard_is_dropped() {
        let mut history = guarded();
        history.holds(Fact::Asked { request: &Request::Revoke { id: lease(7) } });
        assert_eq!(history.try_log(2, revoked(7)), Ok(Judged::Holds));
        let mut history = guarded();
        assert_eq!(news(&mut history, GuardNews::Dropped), Ok(Judged::NotConcerned));
        assert_eq!(history.try_log(2, revoked(7)), Ok(Judged::NotConcerned));
    }

    /// A revoke waited for a place in the queue until the lease was granted, and its guard renewed it.
    #[test]
    fn a_lease_ends_if_that_was_asked_for_before_it_was_granted() {
        let mut history = History::<KeepAlive>::default();
        history.holds(Fact::Asked { request: &Request::Revoke { id: lease(7) } });
        let mut history = guarded_after(history);
        assert_eq!(history.try_log(2, revoked(7)), Ok(Judged::Holds));
    }

    #[test]
    fn the_last_renew_that_succeeded_counts() {
        let mut history = guarded();
        renews(&mut history, Ticket(2), 8_334, 8_400);
        assert_eq!(lost(&mut history, 18_334, &UNKNOWN), Ok(Judged::Holds));
        let mut history = guarded();
        renews(&mut history, Ticket(2), 8_334, 8_400);
        assert_eq!(lost(&mut history, 17_000, &UNKNOWN), Err(Property::S18));
    }

    #[test]
    fn canary_a_guard_that_counts_from_an_answer_of_another_member_is_found() {
        for (at, verdict) in [(18_334, Ok(Judged::Holds)), (18_400, Err(Property::S18))] {
            let mut history = guarded();
            history.at(8_334);
            assert_eq!(news(&mut history, GuardNews::Looks), Ok(Judged::Holds));
            history.holds(Fact::Came { ticket: Ticket(2), request: &renew(7) });
            let answer = Err(RequestError::NotPrimary { leader: Some(MemberId(2)) });
            history.holds(Fact::Decided { ticket: Ticket(2), answer: &answer });
            let (speaks_of, durable) = (LogIndex(0), LogIndex(0));
            history.holds(Fact::Told { ticket: Ticket(2), asked: true, speaks_of, durable });
            history.at(8_400);
            history.holds(Fact::BroughtBack { request: &renew(7), answer: &Ok(renewed(10_000)) });
            assert_eq!(lost(&mut history, at, &UNKNOWN), verdict);
        }
    }

    #[test]
    fn the_clock_that_counts_is_its_own() {
        let mut history = History::<KeepAlive>::default();
        history.log(1, granted(7, 10_000));
        // Ten seconds on it are twenty.
        let clock = Clock::new(Duration::ZERO, -500_000);
        let wanted = GuardNews::Wanted { of: MemberId(1), clock, in_bound: false };
        assert_eq!(news(&mut history, wanted), Ok(Judged::NotConcerned));
        renews(&mut history, Ticket(1), 0, 0);
        assert_eq!(news(&mut history, GuardNews::Lives { call: 1 }), Ok(Judged::NotConcerned));
        assert_eq!(clock.read(Duration::from_secs(20)), millis(10_000));
        history.at(15_000);
        assert_eq!(history.try_log(2, revoked(7)), Ok(Judged::NotConcerned));
        assert_eq!(lost(&mut history, 20_000, &UNKNOWN), Ok(Judged::Holds));
    }
}
