//! The guide's question: how long an outage does a program survive?

use std::time::{Duration, Instant};

use lessor_etcd_sim::{Script, Simulation, endpoints, etcd_simulation};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// The state is the longest time that the program has gone without a renew.
fn outage(length: &str) -> Simulation<Duration> {
    let file = format!("schema = 13\nstep = [{{ kill = {{ member = 'all', for = '{length}' }} }}]");
    etcd_simulation(Duration::default)
        .client("web", async |client| {
            let mut etcd = etcd_client::Client::connect(endpoints(&client), None).await?;
            let mut renewed = Instant::now();
            let lease = etcd.lease_grant(10, None).await?.id();
            loop {
                sleep(SECOND).await;
                let sent = Instant::now();
                let result = timeout(SECOND, etcd.lease_keep_alive(lease)).await;
                client.state(|longest| *longest = renewed.elapsed().max(*longest));
                if let Ok(Ok(_)) = result {
                    renewed = sent;
                }
            }
        })
        .script(Script::from_toml("outage", &file).unwrap())
        .invariant("it renews within its TTL", |longest| *longest < 10 * SECOND)
}

#[test]
fn survives_a_short_outage() {
    outage("1s..3s").seeds(0..10).run();
}

#[test]
fn guide_has_this_code() {
    let guide = include_str!("../../../../../docs/simulate/etcd-programs.md");
    let block = guide.split("```").find(|block| block.contains("fn outage")).unwrap();
    assert!(include_str!("outage.rs").contains(block.split_once("\n\n").unwrap().1));
}

#[test]
fn wider_range_shows_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let texts = ["within its TTL\" was missed in ", "1s to 3s: missed in 0 of ", "(100.0%)"];
    test_support::printed::assert_prints(&texts, || {
        outage("1s..11s").seeds(0..10).regressions(directory.path()).try_run().unwrap_err();
    });
}
