//! A job scheduler of which one instance is active. `main.rs` runs it on three members, and `cargo sim-test`
//! simulates it.

use std::time::Duration;

use lessor::concurrency::{Election, Error, Session};
use lessor::driver::Handle;
use lessor::{LogIndex, Ttl};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// What the scheduler acts on.
pub trait Environment {
    /// Starts a worker on this machine, which no token can fence.
    fn start_worker(&self, token: LogIndex);

    /// Runs a transaction in the job database.
    fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&mut Jobs) -> T + Send + 'static,
    ) -> impl Future<Output = T>;
}

/// The job database. Jobs are numbered from 0.
#[derive(Default, Debug)]
pub struct Jobs {
    /// The finished jobs.
    pub done: Vec<usize>,
    highest_token: LogIndex,
}

impl Jobs {
    fn admits(&mut self, token: LogIndex) -> bool {
        self.highest_token = self.highest_token.max(token);
        token == self.highest_token || cfg!(feature = "no-fencing")
    }
}

/// Waits to be elected, then runs jobs until the leadership is lost or `stop` completes.
pub async fn run(
    name: &str,
    leases: &Handle,
    environment: &impl Environment,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let session = Session::new(leases, Ttl::from_secs(5)).await?;
    let (attempts, progress) = watch::channel(0);
    tokio::spawn(report(progress));
    tokio::select! {
        result = lead(name, leases, &session, environment, attempts) => result?,
        () = stop => {}
    }
    session.close().await
}

async fn lead(
    name: &str,
    leases: &Handle,
    session: &Session,
    environment: &impl Environment,
    attempts: watch::Sender<u32>,
) -> Result<(), Error> {
    let leadership = Election::new(session, "scheduler")?.campaign(name).await?;
    let token = leadership.token();
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tracing::info!(%token, "elected");
    loop {
        ticks.tick().await;
        let job = run_job(environment, token);
        if cfg!(feature = "ignore-loss") {
            job.await;
        } else if cfg!(feature = "ttl-from-response") {
            let ttl = leases.renew(session.lease()).await?;
            let _ = timeout(ttl.as_duration(), job).await;
        } else {
            leadership.run(job).await?;
        }
        attempts.send_modify(|count| *count += 1);
    }
}

async fn report(mut progress: watch::Receiver<u32>) {
    while progress.changed().await.is_ok() {
        tracing::debug!(attempts = *progress.borrow(), "progress");
    }
}

async fn run_job(environment: &impl Environment, token: LogIndex) {
    tracing::info!(%token, "starting a worker");
    environment.start_worker(token);
    // The read is fenced too: from then on, no earlier leader can finish the same job.
    if let Some(job) =
        environment.query(move |jobs| jobs.admits(token).then_some(jobs.done.len())).await
    {
        tracing::info!(job, "finishing");
        environment.query(move |jobs| jobs.admits(token).then(|| jobs.done.push(job))).await;
    }
}
