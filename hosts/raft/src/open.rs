//! Opens a member of a group in one call.

use std::sync::Arc;

use lessor::backend::Backend;
use lessor::driver::{Driver, Handle, Runtime, TokioRuntime};
use tokio::sync::Semaphore;
use tracing::{Instrument as _, info_span};

use crate::recovery::claim_unique_index;
use crate::remote::listener::ClientPort;
use crate::startup::Startup;
use crate::storage::backend::StreamingBackend;
use crate::storage::backup::BackupSource;
use crate::storage::journal_file::{BesideStore, reject_orphaned_journal};
use crate::transport::platform::{Platform, PlatformRuntime, TokioPlatform};
use crate::{Config, Group, OpenError};

/// Opens a member of a group, and runs it on the current tokio runtime until it is [stopped](Handle::stop) or its last
/// handle is dropped.
///
/// The handle is the same type that `lessor::open` returns. The leader serves all requests, including those that
/// followers [forward](Config::forwards) to it. While there is no leader, requests are refused
/// ([`RequestError::NotPrimary`](lessor::RequestError::NotPrimary)). At its first start, each member bootstraps the
/// group with the other listed members, so start them all with the same list. Once all have met, the group serves as long
/// as a quorum is reachable.
///
/// # Errors
///
/// See [`OpenError`].
///
/// # Panics
///
/// Outside of a tokio runtime, and in one whose timers or I/O are not enabled.
pub async fn open(config: Config) -> Result<Handle, OpenError> {
    Ok(open_with_group(config).await?.0)
}

/// Does the same as [`open`], and returns the [`Group`] as well, to which members can be added.
///
/// # Errors
///
/// See [`OpenError`].
///
/// # Panics
///
/// As [`open`] does.
pub async fn open_with_group(config: Config) -> Result<(Handle, Group), OpenError> {
    open_with_backend(config, |store| store).await
}

/// Does the same as [`open_with_group`], on the backend that `wrap` puts around the member's store. That backend sees
/// every transaction in log order, lease changes included, and can act before and after its commit.
///
/// The wrapper must pass each call on, in particular [`Backend::whole_state`]. The host's part of a snapshot bypasses
/// it: after a commit that [resets](lessor::Transaction::reset) the store, read it with [`Backend::host_state`].
///
/// # Errors
///
/// See [`OpenError`].
///
/// # Panics
///
/// As [`open`] does.
pub async fn open_with_backend<B: Backend>(
    config: Config,
    wrap: impl FnOnce(Box<dyn Backend>) -> B,
) -> Result<(Handle, Group), OpenError> {
    open_with(config, |store, _| wrap(store)).await
}

/// What a member has found in its store.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StoreInfo {
    /// False for a new store, and for one that was [restored](crate::restore) or has [left](crate::leave_group) its
    /// group. What the backend commits while it is first loaded becomes durable together with the new log.
    pub has_log: bool,
}

/// Does the same as [`open_with_backend`], and tells `wrap` about the store.
///
/// # Errors
///
/// See [`OpenError`].
///
/// # Panics
///
/// As [`open`] does.
pub async fn open_with<B: Backend>(
    config: Config,
    wrap: impl FnOnce(Box<dyn Backend>, StoreInfo) -> B,
) -> Result<(Handle, Group), OpenError> {
    let (handle, group, _) = open_on(Arc::new(TokioPlatform::current()), config, wrap).await?;
    Ok((handle, group))
}

/// Does the same as [`open_with`], on any platform.
pub async fn open_on<B: Backend>(
    platform: Arc<dyn Platform>,
    config: Config,
    wrap: impl FnOnce(Box<dyn Backend>, StoreInfo) -> B,
) -> Result<(Handle, Group, BackupSource), OpenError> {
    // The seed is drawn afresh, because the program may have fixed the ID salt in its lease settings.
    let seed = platform.draw_keys(lessor::Config::default()).id_salt.unwrap_or(config.member.0);
    let startup = Startup::new(config.clone(), platform.clone(), seed)?;
    let span = info_span!("member", group = config.group, member = config.member.0);
    let runtime = PlatformRuntime(TokioRuntime::new(), platform.clone());
    let absolute = config.absolute_path();
    let mut clients = None;
    let mut client_guard = None;
    if let Some(listener) = &config.clients {
        let connections =
            Arc::new(Semaphore::new(listener.max_connections.min(Semaphore::MAX_PERMITS)));
        let (port, guard) = ClientPort::bind(listener, &config, connections).await?.guarded();
        clients = Some((port, listener.allow_host_commands));
        client_guard = Some(guard);
    }

    let files = platform.files();
    let path = config.path.clone();
    let open_store = move || {
        reject_orphaned_journal(&files, &path)?;
        files.open_store(&path, config.cache_bytes).map_err(OpenError::from)
    };
    let mut store = (config.store)(runtime.run_blocking(open_store).await?).synced_by_host();
    let settings = startup.settings.clone();
    let claim = move || (claim_unique_index(&mut store, &settings), store);
    let (claimed, store) = runtime.run_blocking(claim).await;
    let has_unique_index = claimed.map_err(|error| OpenError::Log { path: config.path, error })?;
    let database = store.database();
    // Custom storage may be encrypted or in memory, so no entry must bypass it.
    let wrap_journal = config.wrap_journal.or(store.has_file().then_some(|storage| storage));
    let files = platform.files();
    let (backend, spools) = StreamingBackend::new(store, files.spool_directory(&absolute));

    let mut transport = startup.bind().instrument(span.clone()).await?;
    transport.ports.extend(client_guard);
    let of_log = runtime.clone();
    let open_log = move || {
        let journal = Box::new(BesideStore::new(files, &absolute, wrap_journal));
        startup.open_log(of_log, transport, database, journal, spools)
    };
    let (mut log, server) = runtime.run_blocking(open_log).await?;
    log.founding.has_unique_index = has_unique_index;
    let group = log.group();
    let backups = server.store.clone();
    let leases = platform.draw_keys(config.leases);
    let backend = wrap(Box::new(backend), StoreInfo { has_log: log.was_saved() });

    let (handle, driver) =
        Driver::open(&leases, runtime, backend, log).instrument(span.clone()).await?;
    // The driver's result is dropped, because the handles report it.
    let running = driver.run().instrument(span.clone());
    platform.spawn_detached(Box::pin(async move { drop(running.await) }));
    let handle = server.serve(handle);
    if let Some((port, allow_host_commands)) = clients {
        let serving = port.serve_member(handle.downgrade(), group.clone(), allow_host_commands);
        drop(tokio::spawn(serving.instrument(span)));
    }
    Ok((handle, group, backups))
}
