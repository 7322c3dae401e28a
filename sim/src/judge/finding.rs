//! A failed check, with its subjects.

use std::fmt;
use std::time::Duration;

use lessor::{LeaseId, MemberId};
use lessor_spec::{Clause, Deviation};

use super::{Property, PropertyDef, Subject, Topic};
use crate::model::Difference;
use crate::model::text::moment;

/// A failed check of any property, whether it has a [`Property`] variant or not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Finding {
    pub(crate) id: Box<str>,
    pub(crate) title: Box<str>,
    pub(crate) is_liveness: bool,
    /// Whether the property is an invariant of a user's application.
    pub(crate) is_of_application: bool,
    pub(crate) message: String,
    /// The rule of the specification from which a member has deviated.
    pub(crate) clause: Option<Clause>,
    /// Identifies the reason for which a custom host has exited.
    pub(crate) exit: Option<u32>,
    /// The member at fault, if it is not the event's.
    pub(crate) member: Option<MemberId>,
    /// The lease that the failure is mainly about.
    pub(crate) lease: Option<LeaseId>,
    /// What else the evidence should show.
    pub(crate) subjects: Vec<Subject>,
}

/// A finding of a run, with its time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Reported {
    pub(crate) at: Duration,
    pub(crate) finding: Finding,
    /// The client that holds the finding's lease, if the scenario names it.
    pub(crate) client: Option<String>,
}

impl Finding {
    pub(crate) fn new(property: impl Into<PropertyDef>, message: String) -> Self {
        let PropertyDef { id, title, is_liveness, topics, .. } = property.into();
        Self {
            id: id.into(),
            title: title.into(),
            is_liveness,
            is_of_application: false,
            message,
            clause: None,
            exit: None,
            member: None,
            lease: None,
            subjects: topics.iter().copied().map(Subject::Topic).collect(),
        }
    }

    pub(crate) fn of(self, member: MemberId) -> Self {
        Self { member: Some(member), ..self }
    }

    pub(crate) fn about(self, lease: impl Into<Option<LeaseId>>) -> Self {
        Self { lease: lease.into(), ..self }
    }

    pub(crate) fn about_difference(self, difference: &Difference) -> Self {
        self.about(difference.lease()).with(Subject::of_difference(difference))
    }

    pub(crate) fn with(mut self, subjects: impl IntoIterator<Item = Subject>) -> Self {
        self.subjects.extend(subjects);
        self
    }

    pub(crate) fn at(self, at: Duration) -> Reported {
        Reported { at, finding: self, client: None }
    }

    pub(crate) fn message_with_rule(&self) -> String {
        match self.clause {
            Some(clause) => format!("{}; rule: {}", self.message, clause.says()),
            None => self.message.clone(),
        }
    }

    pub(crate) fn is_of(&self, property: Property) -> bool {
        *self.id == *property.id()
    }
}

impl From<&Deviation> for Finding {
    fn from(deviation: &Deviation) -> Self {
        let topics = Topic::of_clause(deviation.clause).iter().copied().map(Subject::Topic);
        let message = format!("{}; expected {}", deviation.came, deviation.expected);
        let finding = Self::new(Property::SPEC, message).about(deviation.lease).with(topics);
        Self { clause: Some(deviation.clause), ..finding }
    }
}

impl fmt::Display for Reported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Finding { id, title, message, clause, member, .. } = &self.finding;
        f.write_str(message)?;
        if let Some(client) = &self.client {
            write!(f, " (client {client})")?;
        }
        write!(f, "; violates {title} ({id}) at {}", moment(self.at))?;
        if let Some(member) = member {
            write!(f, " on member {member}")?;
        }
        clause.map_or(Ok(()), |clause| write!(f, ": {}", clause.says()))
    }
}
