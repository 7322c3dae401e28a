//! Common mistakes of etcd's clients, which the default seeds must find, each beside its fix.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use etcd_client::{
    Compare, CompareOp, GetOptions, LockOptions, PutOptions, Txn, TxnOp, WatchOptions,
};
use lessor_etcd_sim::{Client, Simulation, connect, endpoints, etcd_simulation, simulation};
use lessor_sim::ClientError;
use tokio::time::{sleep, timeout};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Asserts that the seeds find the mistake, and that the fix passes. `program` is passed whether to make the mistake.
/// The report must contain `cause`.
#[track_caller]
pub(crate) fn assert_found<S: Debug + Send + 'static>(
    cause: &str,
    program: impl Fn(bool) -> Simulation<S>,
) {
    let directory = tempfile::tempdir().unwrap();
    let failure = program(true)
        .shrink_time(Duration::MAX)
        .regressions(directory.path())
        .try_run()
        .unwrap_err();
    let text = failure.to_string();
    println!("{text}");
    let is_small = (1..=5).any(|count| text.contains(&format!("faults:   {count}\n")));
    assert!(is_small, "{text}");
    assert!(failure.invariant().is_some() && text.contains(cause), "{text}");
    // This run replays the saved failure first.
    program(false).seeds(0..3).regressions(directory.path()).run();
}

pub(crate) async fn etcd<S: Debug + Send + 'static>(
    client: &Client<S>,
) -> Result<etcd_client::Client, ClientError> {
    Ok(etcd_client::Client::connect(endpoints(client), Some(discovery::options())).await?)
}

#[test]
fn ttl_of_zero_is_ignored() {
    assert_found("TTL 0", |mistake| {
        simulation(Duration::default)
            .client("service", async move |client| {
                let mut etcd = etcd(&client).await?;
                let lease = etcd.lease_grant(5, None).await?.id();
                etcd.put("service", "", Some(PutOptions::new().with_lease(lease))).await?;
                loop {
                    // The stream is opened with a renew, which fails at a TTL of 0.
                    let renewed = timeout(2 * SECOND, etcd.lease_keep_alive(lease)).await;
                    if !mistake
                        && let Ok(Err(error @ etcd_client::Error::LeaseKeepAliveError(_))) = renewed
                    {
                        return Err(error.into());
                    }
                    sleep(SECOND).await;
                }
            })
            .client("router", async |client| {
                let mut etcd = etcd(&client).await?;
                loop {
                    if timeout(2 * SECOND, etcd.get("service", None)).await??.count() == 1 {
                        client.state(|seen| *seen = client.elapsed());
                    }
                    sleep(2 * SECOND).await;
                }
            })
            .finally_with("registered after the faults", |seen, run| {
                *seen > run.faults_end() + 10 * SECOND
            })
    });
}

#[derive(Default, Debug)]
struct Mirror {
    written: BTreeSet<u64>,
    seen: BTreeSet<u64>,
}

#[derive(Clone, Copy, PartialEq)]
enum Resume {
    FromNow,
    FromLastRevision,
    /// Like `OrList`, but resumes from the revision in the header of the last events.
    FromHeader,
    /// Like `FromLastRevision`, but lists all keys again after a compaction.
    OrList,
}

/// One client writes a new key every two seconds, and the other must see them all.
fn mirror(simulation: Simulation<Mirror>, resume: Resume) -> Simulation<Mirror> {
    simulation
        .client("writer", async |client| {
            let mut etcd = etcd(&client).await?;
            while let second @ ..40 = client.elapsed().as_secs() {
                timeout(2 * SECOND, etcd.put(format!("jobs/{second}"), second.to_be_bytes(), None))
                    .await??;
                client.state(|state| state.written.insert(second));
                sleep(2 * SECOND).await;
            }
            Ok(())
        })
        .client("watcher", async move |client| {
            let mut etcd = etcd(&client).await?;
            let see = |value: &[u8]| {
                client.state(|it| it.seen.insert(u64::from_be_bytes(value.try_into().unwrap())))
            };
            let listed = etcd.get("jobs/", Some(GetOptions::new().with_prefix())).await?;
            listed.kvs().iter().for_each(|job| _ = see(job.value()));
            let mut next = listed.header().unwrap().revision() + 1;
            loop {
                if let Ok(mut watch) = etcd
                    .watch(
                        "jobs/",
                        Some(WatchOptions::new().with_prefix().with_start_revision(next)),
                    )
                    .await
                {
                    while let Ok(Some(response)) = watch.message().await {
                        if response.canceled()
                            && matches!(resume, Resume::OrList | Resume::FromHeader)
                        {
                            return Err("compacted".into());
                        }
                        for job in response.events().iter().filter_map(etcd_client::Event::kv) {
                            see(job.value());
                            next = 1 + if resume == Resume::FromHeader {
                                response.header().unwrap().revision()
                            } else {
                                job.mod_revision()
                            };
                        }
                    }
                }
                if resume == Resume::FromNow {
                    next = 0;
                }
                sleep(SECOND / 2).await;
            }
        })
        .finally("every job is seen", |state| state.written.is_subset(&state.seen))
}

#[test]
fn watch_is_resumed_from_now() {
    assert_found("from now", |mistake| {
        mirror(simulation(Mirror::default), if mistake { Resume::FromNow } else { Resume::OrList })
    });
}

#[test]
fn compaction_is_not_handled() {
    assert_found("compact", |mistake| {
        mirror(
            simulation(Mirror::default),
            if mistake { Resume::FromLastRevision } else { Resume::OrList },
        )
    });
}

#[test]
fn watch_is_resumed_from_its_header() {
    assert_found("as in etcd, a watch falls behind", |mistake| {
        let resume = if mistake { Resume::FromHeader } else { Resume::OrList };
        mirror(etcd_simulation(Mirror::default), resume)
    });
}

/// The key's version counts the payments. The state holds the number of payments intended and the number made.
#[test]
fn timed_out_write_is_repeated() {
    assert_found("put payments", |mistake| {
        simulation(|| (0, 0))
            .client("payer", async move |client| {
                // Connects through the simulator's own `connect`, which systems other than Linux need.
                let mut etcd = connect(&client, Some(discovery::options())).await?;
                loop {
                    let meant = client.state(|(meant, _)| *meant);
                    let once =
                        (!mistake).then(|| Compare::version("payments", CompareOp::Equal, meant));
                    let pay = Txn::new()
                        .when(Vec::from_iter(once))
                        .and_then([TxnOp::put("payments", "", None)]);
                    while !matches!(timeout(2 * SECOND, etcd.txn(pay.clone())).await, Ok(Ok(_))) {
                        sleep(SECOND / 2).await;
                    }
                    client.state(|(meant, _)| *meant += 1);
                    let made =
                        timeout(2 * SECOND, etcd.get("payments", None)).await??.kvs()[0].version();
                    client.state(|state| state.1 = made);
                    sleep(SECOND).await;
                }
            })
            .invariant("no payment is made twice", |(meant, made)| made <= meant)
    });
}

#[test]
fn lock_is_not_fenced() {
    assert_found("acquires ledger", |mistake| {
        simulation(Vec::new)
            .clients(["a", "b"], async move |client| {
                let mut etcd = etcd(&client).await?;
                let (lease, lost) = discovery::keep_alive(&etcd).await?;
                let work = async {
                    loop {
                        let locked =
                            etcd.lock("ledger", Some(LockOptions::new().with_lease(lease))).await?;
                        let held = etcd.get(locked.key(), None).await?;
                        let token = held.kvs().first().ok_or("the lock is lost")?.create_revision();
                        let write = move |ledger: &mut Vec<i64>| {
                            if mistake || ledger.last() <= Some(&token) {
                                ledger.push(token);
                            }
                        };
                        client.call("write", write).await;
                        etcd.unlock(locked.key()).await?;
                        sleep(3 * SECOND).await;
                    }
                };
                tokio::select! {
                    biased;
                    error = lost => Err(error),
                    failed = work => failed,
                }
            })
            .invariant("writes are in lock order", |ledger| ledger.is_sorted())
            .finally("there are writes", |ledger| !ledger.is_empty())
    });
}
