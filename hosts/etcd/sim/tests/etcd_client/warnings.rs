//! Warnings about stuck clients. Each program has a mistake or its fix, and no invariant.

use std::convert::Infallible;
use std::time::Duration;

use etcd_client::{ConnectOptions, GetOptions, PutOptions, WatchOptions};
use lessor_etcd_sim::{Client, Simulation, endpoints, etcd_simulation};
use lessor_sim::{ClientError, Failure};
use test_support::printed::{
    assert_clean, assert_prints, assert_prints_with, ran_with_warnings_captured,
};
use tokio::time::{sleep, timeout};

use crate::holders::{grant, put_if_absent};
use crate::mistakes::{SECOND, etcd};

pub(crate) const NO_FAULT: &str = "await-leader = {}";
pub(crate) const PAUSE: &str = "client = { client = 'a', action = 'pause', lasts = '9s' }";
const DISCONNECT: &str = "client = { client = 'a', action = 'disconnect', lasts = '9s' }";
const DELAY: &str = "client = { client = 'a', action = 'delay', lasts = '9s' }";
const SILENCE: &str = "client = { client = 'a', action = 'half-open', lasts = '1s' }";

/// Runs 30 s, with one fault at 5 s.
pub(crate) fn replay<S: std::fmt::Debug + Send + 'static>(
    simulation: Simulation<S>,
    fault: &str,
) -> Result<(), Failure> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("fault.toml"), scenario(fault)).unwrap();
    simulation.seeds(0..0).regressions(directory.path()).try_run()
}

fn scenario(fault: &str) -> String {
    format!(
        "schema = 3\nmembers = 1\nduration = '30s'\nstore = 'application'\n[log]\nname = 'raft'\n\
         [ending]\nat = '20s'\n[[step]]\nat = '0s'\nawait-leader = {{}}\n[[step]]\nat = '5s'\n{fault}\n"
    )
}

#[track_caller]
pub(crate) fn assert_warns(simulation: Simulation<()>, fault: &str, kind: &str, text: &str) {
    let failure = replay(simulation.deny_warnings(), fault).unwrap_err();
    assert!(failure.invariant() == Some(kind) && failure.to_string().contains(text), "{failure}");
}

#[track_caller]
pub(crate) fn assert_quiet(simulation: Simulation<()>, fault: &str) {
    replay(simulation.deny_warnings(), fault).unwrap();
}

/// What a service does when a renew returns the TTL 0.
#[derive(Clone, Copy, PartialEq)]
enum OnExpiry {
    RenewAgain,
    GiveUp,
    Register(Duration),
}

fn service(on_expiry: OnExpiry, renews: u32) -> Simulation<()> {
    etcd_simulation(|| ()).client("a", async move |client| {
        let mut etcd = etcd(&client).await?;
        loop {
            let lease = timeout(2 * SECOND, etcd.lease_grant(5, None)).await??.id();
            timeout(2 * SECOND, etcd.put("service", "", Some(PutOptions::new().with_lease(lease))))
                .await??;
            let mut has_expired = false;
            for _ in 0..renews {
                let renewed = timeout(SECOND, etcd.lease_keep_alive(lease)).await;
                has_expired =
                    matches!(renewed, Ok(Err(etcd_client::Error::LeaseKeepAliveError(_))));
                if has_expired && on_expiry != OnExpiry::RenewAgain {
                    break;
                }
                sleep(SECOND).await;
            }
            match on_expiry {
                OnExpiry::Register(backoff) if has_expired => sleep(backoff).await,
                OnExpiry::RenewAgain | OnExpiry::GiveUp | OnExpiry::Register(_) => {
                    return std::future::pending().await;
                }
            }
        }
    })
}

#[test]
fn repeated_renews_of_a_dead_lease_are_one_line() {
    let simulation = service(OnExpiry::RenewAgain, u32::MAX).deny_warnings();
    let text = replay(simulation, PAUSE).unwrap_err().to_string();
    let lines = Vec::from_iter(text.lines().filter(|line| line.contains("member-1: TTL 0")));
    assert!(matches!(lines[..], [line] if line.contains(" times until ")), "{text}");
}

#[test]
fn dead_lease() {
    assert_warns(
        service(OnExpiry::RenewAgain, u32::MAX),
        PAUSE,
        "dead-lease",
        "after a response with TTL 0",
    );
    assert_quiet(service(OnExpiry::Register(SECOND), u32::MAX), PAUSE);
}

#[test]
fn denied_warning_is_recorded_for_the_banks() {
    let results = [("LESSOR_SIM_RESULTS", "/dev/stdout"), ("LESSOR_SIM_SHRINK", "0")];
    assert_prints_with(&results, &["failed\t", "\tdead-lease\tdead-lease\t"], || {
        let directory = tempfile::tempdir().unwrap();
        let simulation = service(OnExpiry::RenewAgain, u32::MAX).members(1).seeds(0..100);
        simulation.deny_warnings().regressions(directory.path()).try_run().unwrap_err();
    });
}

#[test]
fn lost_key() {
    assert_warns(
        service(OnExpiry::GiveUp, u32::MAX),
        PAUSE,
        "lost-key",
        "has lost the key service",
    );
    // Neither a slow recovery nor a lease that the program lets expire causes a warning.
    assert_quiet(service(OnExpiry::Register(45 * SECOND), u32::MAX), PAUSE);
    assert_quiet(service(OnExpiry::GiveUp, 2), PAUSE);
}

#[test]
fn warning_fails_only_if_denied() {
    if ran_with_warnings_captured() {
        return;
    }
    let gives_up = || service(OnExpiry::GiveUp, u32::MAX);
    assert_prints(&["(lost-key)", "passed with warnings: seeds"], || {
        replay(gives_up(), PAUSE).unwrap();
    });
    assert_clean(|| assert_quiet(gives_up().leave_out(["lost-key"]), PAUSE));
}

#[test]
fn search_ends_soon_after_a_denied_warning() {
    assert_prints(&["warning: seed "], || {
        let directory = tempfile::tempdir().unwrap();
        let simulation = service(OnExpiry::GiveUp, u32::MAX)
            .deny_warnings()
            .members(1)
            .shrink_time(Duration::ZERO);
        let failure =
            simulation.seeds(0..u64::MAX).regressions(directory.path()).try_run().unwrap_err();
        assert_eq!(failure.invariant(), Some("lost-key"), "{failure}");
    });
}

#[test]
fn breakpoint_is_at_the_event_of_a_warning() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, scenario(PAUSE)).unwrap();
    let variables = [
        ("LESSOR_SIM_REPLAY", file.path().to_str().unwrap()),
        ("LESSOR_SIM_BREAK", "violation"),
        ("LESSOR_SIM_DEBUGGER", "true"),
    ];
    for (on_expiry, text) in [
        (OnExpiry::RenewAgain, "TTL 0"),
        (OnExpiry::GiveUp, "delete service"),
        (OnExpiry::Register(SECOND), "the run does not fail"),
    ] {
        assert_prints_with(&variables, &[text], || {
            println!("{}", service(on_expiry, u32::MAX).try_run().unwrap_err());
        });
    }
}

#[test]
fn seeds_find_and_shrink_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    let run = |on_expiry| {
        service(on_expiry, u32::MAX).deny_warnings().members(1).regressions(directory.path())
    };
    let failure = run(OnExpiry::GiveUp).seeds(0..6).try_run().unwrap_err();
    assert_eq!(failure.invariant(), Some("lost-key"), "{failure}");
    assert!(
        (1..=3).any(|count| failure.to_string().contains(&format!("faults:   {count}\n"))),
        "{failure}"
    );
    run(OnExpiry::GiveUp).seeds(0..0).try_run().unwrap_err();
    run(OnExpiry::Register(SECOND)).seeds(0..6).run();
}

fn watcher(options: ConnectOptions) -> Simulation<()> {
    etcd_simulation(|| ()).client("a", async move |client| {
        let mut etcd =
            etcd_client::Client::connect(endpoints(&client), Some(options.clone())).await?;
        let mut watch = etcd.watch("config", None).await?;
        while watch.message().await?.is_some() {}
        Err("the watch has ended".into())
    })
}

#[test]
fn dead_connection() {
    let options = ConnectOptions::new;
    assert_warns(
        watcher(options()),
        SILENCE,
        "dead-connection",
        "waits for `Watch config from now`",
    );
    assert_quiet(watcher(options().with_keep_alive(40 * SECOND, 20 * SECOND)), SILENCE);
    assert_quiet(watcher(options().with_tcp_keepalive(10 * SECOND)), SILENCE);
}

/// A watcher that reconnects when its watch breaks, and then reads the range if `reads_again`. Either way the new watch
/// starts at the current revision.
fn mirror(reads_again: bool) -> Simulation<()> {
    async fn follow(client: &Client<()>, reads_again: bool) -> Result<Infallible, ClientError> {
        let mut etcd = etcd(client).await?;
        loop {
            if let Ok(mut watch) =
                etcd.watch("jobs/", Some(WatchOptions::new().with_prefix())).await
            {
                if reads_again {
                    etcd.get("jobs/", Some(GetOptions::new().with_prefix())).await?;
                }
                while let Ok(Some(_)) = watch.message().await {}
            }
            sleep(SECOND).await;
        }
    }
    etcd_simulation(|| ())
        .client("a", async move |client| match follow(&client, reads_again).await? {})
        .client("writer", async |client| {
            sleep(8 * SECOND).await;
            etcd(&client).await?.put("jobs/1", "", None).await?;
            Ok(())
        })
}

#[test]
fn missed_write() {
    assert_warns(mirror(false), DISCONNECT, "missed-write", "the put of jobs/1 at revision 2");
    assert_quiet(mirror(true), DISCONNECT);
    assert_quiet(mirror(false), PAUSE);
}

/// A client that watches until the stream breaks or `lasts` has passed, and then drops its connection.
fn brief_watcher(lasts: Duration) -> Simulation<()> {
    etcd_simulation(|| ())
        .client("a", async move |client| {
            let options = ConnectOptions::new().with_keep_alive(6 * SECOND, SECOND);
            let mut etcd = etcd_client::Client::connect(endpoints(&client), Some(options)).await?;
            let mut watch = etcd.watch("config", None).await?;
            // A delay holds this request, and the pings behind it.
            let read = async {
                sleep(5 * SECOND).await;
                etcd.get("other", None).await
            };
            let _ = timeout(lasts, async { tokio::join!(watch.message(), read) }).await;
            drop((watch, etcd));
            std::future::pending().await
        })
        .client("writer", async |client| {
            sleep(15 * SECOND).await;
            etcd(&client).await?.put("config", "", None).await?;
            Ok(())
        })
}

#[test]
fn missed_write_after_a_late_ping() {
    assert_warns(brief_watcher(25 * SECOND), DELAY, "missed-write", "the put of config");
    assert_quiet(brief_watcher(4 * SECOND), DELAY);
}

/// A standby that compares the key in a transaction and then watches it. The holder rewrites the key during the disconnect.
fn standby(compares_again: bool) -> Simulation<()> {
    etcd_simulation(|| ())
        .client("a", async move |client| {
            sleep(SECOND).await;
            let mut etcd = etcd(&client).await?;
            let lease = etcd.lease_grant(3_600, None).await?.id();
            let mut start = put_if_absent(&mut etcd, "leader", lease).await?.1 + 1;
            loop {
                let options = WatchOptions::new().with_start_revision(start);
                if let Ok(mut watch) = etcd.watch("leader", Some(options)).await {
                    while let Ok(Some(_)) = watch.message().await {}
                }
                let key = if compares_again { "leader" } else { "other" };
                start = loop {
                    sleep(SECOND).await;
                    if let Ok((_, revision)) = put_if_absent(&mut etcd, key, lease).await {
                        break revision + 1;
                    }
                };
            }
        })
        .client("holder", async |client| {
            let mut etcd = etcd(&client).await?;
            etcd.put("leader", "first", None).await?;
            sleep(8 * SECOND).await;
            etcd.put("leader", "second", None).await?;
            Ok(())
        })
}

#[test]
fn comparison_is_a_read() {
    assert_quiet(standby(true), DISCONNECT);
    assert_warns(
        standby(false),
        DISCONNECT,
        "missed-write",
        "This assumes that it relies on the watch",
    );
}

/// A client that adds a watch to its stream, and cancels an ID without waiting for a response.
fn cancelling(cancelled: i64) -> Simulation<()> {
    etcd_simulation(|| ())
        .client("a", async move |client| {
            let mut watch = etcd(&client).await?.watch("other", None).await?;
            watch.watch("config", Some(WatchOptions::new().with_watch_id(7))).await?;
            watch.cancel(cancelled).await?;
            while let Ok(Some(_)) = watch.message().await {}
            std::future::pending().await
        })
        .client("writer", async |client| {
            sleep(8 * SECOND).await;
            etcd(&client).await?.put("config", "", None).await?;
            Ok(())
        })
}

#[test]
fn cancel_before_created() {
    assert_quiet(cancelling(7), NO_FAULT);
    assert_quiet(cancelling(7), DISCONNECT);
    assert_warns(cancelling(8), DISCONNECT, "missed-write", "the put of config");
}

/// Only the tasks of etcd-client's connection end with this client.
#[test]
fn brief_client_abandons_no_task() {
    let directory = tempfile::tempdir().unwrap();
    let simulation = etcd_simulation(|| ()).client("a", async |client| {
        let mut etcd = etcd(&client).await?;
        Ok(grant(&mut etcd).await.map(drop)?)
    });
    simulation.members(1).seeds(0..1).deny_warnings().regressions(directory.path()).run();
}

#[test]
fn idle_client_proves_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let simulation = etcd_simulation(|| ()).client("a", async |_| Err("no such setting".into()));
    let simulation =
        simulation.members(1).seeds(0..1).deny_all_warnings().regressions(directory.path());
    let text = simulation.try_run().unwrap_err().to_string();
    assert!(text.contains("proves nothing") && text.contains("no such setting"), "{text}");
}
