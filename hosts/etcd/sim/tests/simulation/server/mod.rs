//! `lessor-server` on a simulated Raft cluster. `LESSOR_SIM_SEEDS=5000` runs more seeds.
//!
//! The [`Model`] runs the [specification](test_support::etcd::spec) on the members' transactions in log order, and the [`checkers`] compare every
//! response with the states that it had during the call.
#![expect(clippy::disallowed_methods, reason = "std and tokio follow the simulated clock here")]

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lessor_etcd::with_tables;
use lessor_sim::Simulation;

use self::client::Client;
use self::clients::auditor;
use self::model::Model;
use self::profile::Activity;
use self::property::{Property, Violation};

mod api;
mod checkers;
mod client;
mod clients;
mod connection;
mod engine_faults;
mod front;
mod model;
mod profile;
mod program;
mod property;
mod report;
mod store;

const DURATION: Duration = Duration::from_secs(15);
/// The simulator injects faults in the first two thirds of a run. The audit has the rest and the overtime, and
/// ends the run when it has passed.
const FAULTY: Duration = Duration::from_secs(DURATION.as_secs() * 2 / 3);
const OVERTIME: Duration = Duration::from_secs(10);
const AUDITOR: &str = "auditor";

#[test]
fn server_properties() {
    front::preload();
    let knobs = [
        lessor_etcd::internal::knobs::ALL,
        lessor_etcd::internal::knobs::refusing::ALL,
        lessor_server::internal::knobs::ALL,
    ];
    let mut simulation = Simulation::new(State::new)
        .servers_with_state(with_tables, program::open)
        // The knobs are listed twice, so that a seed lowers over half of them. Many matter only in combination.
        .knobs(&[knobs, knobs].concat().concat());
    for (name, activity) in Activity::CLIENTS {
        simulation = simulation.client(name, async move |it| {
            Box::pin(clients::run(&Client::new(it), activity)).await;
            Ok(())
        });
    }
    simulation = simulation.client(AUDITOR, async |it| {
        Box::pin(auditor::run(&Client::new(it))).await;
        Ok(())
    });
    for property in Property::ALL {
        simulation = simulation.property(&format!("{property:?}"), move |state| {
            let model = lock(&state.model);
            model.broken.as_ref().filter(|it| it.property == property).map(Violation::to_note)
        });
    }
    simulation
        .finally("Progress", |state| state.pending.is_empty())
        .duration(DURATION)
        .overtime(OVERTIME)
        .seeds(0..10)
        .run();
}

struct State {
    model: Arc<Mutex<Model>>,
    /// What must still happen before the run ends, by the name of the task that waits for it.
    pending: BTreeMap<String, String>,
}

impl State {
    fn new() -> Self {
        Self { model: Arc::default(), pending: [(AUDITOR.into(), "its start".into())].into() }
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let model = lock(&self.model);
        write!(f, "revision {}", model.latest().revision())?;
        self.pending.iter().try_for_each(|(who, what)| write!(f, "; {who} awaits {what}"))
    }
}

fn lock(model: &Mutex<Model>) -> MutexGuard<'_, Model> {
    model.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
