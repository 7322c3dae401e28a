//! proptest's strategies. They use few IDs and keys, so that requests meet.
//!
//! The large ones are boxed, because their value trees would overflow the stack of a debug build.

use std::fmt::Debug;

use lessor::{Checkpoint, Command, Item, LeaseId, Request, RequestId, Ttl};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use self::pruning::Pruned;
use crate::step::long_key;
use crate::{GENERATED, Step};

mod pruning;

/// A [choice](crate::Model::Choice) that proptest and quickcheck can draw.
pub trait Draw: Clone + Debug + 'static {
    /// Draws one.
    fn strategy() -> impl Strategy<Value = Self> + 'static;
}

impl Draw for Request {
    fn strategy() -> impl Strategy<Value = Self> + 'static {
        request()
    }
}

/// The steps of one test of lessor's own requests, about 30. For a mix of your own, pass [`step`] to
/// `proptest::collection::vec`.
pub fn steps() -> impl Strategy<Value = Vec<Step>> {
    with_scenes(
        request().boxed(),
        prop_oneof![3 => scene().boxed(), 1 => two_leases().boxed()].boxed(),
    )
}

/// The steps of one test of your own [`Model`](crate::Model), about 30.
pub fn steps_of<C: Draw>() -> impl Strategy<Value = Vec<Step<C>>> {
    let choice = C::strategy().boxed();
    with_scenes(choice.clone(), trouble(&choice, vec(choice.clone(), 1..=3)))
}

/// A scene is a few steps that single ones rarely line up to.
fn with_scenes<C: Clone + Debug + 'static>(
    choice: BoxedStrategy<C>,
    scene: BoxedStrategy<Vec<Step<C>>>,
) -> impl Strategy<Value = Vec<Step<C>>> {
    let part = prop_oneof![5 => step(choice).prop_map(|step| vec![step]), 1 => scene];
    // Some bugs need a process that lives long, so some cases have no trouble.
    let is_calm = proptest::bool::weighted(0.25);
    let parts = (
        (option::weighted(0.7, configure()), option::weighted(0.5, clock())),
        vec(part, 1..=35),
        is_calm,
    );
    Pruned(parts.prop_map(|((settings, clock), parts, is_calm)| {
        let is_trouble = |step: &Step<C>| {
            step.is_failure() || matches!(step, Step::Demote | Step::Promote | Step::Restore)
        };
        let steps = parts.into_iter().flatten().filter(|step| !(is_calm && is_trouble(step)));
        settings.into_iter().chain(clock).chain(steps).collect()
    }))
}

/// One step, whose request or choice comes from `choice`.
pub fn step<C: Clone + Debug + 'static>(
    choice: impl Strategy<Value = C> + 'static,
) -> impl Strategy<Value = Step<C>> {
    let choice = choice.boxed();
    let operator = prop_oneof![
        4 => Just(Step::Demote),
        2 => Just(Step::Promote),
        1 => millis().prop_map(Step::PauseStandby),
        2 => Just(Step::Backup),
        2 => Just(Step::Restore),
    ];
    prop_oneof![
        32 => choice.clone().prop_map(Step::Call),
        10 => choice.clone().prop_map(Step::Queue),
        6 => millis().prop_map(Step::Wait),
        6 => millis().prop_map(Step::Stall),
        14 => failure(),
        2 => clock(),
        6 => operator,
        2 => choice.prop_map(Step::CallStandby),
        1 => configure(),
        1 => Just(Step::StopProbes),
    ]
    .boxed()
}

/// A clock may count from 1970, or be about to pass 2^32 milliseconds.
fn clock<C: Clone + Debug + 'static>() -> impl Strategy<Value = Step<C>> {
    prop_oneof![2 => 0..100_000_u32, 2 => Just(1_800_000_000), 1 => Just(4_294_965)]
        .prop_map(Step::Clock)
}

fn configure<C: Clone + Debug + 'static>() -> impl Strategy<Value = Step<C>> {
    (
        select(&[300_000, 300_000, 3_000, 1_000][..]),
        select(&[2_000, 2_000, 1][..]),
        select(&[1_000, 0][..]),
    )
        .prop_map(|(checkpoint_interval, min_ttl, extend)| Step::Configure {
            checkpoint_interval,
            min_ttl,
            extend,
        })
}

/// A call that is interrupted, late, or the last before a wait or a takeover; or many calls and a failure.
fn trouble<C: Clone + Debug + 'static>(
    choice: &BoxedStrategy<C>,
    repeated: impl Strategy<Value = Vec<C>> + 'static,
) -> BoxedStrategy<Vec<Step<C>>> {
    let call = || choice.clone().prop_map(Step::Call);
    let pause = millis().prop_map(Step::PauseStandby);
    let repeat = (2..200_u16, repeated).prop_map(|(times, choices)| Step::Repeat(times, choices));
    prop_oneof![
        12 => (failure(), call()).prop_map(<[_; 2]>::from).prop_map(Vec::from),
        6 => (any::<u8>(), call()).prop_map(|(seed, call)| vec![Step::PowerCutAtSync { after: 0, seed }, call]),
        6 => (failure(), call(), failure()).prop_map(<[_; 3]>::from).prop_map(Vec::from),
        12 => (choice.clone(), millis()).prop_map(|(it, millis)| vec![Step::Queue(it), Step::Stall(millis)]),
        6 => (call(), millis(), millis()).prop_map(|(call, a, b)| vec![call, Step::Wait(a), Step::Wait(b)]),
        3 => (pause, call()).prop_map(|(pause, call)| vec![pause, call, Step::Kill { after: 0 }]),
        1 => (repeat, failure()).prop_map(<[_; 2]>::from).prop_map(Vec::from),
    ]
    .boxed()
}

/// A lease with an item, and trouble for its next request.
fn scene() -> impl Strategy<Value = Vec<Step>> {
    // The requests are drawn for this ID, and then get the scene's.
    let id = GENERATED;
    let request = prop_oneof![
        Just(Request::Renew { id }),
        Just(Request::Revoke { id }),
        vec(item(), 1..=2).prop_map(move |items| Request::Claim { id, items }),
    ];
    let items = || vec![Item::from(long_key())];
    let repeated =
        vec![Request::Attach { id, items: items() }, Request::Detach { id, items: items() }];
    let grant = ttl().prop_map(move |ttl| Step::Call(Request::Grant { id: Some(id), ttl }));
    let claim = item().prop_map(move |item| Step::Call(Request::Claim { id, items: vec![item] }));
    let parts = (
        option::weighted(0.95, grant),
        option::weighted(0.8, claim),
        trouble(&request.boxed(), Just(repeated)),
    );
    (parts, lease_id()).prop_map(|((grant, claim, trouble), id)| {
        let mut steps = Vec::from_iter(grant.into_iter().chain(claim).chain(trouble));
        for step in &mut steps {
            if let Step::Call(request) | Step::Queue(request) = step {
                set_lease(request, id);
            } else if let Step::Repeat(_, requests) = step {
                requests.iter_mut().for_each(|request| set_lease(request, id));
            }
        }
        steps
    })
}

/// Two leases that meet at an item or at the timer, until one of them ends.
fn two_leases() -> impl Strategy<Value = Vec<Step>> {
    (ttl(), ttl(), item(), [0..6_usize, 0..6], millis(), option::of(0..100_u32)).prop_map(
        |(one, other, item, picks, wait, overdue)| {
            // Just after a lease's deadline, a host may not yet have deleted the lease.
            let deadline = u32::try_from(one.as_millis()).ok().filter(|millis| *millis <= 10_000);
            let late =
                deadline.zip(overdue).map(|(deadline, overdue)| Step::Stall(deadline + overdue));
            let [a, b] = [LeaseId::new(1).expect("it is not 0"), GENERATED];
            let items = || vec![item.clone()];
            let requests = [
                Request::Renew { id: a },
                Request::Renew { id: b },
                Request::Attach { id: b, items: items() },
                Request::Claim { id: b, items: items() },
                Request::Detach { id: b, items: items() },
                Request::Revoke { id: a },
            ];
            let [first, second] = picks.map(|pick| Step::Call(requests[pick].clone()));
            vec![
                Step::Call(Request::Grant { id: Some(a), ttl: one }),
                Step::Call(Request::Claim { id: a, items: items() }),
                Step::Call(Request::Grant { id: Some(b), ttl: other }),
                first,
                late.unwrap_or(Step::Wait(wait)),
                second,
                Step::Wait(9_000),
            ]
        },
    )
}

fn set_lease(request: &mut Request, lease: LeaseId) {
    if let Request::Grant { id: Some(id), .. }
    | Request::Renew { id }
    | Request::Revoke { id }
    | Request::Attach { id, .. }
    | Request::Detach { id, .. }
    | Request::Claim { id, .. } = request
    {
        *id = lease;
    }
}

fn failure<C: Clone + Debug + 'static>() -> impl Strategy<Value = Step<C>> {
    // A commit has few disk operations, but a start may have many.
    let after = || prop_oneof![3 => 0..4_u8, 2 => 0..12_u8, 1 => 0..100_u8];
    let few = || prop_oneof![4 => 0..3_u8, 1 => 0..8_u8];
    let seed = || prop_oneof![1 => 0..2_u8, 2 => any::<u8>()];
    prop_oneof![
        6 => (after(), seed()).prop_map(|(after, seed)| Step::PowerCut { after, seed }),
        5 => (few(), any::<u8>()).prop_map(|(after, seed)| Step::PowerCutAtSync { after, seed }),
        3 => after().prop_map(|after| Step::Kill { after }),
        3 => (0..3_u8).prop_map(|after| Step::KillAtSync { after }),
        1 => few().prop_map(|after| Step::FailWrite { after }),
        3 => (few(), seed()).prop_map(|(after, seed)| Step::FailSync { after, seed }),
        1 => few().prop_map(|after| Step::FillDisk { after }),
    ]
    .boxed()
}

fn millis() -> impl Strategy<Value = u32> {
    prop_oneof![3 => 0..300_u32, 12 => 0..3_000_u32, 10 => 0..10_000_u32, 1 => 0..4_000_000_u32]
}

/// A request whose response the checks understand, which excludes listings and host commands.
pub fn request() -> impl Strategy<Value = Request> {
    let of_items = || (lease_id(), vec(item(), 1..=2));
    let read = prop_oneof![
        lease_id().prop_map(|id| Request::Lookup { id }),
        lease_id().prop_map(|id| Request::TimeToLive { id }),
        lease_id().prop_map(|id| Request::Items { id, after: None, limit: 10 }),
        item().prop_map(|item| Request::LeaseOf { item }),
    ];
    prop_oneof![
        6 => (option::weighted(0.85, lease_id()), ttl()).prop_map(|(id, ttl)| Request::Grant { id, ttl }),
        5 => lease_id().prop_map(|id| Request::Renew { id }),
        4 => of_items().prop_map(|(id, items)| Request::Claim { id, items }),
        2 => lease_id().prop_map(|id| Request::Revoke { id }),
        2 => of_items().prop_map(|(id, items)| Request::Attach { id, items }),
        1 => of_items().prop_map(|(id, items)| Request::Detach { id, items }),
        1 => (0..2_u64, ttl()).prop_map(|(id, ttl)| Request::GrantOnce { request: RequestId(id), ttl }),
        1 => read.boxed(),
    ]
    .boxed()
}

/// A command for the core, other than a host command.
pub fn command() -> impl Strategy<Value = Command> {
    let of_items = || (lease_id(), vec(item(), 1..=2));
    let checkpoint =
        (lease_id(), option::of(ttl())).prop_map(|(id, remaining)| Checkpoint { id, remaining });
    prop_oneof![
        3 => (lease_id(), ttl()).prop_map(|(id, ttl)| Command::Grant { id, ttl }),
        1 => lease_id().prop_map(|id| Command::Revoke { id }),
        2 => of_items().prop_map(|(id, items)| Command::Attach { id, items }),
        2 => of_items().prop_map(|(id, items)| Command::Claim { id, items }),
        1 => of_items().prop_map(|(id, items)| Command::Detach { id, items }),
        1 => vec(checkpoint, 0..=2).prop_map(|checkpoints| Command::Checkpoint { checkpoints }),
    ]
}

/// Mostly the lease ID 1, 2 or [`GENERATED`]. Sometimes one that 32 bits or a double would confuse with another.
pub fn lease_id() -> impl Strategy<Value = LeaseId> {
    const EDGES: &[i64] = &[-1, (1 << 32) + 1, (1 << 53) + 1, i64::MAX, i64::MIN];
    prop_oneof![13 => 1..=2_i64, 5 => Just(GENERATED.get()), 2 => select(EDGES)]
        .prop_map(|id| LeaseId::new(id).expect("it is not 0"))
}

/// Mostly one of three keys, of which the last is longer than a sector, so that its write can tear. Sometimes one that
/// is empty, is no text, or resembles another.
pub fn item() -> impl Strategy<Value = Item> {
    const EDGES: &[&[u8]] = &[b"A", b"a/b", b"a b\n", b"a\0", b"\xc3\xa9", b"\xff", b"'%", b""];
    prop_oneof![
        9 => Just("a".into()),
        6 => Just("b".into()),
        3 => Just(long_key().into()),
        2 => select(EDGES).prop_map(Item::from),
    ]
}

/// Mostly a TTL of 1 to 10 s. Sometimes one with milliseconds, or a very short or long one, up to just over [`Ttl::MAX`].
pub fn ttl() -> impl Strategy<Value = Ttl> {
    const DAY: u64 = 86_400_000;
    const MAX: u64 = Ttl::MAX.as_millis();
    const EDGES: &[u64] = &[1, 600_000, 31 * DAY, (1 << 32) + 1_000, MAX, MAX + 1];
    prop_oneof![15 => (1..=10_u64).prop_map(|secs| secs * 1_000), 3 => 1..10_000_u64, 2 => select(EDGES)]
        .prop_map(Ttl::from_millis)
}
