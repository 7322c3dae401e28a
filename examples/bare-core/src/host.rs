//! The event loop: call the core, collect its effects, commit them, and only then respond.

use lessor::driver::Runtime;
use lessor_sim::host::{Guarantees, Host, HostError, Seat};

use crate::bug::Bug;
use crate::call;
use crate::engine::Engine;
use crate::journal::Journal;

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
        let (journal, stored) = Journal::open(&runtime, || seat.disk()).await?;
        let mut engine = Engine::recover(runtime.now(), seat.config(), &stored, self.bug)?;
        let mut inbox = call::serve(&seat);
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
