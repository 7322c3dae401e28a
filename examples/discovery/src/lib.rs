//! Service discovery and a leader election on etcd. Each function runs until it fails; the caller then starts it again.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, EventType, GetOptions, KeyValue, PutOptions, Txn,
    TxnOp, WatchOptions,
};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// Why a function has ended.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

const TTL: Duration = Duration::from_secs(6);
const INTERVAL: Duration = Duration::from_secs(2);
const PREFIX: &str = "services/";

/// Returns the options for connecting. Without pings, a stream waits forever on a dead connection; without
/// `with_require_leader`, it waits forever at a partitioned member. etcd closes a connection that pings more often than
/// every 5 s, or without a stream.
pub fn options() -> ConnectOptions {
    ConnectOptions::new()
        .with_keep_alive(Duration::from_secs(6), INTERVAL)
        .with_keep_alive_while_idle(false)
        .with_require_leader(true)
}

/// Grants a lease. The returned future renews the lease, and completes once the lease may have expired.
pub async fn keep_alive(
    etcd: &Client,
) -> Result<(i64, impl Future<Output = Error> + use<>), Error> {
    let mut etcd = etcd.clone();
    let mut sent = Instant::now();
    let lease = timeout(INTERVAL, etcd.lease_grant(TTL.as_secs().try_into()?, None)).await??.id();
    let renew_loop = async move {
        let mut valid_until = sent + TTL;
        let mut pause = INTERVAL;
        let renew =
            async |etcd: &mut Client| timeout(INTERVAL / 2, etcd.lease_keep_alive(lease)).await;
        loop {
            sleep_until(valid_until.min(sent + pause)).await;
            sent = Instant::now();
            match timeout_at(valid_until, renew(&mut etcd)).await {
                Ok(Ok(Ok(_))) if sent < valid_until => {
                    valid_until = sent + TTL;
                    pause = INTERVAL;
                }
                Ok(Ok(Err(gone @ etcd_client::Error::LeaseKeepAliveError(_)))) => {
                    return gone.into();
                }
                _ if Instant::now() >= valid_until => {
                    return "the lease was not renewed in time".into();
                }
                _ => pause = INTERVAL / 10,
            }
        }
    };
    Ok((lease, renew_loop))
}

/// Registers a service, and campaigns. As the leader it writes a heartbeat, and calls `on_write` with that write's revision
/// and its fencing token.
pub async fn serve(
    mut etcd: Client,
    name: &str,
    on_write: impl Fn(i64, i64),
) -> Result<Infallible, Error> {
    let (lease, lost) = keep_alive(&etcd).await?;
    let work = async {
        // Each lease has its own key. Otherwise a delayed put of an earlier process could move the key to a dying lease.
        let register =
            etcd.put(format!("{PREFIX}{lease}"), name, Some(PutOptions::new().with_lease(lease)));
        timeout(INTERVAL, register).await??;
        let leader =
            etcd.campaign("leader", name, lease).await?.take_leader().ok_or("no leader key")?;
        loop {
            // The process may pause at any point, so only the server can tell whether it still leads.
            let leads = Compare::create_revision(leader.key(), CompareOp::Equal, leader.rev());
            let write = Txn::new().when([leads]).and_then([TxnOp::put("heartbeat", name, None)]);
            match timeout(INTERVAL, etcd.txn(write)).await {
                Ok(Ok(done)) if done.succeeded() => {
                    on_write(done.header().ok_or("no header")?.revision(), leader.rev());
                }
                Ok(Ok(_)) => return Err("deposed".into()),
                Ok(Err(_)) | Err(_) => {}
            }
            sleep(INTERVAL).await;
        }
    };
    tokio::select! {
        error = lost => Err(error),
        failed = work => failed,
    }
}

/// Calls `on_change` with the names of the registered services, now and whenever they change.
pub async fn discover(
    mut etcd: Client,
    on_change: impl Fn(&BTreeSet<String>),
) -> Result<Infallible, Error> {
    let name = |service: &KeyValue| String::from_utf8_lossy(service.value()).into_owned();
    let listed =
        timeout(INTERVAL, etcd.get(PREFIX, Some(GetOptions::new().with_prefix()))).await??;
    let mut services = BTreeMap::from_iter(
        listed.kvs().iter().map(|service| (service.key().to_vec(), name(service))),
    );
    let next = listed.header().ok_or("no header")?.revision() + 1;
    let mut watch = etcd
        .watch(PREFIX, Some(WatchOptions::new().with_prefix().with_start_revision(next)))
        .await?;
    loop {
        on_change(&services.values().cloned().collect());
        let response =
            watch.message().await?.filter(|it| !it.canceled()).ok_or("the watch has ended")?;
        for event in response.events() {
            let service = event.kv().ok_or("no key")?;
            match event.event_type() {
                EventType::Put => services.insert(service.key().to_vec(), name(service)),
                EventType::Delete => services.remove(service.key()),
            };
        }
    }
}
