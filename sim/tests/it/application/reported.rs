//! Mistakes modelled on public bug reports, each beside its fix.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::concurrency::{Election, Session};
use lessor::driver::WatchEvent;
use lessor_sim::Simulation;
use test_support::printed::ran_with_warnings_captured;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{interval, sleep, timeout};

use super::SECOND;
use super::mistakes::{TTL, assert_found};

/// <https://github.com/volcano-sh/kthena/issues/1793>
#[test]
fn workers_outlive_the_leadership() {
    assert_found("acquires", |mistake| {
        Simulation::new(Vec::new)
            .clients(["a", "b"], async move |client| {
                loop {
                    let session = Session::new(client.handle(), TTL).await?;
                    let leadership = Election::new(&session, "leader")?.campaign("").await?;
                    let client = client.clone();
                    let token = leadership.token();
                    let work = async move {
                        let mut ticks = interval(SECOND);
                        loop {
                            ticks.tick().await;
                            client.state(|tokens| tokens.push(token));
                        }
                    };
                    if mistake {
                        tokio::spawn(work);
                        leadership.lost().await;
                    } else {
                        let _ = tokio::spawn(async move { leadership.run(work).await }).await?;
                    }
                }
            })
            .invariant("a deposed leader does not act", |tokens| tokens.is_sorted())
    });
}

/// <https://github.com/smallnest/rpcx/issues/420>
#[test]
fn registers_again_with_an_expired_lease() {
    assert_found("not found", |mistake| {
        Simulation::new(Duration::default)
            .client("service", async move |client| {
                let leases = client.handle();
                let mut session = Session::new(leases, TTL).await?;
                loop {
                    if !mistake && !session.is_valid() {
                        session = Session::new(leases, TTL).await?;
                    }
                    if leases.attach(session.lease(), ["service/web"]).await.is_ok() {
                        client.state(|registered| *registered = client.elapsed());
                    }
                    sleep(3 * SECOND).await;
                }
            })
            .finally_with("registered after the faults", |last, run| *last > run.faults_end())
    });
}

/// <https://github.com/redisson/redisson/issues/7272>
#[test]
fn watchdog_outlives_a_cancelled_acquire() {
    assert_found("claim", |mistake| {
        Simulation::new(Duration::default)
            .clients(["a", "b"], async move |client| {
                let leases = client.handle();
                loop {
                    sleep(3 * SECOND).await;
                    let id = leases.grant(None, TTL).await?.id;
                    let own = leases.clone();
                    let watchdog = tokio::spawn(async move {
                        loop {
                            sleep(SECOND).await;
                            let _ = own.renew(id).await;
                        }
                    });
                    match timeout(SECOND, leases.claim(id, ["job"])).await {
                        Ok(Ok(_)) => client.state(|last| *last = client.elapsed()),
                        Err(_) if mistake => continue,
                        _ => {}
                    }
                    watchdog.abort();
                    let _ = leases.revoke(id).await;
                }
            })
            .finally_with("progress after the faults", |last, run| *last > run.faults_end())
    });
}

/// <https://github.com/kragniz/python-etcd3/issues/1107>
#[test]
fn release_between_claim_and_watch() {
    assert_found("claim job", |mistake| {
        Simulation::new(BTreeSet::new)
            .clients(["a", "b"], async move |client| {
                let leases = client.handle();
                let session = Session::new(leases, TTL).await?;
                while leases.claim(session.lease(), ["job"]).await.is_err() {
                    if !session.is_valid() {
                        return Err("the session is lost".into());
                    }
                    let mut watch = leases.watch("job").await?;
                    loop {
                        match watch.recv().await? {
                            WatchEvent::Detached(_) | WatchEvent::Revoked(..) => break,
                            WatchEvent::Holders(_) if mistake => {}
                            WatchEvent::Holders(all) if all.is_empty() => break,
                            // A claim that timed out may have applied.
                            WatchEvent::Holders(all) if all[0].1 == session.lease() => break,
                            WatchEvent::Attached(_, id) if id == session.lease() => break,
                            WatchEvent::Holders(_)
                            | WatchEvent::Attached(..)
                            | WatchEvent::Lagged
                            | _ => {}
                        }
                    }
                }
                sleep(2 * SECOND).await;
                client.state(|done| done.insert(client.name().to_owned()));
                Ok(session.close().await?)
            })
            .finally("both have had their turn", |done| done.len() == 2)
    });
}

/// <https://github.com/CurvineIO/curvine/pull/1618>
#[test]
fn retries_on_a_broken_stream() {
    if ran_with_warnings_captured() {
        return;
    }
    assert_found("connects to", |mistake| {
        Simulation::new(Duration::default)
            .client("registry", async |client| {
                let mut listener = client.listen(1)?;
                loop {
                    let mut stream = listener.accept().await?;
                    let client = client.clone();
                    tokio::spawn(async move {
                        while stream.read_u8().await.is_ok() && stream.write_u8(0).await.is_ok() {
                            client.state(|last| *last = client.elapsed());
                        }
                    });
                }
            })
            .client("service", async move |client| {
                let mut stream = client.connect("registry", 1).await?;
                loop {
                    let beat = async { stream.write_u8(0).await.and(stream.read_u8().await) };
                    if !matches!(tokio::time::timeout(2 * SECOND, beat).await, Ok(Ok(_)))
                        && !mistake
                    {
                        stream = client.connect("registry", 1).await?;
                    }
                    sleep(SECOND).await;
                }
            })
            .finally_with("heartbeats after the faults", |last, run| *last > run.faults_end())
    });
}
