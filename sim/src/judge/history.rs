//! Feeds a run's events to the clients' history, which `lessor-test` keeps.

use lessor_test::internal::history::Interval;
pub(crate) use lessor_test::internal::history::{Call, History};

use super::invariant::guaranteed_part;
use super::{Event, GuardNews, Kind};
use crate::model::State;
use crate::scenario::Clocks;

pub(crate) fn new(clocks: &Clocks) -> History {
    let clocks = clocks.clone();
    History::with_drift(Box::new(move |sent, ttl, now| {
        let lasts = guaranteed_part(ttl.as_duration(), clocks.bound_ppm);
        clocks.of_lessees(now) < clocks.of_lessees(sent).saturating_add(lasts)
    }))
}

/// Records an event. Returns the call that it completes, if its response is to be checked.
#[expect(clippy::wildcard_enum_match_arm, reason = "clients see few events")]
pub(crate) fn handle_event<'a>(history: &mut History, event: &Event<'a>) -> Option<Call<'a>> {
    match event.kind {
        Kind::Sent { call, request } => history.handle_request(event.now, call, request),
        Kind::Answered { call, request, sent, answer, .. } => {
            let during = Interval { sent, answered: event.now };
            return history.handle_response(call, Call { request, answer, during });
        }
        Kind::Guard { lease, news: GuardNews::Wanted { .. }, .. } => history.handle_guard(lease),
        Kind::ClockUnsteady { ahead: true } => history.handle_fast_clock(),
        Kind::Healed { .. } => history.handle_healed(event.now),
        Kind::BeganAnew { entries, .. } => {
            history.void_responses();
            let mut state = State::default();
            for entry in entries {
                state.apply(entry);
            }
            for (id, _) in state.leases.iter().filter(|(_, lease)| lease.is_retired()) {
                history.handle_retired(*id);
            }
        }
        Kind::Down { .. } => history.handle_exit(),
        _ => {}
    }
    None
}
