//! Holds back ReadIndex rounds until the store has confirmed its lock. Every renew, read and expiry waits for such a
//! round, so an engine that has lost its lock serves none of them.

use std::pin::Pin;

use super::off_thread::OffThread;
use super::runtime::Runtime;
use crate::Confirmation;
use crate::backend::{BackendError, LockCheck};

pub(super) struct LockGate {
    /// `None` while a job owns it.
    check: Option<OffThread<LockCheck>>,
    /// The check in flight, and the round that waits for it.
    job: Option<(Confirmation, Job)>,
    /// The round that waits for the next check. It replaces earlier ones, because it serves their requests too.
    next: Option<Confirmation>,
}

type Job = Pin<Box<dyn Future<Output = (Result<(), BackendError>, OffThread<LockCheck>)> + Send>>;

impl LockGate {
    pub(super) fn new(check: OffThread<LockCheck>) -> Self {
        Self { check: Some(check), job: None, next: None }
    }

    /// Starts a check for this round. A check in flight cannot serve, because it began before the round's requests
    /// arrived.
    pub(super) fn push(&mut self, runtime: &impl Runtime, confirmation: Confirmation) {
        match self.check.take() {
            Some(mut check) => {
                let job = runtime.run_blocking(move || (check.run(), check));
                self.job = Some((confirmation, Box::pin(job)));
            }
            None => self.next = Some(confirmation),
        }
    }

    /// Returns the next round that may start. Cancel-safe.
    pub(super) async fn passed(
        &mut self,
        runtime: &impl Runtime,
    ) -> Result<Confirmation, BackendError> {
        let Some((confirmation, job)) = &mut self.job else { return std::future::pending().await };
        let confirmation = *confirmation;
        let (result, check) = job.await;
        self.job = None;
        self.check = Some(check);
        result?;
        if let Some(next) = self.next.take() {
            self.push(runtime, next);
        }
        Ok(confirmation)
    }

    /// Waits for the check in flight, and returns the checker, which may hold the lock.
    pub(super) async fn finish(self) -> Option<OffThread<LockCheck>> {
        match self.job {
            Some((_, job)) => Some(job.await.1),
            None => self.check,
        }
    }

    /// Returns the checker, unless a check is in flight.
    pub(super) fn take_idle(&mut self) -> Option<OffThread<LockCheck>> {
        self.check.take()
    }
}
