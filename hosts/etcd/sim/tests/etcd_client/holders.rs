//! Warnings about a client that believes in a key that it no longer holds. Each mistake stands beside the most similar
//! program that must cause no warning.

use std::future::pending;
use std::time::Duration;

use etcd_client::{
    Compare, CompareOp, Error, GetOptions, LockOptions, PutOptions, Txn, TxnOp, WatchOptions,
};
use lessor_etcd_sim::{Simulation, etcd_simulation};
use lessor_sim::ClientError;
use test_support::printed::{assert_clean, assert_prints, ran_with_warnings_captured};
use tokio::time::sleep;

use crate::mistakes::{SECOND, etcd};
use crate::warnings::{NO_FAULT, PAUSE, assert_quiet, assert_warns, replay};

type Etcd = etcd_client::Client;

pub(crate) async fn grant(etcd: &mut Etcd) -> Result<i64, Error> {
    Ok(etcd.lease_grant(5, None).await?.id())
}

pub(crate) async fn put(etcd: &mut Etcd, key: &str, lease: i64) -> Result<(), Error> {
    etcd.put(key, "", Some(PutOptions::new().with_lease(lease))).await.map(drop)
}

/// Returns whether the key was absent, and the revision of the response.
pub(crate) async fn put_if_absent(
    etcd: &mut Etcd,
    key: &str,
    lease: i64,
) -> Result<(bool, i64), Error> {
    let txn = Txn::new()
        .when([Compare::create_revision(key, CompareOp::Equal, 0)])
        .and_then([TxnOp::put(key, "", Some(PutOptions::new().with_lease(lease)))]);
    let response = etcd.txn(txn).await?;
    Ok((response.succeeded(), response.header().unwrap().revision()))
}

/// Returns at the first renew that fails.
pub(crate) async fn renew(mut etcd: Etcd, lease: i64) {
    while etcd.lease_keep_alive(lease).await.is_ok() {
        sleep(SECOND).await;
    }
}

/// How a leader is elected.
#[derive(Clone, Copy)]
enum Ballot {
    Txn,
    Campaign,
}

/// Waits until this client leads. Returns the task that renews its lease.
async fn lead(etcd: &mut Etcd, ballot: Ballot) -> Result<tokio::task::JoinHandle<()>, Error> {
    let lease = grant(etcd).await?;
    let renewing = tokio::spawn(renew(etcd.clone(), lease));
    match ballot {
        Ballot::Txn => {
            while !put_if_absent(etcd, "leader", lease).await?.0 {
                sleep(5 * SECOND).await;
            }
        }
        Ballot::Campaign => drop(etcd.campaign("leader", "", lease).await?),
    }
    Ok(renewing)
}

/// Client `a` leads first, and calls `then` when its renewing task has ended. Client `b` succeeds it.
fn succession(
    ballot: Ballot,
    then: impl AsyncFn(&mut Etcd) -> Result<(), ClientError> + Send + Sync + 'static,
) -> Simulation<()> {
    etcd_simulation(|| ())
        .client("a", async move |client| {
            let mut etcd = etcd(&client).await?;
            lead(&mut etcd, ballot).await?.await?;
            then(&mut etcd).await?;
            pending().await
        })
        .client("b", async move |client| {
            sleep(2 * SECOND).await;
            lead(&mut etcd(&client).await?, ballot).await?.await?;
            Err("the lease is lost".into())
        })
}

#[test]
fn leader_outlives_its_renewing_task() {
    for ballot in [Ballot::Txn, Ballot::Campaign] {
        let leads_on = succession(ballot, async |_| Ok(()));
        assert_warns(leads_on, PAUSE, "lost-key", "client \"b\" holds it now");
        let reads = succession(ballot, async |etcd| {
            Ok(etcd.get("leader", Some(GetOptions::new().with_prefix())).await.map(drop)?)
        });
        assert_quiet(reads, PAUSE);
        assert_quiet(
            succession(ballot, async move |etcd| Ok(lead(etcd, ballot).await.map(drop)?)),
            PAUSE,
        );
    }
    let watches = succession(Ballot::Txn, async |etcd| {
        let mut watch =
            etcd.watch("leader", Some(WatchOptions::new().with_start_revision(1))).await?;
        while watch.message().await?.is_some() {}
        Err("the watch has ended".into())
    });
    assert_quiet(watches, PAUSE);
    let asks =
        succession(Ballot::Campaign, async |etcd| Ok(etcd.leader("leader").await.map(drop)?));
    assert_quiet(asks, PAUSE);
}

/// Keeps a key registered, whose name may depend on its lease.
async fn register(mut etcd: Etcd, key: fn(i64) -> String) -> Result<(), Error> {
    loop {
        let lease = grant(&mut etcd).await?;
        put(&mut etcd, &key(lease), lease).await?;
        renew(etcd.clone(), lease).await;
    }
}

#[test]
fn new_lease_replaces_only_one() {
    let by_lease: fn(i64) -> String = |lease| format!("services/{lease}");
    let leader = |key, names: &[&str], campaigns: u32| {
        etcd_simulation(|| ()).clients(names.iter().copied(), async move |client| {
            let mut etcd = etcd(&client).await?;
            if client.name() == "a" {
                tokio::spawn(register(etcd.clone(), key));
            } else {
                sleep(2 * SECOND).await;
            }
            for _ in 0..campaigns {
                lead(&mut etcd, Ballot::Campaign).await?.await?;
            }
            pending().await
        })
    };
    assert_clean(|| assert_quiet(leader(by_lease, &["a", "b"], 2), PAUSE));
    // Without a second holder, the process may just need fewer leases.
    assert_prints(&["its key in leader", "(lost-key)"], || {
        assert_quiet(leader(by_lease, &["a"], 1), PAUSE);
    });
    // The traffic does not show whether the process still acts as the leader, so the test passes.
    for key in [by_lease, |_| "services/a".to_owned()] {
        assert_prints(&["its key in leader", "client \"b\" holds it now", "(lost-key)"], || {
            assert_quiet(leader(key, &["a", "b"], 1), PAUSE);
        });
    }
}

#[test]
fn allowed_prefix_spares_only_its_keys() {
    let worker = |keys: &'static [&str]| {
        etcd_simulation(|| ()).client("a", async move |client| {
            let mut etcd = etcd(&client).await?;
            let lease = grant(&mut etcd).await?;
            for key in keys {
                put(&mut etcd, key, lease).await?;
            }
            renew(etcd.clone(), lease).await;
            etcd.get("done/7", None).await?;
            pending().await
        })
    };
    assert_clean(|| assert_quiet(worker(&["jobs/7"]).allow_lost_keys(["jobs/"]), PAUSE));
    assert_warns(worker(&["jobs/7"]), PAUSE, "lost-key", r#"`.allow_lost_keys(["jobs/"])`"#);
    let both = worker(&["jobs/7", "service"]).allow_lost_keys(["jobs/"]);
    assert_warns(both, PAUSE, "lost-key", "has lost the key service");
}

#[test]
fn election_by_get_and_put() {
    let elect = |names: &[&str]| {
        etcd_simulation(|| ()).clients(names.iter().copied(), async |client| {
            let mut etcd = etcd(&client).await?;
            let lease = grant(&mut etcd).await?;
            let renewing = tokio::spawn(renew(etcd.clone(), lease));
            let found = etcd.get("leader", None).await?;
            sleep(SECOND).await;
            if found.kvs().iter().all(|it| it.value() == client.name().as_bytes()) {
                etcd.put("leader", client.name(), Some(PutOptions::new().with_lease(lease)))
                    .await?;
            }
            renewing.await?;
            Err("the lease is lost".into())
        })
    };
    assert_warns(elect(&["a", "b"]), NO_FAULT, "taken-key", "holds it now");
    // The new process replaces the key of its predecessor.
    assert_quiet(elect(&["a"]), "client = { client = 'a', action = 'kill', lasts = '1s' }");
}

#[test]
fn winner_has_an_expired_lease() {
    let candidate = |checks: bool| {
        etcd_simulation(|| ())
            .client("a", async move |client| {
                // The imitation begins at 5 s.
                sleep(6 * SECOND).await;
                let mut etcd = etcd(&client).await?;
                let lease = grant(&mut etcd).await?;
                etcd.campaign("leader", "", lease).await?;
                if checks {
                    assert_eq!(etcd.lease_time_to_live(lease, None).await?.ttl(), -1);
                }
                pending().await
            })
            .client("b", async |client| {
                lead(&mut etcd(&client).await?, Ballot::Campaign).await?;
                sleep(10 * SECOND).await;
                Ok(())
            })
    };
    let imitation = "imitate = { behaviour = 'lock-queues' }";
    assert_warns(candidate(false), imitation, "unrenewed-lease", "has won at");
    assert_quiet(candidate(true), imitation);
}

#[test]
fn stream_is_open_without_renews() {
    if ran_with_warnings_captured() {
        return;
    }
    #[derive(Clone, Copy, PartialEq)]
    enum Stream {
        None,
        Dropped,
        Kept,
    }
    let service = |stream: Stream| {
        etcd_simulation(|| ()).client("a", async move |client| {
            let mut etcd = etcd(&client).await?;
            let lease = grant(&mut etcd).await?;
            put(&mut etcd, "service", lease).await?;
            let opened = if stream == Stream::None {
                None
            } else {
                Some(etcd.lease_keep_alive(lease).await?)
            };
            let _kept = opened.filter(|_| stream == Stream::Kept);
            pending().await
        })
    };
    assert_warns(service(Stream::Kept), NO_FAULT, "unrenewed-lease", "sends no renew");
    assert_quiet(service(Stream::None), NO_FAULT);
    assert_quiet(service(Stream::Dropped), NO_FAULT);
}

#[test]
fn new_lease_has_no_key() {
    let service = |next_key: Option<&'static str>| {
        etcd_simulation(|| ()).client("a", async move |client| {
            let mut etcd = etcd(&client).await?;
            let mut key = Some("service/1");
            loop {
                let lease = grant(&mut etcd).await?;
                if let Some(key) = std::mem::replace(&mut key, next_key) {
                    put(&mut etcd, key, lease).await?;
                }
                renew(etcd.clone(), lease).await;
            }
        })
    };
    assert_warns(service(None), PAUSE, "lost-key", "has put no key under a new lease");
    assert_quiet(service(Some("service/2")), PAUSE);
}

#[test]
fn busy_loop_of_renews() {
    let service = |retries: u64| {
        etcd_simulation(|| ()).client("a", async move |client| {
            let mut etcd = etcd(&client).await?;
            loop {
                let lease = grant(&mut etcd).await?;
                put(&mut etcd, "service", lease).await?;
                for _ in 0..retries {
                    renew(etcd.clone(), lease).await;
                }
            }
        })
    };
    assert_warns(service(u64::MAX), PAUSE, "dead-lease", "in a busy loop");
    assert_quiet(service(400), PAUSE);
}

#[test]
fn unlock_with_a_renew_in_flight() {
    let worker = |unlocks: bool| {
        etcd_simulation(|| ()).client("a", async move |client| {
            let mut etcd = etcd(&client).await?;
            let lease = grant(&mut etcd).await?;
            let lock = etcd.lock("job", Some(LockOptions::new().with_lease(lease))).await?;
            let mut stream = etcd.lease_keep_alive(lease).await?;
            sleep(SECOND).await;
            stream.0.keep_alive().await?;
            // Lets the renew leave, but not return.
            sleep(Duration::from_micros(1)).await;
            drop(stream);
            if unlocks {
                etcd.unlock(lock.key()).await?;
            }
            pending().await
        })
    };
    assert_warns(worker(false), NO_FAULT, "lost-key", "its key in job");
    assert_quiet(worker(true), NO_FAULT);
}

#[test]
fn gravest_kind_comes_first() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let simulation = || {
        etcd_simulation(|| ()).client("a", async |client| {
            let mut etcd = Etcd::connect(lessor_etcd_sim::endpoints(&client), None).await?;
            let lease = grant(&mut etcd).await?;
            put(&mut etcd, "service", lease).await?;
            let _watch = etcd.watch("config", None).await?;
            renew(etcd, lease).await;
            pending().await
        })
    };
    let silence = "client = { client = 'a', action = 'half-open', lasts = '1s' }";
    assert_eq!(
        replay(simulation().deny_warnings(), silence).unwrap_err().invariant(),
        Some("lost-key")
    );
    let seeds = simulation().deny_warnings().keep_going().members(1).seeds(0..16);
    let failure = seeds.regressions(directory.path()).try_run().unwrap_err();
    let others = Vec::from_iter(failure.others().iter().map(lessor_sim::Failure::invariant));
    assert_eq!(failure.invariant(), Some("lost-key"), "{failure}");
    assert_eq!(others, [Some("dead-connection")], "{failure}");
}
