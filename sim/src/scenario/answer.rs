//! The `answer` and the `until` of a step.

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

/// A kind of response, or any other one. It never changes how its step runs.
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

/// The response at which a step's client stops retrying, although no member has served its request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Until {
    Any,
    /// With [`AnswerKind::None`], the step is over once its request is sent.
    Kind(AnswerKind),
}

impl Until {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Kind(kind) => kind.word(),
        }
    }
}

impl<'de> Deserialize<'de> for Until {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let word = String::deserialize(deserializer)?;
        if word == Self::Any.word() {
            return Ok(Self::Any);
        }
        let kind = AnswerKind::deserialize(StrDeserializer::<D::Error>::new(&word));
        let expected = &"\"any\" or an answer, such as \"not-primary\"";
        kind.map(Self::Kind)
            .map_err(|_| de::Error::invalid_value(de::Unexpected::Str(&word), expected))
    }
}
