//! A server's life from its data directory to its exit, on a real machine or a simulated one.

use std::pin::{Pin, pin};
use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::config::Config;
use crate::engine::Engine;
use crate::lifecycle::{self, Running};
use crate::service::{Defragmented, Process, STREAM_CLOSE_GRACE, Service};
use crate::{Failure, defrag, monitor, native};

/// Opens the data directory, unless another program has `opened` the engine. `accept` serves the listeners, and ends the
/// server if it returns. `permits` limits the connections of clients in any protocol. `on_engine` is called whenever an
/// engine has started.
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
            prepared = lifecycle::prepare(&mut config) => prepared?,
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
        // The client may have left.
        let _ = reply.send(result);
    }
    info!("shutting down");
    Ok(())
}
