//! A scenario file on a program of etcd's client. The first test is that of the guide of 0.1.8.

use std::time::Duration;

use lessor_etcd_sim::{Script, Simulation, endpoints, etcd_simulation, simulation};
use test_support::printed::ran_with_warnings_captured;

use crate::mistakes::SECOND;
use crate::on_etcd::with_pinging_watcher;

const KILL_THE_HOLDER: &str = r#"
    schema = 8
    members = 3
    duration = "16s"
    times_from = "first-primary"
    step = [{ at = "10s", client = { client = "holder", action = "kill", lasts = "1h" } }]
"#;

/// The state names the last leader.
fn election(standby_delay: Duration) -> Simulation<String> {
    etcd_simulation(String::new)
        .clients(["holder", "standby"], async move |client| {
            if client.name() == "standby" {
                tokio::time::sleep(standby_delay).await;
            }
            let mut etcd = etcd_client::Client::connect(endpoints(&client), None).await?;
            let lease = etcd.lease_grant(5, None).await?.id();
            let mut keeper = etcd.clone();
            let renews = tokio::spawn(async move {
                while keeper.lease_keep_alive(lease).await.is_ok() {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            });
            etcd.campaign("leader", "", lease).await?;
            client.state(|leader| client.name().clone_into(leader));
            Ok(renews.await?)
        })
        .script(Script::from_toml("kill-the-holder", KILL_THE_HOLDER).unwrap())
        .finally("the standby leads within 6 s", |leader| leader == "standby")
        .seeds(0..10)
}

#[test]
fn standby_takes_over() {
    election(Duration::from_secs(2)).run();
}

#[test]
fn standby_never_campaigns() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let idle = election(Duration::from_secs(86_400)).seeds(0..1).regressions(directory.path());
    assert_eq!(idle.try_run().unwrap_err().invariant(), Some("the standby leads within 6 s"));
}

#[test]
fn conditions_that_etcd_does_not_show_are_refused() {
    if ran_with_warnings_captured() {
        return;
    }
    for (condition, is_refused) in [
        ("lapsed = 0", true),
        ("lock = 'x', holders_at_most = 1", true),
        ("leases = 1", true),
        ("item = 'leader', holder = 7", true),
        ("lease = 7, items = ['leader']", true),
        ("lease = 7, present = false", false),
        ("primary = 'any'", false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let text =
            format!("may_miss = true\n{KILL_THE_HOLDER}expect = [{{ at = '9s', {condition} }}]");
        let test = || election(Duration::from_secs(2)).regressions(directory.path());
        let on_seeds = test().script(Script::from_toml("x", &text).unwrap()).seeds(0..1).try_run();
        std::fs::write(directory.path().join("x.toml"), text).unwrap();
        for result in [on_seeds, test().seeds(0..0).try_run()] {
            let points_to_invariants =
                result.as_ref().err().map(|it| it.to_string().contains("an `invariant`"));
            assert_eq!(points_to_invariants, is_refused.then_some(true), "{result:?}");
        }
    }
}

#[test]
fn behaviours_of_etcd_apply() {
    let script = Script::from_toml("x", "schema = 9\nmembers = 1\nduration = '30s'").unwrap();
    let on_etcd = || etcd_simulation(Duration::default);
    for (test, interval, passes) in [
        (on_etcd(), 1, false),
        (on_etcd(), 6, true),
        (on_etcd().leave_out(["ping-policy"]), 1, true),
        (simulation(Duration::default), 1, true),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let test = with_pinging_watcher(test, interval * SECOND).script(script.clone());
        let result = test.seeds(0..4).regressions(directory.path()).try_run();
        let blames_pings =
            result.as_ref().err().map(|it| it.to_string().contains("as in etcd, pings"));
        assert_eq!(blames_pings, (!passes).then_some(true), "{result:?}");
    }
}
