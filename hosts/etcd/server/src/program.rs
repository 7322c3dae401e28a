//! The server on a real machine: its flags, files, ports and signals.

use std::pin::{Pin, pin};
use std::process::ExitCode;
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::config::Config;
use crate::engine::{Engine, open_failure};
use crate::listener::Listeners;
use crate::service::{Defragmented, FAREWELL, Process, Service};
use crate::{
    Failure, data_dir, defrag, flags, identity, logging, monitor, native, peer_access, prometheus,
    tls,
};

/// Runs the program.
#[must_use]
pub fn main() -> ExitCode {
    let mut warnings = Vec::new();
    let config = flags::parse(&mut warnings).and_then(|args| {
        logging::install(args.log_level, &args.log_outputs)?;
        Config::new(args, &mut warnings)
    });
    let config = match config {
        Ok(config) => config,
        Err(message) => {
            eprintln!("lessor-server: {message}");
            return ExitCode::from(2);
        }
    };
    warnings.iter().for_each(|warning| warn!("{warning}"));
    peer_access::check_authorities(&config);
    let runtime = tokio::runtime::Runtime::new().expect("the system provides threads");
    let outcome = runtime.block_on(run(config));
    // A commit may hang on the disk.
    runtime.shutdown_background();
    outcome.map_or_else(
        |Failure { code, message }| {
            error!("{message}");
            ExitCode::from(code)
        },
        |()| ExitCode::SUCCESS,
    )
}

async fn run(mut config: Config) -> Result<(), Failure> {
    let mut terminated =
        pin!(termination().map_err(|error| format!("cannot handle signals: {error}"))?);
    let metrics = prometheus::install()?;
    let listeners = Listeners::bind(&config).await?;
    data_dir::prepare(&config)?;
    tokio::select! {
        biased;
        () = &mut terminated => return Ok(()),
        resolved = identity::resolve(&mut config) => resolved?,
    }
    let native_port = native::bind(&config, listeners.client_permits()).await?;
    let is_new = !config.raft.path.exists();
    let engine = Engine::open(&config).await.map_err(|error| open_failure(&error))?;
    let status = match engine.group.status().await {
        Ok(status) => status,
        Err(error) => return Err(engine.stop().await.err().unwrap_or(error.to_string()).into()),
    };
    info!(
        id = config.own.id,
        name = config.own.name,
        members = config.member_list(),
        "member started"
    );
    let (sender, defragmentations) = mpsc::unbounded_channel();
    let service = Arc::new(Service::new(
        config,
        engine,
        status,
        Some(Process { metrics, defragmentations: sender }),
    ));
    // Its clients stay until the leadership is handed over.
    native_port
        .into_iter()
        .for_each(|port| drop(tokio::spawn(native::serve(port, service.clone()))));
    let ended = tokio::select! {
        biased;
        ended = run_engines(&service, defragmentations, terminated) => ended,
        never = listeners.serve(&service) => match never {},
        never = tls::reload_loop(&service.config) => match never {},
    };
    let stopped = service.stop().await;
    // No peer responded at the start, and the ID turns out to be taken or retired. With the store gone, the next start
    // asks again.
    if is_new && !service.was_healthy() && service.engine().is_rejected().await {
        let _ = std::fs::remove_file(&service.config.raft.path);
    }
    sleep(FAREWELL).await;
    stopped.map_err(Failure::from).and(ended)
}

/// Returns when the server is to exit. A defragmentation restarts the engine, while the listeners stay.
async fn run_engines(
    service: &Service,
    mut defragmentations: mpsc::UnboundedReceiver<Defragmented>,
    mut terminated: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), Failure> {
    loop {
        let engine = service.engine();
        let reply = tokio::select! {
            biased;
            () = &mut terminated => break,
            ended = monitor::run(service, &engine) => return ended,
            Some(reply) = defragmentations.recv() => reply,
        };
        let result = defrag::run(service).await?.inspect_err(|error| warn!("{error}"));
        // The client may have left.
        let _ = reply.send(result);
    }
    info!("shutting down");
    Ok(())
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
