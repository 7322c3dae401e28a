//! Benchmarks of watches, locks and failover. Each prints one figure and a 99th percentile in ms.
#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use lessor_etcd::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::Status;

use crate::client::Client;
use crate::load::{CONNECTIONS, grant, percentile};

/// etcd holds a write that it has forwarded to a dead leader for 7 s, so a short timeout is its best setting.
const FAILOVER_TIMEOUT: Duration = Duration::from_millis(50);

/// Prints the median time in ms from sending a put to its event, over all watchers. Each watcher has its own stream.
/// The next put is sent when all watchers have the event.
pub(crate) async fn watch(
    writer: &str,
    watched: &str,
    watchers: usize,
    duration: Duration,
) -> Result<(), Status> {
    let connections = Vec::from_iter((0..CONNECTIONS).map(|_| Client::new(watched)));
    let (arrivals, mut arrived) = mpsc::unbounded_channel();
    for client in connections.iter().cycle().take(watchers) {
        let create = WatchCreateRequest { key: "watched".into(), ..Default::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let (requests, mut responses) =
            client.stream::<_, WatchResponse>("etcdserverpb.Watch/Watch", request).await?;
        assert!(responses.message().await?.is_some_and(|it| it.created));
        let arrivals = arrivals.clone();
        tokio::spawn(async move {
            let _open = requests;
            loop {
                let response = responses.message().await;
                let has_event = matches!(response, Ok(Some(it)) if it.events.len() == 1);
                if arrivals.send(has_event.then(Instant::now)).is_err() {
                    return;
                }
            }
        });
    }
    let writer = Client::new(writer);
    let mut latencies = Vec::new();
    let lease = grant(&writer).await?;
    let start = Instant::now();
    while start.elapsed() < duration {
        let sent = Instant::now();
        writer.put("watched", [0; 16], lease).await?;
        for _ in 0..watchers {
            latencies.push(arrived.recv().await.flatten().expect("expected one event") - sent);
        }
    }
    println!("{:.2} {:.2}", percentile(&mut latencies, 50), percentile(&mut latencies, 99));
    Ok(())
}

/// Prints the handovers per second of a lock whose clients, spread over the members, release it immediately. A handover
/// lasts from sending `Unlock` until the next `Lock` returns.
pub(crate) async fn lock(
    urls: &[String],
    clients: usize,
    duration: Duration,
) -> Result<(), Status> {
    let start = Instant::now() + Duration::from_millis(500);
    let timed = &(start..start + duration);
    let released = &Cell::new(None);
    let contend = async |url: &String| {
        let client = Client::new(url);
        let mut handovers = Vec::new();
        let request = LockRequest { name: "lock".into(), lease: grant(&client).await? };
        while Instant::now() < timed.end {
            let held: LockResponse = client.call("v3lockpb.Lock/Lock", request.clone()).await?;
            let now = Instant::now();
            let previous = released.replace(Some(now)).filter(|_| timed.contains(&now));
            handovers.extend(previous.map(|released| now - released));
            let unlock = UnlockRequest { key: held.key };
            client.call::<_, UnlockResponse>("v3lockpb.Lock/Unlock", unlock).await?;
        }
        Ok::<_, Status>(handovers)
    };
    let mut handovers =
        try_join_all(urls.iter().cycle().take(clients).map(contend)).await?.concat();
    let rate = handovers.len() as f64 / duration.as_secs_f64();
    println!("{rate:.0} {:.2}", percentile(&mut handovers, 99));
    Ok(())
}

/// Prints the longest time in ms between two successful puts, while the caller kills the leader. The percentile is
/// printed as 0.
pub(crate) async fn failover(url: &str, duration: Duration) -> Result<(), Status> {
    let client = Client::new(url);
    client.put("key", [0; 16], 0).await?;
    let start = Instant::now();
    let mut last = start;
    let mut longest = Duration::ZERO;
    // The loop ends only after a successful put, so that an outage in progress is measured in full.
    while last - start < duration {
        assert!(last.elapsed() < Duration::from_secs(60), "no put has succeeded for a minute");
        if let Ok(Ok(_)) = timeout(FAILOVER_TIMEOUT, client.put("key", [0; 16], 0)).await {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
    }
    println!("{} 0", longest.as_millis());
    Ok(())
}
