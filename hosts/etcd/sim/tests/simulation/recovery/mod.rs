//! The procedures of docs/operate/recovery.md, on the simulator's machines.
//!
//! Members and tools run their real code, and members start from flags. A seed draws [`episodes`], the [`operator`]
//! follows the guide and the error messages, and a [`client`] at each member checks the [`Rule`]s.
#![cfg(tokio_unstable)]

use lessor_server::internal::knobs::{LISTED_LEASES, SNAPSHOT_CHUNK_BYTES};
use lessor_sim::Simulation;

use self::run::{Rule, Run, Verdict};

mod bystanders;
mod client;
mod cluster;
mod damage;
mod disasters;
mod episodes;
mod etcdctl;
mod grpc;
mod holders;
mod machine;
mod maintenance;
mod names;
mod operator;
mod pasts;
mod remote;
mod run;

#[test]
fn recovery_rules() {
    // The server's other knobs make it shed load, which these clients do not expect.
    let knobs = [
        lessor_etcd::internal::knobs::ALL,
        lessor_raft::internal::knobs::refusing::ALL,
        &[SNAPSHOT_CHUNK_BYTES, LISTED_LEASES],
    ]
    .concat();
    let mut simulation = Simulation::new(Verdict::default)
        .episodes(&knobs, episodes::plan)
        .log_filter("warn,lessor_raft::transport=off")
        .client("operator", async |operator| {
            Box::pin(episodes::play(&Run::new(operator.clone()))).await;
            operator.state(|verdict| *verdict = Verdict::Passed);
            operator.finish_run();
            // A client that returns would be restarted.
            std::future::pending().await
        });
    for rule in Rule::ALL {
        simulation = simulation.property(&format!("{rule:?}"), move |it| it.violation_of(rule));
    }
    simulation.finally("Progress", |it| matches!(it, Verdict::Passed)).seeds(0..6).run();
}
