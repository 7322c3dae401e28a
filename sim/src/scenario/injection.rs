//! The step that starts a user's fault.

use std::time::Duration;

use lessor::MemberId;
use serde::{Deserialize, Serialize};

use super::part::PartName;
use super::span::Span;

/// An `inject` step: `inject = { fault = "NAME", member = 1, for = "5s", … }`. Only a testbed can check the name and
/// the parameters.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Injection {
    pub(crate) fault: PartName,
    pub(crate) member: MemberId,
    #[serde(rename = "for")]
    pub(crate) span: Option<Span>,
    #[serde(flatten)]
    pub(crate) parameters: toml::Table,
}

impl Injection {
    /// Returns candidates for shrinking: each lacks a parameter or a list element, or lasts half as long. Some may be
    /// invalid.
    pub(crate) fn simpler(&self) -> Vec<Self> {
        let mut simpler = Vec::new();
        for (name, value) in &self.parameters {
            let mut without = self.clone();
            without.parameters.remove(name);
            simpler.push(without);
            let list =
                value.as_array().filter(|list| list.len() > 1).map_or(&[][..], Vec::as_slice);
            for at in 0..list.len() {
                let mut shorter = self.clone();
                shorter.parameters[name] = [&list[..at], &list[at + 1..]].concat().into();
                simpler.push(shorter);
            }
        }
        if let Some(secs @ 2..) = self.span.map(|span| span.0.as_secs()) {
            simpler.push(Self { span: Some(Span(Duration::from_secs(secs / 2))), ..self.clone() });
        }
        simpler
    }
}
