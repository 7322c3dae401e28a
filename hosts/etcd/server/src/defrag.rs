//! Returns the store's free space to the file system. redb compacts only a file that nothing else has open, so the
//! engine restarts. The node and its replica stay, and with them all streams and waiting calls.

use std::sync::Arc;
use std::time::Duration;

use lessor_etcd::{Error, KeyStore, Replica, with_tables};
use lessor_raft::Remedy;
use lessor_raft::internal::FileSystem;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::config::Config;
use crate::engine::Engine;
use crate::service::{DRAIN_TIMEOUT, Service};
use crate::{Failure, remedy};

/// The disk space that closing or opening the store may need: a checkpoint, and a new journal.
const HEADROOM_MIB: u64 = 16;
const REOPEN_RETRIES: u32 = 30;
const REOPEN_DELAY: Duration = Duration::from_secs(1);

/// Defragments the store. The inner result is for the client. After an outer error the member has no engine.
pub(crate) async fn run(service: &Service) -> Result<Result<(), String>, Failure> {
    let config = &service.config;
    let engine = service.engine();
    let machine = service.process.machine.clone();
    let directory = config.directory().to_owned();
    // Closing the store needs room, and a failed compaction must not take the room to open it again.
    let reserved = match service.blocking(move || machine.reserve(&directory, HEADROOM_MIB)).await {
        Ok(reserved) => reserved,
        Err(error) => {
            return Ok(Err(format!(
                "cannot reserve {} MiB in {} to defragment: {error}; free that much, or stop this member and run \
                `lessor-raft compact`",
                2 * HEADROOM_MIB,
                config.directory().display()
            )));
        }
    };
    let had_leader = service.status().leader.is_some();
    let _deadlines = service.renew_deadlines.enforce(&engine).await;
    // New calls queue behind this wait.
    let Ok(gate) = timeout(DRAIN_TIMEOUT, service.gate.write()).await else {
        return Ok(Err(format!("calls in flight did not end within {DRAIN_TIMEOUT:?}; try again")));
    };
    info!("defragmenting; requests and streams wait until that is done");
    service.set_health(Err(Error::Stopped));
    let replica = engine.node.pause(DRAIN_TIMEOUT).await;
    engine.stop(&service.config).await?;

    let files = config.platform.files();
    let raft = config.raft.clone();
    let retained = replica.clone();
    let compacted = service.blocking(move || {
        let _reserved = reserved;
        compact(&*files, &raft, retained).map_err(|error| {
            format!("cannot defragment: {error}; no data is lost, so check the disk and try again")
        })
    });
    let compacted = compacted.await;

    service.set_engine(reopen(&engine, config, &replica).await?);
    service.set_health(Err(Error::NoLeader));
    drop(gate);
    if had_leader {
        // After the response, `etcdctl defrag --cluster` stops the next member, and the quorum needs this one.
        let _ = engine.node.sync().await;
    }
    Ok(compacted)
}

/// Compacts the store's file. Unlike [`lessor_raft::compact`], this respects the member's cache size.
fn compact(
    files: &dyn FileSystem,
    config: &lessor_raft::Config,
    replica: Replica,
) -> Result<(), Box<dyn std::error::Error>> {
    let store = files.open_store(&config.path, config.cache_bytes)?;
    let database = store.database();
    KeyStore::new(with_tables(store).synced_by_host(), replica).purge()?;
    Arc::into_inner(database).expect("the store is dropped").compact()?;
    Ok(())
}

/// Reopens the engine, with retries. The store or the peer port may be in use for a while, for example by a backup that
/// is still being copied.
async fn reopen(stopped: &Engine, config: &Config, replica: &Replica) -> Result<Engine, Failure> {
    let mut retries = 0..REOPEN_RETRIES;
    loop {
        match stopped.reopen(config, replica).await {
            Err(error) if error.remedy() == Remedy::Restart && retries.next().is_some() => {
                warn!(%error, "cannot reopen the store; will retry");
                sleep(REOPEN_DELAY).await;
            }
            opened => return opened.map_err(|error| remedy::of_open(&error, config)),
        }
    }
}
