#![cfg(madsim)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_client::Client;
use lessor_etcd_sim::{endpoints, etcd_simulation};

#[derive(Default, Debug)]
struct State {
    routes: BTreeSet<String>,
    /// The leader's token, by the revision of its write.
    writes: BTreeMap<i64, i64>,
    last_write: Duration,
}

#[test]
fn routes_and_leader_recover() {
    etcd_simulation(State::default)
        .clients(["a", "b"], async |client| {
            let etcd = Client::connect(endpoints(&client), Some(discovery::options())).await?;
            let record = |revision, token| {
                client.state(|state| {
                    state.writes.insert(revision, token);
                    state.last_write = client.elapsed();
                });
            };
            match discovery::serve(etcd, client.name(), record).await? {}
        })
        .client("router", async |client| {
            let etcd = Client::connect(endpoints(&client), Some(discovery::options())).await?;
            let record = |all: &BTreeSet<_>| client.state(|state| state.routes.clone_from(all));
            match discovery::discover(etcd, record).await? {}
        })
        .deny_all_warnings()
        .invariant("a deposed leader does not write", |state| state.writes.values().is_sorted())
        .finally("both services are routed", |state| state.routes.len() == 2)
        .finally_with("a leader writes", |state, run| state.last_write > run.faults_end())
        .run();
}
