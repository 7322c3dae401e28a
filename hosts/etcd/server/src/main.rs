//! `lessor-server`: one member of a cluster that serves etcd's v3 protocol. docs/SERVER.md is the manual.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use lessor_etcd::{KeyStore, Node, Replica, with_tables};
use lessor_raft::{OpenError, Remedy};
use tokio::time::timeout;
use tracing::{error, info, warn};

use self::config::Config;
use self::listener::Listeners;
use self::service::Service;

mod admission;
mod args;
mod config;
mod environment;
mod listener;
mod monitor;
mod rpc;
mod service;
mod tls;

/// How long a shutdown waits for calls in flight, and then for the engine.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

fn main() -> ExitCode {
    let args = environment::parse_args();
    tracing_subscriber::fmt()
        .with_max_level(args.log_level)
        .with_writer(std::io::stderr)
        .with_target(false)
        .with_ansi(false)
        .init();
    let config = match environment::check().and_then(|()| Config::new(args)) {
        Ok(config) => config,
        Err(message) => {
            eprintln!("lessor-server: {message}");
            return ExitCode::from(2);
        }
    };
    let runtime = tokio::runtime::Runtime::new().expect("the system provides threads");
    let outcome = runtime.block_on(run(config));
    // A commit may hang on the disk.
    runtime.shutdown_background();
    outcome.map_or_else(
        |message| {
            error!("{message}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

async fn run(config: Config) -> Result<(), String> {
    let terminated = termination().map_err(|error| format!("cannot handle signals: {error}"))?;
    let metrics = service::install_metrics()?;
    let listeners = Listeners::bind(&config).await?;
    prepare_store(&config)?;
    let replica = Replica::new();
    let opened = lessor_raft::open_with_backend(config.raft.clone(), |store| {
        KeyStore::new(store, replica.clone())
    });
    let (handle, group) = opened.await.map_err(|error| open_failure(&error))?;
    let status = group.status().await.map_err(|error| error.to_string());
    let node = Node::new(handle.clone(), replica, config.node.clone());
    let mut ended = Ok(());
    if let Ok(status) = status {
        let service = Arc::new(Service::new(&config, node, status, metrics));
        info!(
            id = config.own.id,
            name = config.own.name,
            members = config.member_list(),
            "member started"
        );
        tokio::select! {
            biased;
            () = terminated => info!("shutting down"),
            result = monitor::run(&service, &group, &config.own) => ended = result,
            never = listeners.serve(&service) => match never {},
        }
        let _ = timeout(DRAIN_TIMEOUT, service.drain()).await;
    }
    // A leader hands over first.
    let Ok(stopped) = timeout(STOP_TIMEOUT, handle.stop()).await else {
        return Err(format!("the store did not close within {STOP_TIMEOUT:?}; check the disk"));
    };
    // Lets streams tell their clients.
    tokio::time::sleep(Duration::from_millis(50)).await;
    stopped.map_err(|error| format!("{error} ({})", advice(Remedy::of(&error)))).and(ended)
}

fn prepare_store(config: &Config) -> Result<(), String> {
    let path = &config.raft.path;
    let directory = path.parent().expect("it is in the data directory");
    let mut builder = std::fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    let created = builder.recursive(true).create(directory);
    created.map_err(|error| {
        format!("cannot create {}: {error}; set --data-dir", directory.display())
    })?;
    let marker = directory.join(config::FORCED);
    if !config.forces_new_cluster {
        // It is usually absent.
        let _ = std::fs::remove_file(marker);
        return Ok(());
    }
    warn!("--force-new-cluster: leaving the old cluster; start without this flag next time");
    lessor_raft::leave_group_with_backend(path, with_tables, |store| {
        KeyStore::new(store, Replica::new())
    })
    .map_err(|error| open_failure(&error))?;
    std::fs::write(&marker, "")
        .map_err(|error| format!("cannot write {}: {error}", marker.display()))
}

fn open_failure(error: &OpenError) -> String {
    format!("{error} ({})", advice(error.remedy()))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
fn advice(remedy: Remedy) -> &'static str {
    match remedy {
        Remedy::Replace => {
            "replace this member: use a new --name, an empty --data-dir and --initial-cluster-state existing"
        }
        Remedy::Reconfigure => "check --name, --data-dir and --initial-cluster",
        Remedy::Upgrade => "run a newer release",
        _ => "restart this member once the cause is gone",
    }
}

#[cfg(unix)]
fn termination() -> std::io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let (mut terminate, mut interrupt) =
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

#[cfg(not(unix))]
fn termination() -> std::io::Result<impl Future<Output = ()>> {
    Ok(async { drop(tokio::signal::ctrl_c().await) })
}
