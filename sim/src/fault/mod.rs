//! Steps that react to a run, or act in several stages: users' faults, and some built-in operations.

mod injector;
mod registry;
mod staged;
mod trigger;

pub(crate) use self::injector::Effect;
pub use self::injector::{Context, Injector, Rng};
pub(crate) use self::registry::Registry;
pub(crate) use self::staged::{EditStore, Flap, Load, Retry};
pub(crate) use self::trigger::Trigger;
