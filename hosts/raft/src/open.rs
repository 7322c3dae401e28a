//! A member of a group in one call.

use std::sync::Arc;

use lessor::backend::RedbBackend;
use lessor::driver::{Driver, Handle, Runtime, TokioRuntime};
use tracing::{Instrument as _, info_span, warn};

use crate::storage::backend::StreamingBackend;
use crate::storage::backup::BackupSource;
use crate::storage::spool::directory_of;
use crate::transport::rpc::forward::Forwarder;
use crate::transport::rpc::server::Service;
use crate::{Config, Group, OpenError, RaftLog, Settings, Tcp};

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
    let (address, group_id) = (config.check()?, config.group_id());
    let Config { member, path, members, group, tick, joins, cache_bytes, .. } = config;
    if members.len() % 2 == 0 && !joins {
        warn!(
            members = members.len(),
            "an even cluster size adds no fault tolerance; use an odd number of members"
        );
    }
    let span = info_span!("member", group, member = member.0);
    let (leases, runtime) = (config.leases.with_drawn_keys(), TokioRuntime::new());

    let file = path.clone();
    let backend =
        runtime.run_blocking(move || RedbBackend::open_with_cache(file, cache_bytes)).await?;
    let backend = (config.store)(backend).synced_by_host();
    let database = backend.database();
    // The program may change its working directory.
    let absolute = std::path::absolute(&path).unwrap_or_else(|_| path.clone());
    let (backend, spools) = StreamingBackend::new(backend, directory_of(&absolute));
    let store = BackupSource { database: Arc::downgrade(&database), path: absolute };

    let listen = config.listen.unwrap_or_else(|| address.clone());
    let others = members.clone().into_iter().filter(|(other, _)| *other != member);
    let transport = Tcp::bind(config.security, &group, member, &listen, &address, others);
    let transport = transport.instrument(span.clone()).await;
    let transport = transport.map_err(|error| OpenError::Listen { address: listen, error })?;
    let (route, service) = (Arc::downgrade(&transport.route), transport.service.clone());

    let settings = Settings {
        member,
        founders: members.into_keys().filter(|_| !joins).collect(),
        group: group_id,
        election_ticks: 10,
        keep: 10_000,
        // Not the salt of the leases, which a program may have fixed.
        seed: lessor::Config::default().with_drawn_keys().id_salt.unwrap_or(member.0),
    };
    let of_log = runtime.clone();
    let log = runtime
        .run_blocking(move || RaftLog::open(of_log, transport, database, settings, tick))
        .await;
    let log = log.map_err(|error| OpenError::Log { path, error })?;
    let log = log
        .with_max_log_bytes(config.max_log_bytes)
        .with_request_timeout(leases.request_timeout)
        .with_spools(spools);
    let group = log.group();

    let (handle, driver) = Driver::open(&leases, runtime, backend, log).await?;
    // The handles report how it ends.
    drop(tokio::spawn(driver.run().instrument(span)));
    let handle = handle.with_max_request_bytes(config.max_request_bytes);
    service.get_or_init(|| Service { handle: handle.downgrade(), group: group.clone(), store });
    let forwarder = Forwarder { route, request_timeout: leases.request_timeout };
    Ok((if config.forwards { handle.forwarding(forwarder) } else { handle }, group))
}
