//! The whole API on a simulated Raft cluster. `LESSOR_SIM_SEEDS=5000` runs more seeds.
//!
//! The [`Model`] runs the [`spec`] on the members' transactions in log order, and the [`checkers`] compare every
//! response with the states that it had during the call.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lessor::{Instant, MemberId};
use lessor_etcd::with_tables;
use lessor_sim::Simulation;

use self::client::{Client, Profile};
use self::clients::{auditor, locker, observer, renewer, watcher, writer};
use self::model::Model;
use self::property::Property;
use self::store::ObservedStore;

mod api;
mod checkers;
mod client;
mod clients;
mod connection;
mod front;
mod model;
mod property;
mod requests;
mod server;
mod spec;
mod store;

const MEMBERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];
const DURATION: Duration = Duration::from_secs(24);
/// The simulator injects faults in the first two thirds of a run. The audit has the rest.
const FAULTY: Duration = Duration::from_secs(DURATION.as_secs() * 2 / 3);

/// Each client runs its own `Node` on one member's replica, so it can have any limits, and be paused or cancelled at any await.
#[test]
fn key_space_properties() {
    let open = |state: &mut State, member, inner| ObservedStore::new(inner, member, &state.model);
    run(Simulation::new(State::default).store(with_tables, open));
}

/// Each member runs `lessor-server`, and clients call it over gRPC and JSON.
#[test]
fn server_properties() {
    front::load_schemas();
    run(Simulation::new(State::default)
        .servers(with_tables, server::open)
        .knobs(lessor_server::knobs::ALL));
}

fn run(simulation: Simulation<State>) {
    let mut simulation = simulation
        .knobs(lessor_etcd::knobs::ALL)
        .clients(["writer-1", "writer-2"], async |it| writer::run(&Client::new(it)).await)
        .clients(["watcher-1", "watcher-2"], async |it| watcher::run(&Client::new(it)).await)
        .clients(["locker-1", "locker-2"], async |it| locker::run(&Client::new(it)).await)
        .client("observer", async |it| observer::run(&Client::new(it)).await)
        .client("renewer", async |it| renewer::run(&Client::new(it)).await)
        .client("auditor", async |it| auditor::run(&Client::new(it)).await);
    for property in Property::ALL {
        let holds = move |state: &State| {
            lock(&state.model).broken.as_ref().is_none_or(|it| it.0 != property)
        };
        simulation = simulation.invariant(&format!("{property:?}"), holds);
    }
    simulation
        .finally("Progress", |state| !state.started.is_empty() && state.pending.is_empty())
        .duration(DURATION)
        .seeds(0..5)
        .run();
}

#[derive(Default)]
struct State {
    model: Arc<Mutex<Model>>,
    /// When each client first ran, on its own clock.
    started: BTreeMap<String, Instant>,
    /// Drawn by the first client.
    profile: Option<Profile>,
    /// What must still happen before the run ends, by who waits for it.
    pending: BTreeMap<String, &'static str>,
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let model = lock(&self.model);
        write!(f, "revision {}", model.latest().revision())?;
        match &model.broken {
            Some(violation) => write!(f, ": {violation}"),
            None => {
                self.pending.iter().try_for_each(|(who, what)| write!(f, "; {who} awaits {what}"))
            }
        }
    }
}

fn lock(model: &Mutex<Model>) -> MutexGuard<'_, Model> {
    model.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
