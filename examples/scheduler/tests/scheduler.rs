#![cfg(madsim)]

use lessor::LogIndex;
use lessor_sim::{Client, Simulation};
use scheduler::{Environment, Jobs};

#[derive(Default, Debug)]
struct State {
    jobs: Jobs,
    workers: Vec<LogIndex>,
}

struct Simulated(Client<State>);

impl Environment for Simulated {
    fn start_worker(&self, token: LogIndex) {
        self.0.state(|state| state.workers.push(token));
    }

    async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&mut Jobs) -> T + Send + 'static,
    ) -> T {
        self.0.call("query", |state| query(&mut state.jobs)).await
    }
}

#[test]
fn schedules_each_job_once() {
    Simulation::new(State::default)
        .members(3)
        .clients(["node-1", "node-2", "node-3"], async |client| {
            let environment = Simulated(client.clone());
            let stop = client.stop_requested();
            Ok(scheduler::run(client.name(), client.handle(), &environment, stop).await?)
        })
        .invariant("no job is done twice", |state| state.jobs.done.is_sorted_by(|a, b| a < b))
        .invariant("a deposed scheduler starts no worker", |state| state.workers.is_sorted())
        .finally("jobs get done", |state| state.jobs.done.len() >= 5)
        .run();
}
