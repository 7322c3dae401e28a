//! The built-in application: three clients that run the operations of `recipe` steps, each in a task of its own.

mod activity;
mod locks;
mod session;
mod watches;

use std::rc::Rc;
use std::time::Duration;

use lessor::RequestError::{NotPrimary, Unknown};
use lessor::concurrency::Error;
use lessor::driver::{CallError, Handle};
use tokio::sync::mpsc;

use self::session::Sessions;
use super::application::Application;
use super::client::{Client, ClientError};
use super::process::Process;
use crate::model::recipe::Method;
use crate::scenario::recipe::{CLIENTS, Op, Recipe};

pub(in crate::host) fn recipes() -> Application<()> {
    let mut application = Application::new(|| ());
    application.add_clients(CLIENTS, main);
    application
}

/// What the operations of one process share.
struct Worker {
    process: Process,
    handle: Handle,
    sessions: Sessions,
}

/// Runs a built-in client. Its last session stays open, so that a leaked item stays too and can be detected.
async fn main(Client { process, handle, .. }: Client<()>) -> Result<(), ClientError> {
    let worker =
        Rc::new(Worker { process: process.clone(), handle, sessions: Sessions::default() });
    // Closed once every operation has dropped its sender.
    let (running, mut all_finished) = mpsc::channel::<()>(1);
    loop {
        let next = process.shared.world().take_recipe(process.client);
        match next {
            None => process.has_work.notified().await,
            Some(recipe) if recipe.op == Op::Stop => break,
            Some(recipe) => {
                let worker = worker.clone();
                let running = running.clone();
                process.spawn_local(async move {
                    // The call that failed has already reported the error.
                    let _ = worker.run(&recipe).await;
                    worker.process.shared.world().clients.built_in().finish(worker.process.client);
                    drop(running);
                });
            }
        }
    }
    let stop = worker.begin(Method::Stop, None);
    worker.handle.stop().await?;
    drop((stop, running));
    all_finished.recv().await;
    Err("its handle is stopped".into())
}

/// Why an operation ends early.
enum Interrupted {
    Cancelled,
    Failed,
}

impl Worker {
    async fn run(&self, recipe: &Recipe) -> Result<(), Interrupted> {
        match recipe.op {
            Op::Lock | Op::TryLock => self.lock(recipe).await,
            Op::Campaign => self.campaign(recipe).await,
            Op::Leader => self.with_probes(self.leader(recipe)).await,
            Op::Observe => self.observe(recipe).await,
            Op::Watch | Op::WatchPrefix => self.watch(recipe).await,
            Op::Open => self.session_for(recipe).await.map(drop),
            Op::Close => self.close(&self.session(recipe).await?, recipe).await,
            Op::Evict => {
                self.with_probes(self.evict(&self.session(recipe).await?, None)).await;
                Ok(())
            }
            Op::Stop => unreachable!("the main task stops the handle"),
        }
    }

    /// Runs a future until the operation's hold time is up.
    async fn during_hold<T>(&self, recipe: &Recipe, work: impl Future<Output = T>) -> Option<T> {
        let world = || self.process.shared.world();
        let mut left = recipe.hold.map_or(Duration::ZERO, |hold| hold.0);
        let mut work = std::pin::pin!(work);
        loop {
            let end = world().scenario().recipes_end();
            let hold = world().limit_hold(left);
            let result = self.handle.executor().timeout(hold, &mut work).await;
            left -= hold;
            // The end moves while steps wait for each other.
            if result.is_some() || left.is_zero() || world().scenario().recipes_end() <= end {
                return result;
            }
        }
    }

    /// Runs a future that waits for a watch, and sends periodic probe requests meanwhile. Only a failed request moves a
    /// client away from a member that hangs, and a lost session sends none.
    async fn with_probes<T>(&self, work: impl Future<Output = T>) -> T {
        let probes = async {
            loop {
                self.handle.executor().sleep(PROBE_INTERVAL).await;
                let _ = self.handle.lease_of("probe").await;
            }
        };
        tokio::select! {
            biased;
            output = work => output,
            never = probes => never,
        }
    }

    /// Repeats a request through timeouts and failovers.
    async fn retry<T>(&self, request: impl AsyncFn() -> Result<T, CallError>) -> Result<T, Error> {
        loop {
            match request().await {
                Err(CallError::Request(Unknown | NotPrimary { .. })) => {
                    self.handle.executor().sleep(RETRY_DELAY).await;
                }
                Err(CallError::Rejected(why)) if why.is_of_connection() => {
                    self.handle.executor().sleep(RETRY_DELAY).await;
                }
                result => return Ok(result?),
            }
        }
    }
}

const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(200);
