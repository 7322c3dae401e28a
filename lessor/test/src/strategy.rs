//! proptest's strategies. They use few IDs and keys, so that requests meet.

use lessor::{Checkpoint, Command, Item, LeaseId, Request, RequestId, Ttl};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::Step;
use crate::step::long_key;

/// The steps of one test, about 25. For a mix of your own, pass [`step`] to `proptest::collection::vec`.
pub fn steps() -> impl Strategy<Value = Vec<Step>> {
    let [one, two] = [1, 2].map(|id| scene(LeaseId::new(id).expect("it is not 0")));
    let part = prop_oneof![12 => step(request()).prop_map(|step| vec![step]), 1 => one, 1 => two];
    vec(part, 1..=35).prop_map(|parts| parts.concat())
}

/// One step, whose request comes from `request`.
pub fn step(request: impl Strategy<Value = Request> + 'static) -> impl Strategy<Value = Step> {
    let request = request.boxed();
    prop_oneof![
        16 => request.clone().prop_map(Step::Call),
        5 => request.clone().prop_map(Step::Queue),
        3 => millis().prop_map(Step::Wait),
        3 => millis().prop_map(Step::Stall),
        7 => failure(),
        1 => (0..100_000_u32).prop_map(Step::Clock),
        2 => prop_oneof![2 => Just(Step::Demote), 1 => Just(Step::Promote)],
        1 => request.prop_map(Step::CallStandby),
    ]
}

/// A lease with an item, and a request for it that is interrupted or late. Single steps rarely line up so.
fn scene(id: LeaseId) -> impl Strategy<Value = Vec<Step>> {
    let request = || {
        prop_oneof![
            Just(Request::Renew { id }),
            Just(Request::Revoke { id }),
            vec(item(), 1..=2).prop_map(move |items| Request::Claim { id, items }),
        ]
    };
    let grant = ttl().prop_map(move |ttl| Step::Call(Request::Grant { id: Some(id), ttl }));
    let claim = item().prop_map(move |item| Step::Call(Request::Claim { id, items: vec![item] }));
    let trouble = prop_oneof![
        (failure(), request().prop_map(Step::Call)),
        (request().prop_map(Step::Queue), millis().prop_map(Step::Stall)),
    ];
    // Shrinking can remove only what is optional.
    let parts = (
        option::weighted(0.95, grant),
        option::weighted(0.8, claim),
        option::weighted(0.95, trouble),
    );
    parts.prop_map(|(grant, claim, trouble)| {
        grant
            .into_iter()
            .chain(claim)
            .chain(trouble.into_iter().flat_map(<[Step; 2]>::from))
            .collect()
    })
}

fn failure() -> impl Strategy<Value = Step> {
    // A commit has few disk operations, but a start may have many.
    let after = || prop_oneof![3 => 0..4_u8, 2 => 0..12_u8, 1 => 0..100_u8];
    let seed = prop_oneof![1 => 0..2_u8, 2 => any::<u8>()];
    prop_oneof![
        8 => (after(), seed).prop_map(|(after, seed)| Step::PowerCut { after, seed }),
        3 => after().prop_map(|after| Step::Kill { after }),
        3 => (0..3_u8).prop_map(|after| Step::KillAtSync { after }),
    ]
}

fn millis() -> impl Strategy<Value = u32> {
    prop_oneof![3 => 0..3_000_u32, 2 => 0..10_000_u32]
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
        1 => read,
    ]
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

/// The lease ID 1 or 2.
pub fn lease_id() -> impl Strategy<Value = LeaseId> {
    (1..=2_i64).prop_map(|id| LeaseId::new(id).expect("it is not 0"))
}

/// One of three keys. The last is longer than a sector, so that its write can tear.
pub fn item() -> impl Strategy<Value = Item> {
    prop_oneof![3 => Just("a".into()), 2 => Just("b".into()), 1 => Just(long_key().into())]
}

/// A TTL of 1 to 10 s.
pub fn ttl() -> impl Strategy<Value = Ttl> {
    (1..=10_u64).prop_map(Ttl::from_secs)
}
