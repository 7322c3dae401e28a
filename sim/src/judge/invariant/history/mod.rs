//! The rules of `lessor-test` on the clients' [history](crate::judge::history), as checkers for any host.

use lessor::Ttl;
use lessor_test::internal::history::{Contradiction, RULES};

use crate::judge::history::{Call, History};
use crate::judge::{Check, Checker, PropertyDef, Subject};
use crate::scenario::Script;

#[cfg(test)]
mod tests;

/// The properties that need nothing but responses.
pub(crate) const HISTORY_PROPERTIES: [PropertyDef; RULES.len()] = [
    LastingLease::PROPERTY,
    LastingRevoke::PROPERTY,
    SingleHolder::PROPERTY,
    TokenOrder::PROPERTY,
    ValidGrant::PROPERTY,
];

/// Those that a host without claims may give no occasion to check.
pub(crate) const CLAIM_PROPERTIES: [PropertyDef; 2] =
    [SingleHolder::PROPERTY, TokenOrder::PROPERTY];

pub(super) type LastingLease = HistoryRule<0>;
pub(super) type LastingRevoke = HistoryRule<1>;
pub(super) type SingleHolder = HistoryRule<2>;
pub(super) type TokenOrder = HistoryRule<3>;
pub(super) type ValidGrant = HistoryRule<4>;

#[derive(Default)]
pub(super) struct HistoryRule<const RULE: usize> {
    /// The minimum TTL of each member, since any may have served a grant.
    min_ttls: Vec<Ttl>,
}

impl<const RULE: usize> HistoryRule<RULE> {
    pub(super) fn new(scenario: &Script) -> Self {
        let configs = scenario.config.own.values().chain([&scenario.config.all]);
        Self { min_ttls: configs.map(|config| config.min_ttl).collect() }
    }
}

impl<const RULE: usize> Checker for HistoryRule<RULE> {
    const PROPERTY: PropertyDef = PropertyDef::safety(RULES[RULE].id, RULES[RULE].title);
    const READS_HISTORY: bool = true;

    fn on_response(&mut self, history: &History, call: Call<'_>) -> Check {
        let Contradiction { expected, lease, earlier } =
            match (RULES[RULE].check)(history, call, &self.min_ttls) {
                None => return Check::skip(),
                Some(Ok(())) => return Check::pass(),
                Some(Err(contradiction)) => contradiction,
            };
        let failed = Check::fail(expected, call).with_lease(lease);
        let Some(earlier) = earlier else { return failed };
        let times = [earlier.sent, earlier.answered, call.during.sent, call.during.answered];
        failed.with(Subject::of_request(call.request)).with(times.map(Subject::Event))
    }
}
