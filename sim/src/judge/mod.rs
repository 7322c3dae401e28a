//! Checks a run against the guarantees of docs/SEMANTICS.md.

mod checker;
mod cluster_event;
mod event;
mod fact;
mod invariant;
pub mod oracle;
mod property;
mod situation;
mod violation;

pub(crate) use self::checker::Registry;
pub use self::checker::{Check, Checker, PropertyDef};
#[doc(hidden)]
pub use self::cluster_event::{AdminCall, ClusterEvent, Health, RecipeEvent, Severity};
pub use self::event::{Asker, Disturbance, Event, Exchange, GuardNews, Kind, OverBy};
pub use self::fact::{End, Fact, Scene, Unanswered};
pub(crate) use self::invariant::registry;
pub use self::invariant::{Invariant, all};
pub use self::property::Property;
pub use self::situation::{Doing, Role, Situation};
pub use self::violation::{Broken, Judgements, Violation};
