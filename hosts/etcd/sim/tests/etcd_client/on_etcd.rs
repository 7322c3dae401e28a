//! Mistakes that `lessor-server` forgives and etcd does not, each beside its fix. The one about watches is in
//! `mistakes.rs`.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, Error, LockOptions, ResignOptions};
use lessor_etcd_sim::{Simulation, endpoints, etcd_simulation, simulation};
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::mistakes::{SECOND, assert_found, etcd};

#[test]
fn campaign_is_repeated_with_its_lease() {
    assert_found("as in etcd, a Campaign wins although its key is gone", |mistake| {
        etcd_simulation(BTreeSet::new)
            .clients(["a", "b", "c"], async move |client| {
                client.state(|leaders| leaders.remove(client.name()));
                let mut etcd = etcd(&client).await?;
                let (lease, lost) = discovery::keep_alive(&etcd).await?;
                let work = async {
                    loop {
                        let won =
                            match timeout(4 * SECOND, etcd.campaign("leader", "", lease)).await {
                                Ok(won) => won?.take_leader().ok_or("no leader key")?,
                                Err(_) if mistake => continue,
                                Err(error) => return Err(error.into()),
                            };
                        client.state(|leaders| leaders.insert(client.name().to_owned()));
                        sleep(3 * SECOND).await;
                        client.state(|leaders| leaders.remove(client.name()));
                        etcd.resign(Some(ResignOptions::new().with_leader(won))).await?;
                    }
                };
                tokio::select! {
                    biased;
                    error = lost => Err(error),
                    failed = work => failed,
                }
            })
            .invariant_with("at most one leads", |leaders, run| {
                leaders.iter().filter(|it| run.is_running(it)).count() <= 1
            })
    });
}

fn pinging_watcher(interval: Duration) -> Simulation<Duration> {
    with_pinging_watcher(etcd_simulation(Duration::default), interval)
}

pub(crate) fn with_pinging_watcher(
    test: Simulation<Duration>,
    interval: Duration,
) -> Simulation<Duration> {
    test.client("watcher", async move |client| {
        client.state(|started| *started = client.elapsed());
        let options = ConnectOptions::new().with_keep_alive(interval, SECOND);
        let options = options.with_keep_alive_while_idle(false);
        let mut etcd = Client::connect(endpoints(&client), Some(options)).await?;
        let mut watch = etcd.watch("config", None).await?;
        while watch.message().await?.is_some() {}
        Err("the watch has ended".into())
    })
    .finally_with("the watch lasts", |started, run| *started < run.faults_end() + 12 * SECOND)
}

#[test]
fn pings_are_too_frequent() {
    assert_found("as in etcd, pings more often", |mistake| {
        pinging_watcher(if mistake { SECOND } else { 6 * SECOND })
    });
}

/// etcd's TLS port has no ping policy.
#[test]
fn ping_policy_can_be_left_out() {
    let directory = tempfile::tempdir().unwrap();
    let simulation =
        || pinging_watcher(SECOND).members(1).seeds(0..4).regressions(directory.path());
    assert!(simulation().try_run().unwrap_err().to_string().contains("kinds:    ping-policy\n"));
    simulation().leave_out(["ping-policy"]).run();
}

#[test]
fn leader_changed_is_not_retried() {
    assert_found("as in etcd, a read that waits during a failover", |mistake| {
        etcd_simulation(|| None)
            .client("reader", async move |client| {
                let mut etcd = etcd(&client).await?;
                let known = ["no leader", "timed out", "stopped", "too many"];
                loop {
                    if let Err(Error::GRpcStatus(status)) = etcd.get("config", None).await
                        && let Some(text) = status.message().strip_prefix("etcdserver: ")
                    {
                        let is_known = known.iter().any(|it| text.contains(it));
                        if !is_known && (mistake || status.code() != Code::Unavailable) {
                            client.state(|fatal| *fatal = Some(text.to_owned()));
                        }
                    }
                    client.state(|_| ());
                    sleep(SECOND / 2).await;
                }
            })
            .invariant("no error is fatal", Option::is_none)
    });
}

#[test]
fn lock_error_is_matched_by_code() {
    assert_found("as in etcd, an error of Lock or Election has the code", |mistake| {
        etcd_simulation(Duration::default)
            .client("worker", async move |client| {
                let mut etcd = etcd(&client).await?;
                let lease = timeout(2 * SECOND, etcd.lease_grant(5, None)).await??.id();
                loop {
                    let _ = timeout(SECOND, etcd.lease_keep_alive(lease)).await;
                    let lock = etcd.lock("jobs", Some(LockOptions::new().with_lease(lease)));
                    match timeout(SECOND, lock).await {
                        Ok(Ok(_)) => client.state(|worked| *worked = client.elapsed()),
                        Ok(Err(Error::GRpcStatus(status))) => {
                            let has_text = status.message().contains("lease not found");
                            if status.code() == Code::NotFound || has_text && !mistake {
                                return Err(status.into());
                            }
                        }
                        Ok(Err(_)) | Err(_) => {}
                    }
                    sleep(SECOND).await;
                }
            })
            .finally_with("it works after the faults", |worked, run| *worked > run.faults_end())
    });
}

#[test]
fn renew_is_retried_only_if_unavailable() {
    assert_found("as in etcd, a leader whose fsync hangs", |mistake| {
        etcd_simulation(|| false)
            .clients(["a", "b"], async move |client| {
                let mut etcd = etcd(&client).await?;
                let lease = etcd.lease_grant(30, None).await?.id();
                loop {
                    let gives_up = match etcd.lease_keep_alive(lease).await {
                        Err(error @ Error::LeaseKeepAliveError(_)) => return Err(error.into()),
                        // Transport errors have a source.
                        Err(Error::GRpcStatus(status)) => {
                            mistake
                                && status.code() != Code::Unavailable
                                && status.source().is_none()
                        }
                        _ => false,
                    };
                    client.state(|has_given_up| *has_given_up = gives_up);
                    let _ = timeout(SECOND / 2, etcd.put("load", "", None)).await;
                    sleep(SECOND).await;
                }
            })
            .invariant("no node gives up", |has_given_up| !has_given_up)
    });
}

#[test]
fn stalled_leader_loses_a_renewed_lease() {
    let run = |step: &str| {
        let directory = tempfile::tempdir().unwrap();
        let scenario = format!(
            "schema = 3\nmembers = 3\nduration = '30s'\nforwards = true\nstore = 'application'\n\
             [log]\nname = 'raft'\n{step}\n\
             [[step]]\nat = '3s'\npromote = {{ member = 1 }}\n\
             [[step]]\nat = '10s'\nslow-disk = {{ member = 1, by = '12s', for = '3s' }}\n"
        );
        std::fs::write(directory.path().join("stall.toml"), scenario).unwrap();
        simulation(|| true)
            .client("a", async |client| {
                sleep(6 * SECOND).await;
                let mut etcd = Client::connect(&endpoints(&client)[..1], None).await?;
                let mut writer = etcd.clone();
                let lease = etcd.lease_grant(6, None).await?.id();
                tokio::spawn(async move {
                    while writer.put("load", "", None).await.is_ok() {
                        sleep(SECOND).await;
                    }
                });
                loop {
                    let renewed = etcd.lease_keep_alive(lease).await;
                    client.state(|lives| {
                        *lives = !matches!(renewed, Err(Error::LeaseKeepAliveError(_)));
                    });
                    sleep(SECOND).await;
                }
            })
            .invariant("the lease lives", |lives| *lives)
            .seeds(0..0)
            .regressions(directory.path())
            .try_run()
    };
    run("").unwrap();
    let failure =
        run("[[step]]\nat = '0s'\nimitate = { behaviour = 'stalled-leader' }").unwrap_err();
    assert_eq!(failure.invariant(), Some("the lease lives"), "{failure}");
}

#[test]
fn user_connects() {
    let directory = tempfile::tempdir().unwrap();
    simulation(|| false)
        .client("a", async |client| {
            let options = discovery::options().with_user("root", "secret");
            let mut etcd = Client::connect(endpoints(&client), Some(options)).await?;
            timeout(SECOND, etcd.put("k", "", None)).await??;
            client.state(|has_written| *has_written = true);
            Ok(())
        })
        .finally("it writes", |has_written| *has_written)
        .seeds(0..2)
        .regressions(directory.path())
        .run();
}
