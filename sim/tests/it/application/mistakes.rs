//! Common mistakes that the default seeds must find, each beside its fix.
//!
//! `LESSOR_SIM_SEEDS=2000` runs the fixed versions for longer.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::pin::pin;
use std::time::Duration;

use lessor::Item;
use lessor::concurrency::{Mutex, Session};
use lessor::driver::WatchEvent;
use lessor_sim::{Client, Simulation};
use test_support::printed::ran_with_warnings_captured;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use super::SECOND;

pub(super) const TTL: Duration = Duration::from_secs(5);

/// Asserts that the seeds find the mistake, and that the fix passes. `program` is passed whether to make the mistake.
/// The report must contain `cause`.
#[track_caller]
pub(super) fn assert_found<S: Debug + Send + 'static>(
    cause: &str,
    program: impl Fn(bool) -> Simulation<S>,
) {
    let directory = tempfile::tempdir().unwrap();
    let failure = program(true).regressions(directory.path()).try_run().unwrap_err();
    let text = failure.to_string();
    println!("{text}");
    assert!((1..=5).any(|count| text.contains(&format!("faults:   {count}\n"))), "{text}");
    assert!(failure.invariant().is_some() && text.contains(cause), "{text}");
    // This run replays the saved failure first.
    program(false).seeds(0..8).regressions(directory.path()).run();
}

#[test]
fn unlock_before_drain() {
    /// Lists its client as working, for as long as it lives.
    struct Job(Client<Vec<String>>);
    impl Job {
        fn start(client: &Client<Vec<String>>) -> impl Future<Output = ()> + use<> {
            client.state(|working| working.push(client.name().to_owned()));
            let job = Self(client.clone());
            async move { job.0.sleep(2 * SECOND).await }
        }
    }
    impl Drop for Job {
        fn drop(&mut self) {
            self.0.state(|working| {
                working.remove(working.iter().position(|it| it == self.0.name()).unwrap())
            });
        }
    }
    assert_found("asked to stop", |mistake| {
        Simulation::new(Vec::new)
            .clients(["a", "b"], async move |client| {
                let session = Session::new(client.handle(), TTL).await?;
                let guard = Mutex::new(&session, "jobs")?.lock().await?;
                let mut stop = pin!(client.stop_requested());
                let mut jobs = JoinSet::new();
                let mut ticks = interval(SECOND);
                let work = async {
                    loop {
                        tokio::select! {
                            biased;
                            () = &mut stop => break,
                            _ = ticks.tick() => drop(jobs.spawn(Job::start(&client))),
                        }
                    }
                };
                guard.run(work).await?;
                if mistake {
                    guard.unlock().await?;
                    jobs.join_all().await;
                } else {
                    guard.run(jobs.join_all()).await?;
                    guard.unlock().await?;
                }
                Ok(())
            })
            .invariant_with("one works", |all, run| {
                BTreeSet::from_iter(all.iter().filter(|it| run.is_running(it))).len() <= 1
            })
    });
}

#[test]
fn leader_keeps_lease_while_database_hangs() {
    assert_found("write hangs", |mistake| {
        Simulation::new(Duration::default)
            .clients(["a", "b"], async move |client| {
                let session = Session::new(client.handle(), TTL).await?;
                let guard = Mutex::new(&session, "leader")?.lock().await?;
                loop {
                    let now = client.elapsed();
                    let write =
                        guard.run(client.try_call("write", move |last| *last = now.max(*last)));
                    if mistake {
                        write.await??;
                    } else {
                        timeout(TTL, write).await???;
                    }
                    sleep(SECOND).await;
                }
            })
            .finally_with("progress after the faults", |last, run| *last > run.faults_end())
    });
}

#[test]
fn validity_by_wall_clock() {
    if ran_with_warnings_captured() {
        return;
    }
    assert_found("wall clock steps back", |mistake| {
        Simulation::new(Vec::new)
            .clients(["a", "b"], async move |client| {
                let leases = client.handle();
                let epoch = std::time::UNIX_EPOCH;
                let now = || match mistake {
                    true => client.system_time().duration_since(epoch).unwrap(),
                    false => Duration::from_nanos(leases.executor().now().as_nanos()),
                };
                let mut valid_until = now() + TTL - SECOND;
                let id = leases.grant(None, TTL).await?.id;
                let token = leases.claim(id, ["leader"]).await?;
                while now() < valid_until {
                    client.state(|tokens| tokens.push(token));
                    let sent = now();
                    if let Ok(Ok(_)) = timeout(SECOND, leases.renew(id)).await {
                        valid_until = sent + TTL - SECOND;
                    }
                    sleep(SECOND).await;
                }
                Err("the lease has run out".into())
            })
            .invariant("a deposed leader does not act", |tokens| tokens.is_sorted())
    });
}

#[test]
fn resynchronisation_keeps_dead_routes() {
    #[derive(Default, Debug)]
    struct Registry {
        services: BTreeMap<String, Item>,
        routes: BTreeSet<Item>,
    }
    assert_found("must resynchronise", |mistake| {
        Simulation::new(Registry::default)
            .clients(["web-1", "web-2"], async |client| {
                let session = Session::new(client.handle(), TTL).await?;
                let route = Item::from(format!("service/{}", session.lease()));
                client
                    .state(|state| state.services.insert(client.name().to_owned(), route.clone()));
                client.handle().attach(session.lease(), [route]).await?;
                Err(session.lost().await.into())
            })
            .client("router", async move |client| {
                client.state(|state| state.routes.clear());
                let mut watch = client.handle().watch_prefix("service/").await?;
                loop {
                    let event = watch.recv().await?;
                    client.state(|Registry { routes, .. }| match event {
                        WatchEvent::Holders(all) if mistake => {
                            routes.extend(all.into_iter().map(|it| it.0));
                        }
                        WatchEvent::Holders(all) => {
                            *routes = all.into_iter().map(|it| it.0).collect();
                        }
                        WatchEvent::Attached(route, _) => _ = routes.insert(route),
                        WatchEvent::Detached(route) | WatchEvent::Revoked(route, _) => {
                            routes.remove(&route);
                        }
                        WatchEvent::Lagged | _ => {}
                    });
                }
            })
            .finally("routes are live", |state| {
                state.routes == state.services.values().cloned().collect()
            })
    });
}

/// The allocator recovers its counter from the backup, and restores the backup's counter if the backup restarts.
#[test]
fn both_copies_in_memory() {
    if ran_with_warnings_captured() {
        return;
    }
    assert_found("killed", |mistake| {
        Simulation::new(Vec::new)
            .client("allocator", async |client| {
                let mut id = 0;
                loop {
                    let exchange = async {
                        let mut backup = client.connect("backup", 1).await?;
                        id = id.max(timeout(2 * SECOND, backup.read_u64()).await??);
                        loop {
                            id += 1;
                            backup.write_u64(id).await?;
                            timeout(2 * SECOND, backup.read_u8()).await??;
                            client.state(|ids| ids.push(id));
                            sleep(SECOND / 2).await;
                        }
                    };
                    let Err(_): std::io::Result<std::convert::Infallible> = exchange.await;
                    sleep(SECOND / 2).await;
                }
            })
            .client("backup", async move |client| {
                let storage = client.storage();
                let mut listener = client.listen(1)?;
                let mut highest =
                    storage.get("id").map_or(0, |it| u64::from_be_bytes(it.try_into().unwrap()));
                loop {
                    let mut allocator = listener.accept().await?;
                    let _ = allocator.write_u64(highest).await;
                    while let Ok(Ok(id)) = timeout(2 * SECOND, allocator.read_u64()).await {
                        highest = id;
                        if !mistake {
                            storage.put("id", id.to_be_bytes());
                            storage.sync().await;
                        }
                        let _ = allocator.write_u8(1).await;
                    }
                }
            })
            .invariant("IDs are unique", |ids| ids.is_sorted_by(|a, b| a < b))
            .finally("IDs are allocated", |ids| ids.len() > 10)
    });
}

#[test]
fn response_before_sync() {
    if ran_with_warnings_captured() {
        return;
    }
    assert_found("unsynced writes lost", |mistake| {
        Simulation::new(Vec::new)
            .client("allocator", async move |client| {
                let storage = client.storage();
                loop {
                    let id = storage.get("id").map_or(0, |it| it[0] + 1);
                    storage.put("id", [id]);
                    if !mistake {
                        storage.sync().await;
                    }
                    client.state(|ids| ids.push(id));
                    storage.sync().await;
                    sleep(SECOND).await;
                }
            })
            .invariant("IDs are unique", |ids| ids.is_sorted_by(|a, b| a < b))
    });
}
