//! Random steps for the [fake-log harness](lessor_spec::harness), and counts of what they reach.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use lessor::{
    Command, Config, Entry, Error, HostCommand, Instant, Item, Lease, LeaseId, LeaseOrder,
    MemberInput, Output, Proposal, Request, RequestError, RequestId, Response, Role, StateAt, Term,
    Transaction, Ttl,
};
use lessor_spec::harness::{self, Action, Proposals};
use lessor_spec::nanos;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::Union;

use super::bugs::{Adapter, Bug};

/// The request IDs of idempotent grants, each of which is used many times.
pub(crate) const REQUESTS: [RequestId; 3] = [RequestId(0), RequestId(1), RequestId(u64::MAX)];

#[derive(Clone)]
pub(crate) struct Group {
    settings: Settings,
    inline_fsync: Vec<bool>,
    harness: harness::Group<Adapter>,
    peers: Vec<Peer>,
    /// The first failure. Later steps are ignored.
    pub(crate) broken: Option<String>,
    /// Coverage counters.
    pub(crate) seen: BTreeMap<&'static str, u32>,
}

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) config: Config,
    /// Whether calls go through `Member::handle_input`.
    pub(crate) as_data: bool,
}

#[derive(Clone, Default)]
struct Peer {
    clock: u64,
    max_clock: u64,
    /// The latest term in which this member has stepped down.
    resigned: Term,
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    member: usize,
    pass: Pass,
    action: Action,
}

/// How the member's clock moves before the action.
#[derive(Clone, Copy, Debug)]
enum Pass {
    Stay,
    Ahead(Duration),
    Back(Duration),
    /// To the next timer, or a nanosecond before it.
    ToNext,
    AlmostToNext,
    PastRequestTimeout,
}

/// Shows only the settings: the rest follows from the steps.
impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, inline fsync: {:?}", self.settings, self.inline_fsync)
    }
}

impl Group {
    /// A new group of one to three members.
    pub(crate) fn any() -> impl Strategy<Value = Self> {
        (settings(), vec(any::<bool>(), 1..=3))
            .prop_map(|(settings, inline)| Self::new(settings, inline, Bug::Nothing))
    }

    /// A new group with the same settings, and a bug in its members.
    pub(crate) fn with(&self, bug: Bug) -> Self {
        Self::new(self.settings.clone(), self.inline_fsync.clone(), bug)
    }

    fn new(settings: Settings, inline_fsync: Vec<bool>, bug: Bug) -> Self {
        let Settings { config, as_data } = &settings;
        let adapter = Adapter::new(bug, *as_data, config, &StateAt::default());
        let mut harness = harness::Group::new(config, vec![adapter; inline_fsync.len()]);
        for (node, inline) in harness.nodes.iter_mut().zip(&inline_fsync) {
            node.inline_fsync = *inline;
        }
        let peers = vec![Peer::default(); inline_fsync.len()];
        Self { settings, inline_fsync, harness, peers, broken: None, seen: BTreeMap::new() }
    }

    pub(crate) fn step(&mut self, step: &Step) {
        if self.broken.is_some() {
            return;
        }
        // Shrinking may have removed members.
        let member = step.member % self.peers.len();
        let now = self.move_clock(member, step.pass);
        self.count_action(member, &step.action);
        let node = &self.harness.nodes[member];
        let term = node.member().term();
        let pending = node.pending.len();
        let run = AssertUnwindSafe(|| self.harness.step(now, member, step.action.clone()));
        match catch_unwind(run) {
            Ok(Ok(outputs)) => outputs.iter().for_each(|output| self.count(kind(output), true)),
            Ok(Err(deviation)) => {
                self.broken = Some(format!("{deviation}\nat {now:?} in {step:?}"));
            }
            Err(_) => self.broken = Some(format!("panic\nat {now:?} in {step:?}")),
        }
        let node = &self.harness.nodes[member];
        if matches!(step.action, Action::Restart { .. }) {
            self.peers[member].resigned = Term(0);
        } else if let Some(term) = term.filter(|_| node.member().term() != term) {
            self.peers[member].resigned = term;
        }
        let cancelled =
            matches!(step.action, Action::Cancel { .. }) && node.pending.len() < pending;
        self.count("cancelled", cancelled);
    }

    /// Lets all requests time out, then stops all members.
    pub(crate) fn end(&mut self) {
        for member in 0..self.peers.len() {
            let stay = |action| Step { member, pass: Pass::Stay, action };
            self.step(&Step { member, pass: Pass::PastRequestTimeout, action: TIMEOUT });
            for action in [Action::Fsync, Action::Fsync, Action::Input(MemberInput::Stop)] {
                self.step(&stay(action));
            }
            if let Err(deviation) = self.harness.nodes[member].check_stopped() {
                self.broken.get_or_insert(deviation.to_string());
            }
            (0..2).for_each(|_| self.step(&stay(Action::Fsync)));
        }
        self.count("cases", true);
    }

    fn move_clock(&mut self, member: usize, pass: Pass) -> Instant {
        let next = self.harness.nodes[member].member().poll_timeout().map_or(0, Instant::as_nanos);
        let peer = &mut self.peers[member];
        let timeout = self.settings.config.request_timeout;
        peer.clock = match pass {
            Pass::Stay => peer.clock,
            Pass::Ahead(span) => peer.clock.saturating_add(nanos(span)),
            Pass::Back(span) => peer.clock.saturating_sub(nanos(span)),
            Pass::ToNext => next.max(peer.clock),
            Pass::AlmostToNext => next.saturating_sub(1).max(peer.clock),
            Pass::PastRequestTimeout => peer.max_clock.saturating_add(nanos(timeout)),
        };
        peer.max_clock = peer.max_clock.max(peer.clock);
        Instant::from_nanos(peer.clock)
    }

    fn count_action(&mut self, member: usize, action: &Action) {
        let harness::Group { log, nodes, .. } = &self.harness;
        let primaries = nodes.iter().filter(|node| node.member().is_primary()).count();
        let applied = nodes[member].member().applied().0;
        let reads = &nodes[member].reads;
        if let Action::Deliver { entries, again } = *action {
            let is_new =
                |entry: &&Entry| (applied + 1..=applied + entries).contains(&entry.index.0);
            let is_stale = |entry: &Entry| entry.proposal.iter().any(|own| own.term != entry.term);
            self.count("stale entry", log.entries.iter().filter(is_new).any(is_stale));
            self.count("entry again", again > 0 && applied > 0);
        } else if let Action::Confirm { which, late: true, .. } = *action {
            let led = which.checked_rem(reads.len()).and_then(|which| reads[which].committed);
            self.count("late confirmation", led.is_some() && log.leader != Some(member));
        }
        self.count("restart", matches!(action, Action::Restart { .. }));
        self.count("two primaries", primaries > 1);
        self.count("steps", true);
    }

    fn count(&mut self, what: &'static str, reached: bool) {
        *self.seen.entry(what).or_default() += u32::from(reached);
    }

    /// The steps that are enabled in this state.
    pub(crate) fn next(&self) -> impl Strategy<Value = Step> + use<> {
        let mut steps = Vec::new();
        for (member, node) in self.harness.nodes.iter().enumerate() {
            let step = move |(action, pass)| Step { member, pass, action };
            for (weight, action) in self.weighted_actions(member) {
                steps.push((weight, (action, pass()).prop_map(step).boxed()));
            }
            let timeout = (Just(TIMEOUT), due()).prop_map(step);
            steps.push((if node.member().is_primary() { 10 } else { 1 }, timeout.boxed()));
        }
        Union::new_weighted(steps)
    }

    fn weighted_actions(&self, number: usize) -> Vec<(u32, BoxedStrategy<Action>)> {
        let log = &self.harness.log;
        let node = &self.harness.nodes[number];
        let member = node.member();
        let restart = any::<bool>().prop_map(|kept| Action::Restart { kept }).boxed();
        if member.is_stopped() {
            return vec![(8, restart), (2, request(Vec::new()).prop_map(Action::Request).boxed())];
        }
        let leads = log.leader == Some(number);
        let behind = log.last_index().0 - member.applied().0;
        let own = log.in_flight.iter().filter(|(proposer, _)| *proposer == number);
        let current = own.clone().filter(|(_, proposal)| proposal.term == log.term).count();
        let resigned = self.peers[number].resigned >= log.term;
        let knows_role = member.term() == (leads && !resigned).then_some(log.term);

        let listed = member.lessor().leases(LeaseOrder::Expiry, None, usize::MAX);
        let request = request(listed).prop_map(Action::Request);
        let deliver = (1..=behind.max(1), 0..3_u64);
        let deliver = deliver.prop_map(|(entries, again)| Action::Deliver { entries, again });
        let commit = (1..=current.max(1)).prop_map(|n| Action::Commit(Proposals::Current, n));
        let elect = (0..3_usize).prop_map(|survive| Action::Elect { survive });
        let confirm = (0..4_usize, prop::bool::weighted(0.4), prop::bool::weighted(0.1))
            .prop_map(|(which, late, again)| Action::Confirm { which, late, again });
        let install = (0..3_usize).prop_map(|from| Action::Install { from });
        let doubt = Action::Input(MemberInput::Role(Role::Follower { leader: None }));
        let when = |condition: bool, weight: u32| if condition { weight } else { 0 };
        let mut actions = vec![
            (if member.is_primary() { 50 } else { 2 }, request.boxed()),
            (if knows_role { 1 } else { 40 }, Just(Action::NotifyRole).boxed()),
            (when(behind > 0, if leads { 60 } else { 15 }) + 1, deliver.boxed()),
            (when(leads && current > 0, 60), commit.boxed()),
            (when(leads && current > 0, 4), Just(Action::Lose(Proposals::Current, 1)).boxed()),
            (when(own.count() > current, 4), Just(Action::Commit(Proposals::Stale, 1)).boxed()),
            (if log.leader.is_some() && !(leads && resigned) { 1 } else { 60 }, elect.boxed()),
            (when(!node.reads.is_empty(), 60), confirm.boxed()),
            (when(!node.reads.is_empty(), 4), (0..4_usize).prop_map(Action::LoseRead).boxed()),
            (when(node.committing.is_some(), 60), Just(Action::Fsync).boxed()),
            (1, restart),
            (when(behind > 2, 6), install.boxed()),
            (1, any::<bool>().prop_map(MemberInput::HoldExpired).prop_map(Action::Input).boxed()),
            (1, (0..8_u64).prop_map(|back| Action::Cancel { back }).boxed()),
            (1, Just(Action::Input(MemberInput::Stop)).boxed()),
            (when(leads, 1), Just(doubt).boxed()),
        ];
        actions.retain(|(weight, _)| *weight > 0);
        actions
    }
}

const TIMEOUT: Action = Action::Input(MemberInput::Timeout);

pub(crate) fn settings() -> impl Strategy<Value = Settings> {
    let millis = |from: &'static [u64]| prop::sample::select(from).prop_map(Duration::from_millis);
    let rate = prop::sample::select(&[1, 2, 10][..]);
    let interval = prop_oneof![4 => millis(&[50, 500, 4_000]), 1 => Just(Duration::MAX)];
    let spans =
        (millis(&[1, 300, 3_000]), interval, millis(&[0, 1_000]), millis(&[400, 2_000, 7_000]));
    let subscribers = prop_oneof![4 => millis(&[0, 500, 5_000]), 1 => Just(Duration::MAX)];
    let piece = prop::sample::select(&[1, 2, 1_000][..]);
    let all = (rate, spans, subscribers, piece, any::<bool>());
    all.prop_map(|(rate, (retry, interval, extend, timeout), subscribers, piece, as_data)| {
        let mut config = Config::default()
            .with_min_ttl(Ttl::from_millis(100))
            .with_revoke_rate(rate.try_into().unwrap())
            .with_retry_interval(retry)
            .with_checkpoint_interval(interval)
            .with_extend(extend)
            .with_request_timeout(timeout);
        config.subscriber_patience = subscribers;
        config.piece = piece.try_into().unwrap();
        Settings { config, as_data }
    })
}

fn pass() -> impl Strategy<Value = Pass> {
    prop_oneof![
        60 => Just(Pass::Stay),
        10 => (0_u64..300).prop_map(|millis| Pass::Ahead(Duration::from_millis(millis))),
        2 => (0_u64..4_000).prop_map(|millis| Pass::Ahead(Duration::from_millis(millis))),
        1 => (0_u64..1_000).prop_map(|millis| Pass::Back(Duration::from_millis(millis))),
    ]
}

/// How the clock moves before a timeout action.
fn due() -> impl Strategy<Value = Pass> {
    prop_oneof![
        10 => Just(Pass::ToNext),
        2 => Just(Pass::AlmostToNext),
        1 => pass(),
    ]
}

pub(crate) fn request(listed: Vec<Lease>) -> impl Strategy<Value = Request> {
    let ids: Vec<LeaseId> = listed.iter().map(|lease| lease.record.id).collect();
    // Mostly existing leases, including those with a generated id.
    let any_id = || {
        let few = prop::sample::select(&[-1, 1, 2, 3, 4, 5][..]);
        few.prop_map(|id| LeaseId::new(id).unwrap())
    };
    let id = move || {
        if ids.is_empty() {
            any_id().boxed()
        } else {
            prop_oneof![4 => prop::sample::select(ids.clone()), 1 => any_id()].boxed()
        }
    };
    let item = || prop::sample::select(&["a", "b", "c", "d", ""][..]).prop_map(Item::from);
    let items = || vec(item(), 0..3);
    let ttl = prop_oneof![
        1 => Just(Ttl::MIN),
        20 => (100_u64..3_000).prop_map(Ttl::from_millis),
        1 => Just(Ttl::MAX),
        1 => Just(Ttl::from_millis(Ttl::MAX.as_millis() + 1)),
    ];
    let ttl_once = ttl.clone();
    let after = if listed.is_empty() {
        Just(None).boxed()
    } else {
        prop::option::of(prop::sample::select(listed)).boxed()
    };
    let order = prop_oneof![Just(LeaseOrder::Id), Just(LeaseOrder::Expiry)];
    prop_oneof![
        20 => (prop::option::weighted(0.7, any_id()), ttl)
            .prop_map(|(id, ttl)| Request::Grant { id, ttl }),
        4 => (prop::sample::select(&REQUESTS[..]), ttl_once)
            .prop_map(|(request, ttl)| Request::GrantOnce { request, ttl }),
        4 => id().prop_map(|id| Request::Revoke { id }),
        20 => id().prop_map(|id| Request::Renew { id }),
        8 => (id(), items()).prop_map(|(id, items)| Request::Attach { id, items }),
        4 => (id(), items()).prop_map(|(id, items)| Request::Detach { id, items }),
        8 => (id(), items()).prop_map(|(id, items)| Request::Claim { id, items }),
        4 => (prop::option::weighted(0.7, id()), items(), vec(any::<u8>(), 0..3)).prop_map(
            |(lease, items, payload)| Request::Host(HostCommand { lease, items, payload })
        ),
        3 => id().prop_map(|id| Request::Lookup { id }),
        1 => id().prop_map(|id| Request::TimeToLive { id }),
        1 => (id(), prop::option::of(item()), 0_usize..3)
            .prop_map(|(id, after, limit)| Request::Items { id, after, limit }),
        3 => (order, after, 0_usize..5)
            .prop_map(|(order, after, limit)| Request::Leases { order, after, limit }),
        2 => item().prop_map(|item| Request::LeaseOf { item }),
        2 => Just(Request::Promote),
        1 => Just(Request::Demote),
    ]
}

fn kind(output: &Output) -> &'static str {
    match output {
        Output::Propose(Proposal { command: Command::Checkpoint { checkpoints }, .. }) => {
            match checkpoints.first() {
                Some(checkpoint) if checkpoint.remaining.is_some() => "checkpoint",
                Some(_) => "unset",
                None => "nothing",
            }
        }
        Output::Propose(_) => "proposed",
        Output::Confirm(_) => "question",
        Output::Campaign => "campaign",
        Output::Resign => "resigns",
        Output::Commit(Transaction { reset: true, .. }) => "install",
        Output::Commit(Transaction { after, applied, .. }) if applied.0 - after.0 > 1 => {
            "many at once"
        }
        Output::Commit(_) => "commit",
        Output::Expired(_) => "expired",
        Output::Waits(_) => "waits",
        Output::Answer { answer, .. } => match answer {
            Ok(Response::Granted { .. }) => "granted",
            Ok(Response::Renewed { .. }) => "renewed",
            Ok(Response::Applied { .. }) => "applied",
            Ok(Response::Host { .. }) => "carried out",
            Ok(Response::Done) => "done",
            Ok(
                Response::Lookup(_)
                | Response::TimeToLive(_)
                | Response::Items(_)
                | Response::Leases(_)
                | Response::LeaseOf(_),
            ) => "found",
            Err(RequestError::Refused(Error::ItemHeld(_))) => "held by another",
            Err(RequestError::Refused(_)) => "refused",
            Err(RequestError::NotPrimary { .. }) => "not primary",
            Err(RequestError::Unknown) => "unknown",
            Err(RequestError::Stopped) => "stopped",
        },
    }
}
