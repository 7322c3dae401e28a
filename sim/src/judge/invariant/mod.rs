//! The checkers, grouped by subject. Each file starts with the exact statement of its properties.
//!
//! A checker is written from the property, never from the code under test. Its tests include a
//! canary: a history with an injected bug that it must report.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a checker ignores the facts that do not concern it"
)]

use std::time::Duration;

use lessor::{LeaseId, Request, Response, Ttl};

use super::Finding;
use super::Judgements;
use super::checkers::Registry;
use super::event::GuardNews;
use super::fact::{Fact, Scene};
use super::property::PropertyDef;
use crate::model::State;
use crate::scenario::Script;

/// Implements [`FactCheck::wants`] for these variants of [`Fact`].
macro_rules! wants {
    ($($variant:ident)*) => {
        fn wants(&self, fact: &Fact<'_>) -> bool {
            matches!(fact, $(Fact::$variant { .. })|*)
        }
    };
}

mod backpressure;
mod client;
mod cluster;
mod conformance;
mod driver;
mod expiry;
mod history;
pub(crate) mod obligation;
mod recipes;
mod replication;
mod storage;

pub(crate) use self::client::ttl_guarantee::guaranteed_part;
pub(crate) use self::cluster::{entry_bytes, message_bytes};
pub(crate) use self::driver::exit::{Exit, SPURIOUS_EXIT, unrecoverable};
pub(crate) use self::history::{CLAIM_PROPERTIES, HISTORY_PROPERTIES};
pub(crate) use self::replication::agreement::check_barrier;

/// A checker of one or more properties of the catalogue. For a new property, implement [`Checker`](super::Checker).
pub(crate) trait FactCheck: Send {
    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding>;

    /// Whether the checker observes this variant of [`Fact`]; called once per variant.
    fn wants(&self, _fact: &Fact<'_>) -> bool {
        true
    }

    /// Receives the scenario before it runs.
    fn configure(&mut self, _scenario: &Script) {}

    /// Whether the checker keeps its state when the cluster is restored from a backup.
    fn outlives_the_log(&self) -> bool {
        false
    }
}

/// The built-in [`Checker`](super::Checker)s. Add one with a line `.with(subject::file::Type::new)`.
pub(crate) fn registry() -> Registry {
    Registry::default()
        .with(cluster::resources::Resources::new)
        .with(cluster::membership::Membership::new)
        .with(cluster::backup::Backup::new)
        .with(recipes::Recipe::<recipes::locks::Exclusion>::new)
        .with(recipes::Recipe::<recipes::leader::CurrentLeader>::new)
        .with(recipes::Recipe::<recipes::locks::Tokens>::new)
        .with(recipes::Recipe::<recipes::locks::Fairness>::new)
        .with(recipes::Recipe::<recipes::results::JustifiedResults>::new)
        .with(recipes::Recipe::<recipes::watch::WatchOrder>::new)
        .with(cluster::status::TruthfulStatus::new)
        .with(cluster::administration::Administration::new)
        .with(client::denied_write::DeniedWrite::new)
        .with(client::requested_write::RequestedWrite::new)
        .with(cluster::votes::Votes::new)
        .with(cluster::availability::Availability::new)
        .with(cluster::availability::Service::new)
        .with(cluster::latency::ResponseTime::new)
        .with(cluster::handover::Handover::new)
        .with(cluster::stability::Stability::new)
        .with(cluster::catch_up::CatchUp::new)
        .with(cluster::redirect::Redirect::new)
        .with(cluster::administration::MembershipProgress::new)
        .with(cluster::eviction::Eviction::new)
        .with(history::LastingLease::new)
        .with(history::LastingRevoke::new)
        .with(history::SingleHolder::new)
        .with(history::TokenOrder::new)
        .with(history::ValidGrant::new)
}

/// The checkers of the catalogue, in the order in which they run.
pub(crate) fn fact_checks() -> Vec<Box<dyn FactCheck>> {
    vec![
        Box::<expiry::early_expiry::EarlyExpiry>::default(),
        Box::<expiry::renew_race::RenewRace>::default(),
        Box::<client::ttl_guarantee::TtlGuarantee>::default(),
        Box::<storage::deletion::Deletion>::default(),
        Box::<storage::atomicity::Atomicity>::default(),
        Box::<replication::agreement::Agreement>::default(),
        Box::<replication::primary::Primary>::default(),
        Box::<replication::resurrection::Resurrection>::default(),
        Box::<driver::single_response::SingleResponse>::default(),
        Box::<driver::admission::Admission>::default(),
        Box::<replication::stale_leader::StaleLeader>::default(),
        Box::<driver::forwarding::Forwarding>::default(),
        Box::<client::keep_alive::KeepAlive>::default(),
        Box::<driver::subscription::Subscription>::default(),
        Box::<storage::host_keys::HostKeys>::default(),
        Box::<client::unique_id::UniqueId>::default(),
        Box::<conformance::Conformance>::default(),
        Box::<expiry::rate_limit::RateLimit>::default(),
        Box::<replication::fencing::Fencing>::default(),
        Box::<client::linearizability::Linearizability>::default(),
        Box::<expiry::smoothing::Smoothing>::default(),
        Box::<storage::commit_order::CommitOrder>::default(),
    ]
}

/// Returns the [`fact_checks`], configured for a run.
pub(super) fn for_run(script: &Script) -> Vec<Box<dyn FactCheck>> {
    let mut all = fact_checks();
    all.iter_mut().for_each(|check| check.configure(script));
    all
}

/// The lease and TTL that a successful response guarantees.
///
/// One delivery can grant, revoke and regrant an ID. A response with a different TTL is then about
/// the earlier lease; one with the same TTL guarantees no more than the new grant.
fn guaranteed_by(state: &State, request: &Request, response: &Response) -> Option<(LeaseId, Ttl)> {
    let (id, ttl) = match (request, response) {
        // The lease may have existed already, and then keeps its deadline.
        (Request::GrantOnce { .. }, _) => return None,
        (_, Response::Granted { id, ttl, .. }) => (*id, *ttl),
        (Request::Renew { id }, Response::Renewed { ttl }) => (*id, *ttl),
        _ => return None,
    };
    let of_another = state.leases.get(&id).is_some_and(|lease| lease.ttl != ttl);
    (!of_another).then_some((id, ttl))
}

/// How much time a lease has after a promotion, besides the extension.
fn left(lease: &crate::model::Lease) -> Duration {
    lease.checkpoint().unwrap_or(lease.ttl).as_duration()
}

#[cfg(test)]
pub(crate) mod harness;

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    /// Whether all canaries pass in a process in which violations of a property are ignored.
    fn canaries_pass(disabled: &str) -> bool {
        let program = std::env::current_exe().expect("a test runs from a file");
        let mut command = Command::new(program);
        command
            .args(["invariant::", "--skip", "every_property"])
            .env(harness::DISABLED_PROPERTY, disabled);
        let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
        status.expect("the tests can be run").success()
    }

    /// Each property has a canary that fails when the property is disabled.
    #[test]
    fn every_property_has_a_canary() {
        assert!(canaries_pass(""), "the canaries pass with all properties enabled");
        for PropertyDef { id, title, .. } in registry().properties() {
            assert!(!canaries_pass(id), "{id}, {title}, has no canary");
            println!("{id:<4} {title}: its canary fails when it is disabled");
        }
    }
}
