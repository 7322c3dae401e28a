//! The step that starts a registered fault.

use lessor::MemberId;
use serde::{Deserialize, Serialize};

use super::part::PartName;
use super::span::Span;

/// `inject = { fault = "NAME", member = 1, for = "5s", … }`. Only a testbed can check the name and the parameters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Injection {
    pub(crate) fault: PartName,
    pub(crate) member: MemberId,
    #[serde(rename = "for")]
    pub(crate) span: Option<Span>,
    #[serde(flatten)]
    pub(crate) parameters: toml::Table,
}
