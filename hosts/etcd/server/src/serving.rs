//! A server's life from its data directory to its exit, on a real machine or a simulated one.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::config::Config;
use crate::engine::Engine;
use crate::lifecycle::{self, Running};
use crate::service::{Defragmented, FAREWELL, Process, Service};
use crate::{Failure, defrag, monitor, native};

/// `accept` serves the listeners, and `permits` limits the connections of clients in any protocol. `on_engine` is called
/// whenever an engine has started.
pub(crate) async fn run<A: Future<Output = Infallible>>(
    mut config: Config,
    process: Process,
    permits: Arc<Semaphore>,
    accept: impl FnOnce(Arc<Service>) -> A,
    on_engine: impl FnMut(&Engine),
    terminated: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut terminated = pin!(terminated);
    tokio::select! {
        biased;
        () = &mut terminated => return Ok(()),
        prepared = lifecycle::prepare(&mut config) => prepared?,
    }
    let native_port = native::bind(&config, permits).await?;
    let (sender, defragmentations) = mpsc::unbounded_channel();
    let running =
        Running::open(config, Process { defragmentations: Some(sender), ..process }).await?;
    native::spawn(native_port, &running.service);
    let ended = tokio::select! {
        biased;
        ended = run_engines(&running.service, defragmentations, on_engine, terminated) => ended,
        never = accept(running.service.clone()) => match never {},
    };
    let stopped = running.stop(ended).await;
    sleep(FAREWELL).await;
    stopped
}

/// Returns when the server is to exit. A defragmentation restarts the engine, while the listeners stay.
async fn run_engines(
    service: &Service,
    mut defragmentations: mpsc::UnboundedReceiver<Defragmented>,
    mut on_engine: impl FnMut(&Engine),
    mut terminated: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), Failure> {
    loop {
        let engine = service.engine();
        on_engine(&engine);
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
