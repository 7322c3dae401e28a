//! Faults that are defined in one file and registered by name.

mod flap;
mod injector;
mod registry;

pub use self::injector::{Context, Injector, Rng};
pub(crate) use self::registry::Registry;

/// The built-in injectors.
pub(crate) fn registry() -> Registry {
    Registry::default().with::<flap::Flap>("flap")
}
