//! Fuzz bytes as steps of the [fake-log harness](lessor_spec::harness), for one member.

use arbitrary::Arbitrary;
use lessor::{
    Config, Entry, Instant, LeaseOrder, Member, MemberId, MemberInput, Output, Request, RequestId,
    Role, StateAt,
};
use lessor_spec::Deviation;
use lessor_spec::harness::{Action, Group, Proposals, Subject};

use crate::Planted;
use crate::choices::{Id, Items, Order, Pass, Settings, Span, host_command};

/// What happens to a member.
#[derive(Arbitrary, Debug)]
pub struct Life {
    settings: Settings,
    steps: Vec<(Pass, Act)>,
}

/// The byte encoding of [`Action`]s, and of a few useful sequences of them.
#[derive(Arbitrary, Clone, Copy, Debug)]
enum Act {
    Ask(Ask),
    Settle,
    Commit(u8),
    Lose,
    Deliver { count: u8, again: u8 },
    Elect,
    Depose,
    Follow(Option<u8>),
    Foreign(Order),
    Confirm(u8),
    LoseRead,
    Install,
    GoOn,
    Cancel(u8),
    Hold(bool),
    Timeout,
    SlowDisk(bool),
    Fsync,
}

#[derive(Arbitrary, Clone, Copy, Debug)]
enum Ask {
    Grant(Option<Id>, Span),
    Revoke(Id),
    Renew(Id),
    Attach(Id, Items),
    Detach(Id, Items),
    Claim(Id, Items),
    GrantOnce(u8, Span),
    Lookup(Id),
    TimeToLive(Id),
    Items(Id, u8),
    Leases { by_expiry: bool, limit: u8 },
    LeaseOf(Items),
    Promote,
    Demote,
    Host(Option<Id>, Items),
}

pub(crate) fn run(life: &Life, planted: Planted) {
    let config = life.settings.config();
    let mut group = Group::new(&config, vec![Twins::new(planted, &config, &StateAt::default())]);
    group.nodes[0].auto_resume = false;
    let mut host = Host { group, clock: Instant::ZERO, slow_disk: false };
    for (pass, act) in &life.steps {
        // A member is promised a monotonic clock.
        let timer = host.group.nodes[0].member().poll_timeout();
        host.clock = pass.from(host.clock, timer).max(host.clock);
        host.act(*act);
    }
    host.slow_disk = false;
    host.step(Action::Input(MemberInput::Stop));
    check(host.group.nodes[0].check_stopped());
}

struct Host {
    group: Group<Twins>,
    clock: Instant,
    slow_disk: bool,
}

impl Host {
    fn act(&mut self, act: Act) {
        let (log, pending) = (&self.group.log, &self.group.nodes[0].pending);
        let action = match act {
            Act::Ask(ask) => Action::Request(ask.request()),
            Act::Settle => return self.settle(),
            Act::Commit(count) => Action::Commit(Proposals::Own, usize::from(count) + 1),
            Act::Lose => Action::Lose(Proposals::Own, 1),
            Act::Deliver { count, again } => {
                Action::Deliver { entries: u64::from(count) + 1, again: again.into() }
            }
            Act::Elect => {
                self.step(Action::Elect { survive: 0 });
                Action::NotifyRole
            }
            Act::Depose => Action::Depose,
            Act::Follow(leader) => {
                self.step(Action::Depose);
                let leader = leader.map(|number| MemberId(number.into()));
                Action::Input(MemberInput::Role(Role::Follower { leader }))
            }
            Act::Foreign(order) => Action::Foreign(order.command()),
            Act::Confirm(at) => Action::Confirm { which: at.into(), late: false, again: false },
            Act::LoseRead => Action::LoseRead(0),
            Act::Install => Action::Input(MemberInput::Installed(log.snapshot(log.last_index()))),
            Act::GoOn => Action::Input(MemberInput::GoOn),
            Act::Cancel(which) => {
                let Some(ticket) = pending.iter().cycle().nth(which.into()) else { return };
                Action::Input(MemberInput::Forget(*ticket))
            }
            Act::Hold(hold) => Action::Input(MemberInput::HoldExpired(hold)),
            Act::Timeout => Action::Input(MemberInput::Timeout),
            Act::SlowDisk(slow) => {
                self.slow_disk = slow;
                return self.fsync_unless_slow();
            }
            Act::Fsync => Action::Fsync,
        };
        self.step(action);
    }

    /// Commits, applies and confirms everything in flight.
    fn settle(&mut self) {
        self.step(Action::Commit(Proposals::Own, usize::MAX));
        self.step(Action::Deliver { entries: u64::MAX, again: 0 });
        while self.group.nodes[0].member().is_applying() {
            self.act(Act::GoOn);
        }
        while !self.group.nodes[0].reads.is_empty() {
            self.act(Act::Confirm(0));
        }
    }

    fn step(&mut self, action: Action) {
        check(self.group.step(self.clock, 0, action));
        self.fsync_unless_slow();
    }

    fn fsync_unless_slow(&mut self) {
        while !self.slow_disk && self.group.nodes[0].committing.is_some() {
            check(self.group.step(self.clock, 0, Action::Fsync));
        }
    }
}

/// Checks determinism: two members with equal inputs must have equal outputs and timers.
struct Twins {
    member: Member,
    twin: Member,
    planted: Planted,
}

impl Twins {
    fn new(planted: Planted, config: &Config, stored: &StateAt) -> Self {
        let member = || Member::new(config, stored).expect("the stored state is valid");
        Self { member: member(), twin: member(), planted }
    }
}

impl Subject for Twins {
    fn member(&self) -> &Member {
        &self.member
    }

    fn restart(&mut self, config: &Config, stored: &StateAt) {
        *self = Self::new(self.planted, config, stored);
    }

    fn handle_input(&mut self, now: Instant, mut input: MemberInput, _: &[Entry]) {
        match (self.planted, &mut input) {
            (Planted::ForgottenAnswer, MemberInput::Forget(_))
            | (Planted::LateAnswer, MemberInput::Timeout) => return,
            (Planted::AnyTerm, MemberInput::Committed(entries)) => {
                for entry in entries {
                    let term = entry.term;
                    entry.proposal.iter_mut().for_each(|proposal| proposal.term = term);
                }
            }
            (_, _) => {}
        }
        assert_eq!(self.twin.handle_input(now, input.clone()), Ok(()));
        assert_eq!(self.member.handle_input(now, input), Ok(()));
        assert!(self.twin.outputs().eq(self.member.outputs()), "equal calls have equal outputs");
        assert_eq!(self.twin.poll_timeout(), self.member.poll_timeout(), "the twin's timeout");
    }

    fn poll_output(&mut self) -> Option<Vec<Output>> {
        let output = self.member.poll_output();
        assert_eq!(self.twin.poll_output(), output);
        let mut outputs = vec![output?];
        match (self.planted, &outputs[0]) {
            (Planted::LostAnswers, Output::Answer { .. }) if self.member.is_stopped() => {
                outputs.clear()
            }
            (Planted::SecondProposal, Output::Propose(_)) => outputs.extend_from_within(..),
            (Planted::AnswerBeforeCommit, Output::Commit(transaction)) => {
                self.handle_input(Instant::ZERO, MemberInput::Persisted(transaction.applied), &[]);
            }
            (_, _) => {}
        }
        Some(outputs)
    }
}

fn check<T>(outcome: Result<T, Deviation>) {
    if let Err(deviation) = outcome {
        panic!("{deviation}");
    }
}

impl Ask {
    fn request(self) -> Request {
        match self {
            Self::Grant(id, span) => Request::Grant { id: id.map(Id::lease), ttl: span.ttl() },
            Self::Revoke(id) => Request::Revoke { id: id.lease() },
            Self::Renew(id) => Request::Renew { id: id.lease() },
            Self::Attach(id, items) => Request::Attach { id: id.lease(), items: items.keys() },
            Self::Detach(id, items) => Request::Detach { id: id.lease(), items: items.keys() },
            Self::Claim(id, items) => Request::Claim { id: id.lease(), items: items.keys() },
            Self::Host(id, items) => Request::Host(host_command(id, items)),
            Self::GrantOnce(number, span) => {
                let request = RequestId(u64::from(number % 3));
                Request::GrantOnce { request, ttl: span.ttl() }
            }
            Self::Lookup(id) => Request::Lookup { id: id.lease() },
            Self::TimeToLive(id) => Request::TimeToLive { id: id.lease() },
            Self::Items(id, limit) => {
                Request::Items { id: id.lease(), after: None, limit: limit.into() }
            }
            Self::Leases { by_expiry, limit } => {
                let order = if by_expiry { LeaseOrder::Expiry } else { LeaseOrder::Id };
                Request::Leases { order, after: None, limit: limit.into() }
            }
            Self::LeaseOf(items) => Request::LeaseOf { item: items.one() },
            Self::Promote => Request::Promote,
            Self::Demote => Request::Demote,
        }
    }
}
