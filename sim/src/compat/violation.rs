//! The released forms of a [`Finding`].

use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;

use lessor::{LeaseId, MemberId};
use lessor_spec::Clause;
use serde::ser::{Serialize, SerializeStruct, Serializer};

use crate::judge::oracle::Oracle;
use crate::judge::{Finding, Property, Reported};
use crate::record::report::Report;

/// Placeholders for properties without a variant, so that `Property::is_liveness` stays correct.
const SAFETY: Property = Property::SPEC;
const LIVENESS: Property = Property::L12;

/// A failed check of a [`Property`].
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broken {
    pub property: Property,
    /// What was expected and what happened.
    pub what: String,
    /// The member at fault, if it is not the event's.
    pub member: Option<MemberId>,
    /// The lease concerned; the first, if the message names several.
    pub lease: Option<LeaseId>,
}

impl Broken {
    /// A violation at the current event.
    #[must_use]
    pub fn new(property: Property, what: String) -> Self {
        Self { property, what, member: None, lease: None }
    }

    /// Attributes the violation to a member other than the event's.
    #[must_use]
    pub fn of(self, member: MemberId) -> Self {
        Self { member: Some(member), ..self }
    }

    /// Names the lease concerned.
    #[must_use]
    pub fn about(self, lease: impl Into<Option<LeaseId>>) -> Self {
        Self { lease: lease.into(), ..self }
    }
}

/// A violated property, with the time, member and lease.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// For a [`Checker`](crate::judge::Checker), a placeholder: `SPEC` for safety, `L12` for liveness.
    /// [`id`](Self::id) and [`title`](Self::title) give the actual property.
    pub property: Property,
    /// What was expected and what happened.
    pub what: String,
    /// The virtual time of the violation.
    pub at: Duration,
    /// The member concerned, if any.
    pub member: Option<MemberId>,
    /// The lease concerned, if any.
    pub lease: Option<LeaseId>,
    /// The client that holds the lease, if the scenario names it.
    pub lessee: Option<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Reported::from(self).fmt(f)
    }
}

/// Serializes a missing member as 0.
impl Serialize for Violation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Violation", 6)?;
        fields.serialize_field("property", self.id())?;
        fields.serialize_field("what", self.message())?;
        fields.serialize_field("at_ms", &u64::try_from(self.at.as_millis()).unwrap_or(u64::MAX))?;
        fields.serialize_field("member", &self.member.map_or(0, |member| member.0))?;
        fields.serialize_field("lease", &self.lease.map(LeaseId::get))?;
        fields.serialize_field("lessee", &self.lessee)?;
        fields.end()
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
    fn deviation_parts(&self) -> Option<(&str, Clause)> {
        let (message, rule) = self.what.rsplit_once("; rule: ").filter(|_| self.id() == "SPEC")?;
        Some((message, Clause::ALL.into_iter().find(|clause| clause.says() == rule)?))
    }

    fn open_parts(&self) -> Option<(&str, &str, &str)> {
        let (id, rest) = self.what.strip_prefix('[')?.split_once(' ')?;
        let (title, message) = rest.split_once("] ")?;
        matches!(self.property, SAFETY | LIVENESS).then_some((id, title, message))
    }
}

/// `Violation` has no field for a property without a variant, so its ID and title prefix the text.
impl From<&Reported> for Violation {
    fn from(Reported { at, finding, client }: &Reported) -> Self {
        let Finding { ref id, ref title, is_liveness, member, lease, .. } = *finding;
        let message = finding.message_with_rule();
        let (property, what) = match Property::of_id(id) {
            Some(released) => (released, message),
            None => {
                (if is_liveness { LIVENESS } else { SAFETY }, format!("[{id} {title}] {message}"))
            }
        };
        Self { property, what, at: *at, member, lease, lessee: client.clone() }
    }
}

impl From<&Violation> for Reported {
    fn from(violation: &Violation) -> Self {
        let (message, clause) = violation.deviation_parts().unzip();
        let finding = Finding {
            id: violation.id().into(),
            title: violation.title().into(),
            clause,
            member: violation.member,
            lease: violation.lease,
            ..Finding::new(violation.property, message.unwrap_or(violation.message()).to_owned())
        };
        Self { at: violation.at, finding, client: violation.lessee.clone() }
    }
}

impl Report {
    /// The findings behind `violations`.
    pub(crate) fn violated(&self) -> impl Iterator<Item = Reported> {
        self.violations.iter().map(|violation| self.finding_behind(violation))
    }

    /// The finding behind `deviation`.
    pub(crate) fn deviated(&self) -> Option<Reported> {
        self.deviation.as_ref().map(|deviation| self.finding_behind(deviation))
    }

    /// A report's fields are public. Only a violation that a caller has put there is parsed.
    fn finding_behind(&self, violation: &Violation) -> Reported {
        let mut own = self.trace.context().findings.iter();
        own.find(|it| Violation::from(*it) == *violation)
            .cloned()
            .unwrap_or_else(|| violation.into())
    }
}

/// The slice that [`Oracle::violations`] lends. It is built on demand, and the oracle drops it at each new finding.
#[derive(Default)]
pub(crate) struct LentViolations(OnceLock<Vec<Violation>>);

impl Oracle {
    /// All violations, in order.
    #[must_use]
    pub fn violations(&self) -> &[Violation] {
        self.lent.0.get_or_init(|| self.findings().iter().map(Violation::from).collect())
    }

    /// The first deviation from the specification.
    #[must_use]
    pub fn deviation(&self) -> Option<Violation> {
        self.first_deviation().as_ref().map(Violation::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation() -> Violation {
        Violation {
            property: Property::S2,
            what: "lease 7 is gone".to_owned(),
            at: Duration::from_micros(12_034_567),
            member: Some(MemberId(2)),
            lease: LeaseId::new(7),
            lessee: Some("session/7".to_owned()),
        }
    }

    #[test]
    fn violation_display() {
        let text =
            "lease 7 is gone (client session/7); violates TTL guarantee (S2) at 12.034 on member 2";
        assert_eq!(violation().to_string(), text);
        let bare = Violation { member: None, lease: None, lessee: None, ..violation() };
        assert_eq!(bare.to_string(), "lease 7 is gone; violates TTL guarantee (S2) at 12.034");
    }

    #[test]
    fn violation_json() {
        let record = serde_json::to_value(violation()).expect("it can be written");
        assert_eq!(
            record,
            serde_json::json!({
                "property": "S2",
                "what": "lease 7 is gone",
                "at_ms": 12_034,
                "member": 2,
                "lease": 7,
                "lessee": "session/7",
            })
        );
        let bare = Violation { member: None, lease: None, lessee: None, ..violation() };
        let record = serde_json::to_value(bare).expect("it can be written");
        assert_eq!((&record["member"], &record["lease"]), (&0.into(), &serde_json::Value::Null));
    }
}
