//! The procedures of docs/RECOVERY.md, on simulated machines. `LESSOR_SIM_SEEDS=100..1000` runs other seeds, and
//! `LESSOR_SIM_SEED=7` prints the story of one, with the members' logs.
//!
//! Members run the program's own start from its flags, and the tools their own code; only disks, connections and clocks
//! are simulated. A seed draws [`disasters`], the [`operator`] follows the guide and the error messages, and all the while
//! a [`client`] at each member checks the [`Rule`](world::Rule)s.
#![cfg(tokio_unstable)]

use std::panic::{AssertUnwindSafe, catch_unwind};

use lessor::knobs;
use tokio::runtime::{Builder, RngSeed, UnhandledPanic};

use self::world::World;

mod bystanders;
mod client;
mod cluster;
mod damage;
mod disasters;
mod disk;
mod etcdctl;
mod grpc;
mod machine;
mod mount;
mod network;
mod operator;
mod world;

#[test]
fn recovery_rules() {
    if let Some(seed) = variable("LESSOR_SIM_SEED") {
        return println!("{}", run(number(&seed), true));
    }
    for seed in seeds() {
        run(seed, false);
    }
}

#[test]
fn seeds_replay() {
    for seed in 0..3 {
        assert_eq!(run(seed, false), run(seed, false));
    }
}

/// Returns the story, or panics with it.
fn run(seed: u64, has_logs: bool) -> String {
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .unhandled_panic(UnhandledPanic::ShutdownRuntime)
        .build()
        .unwrap();
    let world = runtime.block_on(async { World::new(seed) });
    // The clients here do not expect the server to shed load.
    let of_server =
        [lessor_server::knobs::SNAPSHOT_CHUNK_BYTES, lessor_server::knobs::LISTED_LEASES];
    let all = [knobs::ALL, lessor_raft::knobs::ALL, lessor_etcd::knobs::ALL, &of_server];
    let lowered = knobs::draw(all.into_iter().flatten(), || world.random());
    runtime.block_on(async { world.note(format_args!("knobs: {lowered:?}")) });
    knobs::set(lowered);
    let logs = tracing_subscriber::fmt()
        .without_time()
        .with_ansi(false)
        .with_target(false)
        .with_writer(world.clone());
    let _logs = has_logs.then(|| tracing::subscriber::set_default(logs.finish()));
    let run = async {
        tokio::select! {
            biased;
            violation = world.violation() => Some(violation),
            () = Box::pin(disasters::run(&world)) => None,
        }
    };
    let outcome = catch_unwind(AssertUnwindSafe(|| runtime.block_on(run)));
    let story = world.story();
    let Some(violation) = outcome.unwrap_or_else(|_| Some("a task has panicked".into())) else {
        return story;
    };
    panic!(
        "seed {seed}: {violation}\n\n{story}\nreplay: LESSOR_SIM_SEED={seed} cargo test --workspace --test recovery rules"
    );
}

/// A count or a range, as for a `Simulation`.
fn seeds() -> std::ops::Range<u64> {
    let text = variable("LESSOR_SIM_SEEDS").unwrap_or_else(|| "40".to_owned());
    let (start, end) = text.split_once("..").unwrap_or(("0", &text));
    number(start)..number(end)
}

fn number(text: &str) -> u64 {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is no seed; use a number"))
}

#[expect(clippy::disallowed_methods, reason = "selects the seeds")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}
