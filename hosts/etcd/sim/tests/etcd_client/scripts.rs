//! A scenario file on a program of etcd's client. The guide shows the first test.

use std::time::Duration;

use lessor_etcd_sim::{Script, Simulation, endpoints, etcd_simulation};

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
fn guide_has_this_code() {
    let guide = include_str!("../../../../../docs/simulate/etcd-programs.md");
    let block = guide.split("```").find(|block| block.contains("KILL_THE_HOLDER")).unwrap();
    assert!(include_str!("scripts.rs").contains(block.split_once("\n\n").unwrap().1));
}

#[test]
fn standby_never_campaigns() {
    let directory = tempfile::tempdir().unwrap();
    let idle = election(Duration::from_secs(86_400)).seeds(0..1).regressions(directory.path());
    assert_eq!(idle.try_run().unwrap_err().invariant(), Some("the standby leads within 6 s"));
}

#[test]
fn beliefs_are_refused() {
    for (condition, is_refused) in [
        ("lapsed = 0", true),
        ("lock = 'x', holders_at_most = 1", true),
        ("primary = 'any'", false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let text = format!("{KILL_THE_HOLDER}expect = [{{ at = '9s', {condition} }}]");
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
