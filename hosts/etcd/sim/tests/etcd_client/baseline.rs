//! The run without faults. Each mistake stands beside the most similar program that must stay clean.

use std::future::pending;

use lessor_etcd_sim::{Client, Simulation, etcd_simulation};
use lessor_sim::{ClientError, Failure};
use test_support::printed::{assert_clean, assert_prints, ran_with_warnings_captured};
use tokio::time::{sleep, timeout};

use crate::holders::{grant, put, renew};
use crate::mistakes::{SECOND, etcd};

fn judge(simulation: Simulation<()>) -> Result<(), Failure> {
    let directory = tempfile::tempdir().unwrap();
    simulation.members(1).seeds(0..1).deny_warnings().regressions(directory.path()).try_run()
}

fn alone(
    main: impl AsyncFn(Client<()>) -> Result<(), ClientError> + Send + Sync + 'static,
) -> Simulation<()> {
    etcd_simulation(|| ()).client("a", main)
}

/// Adds a client that puts a key after 3 s, and ends.
fn with_writer(simulation: Simulation<()>, key: &'static str) -> Simulation<()> {
    simulation.client("writer", async move |client| {
        sleep(3 * SECOND).await;
        etcd(&client).await?.put(key, "", None).await?;
        Ok(())
    })
}

#[test]
fn client_fails_at_every_start() {
    let reader = || {
        alone(async |client| {
            etcd(&client)
                .await?
                .get("config", None)
                .await?
                .kvs()
                .first()
                .ok_or("no configuration")?;
            pending().await
        })
    };
    let texts = ["proves nothing", "no configuration", "add a client that puts the key"];
    assert_clean(|| judge(with_writer(reader(), "config")).unwrap());
    // A standby may fail for as long as another client leads.
    let verdict = [r#"passed with warnings (not judged: "a")"#];
    assert_prints(&[&texts[..], &verdict].concat(), || {
        judge(with_writer(reader(), "other")).unwrap();
    });
    assert_prints(&[r#"clean (not judged: "a")"#], || {
        judge(reader().leave_out(["failing-client"])).unwrap();
    });
    // A sole job may return an error in order to restart.
    assert_prints(&texts, || judge(reader()).unwrap());
    let refused = alone(async |_| Err("connection refused".into()));
    let text = judge(refused.deny_all_warnings()).unwrap_err().to_string();
    assert!(text.contains("connection refused") && !text.contains("starts empty"), "{text}");
    judge(with_writer(reader(), "config").deny_all_warnings()).unwrap();
    let failure = judge(reader().deny_all_warnings()).unwrap_err();
    assert_eq!(failure.invariant(), Some("failing-client"), "{failure}");
    assert!(texts.iter().all(|text| failure.to_string().contains(text)), "{failure}");
}

#[test]
fn client_never_reaches_the_cluster() {
    let idle = || alone(async |_| pending().await);
    assert_prints(&["idle-client", r#"(not judged: "a")"#], || {
        judge(with_writer(idle(), "key")).unwrap();
    });
    let peer = alone(async |client| {
        client.call("ping", |()| ()).await;
        pending().await
    });
    assert_clean(|| judge(with_writer(peer, "key")).unwrap());
    assert_eq!(judge(idle()).unwrap_err().invariant(), Some("idle-client"));
}

#[test]
fn keeper_is_dropped() {
    if ran_with_warnings_captured() {
        return;
    }
    #[derive(Clone, Copy, PartialEq)]
    enum Stream {
        None,
        Dropped,
        Read,
    }
    let service = |stream| {
        alone(async move |client| {
            let mut etcd = etcd(&client).await?;
            let lease = grant(&mut etcd).await?;
            put(&mut etcd, "service", lease).await?;
            if stream != Stream::None {
                let (_, mut responses) = etcd.lease_keep_alive(lease).await?;
                while stream == Stream::Read && responses.message().await?.is_some() {}
            }
            pending().await
        })
    };
    assert_clean(|| judge(service(Stream::None)).unwrap());
    assert_clean(|| judge(service(Stream::Read).allow_lost_keys(["service"])).unwrap());
    let shared = service(Stream::Read).client("b", async |client| {
        sleep(2 * SECOND).await;
        etcd(&client).await?.delete("service", None).await?;
        Ok(())
    });
    assert_clean(|| judge(shared).unwrap());
    assert_clean(|| judge(with_writer(service(Stream::Read), "service")).unwrap());
    for stream in [Stream::Dropped, Stream::Read] {
        let texts = ["without any fault", "allow_lost_keys", "fails the test at this.\n"];
        assert_prints(&texts, || judge(service(stream)).unwrap());
    }

    let directory = tempfile::tempdir().unwrap();
    // The second test has only the scenario that the first has saved.
    for seeds in [0..1, 0..0] {
        let simulation = service(Stream::Read).members(1).deny_all_warnings().seeds(seeds);
        let failure = simulation.regressions(directory.path()).try_run().unwrap_err();
        assert_eq!(failure.invariant(), Some("unrenewed-lease"), "{failure}");
        assert!(failure.to_string().contains("faults:   0\n"), "{failure}");
    }
}

#[test]
fn client_returns_with_its_key() {
    let service = |revokes: bool| {
        alone(async move |client| {
            let mut etcd = etcd(&client).await?;
            let lease = grant(&mut etcd).await?;
            put(&mut etcd, "service", lease).await?;
            let _ = timeout(30 * SECOND, tokio::spawn(renew(etcd.clone(), lease))).await;
            if revokes {
                etcd.lease_revoke(lease).await?;
            }
            Ok(())
        })
    };
    assert_prints(&["too early to be judged", r#"(not judged: "a")"#], || {
        judge(service(false)).unwrap();
    });
    assert_clean(|| judge(service(true)).unwrap());
}

#[test]
fn renews_are_too_rare() {
    let service = |seconds: u32| {
        alone(async move |client| {
            let mut etcd = etcd(&client).await?;
            loop {
                let lease = grant(&mut etcd).await?;
                put(&mut etcd, "service", lease).await?;
                while etcd.lease_keep_alive(lease).await.is_ok() {
                    sleep(seconds * SECOND).await;
                }
            }
        })
    };
    assert_prints(&["without any fault, that lease"], || judge(service(7)).unwrap());
    assert_clean(|| judge(service(4)).unwrap());
}

#[test]
fn standby_does_not_renew() {
    let election = |cancels: bool| {
        let leader = alone(async |client| {
            let mut etcd = etcd(&client).await?;
            let lease = grant(&mut etcd).await?;
            etcd.campaign("leader", "", lease).await?;
            renew(etcd, lease).await;
            Err("the lease is lost".into())
        });
        leader.client("standby", async move |client| {
            sleep(2 * SECOND).await;
            let mut etcd = etcd(&client).await?;
            let lease = grant(&mut etcd).await?;
            let mut candidate = etcd.clone();
            let campaign =
                tokio::spawn(async move { candidate.campaign("leader", "", lease).await });
            sleep(SECOND).await;
            if cancels {
                campaign.abort();
            }
            sleep(7 * SECOND).await;
            renew(etcd, lease).await;
            pending().await
        })
    };
    assert_prints(&[r#"client "standby" is told"#, "(unrenewed-lease)"], || {
        judge(election(false)).unwrap();
    });
    assert_clean(|| judge(election(true)).unwrap());
    assert_clean(|| judge(election(false).allow_lost_keys(["leader/"])).unwrap());
}
