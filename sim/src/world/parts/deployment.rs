//! How the members are deployed: membership, addresses and resource limits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use lessor::MemberId;

use crate::scenario::Fault;
use crate::scenario::Script;

pub(crate) struct Deployment {
    /// The start time of each of the operator's calls. The `Weak` is dead once the call has ended.
    calls: Vec<Weak<Duration>>,
    founders: Vec<MemberId>,
    /// The known voters: founders and added members whose removal was not requested.
    voters: BTreeSet<MemberId>,
    /// The members whose addition or removal is in progress.
    changing: Vec<MemberId>,
    /// The members whose removal was requested.
    leaving: BTreeSet<MemberId>,
    /// How many removals of intact voters were requested while another member had lost its log.
    leaving_after_loss: usize,
    /// The lasting faults that are not primitive, each with its step, its member and its end time.
    conditions: Vec<(usize, MemberId, Fault, Duration)>,
    /// How often each member's address has changed.
    moves: BTreeMap<MemberId, u32>,
    /// Whether an address may be unreplicated, because the cluster has not been healthy for long since it changed.
    has_new_address: bool,
    /// Whether the next store that opens defines the log.
    is_restoring: bool,
    /// How long the founder of a rebuilt cluster waits for lock holders, until it is elected.
    pub(crate) recovery_wait: Option<Duration>,
}

impl Deployment {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self {
            calls: Vec::new(),
            founders: scenario.founders().collect(),
            voters: scenario.founders().collect(),
            changing: Vec::new(),
            leaving: BTreeSet::new(),
            leaving_after_loss: 0,
            conditions: Vec::new(),
            moves: BTreeMap::new(),
            has_new_address: true,
            is_restoring: false,
            recovery_wait: None,
        }
    }

    pub(crate) fn founders(&self) -> &[MemberId] {
        &self.founders
    }

    pub(crate) fn voters(&self) -> &BTreeSet<MemberId> {
        &self.voters
    }

    pub(crate) fn changing(&self) -> &[MemberId] {
        &self.changing
    }

    pub(crate) fn is_leaving(&self, member: MemberId) -> bool {
        self.leaving.contains(&member)
    }

    pub(crate) fn leaving_after_loss(&self) -> usize {
        self.leaving_after_loss
    }

    pub(crate) fn count_leaving_after_loss(&mut self) {
        self.leaving_after_loss += 1;
    }

    pub(crate) fn begin_change(&mut self, member: MemberId, joins: bool) {
        self.voters.remove(&member);
        self.changing.push(member);
        self.leaving.extend((!joins).then_some(member));
        self.has_new_address = true;
    }

    pub(crate) fn complete_change(&mut self, member: MemberId, joins: bool) {
        let position = self.changing.iter().position(|other| *other == member);
        self.changing.remove(position.expect("it was requested"));
        if joins && !self.changing.contains(&member) {
            self.voters.insert(member);
        }
    }

    /// Starts a new cluster of one member.
    pub(crate) fn bootstrap(&mut self, founder: MemberId) {
        self.founders = vec![founder];
        self.voters = [founder].into();
    }

    pub(crate) fn reset_address(&mut self, member: MemberId) {
        self.moves.remove(&member);
    }

    pub(crate) fn is_restoring(&self) -> bool {
        self.is_restoring
    }

    pub(crate) fn begin_restore(&mut self) {
        self.is_restoring = true;
    }

    /// Returns whether a restore was in progress.
    pub(crate) fn complete_restore(&mut self) -> bool {
        std::mem::take(&mut self.is_restoring)
    }

    pub(crate) fn address(&self, member: MemberId) -> String {
        address(member, self.moves.get(&member).copied().unwrap_or(0))
    }

    pub(crate) fn change_address(&mut self, member: MemberId) {
        *self.moves.entry(member).or_default() += 1;
        self.has_new_address = true;
    }

    pub(crate) fn addresses_replicated(&mut self) {
        self.has_new_address = false;
    }

    /// The members and addresses in a member's configuration. The operator lists current addresses until the cluster
    /// has had time to replicate them. After that a voter lists only the founders, at their first addresses, and
    /// depends on the log.
    pub(crate) fn configured_members(
        &self,
        member: MemberId,
        all: impl Iterator<Item = MemberId>,
    ) -> Vec<(MemberId, String)> {
        let is_current = self.has_new_address || !self.voters.contains(&member);
        // A founder's list defines the cluster.
        let lists_all = is_current && !self.founders.contains(&member);
        all.filter(|id| lists_all || *id == member || self.founders.contains(id))
            .map(|id| {
                (id, if is_current || id == member { self.address(id) } else { address(id, 0) })
            })
            .collect()
    }

    pub(crate) fn impose(
        &mut self,
        step: usize,
        member: MemberId,
        condition: Fault,
        until: Duration,
    ) {
        self.conditions.push((step, member, condition, until));
    }

    pub(crate) fn has_condition(&self, step: usize) -> bool {
        self.conditions.iter().any(|(of, ..)| *of == step)
    }

    /// Ends the condition of a step, if it has one.
    pub(crate) fn end(&mut self, step: usize) -> Option<Fault> {
        self.conditions.extract_if(.., |(of, ..)| *of == step).next().map(|(_, _, fault, _)| fault)
    }

    /// Ends all conditions, and returns them with their steps.
    pub(crate) fn heal(&mut self) -> Vec<(usize, Fault)> {
        self.conditions.drain(..).map(|(step, _, fault, _)| (step, fault)).collect()
    }

    pub(crate) fn conditions(
        &self,
        now: Duration,
        member: MemberId,
    ) -> impl Iterator<Item = (usize, &Fault)> {
        let active =
            self.conditions.iter().filter(move |(_, of, _, until)| *of == member && now < *until);
        active.map(|(step, _, condition, _)| (*step, condition))
    }

    pub(crate) fn begin_call(&mut self, now: Duration) -> Arc<Duration> {
        let sent = Arc::new(now);
        self.calls.retain(|call| call.strong_count() > 0);
        self.calls.push(Arc::downgrade(&sent));
        sent
    }

    pub(crate) fn oldest_call(&self) -> Option<Duration> {
        self.calls.iter().find_map(|call| Some(*call.upgrade()?))
    }
}

fn address(member: MemberId, moves: u32) -> String {
    format!("10.0.{moves}.{member}:7400")
}
