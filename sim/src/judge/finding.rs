//! A failed check, with its subjects.

use lessor::{LeaseId, MemberId};
use lessor_spec::Deviation;

use super::{Property, PropertyDef, Subject, Topic};
use crate::model::Difference;

/// A failed check of any property, whether it has a [`Property`] variant or not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Finding {
    pub(crate) id: Box<str>,
    pub(crate) title: Box<str>,
    pub(crate) is_liveness: bool,
    pub(crate) message: String,
    /// The member at fault, if it is not the event's.
    pub(crate) member: Option<MemberId>,
    /// The lease that the failure is mainly about.
    pub(crate) lease: Option<LeaseId>,
    /// What else the evidence should show.
    pub(crate) subjects: Vec<Subject>,
}

impl Finding {
    pub(crate) fn new(property: impl Into<PropertyDef>, message: String) -> Self {
        let PropertyDef { id, title, is_liveness, topics, .. } = property.into();
        Self {
            id: id.into(),
            title: title.into(),
            is_liveness,
            message,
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

    pub(crate) fn is_of(&self, property: Property) -> bool {
        *self.id == *property.id()
    }
}

impl From<&Deviation> for Finding {
    fn from(deviation: &Deviation) -> Self {
        let topics = Topic::of_clause(deviation.clause).iter().copied().map(Subject::Topic);
        Self::new(Property::SPEC, deviation.to_string()).about(deviation.lease).with(topics)
    }
}
