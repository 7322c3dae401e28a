//! Faults that are defined in one file and registered by name.

mod client;
mod edit_store;
mod flap;
mod injector;
mod load;
mod operation;
mod registry;
mod trigger;

pub use self::injector::{Context, Injector, Rng};
pub(crate) use self::operation::{Condition, Operation, Rebuild, Tuning};
pub(crate) use self::registry::Registry;

/// The built-in injectors.
pub(crate) fn registry() -> Registry {
    Registry::default()
        .with::<crate::scenario::client_fault::ClientFault>("client")
        .with::<client::AwaitLeader>(crate::scenario::client_fault::AWAIT_LEADER)
        .with::<client::Compact>(crate::scenario::client_fault::COMPACT)
        .with::<crate::scenario::recipe::Recipe>("recipe")
        .with::<client::Recipes>("recipes")
        .with::<edit_store::EditStore>("edit-store")
        .with::<flap::Flap>("flap")
        .with::<load::Load>("load")
        .with::<load::Retry>("retry")
        .with::<operation::Descriptors>("descriptors")
        .with::<operation::FullSpool>("full-spool")
        .with::<operation::Mistakes>("mistakes")
        .with::<operation::Move>("move")
        .with::<operation::Oversized>("oversized")
        .with::<operation::Rebuild>("rebuild")
        .with::<operation::Refuse>("refuse")
        .with::<operation::Reset>("reset")
        .with::<operation::Throttle>("throttle")
        .with::<operation::ThrottleDisk>("throttle-disk")
        .with::<operation::Tuning>("tune")
        .with::<trigger::Trigger>("trigger")
}
