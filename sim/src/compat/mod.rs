//! Conversions between extensible types and released types that cannot gain variants or fields.

#[cfg(all(madsim, not(lessor_sim_no_cli)))]
pub(crate) mod campaign;
pub(crate) mod invariant;
pub(crate) mod record;
pub(crate) mod scenario;
#[cfg(madsim)]
pub(crate) mod shrink;
#[cfg(all(madsim, not(lessor_sim_no_cli)))]
pub(crate) mod test_output;
#[cfg(madsim)]
mod testbed;
pub(crate) mod violation;

use crate::judge::{Property, PropertyDef};

/// Retired properties, each with the property that covers it. Their IDs stay reserved.
pub(crate) const RETIRED: [(&str, &str); 23] = [
    ("S1b", "SPEC"),
    ("S3b", "SPEC"),
    ("S4c", "SPEC"),
    ("S5a", "SPEC"),
    ("S6a", "SPEC"),
    ("S8", "SPEC"),
    ("S9c", "SPEC"),
    ("S9d", "SPEC and L6"),
    ("S9f", "S23"),
    ("S13", "SPEC"),
    ("S16", "SPEC"),
    ("S17", "S14 and S40"),
    ("S17a", "S41"),
    ("S18a", "S1 and S18"),
    ("S24", "a unit test"),
    ("S32", "SPEC"),
    ("S35", "S25 and L17"),
    ("L4", "SPEC"),
    ("L4a", "SPEC"),
    ("L5", "SPEC"),
    ("L8", "SPEC"),
    ("L9", "SPEC"),
    ("L20", "L14"),
];

/// The retired properties that have no variant.
pub(crate) const RETIRED_DEFINITIONS: [PropertyDef; 3] = [
    PropertyDef::safety("S32", "role change"),
    PropertyDef::safety("S35", "bounded traffic"),
    PropertyDef::liveness("L20", "latency"),
];

/// The property that covers a retired one.
pub(crate) fn successor(id: &str) -> Option<&'static str> {
    RETIRED.iter().find(|(retired, _)| *retired == id).map(|(_, successor)| *successor)
}

impl Property {
    /// Whether the property is no longer checked or reported, because another one covers it.
    #[must_use]
    pub fn is_retired(self) -> bool {
        successor(self.id()).is_some()
    }
}

impl From<Property> for PropertyDef {
    fn from(property: Property) -> Self {
        Self {
            id: property.id(),
            title: property.title(),
            is_liveness: property.is_liveness(),
            needs: property.requirements(),
            topics: property.topics(),
        }
    }
}
