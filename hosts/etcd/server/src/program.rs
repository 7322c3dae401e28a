//! The server on a real machine: its flags, files, ports and signals.

use std::pin::{Pin, pin};
use std::process::ExitCode;
use std::sync::Arc;

use lessor_raft::machine::TokioPlatform;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::config::Config;
use crate::lifecycle::{self, Running};
use crate::listener::Listeners;
use crate::service::{Defragmented, FAREWELL, Process, Service};
use crate::{Failure, defrag, flags, logging, monitor, native, prometheus, rpc, tls_reload};

/// Runs the program.
#[must_use]
pub fn main() -> ExitCode {
    let runtime = tokio::runtime::Runtime::new().expect("the system provides threads");
    let platform = Arc::new(runtime.block_on(async { TokioPlatform::current() }));
    let mut warnings = Vec::new();
    let config = flags::parse(&mut warnings).and_then(|args| {
        logging::install(args.log_level, &args.log_outputs)?;
        Config::new(args, platform, &mut warnings)
    });
    let config = match config {
        Ok(config) => config,
        Err(message) => {
            eprintln!("lessor-server: {message}");
            return ExitCode::from(2);
        }
    };
    warnings.iter().for_each(|warning| warn!("{warning}"));
    config.check_authorities();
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
    rpc::register_metrics();
    let listeners = Listeners::bind(&config).await?;
    config.data_dir.remove_unfinished_snapshots();
    tokio::select! {
        biased;
        () = &mut terminated => return Ok(()),
        prepared = lifecycle::prepare(&mut config) => prepared?,
    }
    let native_port = native::bind(&config, listeners.client_permits()).await?;
    let (sender, defragmentations) = mpsc::unbounded_channel();
    let running =
        Running::open(config, Some(Process { metrics, defragmentations: sender })).await?;
    let service = running.service.clone();
    // Its clients stay until the leadership is handed over.
    native_port
        .into_iter()
        .for_each(|port| drop(tokio::spawn(native::serve(port, service.clone()))));
    let ended = tokio::select! {
        biased;
        ended = run_engines(&service, defragmentations, terminated) => ended,
        never = listeners.serve(&service) => match never {},
        never = tls_reload::run(&service.config) => match never {},
    };
    let stopped = running.stop(ended).await;
    sleep(FAREWELL).await;
    stopped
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
