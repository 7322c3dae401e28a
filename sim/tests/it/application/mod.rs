//! `Simulation`, as an application's tests use it.

use std::fmt::Debug;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lessor::concurrency::{Mutex, Session};
use lessor::{LogIndex, Ttl};
use lessor_sim::scenario::Script;
use lessor_sim::{Client, ClientError, Failure, Simulation};
use test_support::printed::ran_with_warnings_captured;

mod connections;
#[cfg(target_os = "linux")]
mod debugger;
mod endings;
mod environment;
#[cfg(target_os = "linux")]
mod isolation;
mod mistakes;
mod reported;
mod reports;
mod runtime;
mod script_settings;
mod scripts;
mod search;
#[cfg(target_os = "linux")]
mod sockets;

const SECOND: Duration = Duration::from_secs(1);

/// Clients that write to a ledger under a lock built from `grant`, `keep_alive` and `claim`.
fn ledger(directory: &Path, is_fenced: bool) -> Simulation<Vec<LogIndex>> {
    Simulation::new(Vec::new)
        .clients(["a", "</script> 'b'"], async move |client| {
            let leases = client.handle();
            let id = leases.grant(None, Ttl::from_secs(2)).await?.id;
            let alive = leases.keep_alive(id).await?;
            let token = leases.claim(id, ["ledger"]).await?;
            while alive.is_valid() {
                tracing::info!(%token, "writing");
                let admits = move |writes: &[LogIndex]| !is_fenced || writes.last() <= Some(&token);
                client
                    .call("write", move |writes| admits(writes).then(|| writes.push(token)))
                    .await;
                client.sleep(SECOND).await;
            }
            Err("lost".into())
        })
        .invariant("tokens never fall", |writes| writes.is_sorted())
        .duration(21 * SECOND)
        .seeds(0..20)
        .regressions(directory)
}

fn failure_of(
    main: impl AsyncFn(Client<u64>) -> Result<(), ClientError> + Send + Sync + 'static,
) -> String {
    let directory = tempfile::tempdir().unwrap();
    let simulation = Simulation::new(|| 0)
        .members(1)
        .client("a", main)
        .invariant("small", |count| *count < 1_000);
    simulation
        .duration(6 * SECOND)
        .seeds(0..2)
        .regressions(directory.path())
        .try_run()
        .unwrap_err()
        .to_string()
}

/// Runs only a scenario of 20 s with these client faults, each a time and its parameters.
fn replay<S: Debug + Send + 'static>(
    simulation: Simulation<S>,
    faults: &[(&str, &str)],
) -> Result<(), Failure> {
    let directory = tempfile::tempdir().unwrap();
    let mut text = "schema = 2\nduration = '20s'\n".to_owned();
    for (at, parameters) in faults {
        text += &format!(
            "[[step]]\nat = '{at}'\ninject = {{ fault = 'client', member = 1, {parameters} }}\n"
        );
    }
    std::fs::write(directory.path().join("faults.toml"), text).unwrap();
    simulation.seeds(0..0).regressions(directory.path()).try_run()
}

#[test]
fn failure_is_shrunk_saved_and_replayed() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::Builder::new().prefix("it's ").tempdir().unwrap();
    let failure = ledger(directory.path(), false).try_run().unwrap_err();
    assert_eq!(failure.invariant(), Some("tokens never fall"), "{failure}");
    // One step waits for a leader.
    let saved = Script::from_file(failure.scenario().unwrap()).unwrap().to_toml();
    assert!(saved.matches("[[step]]").count() <= 3, "{failure}");
    assert!(failure.timeline().unwrap().exists());
    for part in [
        "writing token=#",
        r"it'\''s ",
        "cargo test",
        "--profile sim-debug",
        "--exact application::failure_is_shrunk",
    ] {
        assert!(failure.to_string().contains(part), "{part}: {failure}");
    }
    let again = ledger(directory.path(), false).seeds(0..0).try_run().unwrap_err();
    assert_eq!((again.scenario(), again.invariant()), (failure.scenario(), failure.invariant()));
    ledger(directory.path(), true).run();
}

/// Only writes raise the fence, so the simulator must deliver a stale write between the successor's read and its first
/// write.
#[test]
fn stale_write_hits_successor() {
    let directory = tempfile::tempdir().unwrap();
    let simulation =
        Simulation::new(Vec::<(LogIndex, usize)>::new).clients(["a", "b"], async |client| {
            let guard =
                Mutex::new(&Session::new(client.handle(), SECOND).await?, "log")?.lock().await?;
            while guard.is_valid() {
                let record = (guard.token(), client.call("read", |log| log.len()).await);
                client
                    .call("append", move |log| {
                        (log.last() < Some(&record)).then(|| log.push(record))
                    })
                    .await;
                client.sleep(SECOND).await;
            }
            Err("lost".into())
        });
    let simulation = simulation
        .invariant("unique", |log| log.is_sorted_by(|a, b| a.1 < b.1))
        .duration(21 * SECOND);
    let failure = simulation.regressions(directory.path()).try_run().unwrap_err();
    assert!(
        failure.invariant() == Some("unique") && failure.to_string().contains("held back"),
        "{failure}"
    );
}

#[test]
fn client_faults_are_isolated() {
    // Whether the client restarts, loses its session, and misses ticks.
    for (action, expected) in
        [("pause", (1, 1, true)), ("kill", (2, 0, true)), ("cut-off", (1, 1, false))]
    {
        let simulation = Simulation::new(|| [(0, 0, 0); 2])
            .clients(["a", "b"], async |client| {
                let own = usize::from(client.name() == "b");
                let ticker = client.clone();
                client.state(|state| state[own].0 += 1);
                client.handle().executor().spawn(async move {
                    loop {
                        ticker.sleep(SECOND).await;
                        ticker.state(|state| state[own].2 += 1);
                    }
                });
                Session::new(client.handle(), 3 * SECOND).await?.lost().await;
                client.state(|state| state[own].1 += 1);
                std::future::pending().await
            })
            .finally(action, move |[a, b]| (a.0, a.1, a.2 < 15) == expected && *b == (1, 0, 19));
        let fault = format!("client = 'a', action = '{action}', lasts = '8s'");
        replay(simulation, &[("5s", &fault)]).unwrap();
    }
}

#[test]
fn nondeterminism_reports_first_difference() {
    if ran_with_warnings_captured() {
        return;
    }
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let text = failure_of(async |_| {
        tracing::info!(run = RUNS.fetch_add(1, Ordering::Relaxed));
        Ok(())
    });
    assert!(text.contains("not deterministic") && text.matches("a: run=").count() == 2, "{text}");
}

#[test]
fn misuse_errors_suggest_remedy() {
    if ran_with_warnings_captured() {
        return;
    }
    let text = failure_of(async |_| Err("bad setting".into()));
    assert!(text.contains("prove nothing") && text.contains("bad setting"), "{text}");
    let text = failure_of(async |client| {
        let session = Session::new(client.handle(), SECOND).await?;
        session.close().await?;
        while Mutex::new(&session, "a")?.lock().await.is_err() {}
        Ok(())
    });
    assert!(text.contains("without waiting"), "{text}");

    let directory = tempfile::tempdir().unwrap();
    let valid = || ledger(directory.path(), true);
    for (simulation, remedy) in [
        (valid().members(0), "use 1 to 7"),
        (valid().duration(Duration::MAX), "use 3 s"),
        (valid().threads(0), "use at least 1"),
        (valid().seeds(5..5), "at least one seed"),
        (valid().client("a", async |_| Ok(())), "used twice"),
        (valid().finally("never", |_| false).members(1).duration(3 * SECOND), "never (A2)"),
        (Simulation::new(Vec::new), "no client"),
        (valid().invariant_with("c", |_, run| run.is_dead("c")).seeds(0..1), "no client \"c\""),
    ] {
        let text = simulation.try_run().unwrap_err().to_string();
        assert!(text.contains(remedy), "{text}");
    }
}
