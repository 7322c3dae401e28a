//! Conversions between open types and released types that cannot grow.

use lessor::Request;

use crate::judge::{Broken, Property, PropertyDef, Violation};
use crate::scenario::{Action, Injection, PartName, Span};

/// Stand-ins for properties without a variant, so that `Property::is_liveness` stays correct.
const SAFETY: Property = Property::SPEC;
const LIVENESS: Property = Property::L12;

/// Properties that nothing reports any more, each with what covers it. Their IDs stay reserved.
pub(crate) const RETIRED: [(&str, &str); 15] = [
    ("S1b", "SPEC"),
    ("S3b", "SPEC"),
    ("S4c", "SPEC"),
    ("S5a", "SPEC"),
    ("S6a", "SPEC"),
    ("S8", "SPEC"),
    ("S9f", "S23"),
    ("S13", "SPEC"),
    ("S16", "SPEC"),
    ("S35", "S25 and L17"),
    ("L4", "SPEC"),
    ("L4a", "SPEC"),
    ("L8", "SPEC"),
    ("L9", "SPEC"),
    ("L20", "L14"),
];

/// The retired properties that have no variant.
pub(crate) const RETIRED_DEFINITIONS: [PropertyDef; 2] =
    [PropertyDef::safety("S35", "bounded traffic"), PropertyDef::liveness("L20", "latency")];

/// What covers a retired property.
pub(crate) fn successor(id: &str) -> Option<&'static str> {
    RETIRED.iter().find(|(retired, _)| *retired == id).map(|(_, successor)| *successor)
}

impl Property {
    /// Whether nothing checks or reports it any more, because another property covers it.
    #[must_use]
    pub fn is_retired(self) -> bool {
        successor(self.id()).is_some()
    }
}

impl From<Property> for PropertyDef {
    fn from(property: Property) -> Self {
        Self { id: property.id(), title: property.title(), is_liveness: property.is_liveness() }
    }
}

/// `Broken` and `Violation` have no field for an open property, so it prefixes the text.
pub(crate) fn to_broken(property: PropertyDef, message: &str) -> Broken {
    let PropertyDef { id, title, is_liveness } = property;
    match Property::of_id(id) {
        Some(released) => Broken::new(released, message.to_owned()),
        None => to_named_broken(id, title, is_liveness, message),
    }
}

pub(crate) fn to_named_broken(id: &str, title: &str, is_liveness: bool, message: &str) -> Broken {
    Broken::new(if is_liveness { LIVENESS } else { SAFETY }, format!("[{id} {title}] {message}"))
}

impl Violation {
    /// The identifier of the violated property, such as `S9d` or that of a custom checker.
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

    fn open_parts(&self) -> Option<(&str, &str, &str)> {
        let (id, rest) = self.what.strip_prefix('[')?.split_once(' ')?;
        let (title, message) = rest.split_once("] ")?;
        matches!(self.property, SAFETY | LIVENESS).then_some((id, title, message))
    }
}

/// `Action` has no variant for a registered fault, so it travels as a read by a client with this reserved prefix.
/// Code that moves, drops or copies steps, or renumbers their members, works on it unchanged.
const INJECTION: &str = "\0inject ";

impl Injection {
    pub(crate) fn to_action(&self) -> Action {
        Action::Ask {
            request: Request::LeaseOf { item: self.parameters.to_string().into() },
            member: Some(self.member),
            lessee: Some(format!("{INJECTION}{}", self.fault)),
            answer: None,
            patience: self.span.map(|span| span.0),
        }
    }
}

impl Action {
    /// Whether it starts this registered fault. It does not parse the parameters.
    pub(crate) fn injects(&self, fault: &str) -> bool {
        matches!(self, Self::Ask { lessee: Some(name), .. } if name.strip_prefix(INJECTION) == Some(fault))
    }

    pub(crate) fn injection(&self) -> Option<Injection> {
        let Self::Ask { request: Request::LeaseOf { item }, member, lessee, patience, .. } = self
        else {
            return None;
        };
        Some(Injection {
            fault: PartName::new(lessee.as_ref()?.strip_prefix(INJECTION)?)?,
            member: (*member)?,
            span: patience.map(Span),
            parameters: toml::from_slice(item.key()).ok()?,
        })
    }
}
