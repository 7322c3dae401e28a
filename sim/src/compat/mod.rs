//! Conversions between extensible types and released types that cannot gain variants or fields.

pub(crate) mod invariant;
pub(crate) mod scenario;

use std::time::Duration;

use lessor::LeaseId;
use lessor_spec::Clause;

use crate::judge::{Finding, Property, PropertyDef, Violation};
use crate::record::trace::Line;

/// Placeholders for properties without a variant, so that `Property::is_liveness` stays correct.
const SAFETY: Property = Property::SPEC;
const LIVENESS: Property = Property::L12;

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

impl Finding {
    /// `Violation` has no field for a property without a variant, so its ID and title prefix the text.
    pub(crate) fn to_violation(&self, at: Duration) -> Violation {
        let Self { ref id, ref title, is_liveness, ref message, member, lease, .. } = *self;
        let (property, what) = match Property::of_id(id) {
            Some(released) => (released, message.clone()),
            None => {
                (if is_liveness { LIVENESS } else { SAFETY }, format!("[{id} {title}] {message}"))
            }
        };
        Violation { property, what, at, member, lease, lessee: None }
    }
}

impl Violation {
    /// The identifier of the violated property, such as `S9b` or that of a custom checker.
    #[must_use]
    pub fn id(&self) -> &str {
        self.open_parts().map_or(self.property.id(), |(id, ..)| id)
    }

    /// The name of the violated property, such as "request timeout".
    #[must_use]
    pub fn title(&self) -> &str {
        self.open_parts().map_or(self.property.title(), |(_, title, _)| title)
    }

    /// What was expected and what happened.
    #[must_use]
    pub fn message(&self) -> &str {
        self.open_parts().map_or(&self.what, |(.., message)| message)
    }

    /// Splits a deviation from the specification into its message, without the rule, and the violated clause.
    pub(crate) fn deviation_parts(&self) -> Option<(&str, Clause)> {
        let (message, rule) = self.what.rsplit_once("; rule: ").filter(|_| self.id() == "SPEC")?;
        Some((message, Clause::ALL.into_iter().find(|clause| clause.says() == rule)?))
    }

    fn open_parts(&self) -> Option<(&str, &str, &str)> {
        let (id, rest) = self.what.strip_prefix('[')?.split_once(' ')?;
        let (title, message) = rest.split_once("] ")?;
        matches!(self.property, SAFETY | LIVENESS).then_some((id, title, message))
    }
}

/// A `Line` has no field for its subjects, so this reads its text. The simulator uses the line's tag.
impl Line {
    /// Whether the line names this lease.
    #[must_use]
    pub fn names(&self, lease: LeaseId) -> bool {
        let ends = |rest: &str| !rest.starts_with(|c: char| c.is_ascii_digit());
        let named = format!("lease {lease}");
        let bare = lease.to_string();
        let words = self.words.as_str();
        let is_named = words.match_indices(&named).any(|(at, _)| ends(&words[at + named.len()..]));
        let is_listed = || {
            let listed = words.strip_prefix("expired: ").unwrap_or_default();
            listed.split([',', ' ']).any(|word| word == bare)
        };
        is_named || is_listed()
    }
}
