//! A member of a group in one call.

use std::sync::Arc;

use lessor::backend::{Backend, RedbBackend};
use lessor::driver::{Driver, Handle, Runtime, TokioRuntime};
use tokio::sync::Semaphore;
use tracing::{Instrument as _, info_span};

use crate::remote::listener::ClientPort;
use crate::startup::Startup;
use crate::storage::backend::StreamingBackend;
use crate::storage::journal_file::{BesideStore, reject_orphaned_journal};
use crate::storage::spool::directory_of;
use crate::transport::platform::TokioPlatform;
use crate::{Config, Group, OpenError};

/// Opens a member of a group, and runs it on the current tokio runtime until it is [stopped](Handle::stop) or its last
/// handle is dropped.
///
/// The handle is that of `lessor::open`. The member that leads serves all requests, also those that the others
/// [take](Config::forwards) to it. While nobody leads, they are refused
/// ([`RequestError::NotPrimary`](lessor::RequestError::NotPrimary)). The first time, each member founds the group
/// with all others of the list; start them all with the same one. It goes on without those that cannot be reached, as
/// long as a majority can.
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

/// Does the same as [`open_with_group`], on the backend that `wrap` puts around the member's store. It sees every
/// transaction in log order, lease changes included, and can act before and after its commit.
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
    // Not the salt of the leases, which a program may have fixed.
    let seed = lessor::Config::default().with_drawn_keys().id_salt.unwrap_or(config.member.0);
    let startup = Startup::new(config.clone(), Arc::new(TokioPlatform::current()), seed)?;
    let span = info_span!("member", group = config.group, member = config.member.0);
    let (runtime, absolute) = (TokioRuntime::new(), config.absolute_path());
    let (mut clients, mut client_guard) = (None, None);
    if let Some(listener) = &config.clients {
        let connections =
            Arc::new(Semaphore::new(listener.max_connections.min(Semaphore::MAX_PERMITS)));
        let (port, guard) = ClientPort::bind(listener, &config, connections).await?.guarded();
        (clients, client_guard) = (Some((port, listener.allow_host_commands)), Some(guard));
    }

    let open_store = move || {
        reject_orphaned_journal(&config.path)?;
        RedbBackend::open_with_cache(config.path, config.cache_bytes).map_err(OpenError::from)
    };
    let store = (config.store)(runtime.run_blocking(open_store).await?).synced_by_host();
    let database = store.database();
    // Custom storage may be encrypted or in memory, so no entry must bypass it.
    let wrap_journal = config.wrap_journal.or(store.has_file().then_some(|storage| storage));
    let (backend, spools) = StreamingBackend::new(store, Some(directory_of(&absolute)));

    let mut transport = startup.bind().instrument(span.clone()).await?;
    transport.ports.extend(client_guard);
    let of_log = runtime.clone();
    let open_log = move || {
        let journal = Box::new(BesideStore::new(&absolute, wrap_journal));
        startup.open_log(of_log, transport, database, journal, spools)
    };
    let (log, server) = runtime.run_blocking(open_log).await?;
    let (group, leases) = (log.group(), config.leases.with_drawn_keys());
    let backend = wrap(Box::new(backend), StoreInfo { has_log: log.was_saved() });

    let (handle, driver) = Driver::open(&leases, runtime, backend, log).await?;
    // The handles report how it ends.
    drop(tokio::spawn(driver.run().instrument(span.clone())));
    let handle = server.serve(handle);
    if let Some((port, allow_host_commands)) = clients {
        let serving = port.serve_member(handle.downgrade(), group.clone(), allow_host_commands);
        drop(tokio::spawn(serving.instrument(span)));
    }
    Ok((handle, group))
}
