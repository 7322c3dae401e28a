//! What a client shares with the whole test program: statics, signals, its thread and its exit.

use std::sync::atomic::{AtomicU64, Ordering};

use lessor_sim::{Client, ClientError, Failure, Simulation};
use test_support::printed::{assert_prints_with, ran_with_warnings_captured};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::{SECOND, replay};

fn run(
    configure: impl FnOnce(Simulation<u64>) -> Simulation<u64>,
    main: impl AsyncFn(Client<u64>) -> Result<(), ClientError> + Send + Sync + 'static,
) -> Result<(), Failure> {
    let directory = tempfile::tempdir().unwrap();
    let simulation =
        Simulation::new(|| 0).members(1).client("a", main).duration(9 * SECOND).seeds(3..4);
    configure(simulation.regressions(directory.path())).try_run()
}

async fn count(client: Client<u64>) -> Result<(), ClientError> {
    static CALLS: AtomicU64 = AtomicU64::new(0);
    let calls = CALLS.fetch_add(1, Ordering::Relaxed) + 1;
    tracing::info!(calls);
    client.state(|state| *state = calls);
    Ok(())
}

#[test]
fn static_needs_a_process_per_seed() {
    if ran_with_warnings_captured() {
        return;
    }
    let isolated =
        |it: Simulation<u64>| it.process_per_seed().sometimes("is first", |calls, _| *calls == 1);
    run(isolated, count).unwrap();
    run(isolated, count).unwrap();
    let text = run(|it| it, count).unwrap_err().to_string();
    assert!(text.contains("not deterministic") && text.contains("`.process_per_seed()`"), "{text}");
}

#[test]
fn isolated_failure_is_shrunk_and_explained() {
    let failure =
        run(|it| it.process_per_seed().invariant("zero", |it| *it == 0), count).unwrap_err();
    let text = failure.to_string();
    assert_eq!(failure.invariant(), Some("zero"));
    assert!(text.contains("a: calls=1") && text.contains("faults:   0"), "{text}");
    assert!(failure.timeline().is_some_and(std::path::Path::exists));
}

#[test]
fn sigterm_reaches_its_handler() {
    if ran_with_warnings_captured() {
        return;
    }
    let main = async |client: Client<u64>| {
        let mut terminated = signal(SignalKind::terminate())?;
        client.state(|stops| *stops += 2);
        tokio::select! {
            biased;
            _ = terminated.recv() => client.state(|stops| *stops += 1_000),
            _ = tokio::signal::ctrl_c() => unreachable!(),
        }
        Ok(())
    };
    let restarts = |it: Simulation<u64>| {
        it.process_per_seed()
            .seeds(0..24)
            .sometimes("restarts after a stop", |stops, _| *stops > 1_002)
    };
    run(restarts, main).unwrap();
    let text = run(|it| it, main).unwrap_err().to_string();
    assert!(text.contains("handles SIGTERM") && text.contains("`.process_per_seed()`"), "{text}");
}

#[test]
fn exit_names_seed_and_client() {
    let main = async |_| {
        tracing::info!("last words");
        std::process::exit(0)
    };
    let text = run(Simulation::process_per_seed, main).unwrap_err().to_string();
    assert!(text.contains("seed 0: client \"a\" calls `process::exit(0)`"), "{text}");
    assert!(text.contains("a: last words") && text.contains("LESSOR_SIM_SEEDS=0..1"), "{text}");
}

/// A client that crashes one second after each of its first two starts.
async fn crash_twice(client: Client<u64>, crash: fn()) -> Result<(), ClientError> {
    let starts = client.state(|starts| {
        *starts += 1;
        *starts
    });
    sleep(SECOND).await;
    if starts <= 2 {
        crash();
    }
    std::future::pending().await
}

#[test]
fn exit_can_be_a_crash() {
    let restarts = |it: Simulation<u64>| {
        it.process_per_seed().allow_crashes().finally("restarts", |starts| *starts == 3)
    };
    let simulation = Simulation::new(|| 0)
        .client("a", async |client| crash_twice(client, || std::process::exit(1)).await);
    replay(restarts(simulation), &[]).unwrap();
}

#[test]
fn panic_can_be_a_crash() {
    let simulation = || {
        Simulation::new(|| 0)
            .client("a", async |client| crash_twice(client, || panic!("lease lost")).await)
    };
    replay(simulation().allow_crashes().finally("restarts", |starts| *starts == 3), &[]).unwrap();
    assert!(replay(simulation(), &[]).unwrap_err().to_string().contains("lease lost"));

    let asserting = simulation().allow_crashes().invariant("asserts", |starts| {
        assert_eq!(*starts, 1, "of the test");
        true
    });
    assert!(replay(asserting, &[]).unwrap_err().to_string().contains("of the test"));
}

/// ahash seeds its hashes with an address on the heap.
#[test]
#[expect(clippy::disallowed_methods, reason = "applications may use it")]
fn addresses_and_process_id_are_deterministic() {
    let main = async |client: Client<u64>| {
        sleep(SECOND).await;
        // These blocks empty every bin of the allocator's cache.
        let blocks = Vec::from_iter((1..=1_024).map(Vec::<u8>::with_capacity));
        let addresses =
            blocks.iter().fold(0, |hash: usize, it| hash.rotate_left(1) ^ it.as_ptr().addr());
        tracing::info!(id = std::process::id(), first = blocks[0].as_ptr().addr(), addresses);
        client.state(|_| ());
        Ok(())
    };
    assert_prints_with(&[("MALLOC_ARENA_MAX", "2")], &[], || {
        if let Err(failure) = run(|it| it.process_per_seed().seeds(0..2), main) {
            assert!(!lessor_sim_libc::can_fix_addresses(), "{failure}");
            assert!(failure.to_string().contains("refuses `personality"), "{failure}");
        }
    });
}

#[test]
#[expect(clippy::disallowed_methods, reason = "applications may use it")]
fn seed_process_keeps_the_callers_tunables() {
    const OWN: &str = "glibc.malloc.perturb=1";
    let main = async |_| {
        let tunables = std::env::var("GLIBC_TUNABLES").unwrap();
        assert_eq!(
            tunables,
            format!("glibc.malloc.tcache_count=0:glibc.malloc.arena_max=64:{OWN}")
        );
        Ok(())
    };
    let test = || run(Simulation::process_per_seed, main).unwrap();
    assert_prints_with(&[("GLIBC_TUNABLES", OWN)], &["seeds 3..4"], test);
}

/// The client blocks instead of spinning, which the watchdog treats the same way.
#[test]
fn hang_names_seed_and_client() {
    let main = async |_| {
        sleep(SECOND).await;
        tracing::info!("last words");
        loop {
            std::thread::park();
        }
    };
    let text = run(|it| it, main).unwrap_err().to_string();
    assert!(text.contains("seed 0: client \"a\" has run for 20 s"), "{text}");
    assert!(text.contains("a: last words"), "{text}");
}
