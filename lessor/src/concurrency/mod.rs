//! Sessions, locks and elections on any [`Handle`](crate::driver::Handle), after etcd's `concurrency` package.
//!
//! They retry through timeouts and failovers for as long as the session is valid.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let leases = lessor::open(directory.path().join("leases"), lessor::Config::default()).await?;
//! use lessor::concurrency::{Mutex, Session};
//!
//! let session = Session::new(&leases, lessor::Ttl::from_secs(10)).await?;
//! let mutex = Mutex::new(&session, "ledger")?;
//! let guard = mutex.lock().await?;
//! assert!(mutex.try_lock().await?.is_none());
//! guard.run(async { println!("writing with token {}", guard.token()) }).await?;
//! guard.unlock().await?;
//! # Ok(()) }
//! ```

mod attempt;
mod election;
mod error;
mod guard;
mod latch;
mod mutex;
mod queue;
mod session;

pub use self::election::{Election, Leader, Leadership, Observation};
pub use self::error::Error;
pub use self::guard::MutexGuard;
pub use self::mutex::Mutex;
pub use self::session::Session;
