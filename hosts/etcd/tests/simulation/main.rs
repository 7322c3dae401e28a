//! The key space, watches and locks on a simulated Raft cluster. `LESSOR_SIM_SEEDS=5000` runs more seeds.
//!
//! A model follows the members' transactions in log order, and every response is compared with it. Each client runs
//! its own [`Node`] on one member's replica, so a client's pause stands for that of a server's task.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lessor::MemberId;
use lessor_etcd::{Node, Replica, Settings, with_tables};
use lessor_sim::Simulation;

use self::model::Model;
use self::property::{Property, Violation};
use self::store::ObservedStore;

mod locker;
mod model;
mod property;
mod store;
mod watch_checker;
mod watcher;
mod writer;

#[test]
fn the_key_space_keeps_its_properties() {
    let mut simulation = Simulation::new(State::default)
        .store(with_tables, |state, member, inner| {
            let replica = Replica::new();
            state.replicas.insert(member, replica.clone());
            ObservedStore::new(inner, replica, state.model.clone())
        })
        .clients(["writer-1", "writer-2"], writer::run)
        .clients(["watcher-1", "watcher-2"], watcher::run)
        .clients(["locker-1", "locker-2"], locker::run);
    for property in Property::ALL {
        let holds = move |state: &State| {
            lock(&state.model).broken.as_ref().is_none_or(|it| it.0 != property)
        };
        simulation = simulation.invariant(&format!("{property:?}"), holds);
    }
    simulation
        .finally("Progress", |state| state.writes > 0 && state.events > 0 && state.locks > 0)
        .duration(Duration::from_secs(18))
        .seeds(0..16)
        .run();
}

#[derive(Default)]
struct State {
    /// Of each member's latest process.
    replicas: BTreeMap<MemberId, Replica>,
    model: Arc<Mutex<Model>>,
    writes: u64,
    events: u64,
    locks: u64,
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self { writes, events, locks, .. }, model) = (self, lock(&self.model));
        write!(
            f,
            "revision {}, {writes} writes, {events} events, {locks} locks",
            model.revision()
        )?;
        model.broken.iter().try_for_each(|Violation(_, what)| write!(f, ": {what}"))
    }
}

fn lock(model: &Mutex<Model>) -> MutexGuard<'_, Model> {
    model.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

type Client = lessor_sim::Client<State>;

fn below(client: &Client, bound: i64) -> i64 {
    (client.handle().executor().random() >> 1).cast_signed() % bound
}

fn pick<T: Clone>(client: &Client, choices: &[T]) -> T {
    choices[usize::try_from(below(client, choices.len().try_into().unwrap())).unwrap()].clone()
}

fn millis(client: &Client, bound: i64) -> Duration {
    Duration::from_millis(below(client, bound).unsigned_abs())
}

/// A node on any member's replica, even one that is cut off or has stopped.
async fn connect(client: &Client) -> Node {
    loop {
        client.sleep(millis(client, 100)).await;
        let member = MemberId(below(client, 3).unsigned_abs() + 1);
        if let Some(replica) = client.state(|state| state.replicas.get(&member).cloned()) {
            let mut settings = Settings::default();
            (settings.member, settings.progress_interval) = (member, Duration::from_millis(400));
            settings.watch_batch_bytes = pick(client, &[1, 60, 1 << 20]);
            tracing::info!("connects to member {member}");
            return Node::new(client.handle().clone(), replica, settings);
        }
    }
}

fn read_model<T>(client: &Client, read: impl FnOnce(&Model) -> T) -> T {
    client.state(|state| read(&lock(&state.model)))
}

fn check(client: &Client, check: impl FnOnce(&mut Model) -> Result<(), Violation>) {
    client.state(|state| lock(&state.model).check(check));
}

/// One of four keys, or a range of them.
fn key_range(client: &Client) -> (Vec<u8>, Vec<u8>) {
    (key(client), pick(client, &["", "", "d", "e"]).into())
}

fn key(client: &Client) -> Vec<u8> {
    pick(client, &["a", "b", "c", "cc"]).into()
}
