//! S42, valid grant: a grant returns the requested ID, or else one that no other grant without an ID
//! has returned. Its TTL is the requested one, raised to a member's minimum.

use lessor::{Request, Response, Ttl};

use crate::judge::history::{Call, History};
use crate::judge::{Check, Checker, PropertyDef};
use crate::scenario::Script;

pub(crate) struct ValidGrant {
    /// The minimum TTL of each member, since any may have served a grant.
    min_ttls: Vec<Ttl>,
}

impl ValidGrant {
    pub(crate) fn new(scenario: &Script) -> Self {
        let configs = scenario.config.own.values().chain([&scenario.config.all]);
        Self { min_ttls: configs.map(|config| config.min_ttl).collect() }
    }
}

impl Checker for ValidGrant {
    const PROPERTY: PropertyDef = PropertyDef::safety("S42", "valid grant");
    const READS_HISTORY: bool = true;

    fn on_response(&mut self, history: &History, call: Call<'_>) -> Check {
        let (&Request::Grant { id: named, ttl: asked }, &Ok(Response::Granted { id, ttl, .. })) =
            (call.request, call.answer)
        else {
            return Check::skip();
        };
        let expected = match named {
            Some(named) if named != id => "the requested ID",
            None if history.times_generated(id) > 1 => "an ID that was not generated before",
            _ if self.min_ttls.iter().all(|min| ttl != asked.max(*min)) => {
                "the requested TTL, or `min_ttl` if that is longer"
            }
            _ => return Check::pass(),
        };
        Check::fail(expected, call).with_lease(id)
    }
}
