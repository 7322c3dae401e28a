//! Tells handles that their driver has exited, and why.

use std::sync::{Arc, OnceLock};

use tokio::sync::mpsc;

use super::error::{CallError, DriverError};
use crate::RequestError;

pub(super) fn channel() -> (ExitSender, ExitReceiver) {
    let (gone, receiver) = mpsc::channel(1);
    let outcome = Arc::new(OnceLock::new());
    (ExitSender { outcome: outcome.clone(), _gone: receiver }, ExitReceiver { outcome, gone })
}

/// The handles' side of the exit signal.
#[derive(Clone, Debug)]
pub(super) struct ExitReceiver {
    outcome: Arc<OnceLock<Result<(), Arc<DriverError>>>>,
    /// Closed when the driver is gone.
    gone: mpsc::Sender<()>,
}

/// The driver's side of the exit signal. Dropping it wakes all waiters.
#[derive(Debug)]
pub(super) struct ExitSender {
    outcome: Arc<OnceLock<Result<(), Arc<DriverError>>>>,
    _gone: mpsc::Receiver<()>,
}

impl ExitReceiver {
    pub(super) async fn closed(&self) {
        self.gone.closed().await;
    }

    pub(super) async fn wait(&self) -> Result<(), Arc<DriverError>> {
        self.gone.closed().await;
        self.outcome()
    }

    /// Returns the outcome of an exited driver. A driver that declared no outcome was aborted.
    fn outcome(&self) -> Result<(), Arc<DriverError>> {
        self.outcome.get_or_init(|| Err(Arc::new(DriverError::Aborted))).clone()
    }

    /// Why a call was not accepted: the driver has exited or is stopping.
    pub(super) fn error(&self) -> CallError {
        match self.outcome.get() {
            None if !self.gone.is_closed() => CallError::Request(RequestError::Stopped),
            Some(_) | None => self.torn_down(),
        }
    }

    /// Why an accepted call got no response.
    pub(super) fn torn_down(&self) -> CallError {
        match self.outcome() {
            Err(error) => CallError::Failed(error),
            Ok(()) => CallError::Request(RequestError::Stopped),
        }
    }
}

impl ExitSender {
    pub(super) fn declare(&self, outcome: Result<(), Arc<DriverError>>) {
        // Only the driver declares an outcome, and only once.
        let _ = self.outcome.set(outcome);
    }
}
