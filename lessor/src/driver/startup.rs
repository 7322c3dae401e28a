//! What a driver does before it serves: it loads the store, carries out an announced recovery, and starts the log.

use std::time::Duration;

use tracing::{info, warn};

use super::error::DriverError;
use super::event_loop::TARGET;
use super::log::Log;
use super::off_thread::OffThread;
use super::runtime::Runtime;
use crate::backend::{Backend, BackendError, LockCheck, RecoveryWait, Stored, Undeleted};
use crate::types::first_index::index_at_start;
use crate::types::retirement::{MAX_LOCK_TTL, default_lock_ttl, longest_session, recovery_wait};
use crate::{Config, LeaseId, Replica, Transaction};

/// The store of a driver that is starting.
pub(super) struct Startup<B> {
    /// `None` while a blocking job owns it.
    pub(super) backend: Option<OffThread<B>>,
    pub(super) check: Option<OffThread<LockCheck>>,
    pub(super) undeleted: Vec<Undeleted>,
}

impl<B: Backend> Startup<B> {
    pub(super) fn new(backend: OffThread<B>) -> Self {
        Self { backend: Some(backend), check: None, undeleted: Vec::new() }
    }

    /// Rebuilds the member from its store, and starts the log there.
    pub(super) async fn run(
        &mut self,
        config: &Config,
        runtime: &impl Runtime,
        log: &mut impl Log,
    ) -> Result<Replica, DriverError> {
        config.check()?;
        let clock = runtime.unix_micros().filter(|_| log.is_volatile());
        let config =
            if clock.is_some() { config.clone().with_drawn_keys() } else { config.clone() };
        let (stored, holders) = self.load(runtime).await?;
        let session = longest_session(&stored.snapshot, &holders);
        let mut lock_ttl = config.lock_ttl.unwrap_or(default_lock_ttl(session));
        let wait = recovery_wait(Some(lock_ttl), &stored.snapshot);
        let log_waits = log.set_recovery_wait(stored.applied, wait);
        if let Some(session) = session.filter(|lease| lease.ttl > MAX_LOCK_TTL)
            && config.lock_ttl.is_none()
            && (log_waits || stored.snapshot.is_announced())
        {
            let id = session.id.get();
            warn!(
                target: TARGET,
                "the wait after this recovery takes {wait:?}, because lease {id} (in hexadecimal {id:x}) has a lock and a TTL of {lock_ttl:?}; if its client has stopped, restart with a shorter --lock-ttl or `lock_ttl`"
            );
        }
        if log_waits {
            // The announcement stays in the store if the log cannot start.
            log.start(stored.applied).map_err(DriverError::Log)?;
            lock_ttl = Duration::ZERO;
        }
        let stored = self.recover(&config.clone().with_lock_ttl(lock_ttl), runtime, stored).await?;
        let Stored { applied: after, digest, .. } = stored;
        let applied = clock.map_or(after, |micros| index_at_start(after, micros));
        let id_salt = config.id_salt.unwrap_or(stored.id_salt);
        let replica = Replica::open(&config, Stored { applied, ..stored }, id_salt)
            .map_err(DriverError::of_replica)?;
        if applied > after {
            let skip = Transaction { after, applied, digest, reset: false, changes: Vec::new() };
            self.commit(runtime, skip).await?;
        }
        let member = replica.member();
        info!(target: TARGET, applied = member.applied().0, leases = member.lessor().len(), "lease engine opened");
        if !log_waits {
            log.start(member.applied()).map_err(DriverError::Log)?;
        }
        Ok(replica)
    }

    /// Returns also the store's [`Backend::lock_holders`].
    async fn load(
        &mut self,
        runtime: &impl Runtime,
    ) -> Result<(Stored, Vec<LeaseId>), BackendError> {
        let load = |backend: &mut OffThread<B>, check: &mut Option<OffThread<LockCheck>>| {
            let stored = backend.load()?;
            *check = backend.lock_check().map(|check| backend.beside(check));
            Ok((stored, backend.lock_holders(), backend.undeleted()))
        };
        let (stored, holders, undeleted) = self.with_store(runtime, load).await?;
        self.undeleted = undeleted;
        Ok((stored, holders))
    }

    /// Waits and retires, if the store announces a recovery. Returns what the store then has.
    async fn recover(
        &mut self,
        config: &Config,
        runtime: &impl Runtime,
        stored: Stored,
    ) -> Result<Stored, DriverError> {
        let Some(mut wait) = RecoveryWait::new(config, &stored).map_err(DriverError::of_replica)?
        else {
            return Ok(stored);
        };
        let left = wait.left();
        if !left.is_zero() {
            warn!(
                target: TARGET,
                "this store was recovered and may lack locks, so it serves in {left:?}, when their holders have given up; `lock_ttl` sets that time"
            );
        }
        for (pause, transaction) in &mut wait {
            let deadline = runtime.now().saturating_add(pause);
            runtime.sleep_until(deadline).await;
            self.commit(runtime, transaction).await?;
        }
        Ok(wait.into_stored(stored.id_salt))
    }

    /// The lock is checked too, because a database may close an idle connection during the wait.
    async fn commit(
        &mut self,
        runtime: &impl Runtime,
        transaction: Transaction,
    ) -> Result<(), BackendError> {
        self.with_store(runtime, move |backend, check| {
            check.iter_mut().try_for_each(|check| check.run())?;
            backend.commit(transaction)
        })
        .await
    }

    async fn with_store<T: Send + 'static>(
        &mut self,
        runtime: &impl Runtime,
        work: impl FnOnce(
            &mut OffThread<B>,
            &mut Option<OffThread<LockCheck>>,
        ) -> Result<T, BackendError>
        + Send
        + 'static,
    ) -> Result<T, BackendError> {
        let mut backend = self.backend.take().expect("no backend job is in flight");
        let mut check = self.check.take();
        let job = move || (work(&mut backend, &mut check), backend, check);
        let (result, backend, check) = runtime.run_blocking(job).await;
        self.backend = Some(backend);
        self.check = check;
        result
    }
}
