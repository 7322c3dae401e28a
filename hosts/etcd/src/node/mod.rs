//! etcd's RPCs at one member. Time and tasks come from the handle's executor, so this runs under the simulator.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use lessor::driver::{CallError, Executor, Handle, Runtime as _, TokioRuntime};
use lessor::{HostCommand, LogIndex, MemberId, RequestError, Term, Ttl};
use prost::Message as _;
use tokio::sync::Semaphore;

pub use self::cluster::Usage;
use self::restart::RestartableHandle;
use self::returned_locks::ReturnedLocks;
use crate::key_space::{Budget, KeyRange, KeySpace, READ_INDEX, View};
use crate::proto::etcdserverpb::{ResponseHeader, TxnResponse};
use crate::proto::store::command::Kind;
use crate::proto::store::{Command, Reply};
use crate::{Error, NodeLimits, Replica};

mod cluster;
mod election;
mod kv;
mod lease;
mod lock;
mod native;
mod restart;
mod returned_locks;
mod waiter;
mod watch;

/// The settings of a [`Node`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The member ID in response headers. Default 1.
    pub member: MemberId,
    /// Bounds keys, leases and history, in bytes of memory. Old versions get a sixteenth of it, beyond which they are
    /// compacted. Default 1 GiB.
    pub quota: u64,
    /// How often an idle watch that asked for it gets a progress notification. Default 10 minutes.
    pub progress_interval: Duration,
    /// The size, in bytes, at which a watch response ends with the current revision. It is also the size of a fragment.
    /// Default 1 MiB.
    pub watch_batch_bytes: usize,
    /// How many large reads run at a time on tokio's blocking threads. With 0 they run in the caller's task, as they
    /// must under the simulator. Default 0.
    pub blocking_reads: usize,
    #[doc(hidden)]
    pub limits: NodeLimits,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            member: MemberId(1),
            quota: 1 << 30,
            progress_interval: Duration::from_secs(600),
            watch_batch_bytes: 1 << 20,
            blocking_reads: 0,
            limits: NodeLimits::default(),
        }
    }
}

/// Serves etcd's RPCs from an engine and a replica. The methods are named after the RPCs, and fail with an [`Error`].
///
/// While there is no leader, a request waits for one for 7 s. A write is never repeated once it may have been proposed.
#[derive(Clone)]
pub struct Node(Arc<Shared>);

struct Shared {
    handle: RestartableHandle,
    /// Runs the tasks that clean up after a lock or campaign call, because the caller's own runtime may shut down.
    executor: Executor,
    replica: Replica,
    settings: Settings,
    term: AtomicU64,
    /// Whether the replica has once been up to date. Until then a power loss may have rolled it back.
    has_synced: AtomicBool,
    /// The highest index and revision that responses have revealed. They are ahead of the replica only if it lags.
    revealed_index: AtomicU64,
    revealed_revision: AtomicI64,
    blocking_reads: Arc<Semaphore>,
    /// Lock and campaign calls whose key may still need a clean-up.
    waiters: AtomicUsize,
    returned_locks: ReturnedLocks,
}

impl Node {
    /// The largest write, in encoded bytes.
    pub const MAX_REQUEST_BYTES: usize = 3 << 19;

    /// Creates a node. `handle` must forward to the leader, and its engine must run on a [`KeyStore`](crate::KeyStore)
    /// with `replica`.
    ///
    /// Call it on a tokio runtime that lasts as long as the node: that runtime removes the keys of cancelled lock and
    /// campaign calls. Otherwise each call depends on its own runtime for that.
    #[must_use]
    pub fn new(handle: Handle, replica: Replica, settings: Settings) -> Self {
        let blocking_reads = Arc::new(Semaphore::new(settings.blocking_reads));
        Self(Arc::new(Shared {
            executor: handle.executor().pinned(),
            handle: RestartableHandle::new(handle),
            replica,
            settings,
            term: AtomicU64::new(0),
            has_synced: AtomicBool::new(false),
            revealed_index: AtomicU64::new(0),
            revealed_revision: AtomicI64::new(0),
            blocking_reads,
            waiters: AtomicUsize::new(0),
            returned_locks: ReturnedLocks::default(),
        }))
    }

    /// Sets the term in response headers.
    pub fn set_term(&self, term: Term) {
        self.0.term.store(term.0, Ordering::Relaxed);
    }

    /// A header with the highest revision that this member knows.
    #[must_use]
    pub fn header(&self) -> Option<ResponseHeader> {
        self.header_at(
            self.0.replica.revision().max(self.0.revealed_revision.load(Ordering::Relaxed)),
        )
    }

    /// Returns once this member has applied every write that was acknowledged anywhere before the call.
    ///
    /// # Errors
    ///
    /// [`Error::Lagging`] if the leader responds, but this member does not catch up.
    pub async fn sync(&self) -> Result<(), Error> {
        self.wait_for_index(self.read_index().await?, self.limits().request_timeout).await
    }

    /// Like [`sync`](Self::sync), but `timeout` applies to each of the two steps, so that the error tells whether the
    /// leader or this member is slow.
    ///
    /// # Errors
    ///
    /// [`Error::Timeout`] if the leader does not respond, and [`Error::Lagging`] if this member does not catch up.
    pub async fn sync_within(&self, timeout: Duration) -> Result<(), Error> {
        let index = self.0.handle.executor().timeout(timeout, self.read_index()).await;
        self.wait_for_index(index.unwrap_or(Err(Error::Timeout))?, timeout).await
    }

    fn limits(&self) -> &NodeLimits {
        &self.0.settings.limits
    }

    fn header_at(&self, revision: i64) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            cluster_id: self.0.replica.cluster_id(),
            member_id: self.0.settings.member.0,
            revision,
            raft_term: self.0.term.load(Ordering::Relaxed),
        })
    }

    /// Fills in a header that has only its revision.
    fn complete(&self, header: Option<ResponseHeader>) -> Option<ResponseHeader> {
        self.header_at(header.unwrap_or_default().revision)
    }

    /// Gets a read index from the leader. A `grant_once` that finds its lease is a ReadIndex round whose response has
    /// the index, and it is forwarded like any request.
    async fn read_index(&self) -> Result<LogIndex, Error> {
        let find = |handle: Arc<Handle>| async move {
            loop {
                match handle.grant_once(READ_INDEX, Ttl::MAX).await {
                    // A recovery has retired the lease. It has no keys, so a new one can take its place.
                    Err(error) if error.refusal() == Some(lessor::Error::LeaseExists) => {}
                    found => return found,
                }
                match handle.revoke(READ_INDEX.lease()).await {
                    Err(error) if error.refusal().is_none() => return Err(error),
                    _ => {}
                }
            }
        };
        Ok(self.retry_read(find).await?.index)
    }

    /// Waits until a local read cannot be older than an earlier response of this member. Normally that holds already,
    /// and then no leader is needed.
    async fn catch_up(&self) -> Result<(), Error> {
        let revealed = self.0.revealed_index.load(Ordering::Relaxed);
        if self.0.has_synced.load(Ordering::Relaxed) && self.0.replica.applied().0 >= revealed {
            Ok(())
        } else {
            self.sync().await
        }
    }

    async fn wait_for_index(&self, index: LogIndex, timeout: Duration) -> Result<(), Error> {
        let applied = self.0.handle.timeout(timeout, self.0.replica.wait_for_index(index));
        applied.await.unwrap_or(Err(Error::Lagging))?;
        self.0.has_synced.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Reads the replica. The read may have to wait for a commit, and fails with `Lagging` if that times out.
    async fn read<T>(&self, read: impl FnOnce(View<'_>, &KeySpace) -> T) -> Result<T, Error> {
        let read = self
            .0
            .handle
            .executor()
            .timeout(self.limits().request_timeout, self.0.replica.read(read));
        read.await.unwrap_or(Err(Error::Lagging))
    }

    /// Runs a read that may take long on a blocking thread, if the settings allow it, so that it does not hold up
    /// renews on the async threads.
    async fn read_large<T: Send + 'static>(
        &self,
        read: impl FnOnce(View<'_>, &KeySpace) -> T + Send + 'static,
    ) -> Result<T, Error> {
        if self.0.settings.blocking_reads == 0 {
            return self.read(read).await;
        }
        let turn = self
            .0
            .handle
            .executor()
            .timeout(self.limits().request_timeout, self.0.blocking_reads.clone().acquire_owned());
        let turn = turn.await.ok_or(Error::TooManyRequests)?;
        let replica = self.0.replica.clone();
        TokioRuntime::new().run_blocking(move || (replica.read_blocking(read), turn).0).await
    }

    /// Runs a read that scans `range`. Most ranges are small enough to read inline; the others go to `read_large`.
    async fn read_range<T: Send + 'static>(
        &self,
        range: KeyRange<'_>,
        read: impl Fn(View<'_>) -> T + Send + Sync + 'static,
    ) -> Result<T, Error> {
        let is_small = |view: View<'_>| {
            let mut budget = Budget::small();
            view.history.scan(range, view.revision).all(|_| budget.visit().is_ok())
        };
        match self.read(|view, _| is_small(view).then(|| read(view))).await? {
            Some(found) => Ok(found),
            None => self.read_large(move |view, _| read(view)).await,
        }
    }

    fn command(&self, kind: Kind) -> Command {
        Command {
            kind: Some(kind),
            quota: self.0.settings.quota,
            automatic: false,
            claimant: Some(0),
        }
    }

    async fn propose(&self, kind: Kind) -> Result<TxnResponse, Error> {
        self.check_size(&kind)?;
        self.send(self.command(kind), || false).await
    }

    fn check_size(&self, kind: &Kind) -> Result<(), Error> {
        if kind.encoded_len() > self.limits().request_bytes {
            return Err(Error::RequestTooLarge);
        }
        Ok(())
    }

    /// Starts no attempt once `is_cancelled` returns true, but awaits the outcome of one that is in flight.
    async fn send(
        &self,
        command: Command,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<TxnResponse, Error> {
        let command = || HostCommand { payload: command.encode_to_vec(), ..HostCommand::default() };
        let is_cancelled = &is_cancelled;
        let attempt = |handle: Arc<Handle>| async move {
            if is_cancelled() { Ok(None) } else { handle.host(command()).await.map(Some) }
        };
        let replied = self.retry_write(attempt).await?.ok_or(Error::Stopped)?;
        // As in etcd, wait until this member has applied the write, so that it can serve it without its peers. A member
        // that already lags, as with a hung disk, does not wait, and so still forwards writes.
        if self.0.replica.applied().0 >= self.0.revealed_index.load(Ordering::Relaxed) {
            let _ = self.wait_for_index(replied.index, self.limits().apply_timeout).await;
        }
        self.0.revealed_index.fetch_max(replied.index.0, Ordering::Relaxed);
        // Only a newer leader could send what does not decode, and then the outcome is unknown.
        let reply = Reply::decode(&*replied.reply).map_err(|_| Error::Timeout)?;
        Error::check(reply.refusal())?;
        let response = reply.response.ok_or(Error::Timeout)?;
        let revision = response.header.unwrap_or_default().revision;
        self.0.revealed_revision.fetch_max(revision, Ordering::Relaxed);
        Ok(TxnResponse { header: self.header_at(revision), ..response })
    }

    async fn retry_write<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        call: impl Fn(Arc<Handle>) -> F,
    ) -> Result<T, Error> {
        self.retry(call, &[Error::NoLeader]).await
    }

    async fn retry_read<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        call: impl Fn(Arc<Handle>) -> F,
    ) -> Result<T, Error> {
        self.retry(call, &[Error::NoLeader, Error::Timeout]).await
    }

    async fn retry<T, F>(
        &self,
        call: impl Fn(Arc<Handle>) -> F,
        retried: &[Error],
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let executor = self.0.handle.executor();
        let next_deadline = || executor.now().saturating_add(self.limits().request_timeout);
        let mut deadline = None;
        loop {
            let (handle, restarts) = self.0.handle.running().await;
            // A restarted engine gets the full timeout to find its leader.
            deadline.take_if(|(_, set_at)| *set_at != restarts);
            let (deadline, _) = *deadline.get_or_insert_with(|| (next_deadline(), restarts));
            let result = call(handle).await;
            let was_stopped = matches!(result, Err(CallError::Request(RequestError::Stopped)));
            match result.map_err(|error| Error::of_call(&error)) {
                Err(error)
                    if (was_stopped || retried.contains(&error))
                        && self.0.handle.has_paused_since(restarts) => {}
                Err(error) if retried.contains(&error) && executor.now() < deadline => {
                    executor.sleep(BACKOFF).await;
                }
                result => return result,
            }
        }
    }
}

/// Whether nodes propose this command without a client. Only for `lessor-server`; not a stable API.
#[must_use]
pub fn is_upkeep(command: &lessor::Command) -> bool {
    if let lessor::Command::Host(host) = command {
        return Command::decode(&*host.payload).is_ok_and(|command| {
            command.automatic
                || matches!(command.kind, Some(Kind::Publish(_) | Kind::Membership(_)))
        });
    }
    matches!(command, lessor::Command::Grant { id, .. } if *id == READ_INDEX.lease())
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("replica", &self.0.replica).finish_non_exhaustive()
    }
}

const BACKOFF: Duration = Duration::from_millis(50);
