//! Violations, and counts of checks.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use lessor::{LeaseId, MemberId};
use serde::ser::{Serialize, SerializeStruct, Serializer};

use super::Finding;
use super::property::Property;
use crate::model::text::moment;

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
    /// For a [`Checker`](super::Checker), a placeholder: `SPEC` for safety, `L12` for liveness.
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
        let (message, clause) = self.deviation_parts().unzip();
        f.write_str(message.unwrap_or(self.message()))?;
        if let Some(lessee) = &self.lessee {
            write!(f, " (client {lessee})")?;
        }
        write!(f, "; violates {} ({}) at {}", self.title(), self.id(), moment(self.at))?;
        if let Some(member) = self.member {
            write!(f, " on member {member}")?;
        }
        clause.map_or(Ok(()), |clause| write!(f, ": {}", clause.says()))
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

/// How often each property was checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Judgements {
    fixed: [u64; Property::ALL.len()],
    open: BTreeMap<&'static str, u64>,
}

impl Default for Judgements {
    fn default() -> Self {
        Self { fixed: [0; Property::ALL.len()], open: BTreeMap::new() }
    }
}

impl Judgements {
    /// Counts a passed check of each property.
    ///
    /// # Errors
    ///
    /// Never; the type lets `Invariant::observe` return it.
    pub fn hold(&mut self, properties: &[Property]) -> Result<(), Broken> {
        for property in properties {
            self.add_one(*property);
        }
        Ok(())
    }

    /// Like [`hold`](Self::hold), for the built-in checkers.
    #[expect(clippy::unnecessary_wraps, reason = "checkers return the result")]
    pub(super) fn pass(&mut self, properties: &[Property]) -> Result<(), Finding> {
        properties.iter().for_each(|property| self.add_one(*property));
        Ok(())
    }

    /// Counts one check.
    pub fn add_one(&mut self, property: Property) {
        self.fixed[property as usize] += 1;
    }

    /// The count for each [`Property`]. See also [`by_id`](Self::by_id).
    pub fn iter(&self) -> impl Iterator<Item = (Property, u64)> {
        Property::ALL.into_iter().zip(self.fixed)
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (sum, count) in self.fixed.iter_mut().zip(other.fixed) {
            *sum += count;
        }
        for (id, count) in &other.open {
            self.add_open(id, *count);
        }
    }

    /// The count for each property ID, including those of [`Checker`](super::Checker)s.
    pub fn by_id(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let fixed = self.iter().map(|(property, count)| (property.id(), count));
        fixed.chain(self.open.iter().map(|(id, count)| (*id, *count)))
    }

    /// The count for one property ID.
    pub(crate) fn of(&self, id: &str) -> u64 {
        self.by_id().find(|(other, _)| *other == id).map_or(0, |(_, count)| count)
    }

    /// Makes sure that a violated property counts as checked.
    pub(super) fn count_violation(&mut self, id: &str) {
        let released = Property::of_id(id).map(|property| &mut self.fixed[property as usize]);
        if let Some(count) = released.or_else(|| self.open.get_mut(id)) {
            *count = (*count).max(1);
        }
    }

    pub(super) fn add_open(&mut self, id: &'static str, count: u64) {
        *self.open.entry(id).or_default() += count;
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
