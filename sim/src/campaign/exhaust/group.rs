//! Coarse steps for the [fake-log harness](lessor_spec::harness), few enough to try in every order.
//!
//! Everything in flight arrives before the next step, unless a step has stalled it.

use std::fmt;
use std::time::Duration;

use lessor::{
    Config, Entry, Instant, Item, LeaseId, LeaseOrder, Member, MemberInput, Output, Request, Role,
    StateAt, Ttl,
};
use lessor_spec::Deviation;
use lessor_spec::harness::{self, Action, Proposals, Subject};
use postcard::ser_flavors::Flavor;
use postcard::serialize_with_flavor;
use serde::Serialize;

/// One step of the model. Leases and members are counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum GroupStep {
    /// A request to a member.
    Ask(u8, SmallRequest),
    /// A second passes, and timers fire when due.
    Second,
    /// A second passes, but no timer fires.
    Pause,
    /// This member is elected.
    Elect(u8),
    /// The log stalls commits and ReadIndex requests, or resumes.
    HoldLog,
    /// Uncommitted proposals are lost.
    Lose,
    /// All fsyncs stall, or resume.
    HoldDisks,
    /// Subscribers of expired leases apply backpressure, or release it.
    HoldExpired,
    /// All clocks briefly step back by a second.
    StepBack,
    /// This member is partitioned from the log, or catches up by a snapshot.
    Cut(u8),
    /// This member restarts from its durable state.
    Crash(u8),
}

/// A client request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SmallRequest {
    /// Grants this lease.
    Grant(u8),
    /// Renews this lease.
    Renew(u8),
    /// Revokes this lease.
    Revoke(u8),
    /// Attaches the model's only item to this lease.
    Attach(u8),
    /// Detaches the item from this lease.
    Detach(u8),
    /// Promotes the member, which is already primary.
    Promote,
    /// Demotes the member.
    Demote,
    /// Looks up this lease.
    Lookup(u8),
    /// Looks up the lease that holds the item.
    LeaseOf,
    /// Lists all leases.
    Leases,
}

#[derive(Clone)]
pub(super) struct Group {
    now: Instant,
    harness: harness::Group<Tampered>,
    links: Vec<Link>,
    stalled: Stalled,
    /// The number of leases that grants have named so far. The other leases are interchangeable.
    leases_named: u8,
    leases: u8,
}

/// The connection between the log and one member.
#[derive(Clone, Default, Serialize)]
struct Link {
    undelivered_role: Option<Role>,
    is_cut: bool,
}

#[derive(Clone, Default, Serialize)]
struct Stalled {
    log: bool,
    disks: bool,
    subscribers: bool,
}

/// Alters a member's inputs, to inject a bug.
type Tamper = fn(MemberInput) -> MemberInput;

#[derive(Clone)]
struct Tampered(Member, Tamper);

impl Subject for Tampered {
    fn member(&self) -> &Member {
        &self.0
    }

    fn restart(&mut self, config: &Config, stored: &StateAt) {
        self.0 = Member::new(config, stored).expect("the stored state is valid");
    }

    fn handle_input(&mut self, now: Instant, input: MemberInput, _: &[Entry]) {
        self.0.handle_input(now, self.1(input)).expect("a member's snapshot is valid");
    }

    fn poll_output(&mut self) -> Option<Vec<Output>> {
        self.0.poll_output().map(|output| vec![output])
    }
}

/// The model's settings: all timers fire within a few seconds, the retry interval exceeds a TTL, and two leases are
/// enough to hit the rate limit.
fn config() -> Config {
    Config::default()
        .with_min_ttl(SECOND)
        .with_revoke_rate(std::num::NonZeroU32::MIN)
        .with_retry_interval(3 * SECOND)
        .with_checkpoint_interval(SECOND)
        .with_extend(SECOND)
        .with_request_timeout(2 * SECOND)
}

impl Group {
    /// A cluster whose first member leads. By symmetry, any other would do.
    pub(super) fn new(members: u8, leases: u8, tamper: Tamper) -> Result<Self, Deviation> {
        let member = Member::new(&config(), &StateAt::default()).expect("an empty state is valid");
        let mut group = Self {
            now: Instant::ZERO,
            harness: harness::Group::new(&config(), vec![Tampered(member, tamper); members.into()]),
            links: vec![Link::default(); members.into()],
            stalled: Stalled::default(),
            leases_named: 0,
            leases,
        };
        group.step(GroupStep::Elect(0))?;
        Ok(group)
    }

    /// The steps that may follow, without no-ops.
    pub(super) fn steps(&self) -> Vec<GroupStep> {
        let mut steps =
            vec![GroupStep::Second, GroupStep::Pause, GroupStep::HoldLog, GroupStep::HoldDisks];
        steps.extend([GroupStep::HoldExpired, GroupStep::StepBack]);
        for (number, link) in (0..).zip(&self.links) {
            let requests = self.requests(self.member(number.into()));
            steps.extend(requests.into_iter().map(|ask| GroupStep::Ask(number, ask)));
            if !link.is_cut && self.harness.log.leader != Some(usize::from(number)) {
                steps.push(GroupStep::Elect(number));
            }
            steps.extend([GroupStep::Cut(number), GroupStep::Crash(number)]);
        }
        if !self.harness.log.in_flight.is_empty() {
            steps.push(GroupStep::Lose);
        }
        steps
    }

    /// Whether the search continues after this step: not after a read or a request to a follower.
    pub(super) fn continues_after(&self, step: GroupStep) -> bool {
        let GroupStep::Ask(member, ask) = step else { return true };
        !matches!(ask, SmallRequest::Lookup(_) | SmallRequest::LeaseOf | SmallRequest::Leases)
            && self.member(member.into()).is_primary()
    }

    fn member(&self, number: usize) -> &Member {
        self.harness.nodes[number].member()
    }

    fn requests(&self, member: &Member) -> Vec<SmallRequest> {
        let lessor = member.lessor();
        let mut requests = vec![SmallRequest::LeaseOf, SmallRequest::Leases];
        for number in 0..self.leases.min(self.leases_named + 1) {
            let id = lease(number);
            let is_there = lessor.lookup(id).is_some();
            if is_there {
                requests.extend([SmallRequest::Renew(number), SmallRequest::Lookup(number)]);
            }
            if member.is_primary() {
                let holds = lessor.lease_of(&item()) == Some(id);
                let moves =
                    if holds { SmallRequest::Detach(number) } else { SmallRequest::Attach(number) };
                if is_there {
                    requests.extend([SmallRequest::Revoke(number), moves]);
                } else {
                    requests.push(SmallRequest::Grant(number));
                }
            }
        }
        if member.is_primary() {
            requests.extend([SmallRequest::Promote, SmallRequest::Demote]);
        }
        requests
    }

    /// Performs a step, and delivers all that follows from it.
    pub(super) fn step(&mut self, step: GroupStep) -> Result<(), Deviation> {
        match step {
            GroupStep::Ask(member, ask) => {
                if let SmallRequest::Grant(number) = ask {
                    self.leases_named = self.leases_named.max(number + 1);
                }
                self.perform(member.into(), Action::Request(ask.request()))?;
            }
            GroupStep::Second => self.run_until(self.now.saturating_add(SECOND))?,
            GroupStep::Pause => self.now = self.now.saturating_add(SECOND),
            GroupStep::Elect(member) => self.elect(member.into())?,
            GroupStep::HoldLog => self.stalled.log ^= true,
            GroupStep::Lose => self.perform(0, LOSE_ALL)?,
            GroupStep::HoldDisks => self.stalled.disks ^= true,
            GroupStep::HoldExpired => {
                self.stalled.subscribers ^= true;
                self.broadcast(&MemberInput::HoldExpired(self.stalled.subscribers))?;
            }
            GroupStep::StepBack => {
                let now = self.now;
                self.now = now - SECOND;
                self.broadcast(&MemberInput::Timeout)?;
                self.now = now;
            }
            GroupStep::Cut(member) => self.toggle_cut(member.into())?,
            GroupStep::Crash(member) => self.crash(member.into())?,
        }
        self.settle()
    }

    fn run_until(&mut self, until: Instant) -> Result<(), Deviation> {
        loop {
            let timer = |number| Some((self.member(number).poll_timeout()?, number));
            let next = (0..self.links.len()).filter_map(timer).min();
            let Some((at, number)) = next.filter(|(at, _)| *at <= until) else { break };
            self.now = self.now.max(at);
            self.perform(number, Action::Input(MemberInput::Timeout))?;
            self.settle()?;
        }
        self.now = until;
        Ok(())
    }

    fn elect(&mut self, leader: usize) -> Result<(), Deviation> {
        self.perform(leader, Action::Elect { survive: usize::MAX })?;
        for (number, link) in self.links.iter_mut().enumerate() {
            link.undelivered_role = Some(self.harness.log.role(number));
        }
        Ok(())
    }

    fn crash(&mut self, number: usize) -> Result<(), Deviation> {
        if self.harness.log.leader == Some(number) {
            self.perform(number, LOSE_ALL)?;
        }
        self.links[number] = Link::default();
        self.perform(number, Action::Restart { kept: false })?;
        if self.stalled.subscribers {
            self.perform(number, Action::Input(MemberInput::HoldExpired(true)))?;
        }
        Ok(())
    }

    /// A member that reconnects gets a snapshot from the member furthest ahead of it, if any.
    fn toggle_cut(&mut self, number: usize) -> Result<(), Deviation> {
        self.links[number].is_cut ^= true;
        let is_cut = self.links[number].is_cut;
        let applied = self.member(number).applied();
        let states = self.harness.nodes.iter().filter_map(|node| node.member().state());
        let ahead = states.filter(|state| !is_cut && state.applied > applied);
        let Some(state) = ahead.max_by_key(|state| state.applied) else { return Ok(()) };
        self.perform(number, Action::Input(MemberInput::Installed(state)))
    }

    /// Delivers everything in flight that is not stalled.
    fn settle(&mut self) -> Result<(), Deviation> {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            if !self.stalled.log {
                self.perform(0, Action::Commit(Proposals::Current, usize::MAX))?;
            }
            for number in 0..self.links.len() {
                while let Some(action) = self.next_delivery(number) {
                    self.perform(number, action)?;
                    is_busy = true;
                }
            }
        }
        Ok(())
    }

    fn next_delivery(&mut self, number: usize) -> Option<Action> {
        let node = &self.harness.nodes[number];
        let link = &mut self.links[number];
        if let Some(role) = link.undelivered_role.take_if(|_| !link.is_cut) {
            Some(Action::Input(MemberInput::Role(role)))
        } else if !link.is_cut && node.member().applied() < self.harness.log.last_index() {
            Some(Action::Deliver { entries: u64::MAX, again: 1 })
        } else if !link.is_cut && !self.stalled.log && !node.reads.is_empty() {
            Some(Action::Confirm { which: 0, late: false, again: false })
        } else {
            (!self.stalled.disks && node.committing.is_some()).then_some(Action::Fsync)
        }
    }

    fn broadcast(&mut self, input: &MemberInput) -> Result<(), Deviation> {
        (0..self.links.len()).try_for_each(|to| self.perform(to, Action::Input(input.clone())))
    }

    fn perform(&mut self, number: usize, action: Action) -> Result<(), Deviation> {
        let accepted = self.harness.log.in_flight.len();
        let outputs = self.harness.step(self.now, number, action)?;
        let log = &mut self.harness.log;
        let link = &mut self.links[number];
        // Only a connected leader of the current term reaches a quorum.
        if log.leader != Some(number) || link.is_cut {
            log.in_flight.truncate(accepted);
        }
        log.in_flight.retain(|(_, proposal)| proposal.term == log.term);
        if outputs.contains(&Output::Resign) {
            log.leader = None;
            link.undelivered_role = Some(log.role(number));
        }
        if outputs.contains(&Output::Campaign) && !link.is_cut {
            self.elect(number)?;
        }
        Ok(())
    }

    /// Returns a hash that is equal for states that no further step can distinguish.
    pub(super) fn hash(&self) -> u64 {
        let Self { now, harness, links, stalled, leases_named, .. } = self;
        let mut hash = Hash(0).of(&(now, &harness.log, links, stalled, leases_named));
        for node in &harness.nodes {
            let reads: Vec<_> = node.reads.iter().map(|read| read.confirmation).collect();
            hash = hash.of(&(node.member(), &node.specification, node.committing, reads));
        }
        hash.0
    }
}

/// A streaming hash. Each mixing step is invertible, so no part of a state is lost.
struct Hash(u64);

impl Hash {
    fn of(self, value: &impl Serialize) -> Self {
        serialize_with_flavor(value, self).expect("everything of a group can be written")
    }

    fn mix(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 ^= self.0 >> 32;
    }
}

impl Flavor for Hash {
    type Output = Self;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.mix(byte.into());
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        for chunk in bytes.chunks(8) {
            self.mix(chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)));
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<Self> {
        Ok(self)
    }
}

impl SmallRequest {
    fn request(self) -> Request {
        match self {
            Self::Grant(number) => {
                let ttl = Ttl::from_secs(2 + u64::from(number));
                Request::Grant { id: Some(lease(number)), ttl }
            }
            Self::Renew(number) => Request::Renew { id: lease(number) },
            Self::Revoke(number) => Request::Revoke { id: lease(number) },
            Self::Attach(number) => Request::Attach { id: lease(number), items: vec![item()] },
            Self::Detach(number) => Request::Detach { id: lease(number), items: vec![item()] },
            Self::Lookup(number) => Request::Lookup { id: lease(number) },
            Self::LeaseOf => Request::LeaseOf { item: item() },
            Self::Leases => Request::Leases { order: LeaseOrder::Expiry, after: None, limit: 9 },
            Self::Promote => Request::Promote,
            Self::Demote => Request::Demote,
        }
    }
}

fn lease(number: u8) -> LeaseId {
    LeaseId::new(i64::from(number) + 1).expect("it is not zero")
}

fn item() -> Item {
    "item".into()
}

impl fmt::Display for GroupStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ask(member, ask) => {
                write!(f, "member {} is asked: {}", member + 1, ask.request())
            }
            Self::Second => f.write_str("a second passes"),
            Self::Pause => f.write_str("a second passes, but no timer fires"),
            Self::Elect(member) => write!(f, "member {} is elected", member + 1),
            Self::HoldLog => f.write_str("the log stalls, or resumes"),
            Self::Lose => f.write_str("uncommitted proposals are lost"),
            Self::HoldDisks => f.write_str("the disks stall, or resume"),
            Self::HoldExpired => f.write_str("subscribers stop taking batches, or resume"),
            Self::StepBack => f.write_str("the clocks step back for a moment"),
            Self::Cut(member) => write!(f, "member {} is cut off, or catches up", member + 1),
            Self::Crash(member) => write!(f, "member {} crashes and starts again", member + 1),
        }
    }
}

const SECOND: Duration = Duration::from_secs(1);
const LOSE_ALL: Action = Action::Lose(Proposals::Current, usize::MAX);
