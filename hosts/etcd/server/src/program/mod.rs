//! The server as a program: its flags, certificates, ports, logs, metrics, JSON gateway and signals.

use std::process::ExitCode;
use std::sync::Arc;

use lessor_raft::internal::TokioPlatform;
use tracing::{error, warn};

use self::listener::Listeners;
use self::log_queue::LogQueue;
use self::metrics::Metrics;
use self::real_machine::RealMachine;
use self::tls::Certificates;
use crate::config::Config;
use crate::service::Service;
use crate::{Failure, lifecycle};

mod config;
mod extensions;
mod flags;
mod json;
mod listener;
mod log_queue;
mod logging;
mod metrics;
mod real_machine;
mod simulated;
mod snapshot;
mod tls;

/// Runs the program.
#[must_use]
pub fn main() -> ExitCode {
    let runtime = tokio::runtime::Runtime::new().expect("the system provides threads");
    let platform = Arc::new(runtime.block_on(async { TokioPlatform::current() }));
    let mut warnings = Vec::new();
    let configured = flags::parse(&mut warnings).map_err(Failure::flags).and_then(|args| {
        let logs = logging::install(args.log_level, &args.log_outputs).map_err(Failure::flags)?;
        Ok((config::configure(args, platform, &mut warnings)?, logs))
    });
    let ((config, certificates), logs) = match configured {
        Ok(configured) => configured,
        Err(Failure { code, message, .. }) => {
            eprintln!("lessor-server: {message}");
            return ExitCode::from(code);
        }
    };
    warnings.iter().for_each(|warning| warn!("{warning}"));
    let outcome = runtime.block_on(run(config, &certificates, logs.clone()));
    // Do not wait for blocking tasks, because a commit may hang on the disk.
    runtime.shutdown_background();
    let code = outcome.map_or_else(
        |Failure { code, message, .. }| {
            error!("{message}");
            ExitCode::from(code)
        },
        |()| ExitCode::SUCCESS,
    );
    logs.iter().for_each(LogQueue::drain);
    code
}

async fn run(
    config: Config,
    certificates: &Certificates,
    logs: Vec<LogQueue>,
) -> Result<(), Failure> {
    let terminated = termination().map_err(|error| format!("cannot handle signals: {error}"))?;
    let metrics = Some(Metrics::new().install()?);
    let listeners = Listeners::bind(&config, certificates.clients.as_ref()).await?;
    config.data_dir.remove_unfinished_snapshots();
    let permits = listeners.client_permits();
    let accept = async |service: Arc<Service>| {
        tokio::select! {
            biased;
            never = listeners.serve(&service) => match never {},
            never = tls::reload::run(certificates) => match never {},
        }
    };
    let process = extensions::process(Arc::new(RealMachine { logs }), metrics);
    lifecycle::run(config, None, process, permits, accept, |_| {}, terminated).await
}

#[cfg(unix)]
fn termination() -> std::io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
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
