//! One turn of the event loop: call the core, collect its effects, commit them, and only then respond.

use std::error::Error;
use std::io;
use std::path::Path;

use lessor::{Config, Instant};

use crate::bug::Bug;
use crate::call::Call;
use crate::engine::Engine;
use crate::journal::Journal;

pub(crate) struct Server {
    engine: Engine,
    journal: Journal,
}

impl Server {
    pub(crate) fn open(
        now: Instant,
        config: &Config,
        directory: &Path,
        bug: Option<Bug>,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let (journal, stored) = Journal::open(directory, bug)?;
        Ok(Self { engine: Engine::recover(now, config.clone(), &stored, bug)?, journal })
    }

    /// When the loop must run a turn even without a call.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.engine.poll_timeout()
    }

    /// Takes every call that waits, so that no timely renew stays behind an expiry.
    pub(crate) fn run_turn(&mut self, now: Instant, calls: Vec<Call>) -> io::Result<()> {
        for call in calls {
            self.engine.handle_call(now, call);
        }
        // In every turn, because a busy inbox may never be empty.
        self.engine.handle_timeout(now);
        for rows in self.engine.take_transactions() {
            tracing::debug!(rows = rows.len(), "committing");
            // After a failed commit the file's state is unknown, so the process must end.
            self.journal.commit(&rows)?;
        }
        self.engine.respond();
        Ok(())
    }
}
