//! The `answer` of a step.

use std::fmt;

use lessor::{Error, RequestError, Response};
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::{Deserialize, Deserializer, de};

/// The kinds of response that a step can expect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AnswerKind {
    /// Success.
    Ok,
    /// No such lease, or no lease that holds the item.
    NotFound,
    /// The ID is in use.
    Exists,
    /// The TTL is too large.
    TooLarge,
    /// An item has an empty key.
    EmptyItem,
    /// Another lease holds an item.
    ItemHeld,
    /// The member is not the primary.
    NotPrimary,
    /// The outcome is unknown, or no member is up.
    Unknown,
    /// No response arrives before the run ends.
    None,
}

impl AnswerKind {
    /// Classifies a response.
    #[must_use]
    pub fn of(answer: &Result<Response, RequestError>) -> Self {
        match answer {
            Ok(
                Response::Lookup(None)
                | Response::TimeToLive(None)
                | Response::Items(None)
                | Response::LeaseOf(None),
            ) => Self::NotFound,
            Ok(_) => Self::Ok,
            Err(RequestError::Refused(Error::LeaseNotFound)) => Self::NotFound,
            Err(RequestError::Refused(Error::LeaseExists)) => Self::Exists,
            Err(RequestError::Refused(Error::TtlTooLarge)) => Self::TooLarge,
            Err(RequestError::Refused(Error::EmptyItem)) => Self::EmptyItem,
            Err(RequestError::Refused(Error::ItemHeld(_))) => Self::ItemHeld,
            Err(RequestError::Refused(Error::NotPrimary) | RequestError::NotPrimary { .. }) => {
                Self::NotPrimary
            }
            Err(_) => Self::Unknown,
        }
    }

    /// The kind's name in scenario files.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::NotFound => "not-found",
            Self::Exists => "exists",
            Self::TooLarge => "too-large",
            Self::EmptyItem => "empty-item",
            Self::ItemHeld => "item-held",
            Self::NotPrimary => "not-primary",
            Self::Unknown => "unknown",
            Self::None => "none",
        }
    }
}

/// A kind of response, or any other one. A step runs alike for both, so that only one of them can be met.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ExpectedAnswer {
    pub(crate) kind: AnswerKind,
    pub(crate) is_negated: bool,
}

impl ExpectedAnswer {
    pub(crate) const OK: Self = Self { kind: AnswerKind::Ok, is_negated: false };

    pub(crate) fn is_met_by(self, answer: AnswerKind) -> bool {
        (answer == self.kind) != self.is_negated
    }
}

impl<'de> Deserialize<'de> for ExpectedAnswer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Visitor)
    }
}

struct Visitor;

impl<'de> de::Visitor<'de> for Visitor {
    type Value = ExpectedAnswer;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a word such as \"ok\", or { not = \"ok\" }")
    }

    fn visit_str<E: de::Error>(self, word: &str) -> Result<ExpectedAnswer, E> {
        let kind = AnswerKind::deserialize(StrDeserializer::new(word))?;
        Ok(ExpectedAnswer { kind, is_negated: false })
    }

    fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<ExpectedAnswer, A::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Negation {
            not: AnswerKind,
        }

        let Negation { not } = Negation::deserialize(MapAccessDeserializer::new(map))?;
        Ok(ExpectedAnswer { kind: not, is_negated: true })
    }
}
