//! The load generator.
#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::ops::Range;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use lessor_etcd::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    RangeRequest, RangeResponse,
};
use tonic::Status;

use crate::client::Client;

pub(crate) const CONNECTIONS: usize = 8;

#[derive(Clone, Copy, clap::ValueEnum)]
pub(crate) enum Kind {
    Grant,
    /// A new key each time, under the client's lease.
    Put,
    /// Linearizable, of one key.
    Read,
    /// On a stream for each client.
    KeepAlive,
}

pub(crate) async fn measure(
    url: &str,
    kind: Kind,
    clients: usize,
    seconds: u64,
) -> Result<(), Status> {
    let connections = Vec::from_iter((0..CONNECTIONS).map(|_| Client::new(url)));
    let start = Instant::now() + Duration::from_millis(500);
    let tasks = connections.into_iter().cycle().take(clients).map(|client| async move {
        let timed = start..start + Duration::from_secs(seconds);
        tokio::spawn(run(client, kind, timed)).await.expect("a client does not panic")
    });
    let mut latencies = try_join_all(tasks).await?.concat();
    println!("{} {:.2}", latencies.len() as u64 / seconds, percentile(&mut latencies, 99));
    Ok(())
}

/// Returns a percentile of the latencies, in milliseconds.
pub(crate) fn percentile(latencies: &mut [Duration], percent: usize) -> f64 {
    latencies.select_nth_unstable(latencies.len() * percent / 100).1.as_secs_f64() * 1e3
}

/// Returns the latencies of the requests that end within `timed`.
async fn run(client: Client, kind: Kind, timed: Range<Instant>) -> Result<Vec<Duration>, Status> {
    let id = grant(&client).await?;
    let mut latencies = Vec::new();
    let renew = LeaseKeepAliveRequest { id };
    let (renews, mut renewed) = client
        .stream::<_, LeaseKeepAliveResponse>("etcdserverpb.Lease/LeaseKeepAlive", renew)
        .await?;
    renewed.message().await?;
    let read = RangeRequest { key: format!("{id:x}").into(), ..RangeRequest::default() };
    client.put(read.key.clone(), [0; 16], id).await?;
    for number in 0_u32.. {
        let start = Instant::now();
        match kind {
            Kind::Grant => drop(grant(&client).await?),
            Kind::Put => drop(client.put(format!("{id:x}/{number}"), [0; 16], id).await?),
            Kind::Read => {
                let found: RangeResponse =
                    client.call("etcdserverpb.KV/Range", read.clone()).await?;
                assert_eq!(found.count, 1);
            }
            Kind::KeepAlive => assert!(
                renews.send(renew).is_ok() && renewed.message().await?.is_some_and(|it| it.ttl > 0)
            ),
        }
        let end = Instant::now();
        if end >= timed.end {
            break;
        }
        latencies.extend(timed.contains(&end).then(|| end - start));
    }
    Ok(latencies)
}

pub(crate) async fn fill(url: &str, keys: Range<usize>) -> Result<(), Status> {
    let client = Client::new(url);
    let tasks = (0..256).map(|offset| {
        let client = client.clone();
        let keys = keys.clone();
        async move {
            for key in keys.skip(offset).step_by(256) {
                client.put(format!("{key:016}"), [0; 16], grant(&client).await?).await?;
            }
            Ok(())
        }
    });
    try_join_all(tasks).await.map(drop)
}

pub(crate) async fn grant(client: &Client) -> Result<i64, Status> {
    let request = LeaseGrantRequest { ttl: 3_600, id: 0 };
    Ok(client.call::<_, LeaseGrantResponse>("etcdserverpb.Lease/LeaseGrant", request).await?.id)
}
