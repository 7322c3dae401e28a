//! The event loop: call the core, collect its effects, commit them, and only then respond.

use std::sync::Arc;
use std::time::Duration;

use lessor::RequestError;
use lessor::driver::{CallError, Runtime};
use lessor_sim::host::{Guarantees, Host, HostError, Seat};
use tokio::sync::{mpsc, oneshot};

use crate::bug::Bug;
use crate::engine::{Call, Engine};
use crate::journal::{Journal, Stored};

pub(crate) struct BareCore {
    pub(crate) bug: Option<Bug>,
}

impl Host for BareCore {
    fn guarantees(&self) -> Guarantees {
        let all = Guarantees::default();
        if self.bug == Some(Bug::TwoPrimaries) { all } else { all.without_replication() }
    }

    async fn run(&self, seat: Seat) -> Result<(), HostError> {
        let runtime = seat.runtime();
        let (journal, stored) = open(&seat).await?;
        let mut engine = Engine::recover(runtime.now(), seat.config(), &stored, self.bug)?;
        let (sender, mut inbox) = mpsc::unbounded_channel();
        let clock = seat.runtime();
        seat.serve_with(move |request| {
            let (reply, response) = oneshot::channel();
            // If the loop ends, it drops the reply, and the request's outcome is unknown.
            let _ = sender.send(Call { request, arrived: clock.now(), reply });
            async {
                let response = response.await.map_err(|_| RequestError::Unknown);
                response.and_then(|it| Ok(it?)).map_err(CallError::Request)
            }
        });
        loop {
            // Take every call that waits, so that no timely renew stays behind an expiry.
            let mut calls = Vec::new();
            tokio::select! {
                biased;
                () = seat.stopped() => return Ok(()),
                _ = inbox.recv_many(&mut calls, usize::MAX) => {}
                () = runtime.sleep_until(engine.poll_timeout()) => {}
            }
            let now = runtime.now();
            for call in calls {
                engine.handle_call(now, call);
            }
            // In every turn, because a busy inbox always wins the `select!`.
            engine.handle_timeout(now);
            for rows in engine.take_transactions() {
                let journal = journal.clone();
                // After a failed commit the file's state is unknown, so the process must end.
                runtime.run_blocking(move || journal.commit(&rows)).await?;
            }
            engine.respond();
        }
    }
}

/// Opens the journal. It waits for the file lock, which the commit of an aborted engine may still hold.
async fn open(seat: &Seat) -> Result<(Arc<Journal>, Stored), HostError> {
    loop {
        let runtime = seat.runtime();
        let disk = seat.disk();
        if let Some((journal, stored)) = runtime.run_blocking(|| Journal::open(disk)).await? {
            return Ok((Arc::new(journal), stored));
        }
        runtime.sleep_until(runtime.now().saturating_add(Duration::from_millis(100))).await;
    }
}
