//! The whole engine in one call: a single member, on a redb file, on the caller's tokio runtime.

use std::path::Path;

use super::{Driver, DriverError, Handle, LocalLog, Observer, Runtime, TokioRuntime};
use crate::Config;
use crate::backend::RedbBackend;

/// Opens or creates the lease store at `path`, and runs a lease engine on it until it is
/// [stopped](Handle::stop) or its last handle is dropped.
///
/// The engine is a single member, so it is the primary immediately. Every lease in the store then lasts for its TTL, or
/// the time left at its last checkpoint, plus [`Config::extend`]. The engine is a task of the current tokio runtime. If
/// the runtime shuts down, the engine ends with it; everything acknowledged before is in the store. If
/// [`Config::hash_key`] or [`Config::id_salt`] is `None`, it is generated randomly.
///
/// Each call raises the log index to at least the microseconds since 1970, so fencing tokens keep rising even if an older
/// copy of the store is put back. After an [announced recovery](crate::backend::announce_recovery), the call first
/// [waits](Config::lock_ttl) for the holders of lost locks.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// # let path = folder.path().join("leases.redb");
/// use std::time::Duration;
///
/// let leases = lessor::open(path, lessor::Config::default()).await?;
/// let id = leases.grant(None, Duration::from_secs(10)).await?.id;
/// leases.attach(id, ["service/web"]).await?;
/// assert_eq!(leases.lease_of("service/web").await?, Some(id));
/// leases.stop().await?;
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// - [`DriverError::Config`]: the settings are invalid.
/// - [`DriverError::Backend`]: the file cannot be used.
/// - [`DriverError::State`]: its content is inconsistent.
///
/// # Panics
///
/// If called outside of a tokio runtime, or in one whose timers are not enabled.
#[doc(alias = "NewLessor", alias = "Recover")]
pub async fn open(path: impl AsRef<Path>, config: Config) -> Result<Handle, DriverError> {
    // Check the settings first, so that invalid ones create no store.
    config.check()?;
    let path = path.as_ref().to_owned();
    let store = TokioRuntime::new().run_blocking(move || RedbBackend::open(path)).await?;
    open_store(store, config).await
}

/// The same as [`open`], on a store that is open already, for instance one with
/// [tables of the host](RedbBackend::host_tables).
///
/// # Errors
///
/// The same errors as [`open`].
///
/// # Panics
///
/// As [`open`] does.
pub async fn open_store(store: RedbBackend, config: Config) -> Result<Handle, DriverError> {
    run(store, config, |driver| driver).await
}

/// The same as [`open_store`], with an observer of every input and output, such as
/// [`FlightRecorder`](crate::driver::FlightRecorder).
///
/// # Errors
///
/// The same errors as [`open`].
///
/// # Panics
///
/// As [`open`] does.
pub async fn open_observed(
    store: RedbBackend,
    config: Config,
    observer: impl Observer + 'static,
) -> Result<Handle, DriverError> {
    run(store, config, |driver| driver.observe(observer)).await
}

async fn run(
    store: RedbBackend,
    config: Config,
    prepare: impl FnOnce(Whole) -> Whole,
) -> Result<Handle, DriverError> {
    let (handle, driver) =
        Driver::open(&config, TokioRuntime::new(), store, LocalLog::new()).await?;
    // Handles report the driver's outcome.
    drop(tokio::spawn(prepare(driver).run()));
    Ok(handle)
}

/// The driver of a whole engine.
type Whole = Driver<TokioRuntime, RedbBackend, LocalLog>;
