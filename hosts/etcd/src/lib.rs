//! etcd's key space, watches, locks and elections on [`lessor`], without a network. `lessor-server` serves them over
//! gRPC and JSON. The crate is also a complete example of a host. It uses the engine's public API, except for the
//! hidden and unstable `Rejection::new`, with which it refuses requests of native clients.
//!
//! ```text
//!   Node ──host commands──▶ Handle ─▶ log ─▶ KeyStore ─▶ KeySpace (sans-IO)
//!     └───────reads, watches──────▶ Replica ◀───┘  └───▶ rows, in the transaction of the leases
//! ```
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let path = directory.path().join("keys.redb");
//! use lessor::backend::RedbBackend;
//! use lessor::driver::{Driver, LocalLog, TokioRuntime};
//! use lessor_etcd::proto::etcdserverpb::{PutRequest, RangeRequest};
//! use lessor_etcd::{KeyStore, Node, Replica, Settings, with_tables};
//!
//! let replica = Replica::new();
//! let store = KeyStore::new(with_tables(RedbBackend::open(path)?), replica.clone());
//! let config = lessor::Config::default();
//! let (handle, driver) = Driver::open(&config, TokioRuntime::new(), store, LocalLog::new()).await?;
//! tokio::spawn(driver.run());
//!
//! let node = Node::new(handle, replica, Settings::default());
//! node.put(PutRequest { key: "a".into(), value: "1".into(), ..Default::default() }).await?;
//! let found = node.range(RangeRequest { key: "a".into(), ..Default::default() }).await?;
//! assert_eq!((&*found.kvs[0].value, found.kvs[0].mod_revision), (&b"1"[..], 2));
//! # Ok(()) }
//! ```

mod claims;
#[expect(missing_docs, reason = "only `internal` exports it")]
mod describe;
mod error;
mod key_space;
mod knobs;
mod limits;
mod node;
pub mod proto;
mod store;
mod subscriptions;
mod watches;

pub use self::error::Error;
use self::limits::NodeLimits;
pub use self::node::{Node, Settings, Usage};
pub use self::store::{KeyStore, Replica, with_tables};

/// What `lessor-server`, its simulation and our tests need of this crate. The hidden methods and fields of public types serve the same
/// users. None of it is a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::limits::NodeLimits;
    pub use crate::node::is_upkeep;

    pub mod describe {
        pub use crate::describe::*;
    }

    pub mod knobs {
        pub use crate::knobs::*;
    }

    pub mod store {
        pub use crate::proto::store::*;
    }
}
