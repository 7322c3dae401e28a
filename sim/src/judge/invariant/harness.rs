//! A synthetic history for the canaries: one invariant, a state for each member, and a manual
//! clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{
    Checkpoint, Command, Config, Digest, Entry, ExpiredBatch, Instant, LeaseId, LogIndex, MemberId,
    Proposal, Request, Response, Term, Transaction, Ttl,
};

use super::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};
use crate::judge::{Check, Checker};
use crate::model::State;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Checked {
    /// A property was checked and holds.
    Holds,
    /// Nothing was checked.
    Skipped,
}

pub(crate) struct History<I> {
    invariant: I,
    pub(crate) config: Config,
    states: BTreeMap<MemberId, State>,
    member: MemberId,
    now: Duration,
    pub(crate) renewed_and_gone: BTreeSet<LeaseId>,
    pub(crate) clocks_hold: bool,
    pub(crate) healed: Option<Duration>,
    pub(crate) bound_ppm: u32,
    pub(crate) latest: Instant,
}

impl<I: Default> Default for History<I> {
    fn default() -> Self {
        let states = BTreeMap::from([(MemberId(1), State::default())]);
        let member = MemberId(1);
        Self {
            invariant: I::default(),
            config: Config::default(),
            states,
            member,
            now: Duration::ZERO,
            renewed_and_gone: BTreeSet::new(),
            clocks_hold: true,
            healed: None,
            bound_ppm: 0,
            latest: Instant::ZERO,
        }
    }
}

impl<I: FactCheck> History<I> {
    pub(crate) fn at(&mut self, millis: u64) {
        self.now = Duration::from_millis(millis);
    }

    pub(crate) fn on(&mut self, member: u64) {
        self.member = MemberId(member);
    }

    pub(crate) fn state(&mut self) -> &mut State {
        self.states.entry(self.member).or_default()
    }

    #[expect(clippy::needless_pass_by_value, reason = "a literal reads better without a borrow")]
    pub(crate) fn check(&mut self, fact: Fact<'_>) -> Result<Checked, Broken> {
        let state = self.states.entry(self.member).or_default();
        let now = self.now;
        let member = self.member;
        let config = &self.config;
        let clock = Instant::ZERO.saturating_add(now);
        let renewed_and_gone = &self.renewed_and_gone;
        let bound_ppm = self.bound_ppm;
        let latest = self.latest.max(clock);
        let scene = Scene {
            now,
            lessees: now,
            clocks_hold: self.clocks_hold,
            clocks_steady: self.clocks_hold,
            healed: self.healed,
            bound_ppm,
            member,
            clock,
            has_queue: true,
            latest,
            renewed_and_gone,
            state,
            config,
        };
        if !self.invariant.wants(&fact) {
            return Ok(Checked::Skipped);
        }
        let mut checks = Judgements::default();
        let verdict = self.invariant.observe(&scene, &fact, &mut checks);
        match verdict.map_err(|it| Broken::of(&it)) {
            Err(broken) if !is_disabled(broken.property.id) => Err(broken),
            Err(_) | Ok(()) if checks.by_id().any(|(_, count)| count > 0) => Ok(Checked::Holds),
            Err(_) | Ok(()) => Ok(Checked::Skipped),
        }
    }

    pub(crate) fn holds(&mut self, fact: Fact<'_>) {
        self.check(fact).expect("no violation yet");
    }

    /// The property violated, if the member handles an input at this time.
    pub(crate) fn verdict_at(&mut self, millis: u64) -> Option<PropertyDef> {
        self.at(millis);
        let stands = Fact::DigestReported { applied: LogIndex(0), digest: Digest::default() };
        self.check(stands).err().map(|broken| broken.property)
    }

    /// Commits an entry and applies it on the member.
    pub(crate) fn try_log(&mut self, index: u64, command: Command) -> Result<Checked, Broken> {
        let entry = entry(index, command);
        let applied = self.state().apply(&entry);
        let agreed = self.check(Fact::EntryCommitted { entry: &entry, applied: &applied })?;
        let checks = self.check(Fact::EntryApplied { entry: &entry, applied: &applied })?;
        Ok(if agreed == Checked::Holds { agreed } else { checks })
    }

    pub(crate) fn log(&mut self, index: u64, command: Command) {
        self.try_log(index, command).expect("no violation yet");
    }
}

/// A synthetic history for the canary of a [`Checker`] of facts.
pub(crate) struct Observed<C> {
    checker: C,
    pub(crate) state: State,
}

impl<C: Checker> Observed<C> {
    pub(crate) fn new(checker: C) -> Self {
        Self { checker, state: State::default() }
    }

    /// Returns whether the checker fails.
    pub(crate) fn fact(&mut self, fact: &Fact<'_>) -> bool {
        let scene = Scene {
            now: Duration::ZERO,
            lessees: Duration::ZERO,
            clocks_hold: true,
            clocks_steady: true,
            healed: None,
            bound_ppm: 0,
            member: MemberId(1),
            clock: Instant::ZERO,
            has_queue: true,
            latest: Instant::ZERO,
            renewed_and_gone: &BTreeSet::new(),
            state: &self.state,
            config: &Config::default(),
        };
        fails::<C>(&self.checker.on_fact(&scene, fact))
    }
}

pub(crate) fn promoted() -> Fact<'static> {
    Fact::Promoted { again: false, barrier: LogIndex(0) }
}

pub(crate) fn lease(id: i64) -> LeaseId {
    LeaseId::new(id).expect("not zero")
}

pub(crate) fn millis(millis: u64) -> Instant {
    Instant::from_millis(millis)
}

pub(crate) fn granted(id: i64, ttl_ms: u64) -> Command {
    Command::Grant { id: lease(id), ttl: Ttl::from_millis(ttl_ms) }
}

pub(crate) fn revoked(id: i64) -> Command {
    Command::Revoke { id: lease(id) }
}

pub(crate) fn checkpointed(id: i64, left_ms: u64) -> Command {
    let checkpoint = Checkpoint { id: lease(id), remaining: Some(Ttl::from_millis(left_ms)) };
    Command::Checkpoint { checkpoints: vec![checkpoint] }
}

pub(crate) fn renew(id: i64) -> Request {
    Request::Renew { id: lease(id) }
}

pub(crate) fn renewed(ttl_ms: u64) -> Response {
    Response::Renewed { ttl: Ttl::from_millis(ttl_ms) }
}

pub(crate) fn batch(ids: &[i64]) -> ExpiredBatch {
    ExpiredBatch { leases: ids.iter().map(|id| lease(*id)).collect() }
}

pub(crate) fn entry(index: u64, command: Command) -> Entry {
    let term = Term(1);
    let proposal = Some(Proposal { term, sequence: index, command });
    Entry { index: LogIndex(index), term, proposal }
}

pub(crate) fn transaction(after: u64, applied: u64) -> Transaction {
    let after = LogIndex(after);
    let applied = LogIndex(applied);
    Transaction { after, applied, digest: Digest::default(), reset: false, changes: Vec::new() }
}

/// Whether this property's violations are ignored, to prove that its canaries notice.
#[expect(clippy::disallowed_methods, reason = "only tests read it; it affects no run")]
pub(crate) fn is_disabled(id: &str) -> bool {
    std::env::var(DISABLED_PROPERTY).is_ok_and(|disabled| disabled == id)
}

/// Whether a check failed. Canaries of a [`Checker`] must use this, so that
/// `every_property_has_a_canary` can disable the property.
pub(crate) fn fails<C: Checker>(check: &Check) -> bool {
    check.is_failure() && !is_disabled(C::PROPERTY.id)
}

/// The environment variable that names the property to ignore.
pub(crate) const DISABLED_PROPERTY: &str = "LESSOR_SIM_TEST_DISABLED_PROPERTY";

/// What the tests compare of a finding.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Broken {
    pub(crate) property: PropertyDef,
    pub(crate) what: String,
    pub(crate) lease: Option<LeaseId>,
}

impl Broken {
    fn of(finding: &Finding) -> Self {
        let property = PropertyDef::of_id(&finding.id).expect("it is in the catalogue");
        Self { property, what: finding.message_with_rule(), lease: finding.lease }
    }
}
