//! A server's life from its data directory to its exit, on a real machine or a simulated one.

use std::pin::{Pin, pin};
use std::sync::Arc;

use lessor::LogIndex;
use lessor_etcd::{KeyStore, Replica, with_tables};
use lessor_raft::MemberState;
use lessor_raft::internal::{Recovery, reject_orphaned_journal};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::config::Config;
use crate::data_dir::{FORCED, JOURNAL, REMOVED, STORE};
use crate::engine::{Engine, Rejected};
use crate::service::{Defragmented, Process, STREAM_CLOSE_GRACE, Service};
use crate::{Failure, defrag, identity, monitor, native, remedy};

/// Runs the server. It opens the data directory, unless another program has `opened` the engine. `accept` serves the
/// listeners, and ends the server if it returns. `permits` limits the connections of clients in any protocol.
/// `on_engine` is called whenever an engine has started.
pub(crate) async fn run<A: Future<Output = ()>>(
    mut config: Config,
    opened: Option<Engine>,
    process: Process,
    permits: Arc<Semaphore>,
    accept: impl FnOnce(Arc<Service>) -> A,
    on_engine: impl FnMut(&Arc<Service>),
    terminated: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut terminated = pin!(terminated);
    if opened.is_none() {
        tokio::select! {
            biased;
            () = &mut terminated => return Ok(()),
            prepared = prepare(&mut config) => prepared?,
        }
    }
    let native_port = native::bind(&config, permits).await?;
    let (sender, defragmentations) = mpsc::unbounded_channel();
    let running = match opened {
        Some(engine) => Running::attach(config, engine, process).await?,
        None => {
            Running::open(config, Process { defragmentations: Some(sender), ..process }).await?
        }
    };
    native::spawn(native_port, &running.service);
    let ended = tokio::select! {
        biased;
        ended = run_engines(&running.service, defragmentations, on_engine, terminated) => ended,
        () = accept(running.service.clone()) => Ok(()),
    };
    let stopped = running.stop(ended).await;
    sleep(STREAM_CLOSE_GRACE).await;
    stopped
}

/// Returns when the server is to exit. A defragmentation restarts the engine, while the listeners stay.
async fn run_engines(
    service: &Arc<Service>,
    mut defragmentations: mpsc::UnboundedReceiver<Defragmented>,
    mut on_engine: impl FnMut(&Arc<Service>),
    mut terminated: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), Failure> {
    loop {
        let engine = service.engine();
        on_engine(service);
        let reply = tokio::select! {
            biased;
            () = &mut terminated => break,
            ended = monitor::run(service, &engine) => return ended,
            Some(reply) = defragmentations.recv() => reply,
        };
        let result = defrag::run(service).await?.inspect_err(|error| warn!("{error}"));
        // The client may have disconnected.
        let _ = reply.send(result);
    }
    info!("shutting down");
    Ok(())
}

/// Prepares the data directory, and resolves the member's ID. That may wait for a peer, and can be cancelled.
async fn prepare(config: &mut Config) -> Result<(), Failure> {
    let directory = &config.data_dir;
    directory.files.create_directory(&directory.path).map_err(|error| {
        format!("cannot create {}: {error}; set --data-dir", directory.path.display())
    })?;
    // Check this before the ID is resolved, which would mistake a directory without a store for a new one.
    reject_orphaned_journal(&directory.files, &config.raft.path)
        .map_err(|error| remedy::of_open(&error, config))?;
    if config.lacks_token && directory.has(STORE)? {
        let recovery = Recovery { files: config.platform.files(), ..Recovery::new(LogIndex(0)) };
        let token = recovery.group_name(&config.raft.path);
        config.raft.group = token.map_err(|error| remedy::of_open(&error, config))?;
    }
    identity::resolve(config).await?;
    if !config.data_dir.has(STORE)? {
        config.data_dir.save_token(&config.raft.group)?;
    }
    if config.forces_new_cluster {
        force_new_cluster(config)?;
    }
    Ok(())
}

fn force_new_cluster(config: &Config) -> Result<(), Failure> {
    warn!("--force-new-cluster: leaving the old cluster; start without this flag next time");
    // Log indexes are the native clients' fencing tokens, and the lost members may have got further.
    let default = if config.keeps_revision { 0 } else { config.platform.unix_micros() };
    let min_index = LogIndex(config.min_index.unwrap_or(default));
    let recovery =
        Recovery { files: config.platform.files(), min_index, salvages: config.salvages };
    let wrap = |store| KeyStore::new(store, Replica::new());
    let left = recovery.leave_with_backend(&config.raft.path, with_tables, wrap);
    let left = left.map_err(|error| remedy::of_open(&error, config))?;
    warn!("{left}");
    Ok(())
}

struct Running {
    service: Arc<Service>,
    /// Whether this start has created the store.
    is_new: bool,
}

impl Running {
    async fn open(config: Config, process: Process) -> Result<Self, Failure> {
        let is_new = !config.data_dir.has(STORE)?;
        if !config.forces_new_cluster {
            // The error is ignored, because only the store needs to be writable.
            let _ = config.data_dir.set(FORCED, None);
        }
        let engine = Engine::open(&config).await;
        let engine = engine.map_err(|error| {
            identity::explain(&config, &error).unwrap_or_else(|| remedy::of_open(&error, &config))
        })?;
        // The marker is written only now, because a forced start that fails earlier must be repeatable.
        if config.forces_new_cluster
            && let Err(error) = config.data_dir.set(FORCED, Some(""))
        {
            return Err(engine.stop(&config).await.err().unwrap_or(error.into()));
        }
        let _ = config.data_dir.set(REMOVED, None);
        let status = match engine.group.status().await {
            Ok(status) => status,
            Err(error) => {
                return Err(engine.stop(&config).await.err().unwrap_or(error.to_string().into()));
            }
        };
        info!(
            id = config.own.id,
            name = config.own.name,
            members = config.member_list(),
            "member started"
        );
        Ok(Self { service: Arc::new(Service::new(config, engine, status, process)), is_new })
    }

    /// Serves an engine that another program has opened. The server then has no data directory.
    async fn attach(config: Config, engine: Engine, process: Process) -> Result<Self, Failure> {
        let status = engine.group.status().await.map_err(|error| error.to_string())?;
        Ok(Self { service: Arc::new(Service::new(config, engine, status, process)), is_new: false })
    }

    /// Stops the server. `ended` is the reason, but an error of the engine takes precedence.
    async fn stop(&self, ended: Result<(), Failure>) -> Result<(), Failure> {
        let service = &self.service;
        let directory = &self.service.config.data_dir;
        let stopped = service.stop().await;
        if !service.engine().has_data_dir() {
            return stopped.and(ended);
        }
        let rejected = service.engine().rejected().await;
        let is_unused = self.is_new && !service.was_healthy() && service.status().term.0 <= 1;
        let cleaned = if rejected.is_some() && is_unused {
            // No peer responded at the start, and the cluster turns out to run without this store. With the store gone,
            // the next start asks again.
            directory.set(JOURNAL, None).and_then(|()| directory.set(STORE, None))
        } else if rejected == Some(Rejected::Superseded)
            || service.status().state == MemberState::Removed
        {
            directory.set(REMOVED, Some(""))
        } else {
            Ok(())
        };
        cleaned.unwrap_or_else(|error| warn!("{error}"));
        stopped.and(ended)
    }
}
