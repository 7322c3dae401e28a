//! The guide's question: how long an outage does a program survive?

use std::time::{Duration, Instant};

use lessor_etcd_sim::{Script, Simulation, endpoints, etcd_simulation};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// The state is the longest time that the program has gone without a renew.
fn outage(length: &str) -> Simulation<Duration> {
    let file = format!("schema = 9\nstep = [{{ kill = {{ member = 'all', for = '{length}' }} }}]");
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
fn guide_has_this_code_and_its_answer() {
    let guide = include_str!("../../../../../docs/simulate/etcd-programs.md");
    let mut blocks = guide.split("```").skip_while(|block| !block.contains("fn outage"));
    assert!(
        include_str!("outage.rs").contains(blocks.next().unwrap().split_once("\n\n").unwrap().1)
    );
    let answer = Vec::from_iter(blocks.nth(1).unwrap().lines().skip(1));
    assert!(answer.len() > 5, "{answer:?}");
    let directory = tempfile::tempdir().unwrap();
    test_support::printed::assert_prints(&answer, || {
        outage("1s..11s").seeds(0..40).regressions(directory.path()).try_run().unwrap_err();
    });
}
