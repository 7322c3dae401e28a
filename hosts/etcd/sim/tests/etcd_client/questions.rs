//! The short form on a program of etcd's client: correct programs pass, and wrong ones fail.

use std::collections::BTreeSet;
use std::future::pending;
use std::path::Path;
use std::time::Duration;

use etcd_client::{Client, PutOptions};
use lessor_etcd_sim::{Script, Simulation, endpoints, etcd_simulation};
use test_support::printed::ran_with_warnings_captured;
use tokio::time::{sleep, timeout};

use crate::mistakes::SECOND;

fn asked<S: std::fmt::Debug + Send + 'static>(
    test: Simulation<S>,
    body: &str,
    directory: &Path,
) -> Simulation<S> {
    let script = Script::from_toml("x", &format!("schema = 11\n{body}")).unwrap();
    test.script(script).regressions(directory)
}

#[test]
fn watches_lag_only_if_the_script_says_so() {
    let follower = "{ at = '12s', kill = { member = 'follower', for = '1s' } }";
    let lag = "{ at = '1s', imitate = { behaviour = 'watch-headers', for = '9s' } },";
    for (steps, passes) in [("", true), (lag, false)] {
        // The state is the time of the oldest write that the watcher has not seen.
        let test = etcd_simulation(|| None)
            .client("watcher", async |client| {
                let mut etcd = Client::connect(endpoints(&client), None).await?;
                let mut watch = etcd.watch("config", None).await?;
                watch.message().await?;
                while client.elapsed() < 10 * SECOND {
                    etcd.put("config", "", None).await?;
                    client.state(|unseen| *unseen = Some(client.elapsed()));
                    while watch.message().await?.ok_or("ended")?.events().is_empty() {}
                    // Each access runs the invariant, which must see the delay before the next line clears it.
                    client.state(|_| ());
                    client.state(|unseen| *unseen = None);
                    sleep(SECOND / 4).await;
                }
                pending().await
            })
            .invariant_with("a write is seen within 1 s", |unseen, run| {
                unseen.is_none_or(|at: Duration| run.elapsed() < at + SECOND)
            });
        let directory = tempfile::tempdir().unwrap();
        let body = format!("duration = '14s'\nstep = [{steps} {follower}]");
        let test = asked(test, &body, directory.path()).leave_out(["dead-connection"]);
        let result = test.seeds(0..8).try_run();
        assert_eq!(result.is_ok(), passes, "{result:?}");
    }
}

#[test]
fn lock_without_a_lease_counts_its_implicit_ttl() {
    for (hold, passes) in [(3_600, false), (20, true)] {
        let test = etcd_simulation(BTreeSet::new)
            .clients(["a", "b"], async move |client| {
                let mut etcd = Client::connect(endpoints(&client), None).await?;
                let lock = etcd.lock("job", None).await?;
                client.state(|holders| holders.insert(client.name().to_owned()));
                sleep(hold * SECOND).await;
                client.state(|holders| holders.remove(client.name()));
                etcd.unlock(lock.key()).await?;
                pending().await
            })
            .invariant("one holder", |holders| holders.len() <= 1);
        let directory = tempfile::tempdir().unwrap();
        let result = asked(test, "members = 1", directory.path()).seeds(0..1).try_run();
        assert_eq!(result.is_ok(), passes, "{result:?}");
    }
}

/// Registers a key, and keeps trying to renew its lease.
fn daemon(registers_again: bool) -> Simulation<()> {
    etcd_simulation(|| ()).deny_warnings().client("daemon", async move |client| {
        let mut etcd = Client::connect(endpoints(&client), None).await?;
        loop {
            let lease = etcd.lease_grant(5, None).await?.id();
            etcd.put("services/web", "", Some(PutOptions::new().with_lease(lease))).await?;
            loop {
                sleep(SECOND).await;
                match timeout(SECOND, etcd.lease_keep_alive(lease)).await {
                    Ok(Err(etcd_client::Error::LeaseKeepAliveError(_))) if registers_again => break,
                    _ => {}
                }
            }
        }
    })
}

#[test]
fn client_is_not_blamed_while_a_fault_keeps_it_away() {
    if ran_with_warnings_captured() {
        return;
    }
    for (step, registers_again, passes) in [
        ("client = { client = 'daemon', action = 'cut-off' }", true, true),
        ("lose-requests = { member = 'all' }", true, true),
        ("client = { client = 'daemon', action = 'cut-off', lasts = '12s' }", true, true),
        ("client = { client = 'daemon', action = 'cut-off', lasts = '12s' }", false, false),
        (
            "kill = { member = 'follower' } }, { client = { client = 'daemon', action = 'pause', lasts = '12s' }",
            false,
            false,
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let test =
            asked(daemon(registers_again), &format!("step = [{{ {step} }}]"), directory.path());
        let result = test.seeds(0..1).try_run();
        assert_eq!(result.is_ok(), passes, "{step}: {result:?}");
    }
}

#[test]
fn report_lists_the_open_calls() {
    let test = etcd_simulation(|| 0)
        .clients(["holder", "standby"], async |client| {
            let mut etcd = Client::connect(endpoints(&client), None).await?;
            if client.name() == "standby" {
                sleep(SECOND).await;
            }
            let lease =
                etcd.lease_grant(if client.name() == "holder" { 8 } else { 60 }, None).await?.id();
            etcd.campaign("leader", "", lease).await?;
            client.state(|holders| *holders += 1);
            loop {
                etcd.get("config", None).await?;
                sleep(SECOND).await;
            }
        })
        .invariant("one holder", |holders| *holders <= 1);
    let directory = tempfile::tempdir().unwrap();
    let body = "step = [{ at = '4s', client = { client = 'holder', action = 'cut-off' } }]";
    let report = asked(test, body, directory.path()).seeds(0..1).try_run().unwrap_err().to_string();
    assert!(
        report.contains("\nwaiting: holder has had no response to `Range config` from member-"),
        "{report}"
    );
    assert_eq!(report.matches("\nwaiting: ").count(), 1, "{report}");
}
