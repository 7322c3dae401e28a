//! What a failure report shows of the client's side.

use std::sync::Mutex;
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, LockOptions};
use lessor_etcd_sim::{endpoints, etcd_simulation};
use tokio::time::{sleep, timeout};

use crate::mistakes::{SECOND, etcd};
use crate::warnings::replay;

#[test]
fn lost_response_shows_the_error_and_the_write() {
    let simulation = etcd_simulation(|| 0).client("a", async |client| {
        let mut etcd = etcd(&client).await?;
        sleep(6 * SECOND).await;
        while etcd.put("counter", "", None).await.is_err() {
            sleep(SECOND).await;
        }
        let version = etcd.get("counter", None).await?.kvs()[0].version();
        client.state(|made| *made = version);
        Ok(())
    });
    let fault = "client = { action = 'disconnect', lasts = '2s', on = 'response', call = 'Put' }";
    let text =
        replay(simulation.invariant("once", |made| *made < 2), fault).unwrap_err().to_string();
    for line in [
        "etcd applies revision 2: put counter",
        "Put counter at member-1: breaks: connection reset",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
    assert!(!text.contains("member-1: revision 2") && !text.contains("host command"), "{text}");
}

#[test]
fn lock_that_never_arrives_is_not_shown() {
    let simulation = etcd_simulation(|| ()).client("a", async |client| {
        let mut etcd = etcd(&client).await?;
        let lease = etcd.lease_grant(60, None).await?.id();
        sleep(6 * SECOND).await;
        let _ =
            timeout(SECOND, etcd.lock("jobs", Some(LockOptions::new().with_lease(lease)))).await;
        std::future::pending().await
    });
    let fault = "client = { action = 'delay', lasts = '3s', on = 'response', call = 'Lock' }";
    let text = replay(simulation.finally("never", |()| false), fault).unwrap_err().to_string();
    assert!(
        text.contains("at member-1: cancelled by the client") && !text.contains("acquires"),
        "{text}"
    );
}

#[test]
fn slow_recovery_names_the_overtime() {
    let watcher = |pings: Option<Duration>| {
        let simulation = etcd_simulation(|| 0).client("a", async move |client| {
            client.state(|starts| *starts += 1);
            let options =
                pings.map(|interval| ConnectOptions::new().with_keep_alive(interval, 5 * SECOND));
            let mut watch =
                Client::connect(endpoints(&client), options).await?.watch("config", None).await?;
            while watch.message().await?.is_some() {}
            Ok(())
        });
        simulation.finally("it watches again", |starts| *starts > 1)
    };
    let silence = "client = { client = 'a', action = 'half-open', lasts = '1s' }";
    let text = replay(watcher(None), silence).unwrap_err().to_string();
    assert!(
        text.contains("also fails if the run lasts 1200s longer")
            && text.contains("(dead-connection)"),
        "{text}"
    );

    let text = replay(watcher(Some(40 * SECOND)), silence).unwrap_err().to_string();
    let (_, advice) = text.split_once(".overtime(Duration::from_secs(").expect(&text);
    let seconds = advice[..advice.find(')').unwrap()].parse().unwrap();
    replay(watcher(Some(40 * SECOND)).overtime(Duration::from_secs(seconds)), silence).unwrap();
}

#[test]
fn static_client_is_named() {
    static ETCD: Mutex<Option<Client>> = Mutex::new(None);
    let writer = |resets| {
        let simulation = etcd_simulation(Duration::default).client("a", async move |client| {
            // A new run stands for a new test program.
            if resets || client.elapsed() < 5 * SECOND {
                let connected = etcd(&client).await?;
                *ETCD.lock().unwrap() = Some(connected);
            }
            let mut etcd = ETCD.lock().unwrap().clone().unwrap();
            loop {
                etcd.put("k", "", None).await?;
                client.state(|written| *written = client.elapsed());
                sleep(SECOND).await;
            }
        });
        simulation.finally_with("progress", |written, run| *written > run.faults_end())
    };
    let kill = "client = { client = 'a', action = 'kill', lasts = '1s' }";
    let text = replay(writer(false), kill).unwrap_err().to_string();
    assert!(
        text.contains("no connection since its last start") && text.contains("in a static"),
        "{text}"
    );
    replay(writer(true), kill).unwrap();
}
