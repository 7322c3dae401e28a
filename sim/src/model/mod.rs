//! Models that depend only on `lessor`: the replicated state, a store's contents, and clocks. Also the helpers
//! for text and files.

pub mod clock;
pub(crate) mod file;
mod host_data;
mod metrics;
pub(crate) mod queue;
pub(crate) mod recipe;
pub(crate) mod recovery;
mod state;
mod store;
pub(crate) mod text;

pub use self::host_data::HostData;
pub use self::metrics::{Metric, Metrics};
pub use self::state::{Applied, Lease, State};
pub(crate) use self::store::is_deferrable;
pub use self::store::{Difference, Store, named};
