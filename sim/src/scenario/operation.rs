//! The built-in steps besides requests and [faults](super::Fault): what clients and operators do.
//! docs/reference/scenarios.md describes each.

use lessor::{LeaseId, MemberId};
use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray, VariantNames};

use super::recipe::{CLIENTS, Recipe};
use super::{Instruction, Need, Span};

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Operation {
    /// The member that the operation targets. Only some activities [have one](Activity::has_member).
    pub(crate) member: MemberId,
    /// The duration of a lasting operation; by default it lasts until the faults end.
    pub(crate) span: Option<Span>,
    pub(crate) what: Activity,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Activity {
    Client(Workload),
    Admin(Procedure),
}

/// What clients do. A workload impairs nothing.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Workload {
    Recipe(Recipe),
    Recipes {},
    AwaitLeader {},
    Load { lease: LeaseId, every: Span, keys: u16, key_bytes: u16 },
    Retry { lease: LeaseId, attempts: u32 },
    Oversized {},
}

/// What an operator does.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Procedure {
    Compact {},
    Imitate { behaviour: String },
    Mistakes {},
    Move {},
    OperatorEpisode { name: String, seed: u32 },
    Rebuild(Rebuild),
    Reopen {},
    ReopenAtFsyncs { count: u8 },
}

/// The cluster is rebuilt from a member's backup, or else by `leave_group` on its store.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rebuild {
    pub(crate) from_backup: bool,
    /// Whether to only check the store that the procedure produces, and leave the cluster running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dry_run: bool,
    /// If set, the step first checks that `leave_group` rejects a copy with this edit.
    pub(crate) edit_log: Option<LogEdit>,
}

/// An edit that makes a Raft log invalid.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize, VariantArray)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LogEdit {
    NewerFormat,
    MissingVote,
    MalformedIndex,
    MalformedEntry,
    MissingTable,
}

impl Activity {
    /// Whether it replaces the cluster by a recovered one.
    pub(crate) fn rebuilds(&self) -> bool {
        matches!(self, Self::Admin(Procedure::Rebuild(Rebuild { dry_run: false, .. })))
    }

    pub(crate) const NAMES: [&[&str]; 2] = [Workload::VARIANTS, Procedure::VARIANTS];

    pub(crate) fn at(self, member: MemberId, span: Option<Span>) -> Instruction {
        Instruction::Operation(Operation { member, span, what: self })
    }

    /// Returns the instruction for an activity that takes no member and no span.
    pub(crate) fn once(self) -> Instruction {
        self.at(MemberId(1), None)
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Client(workload) => workload.into(),
            Self::Admin(procedure) => procedure.into(),
        }
    }

    pub(crate) fn has_member(&self) -> bool {
        match self {
            Self::Client(workload) => {
                matches!(workload, Workload::Retry { .. } | Workload::Oversized {})
            }
            Self::Admin(procedure) => !matches!(
                procedure,
                Procedure::Compact {}
                    | Procedure::Imitate { .. }
                    | Procedure::OperatorEpisode { .. }
                    | Procedure::Reopen {}
            ),
        }
    }

    pub(crate) fn needs(&self) -> &'static [Need] {
        match self {
            Self::Admin(Procedure::ReopenAtFsyncs { .. }) => {
                &[Need::BuiltInHost, Need::Redb, Need::Replication]
            }
            Self::Admin(
                Procedure::Compact {}
                | Procedure::Imitate { .. }
                | Procedure::OperatorEpisode { .. },
            ) => &[],
            Self::Admin(Procedure::Reopen {}) => &[Need::LogInStore, Need::HostCommands],
            Self::Client(Workload::Oversized {}) | Self::Admin(_) => &[Need::Streams],
            Self::Client(_) => &[],
        }
    }

    /// Returns why the activity is invalid, if it is.
    pub(crate) fn mistake(&self) -> Option<String> {
        matches!(self, Self::Client(Workload::Recipe(recipe)) if recipe.client().is_none())
            .then(|| format!("`client` must be one of {}", CLIENTS.join(", ")))
    }
}

/// The fields of a step in a file.
#[derive(Serialize, Deserialize)]
pub(crate) struct Fields {
    pub(crate) member: Option<MemberId>,
    #[serde(rename = "for")]
    pub(crate) span: Option<Span>,
    #[serde(flatten)]
    pub(crate) parameters: toml::Table,
}

impl Operation {
    /// Parses the operation with this name.
    pub(crate) fn read(name: &str, fields: Fields) -> Result<Self, toml::de::Error> {
        let Fields { member, span, parameters } = fields;
        let variant =
            toml::Value::Table(toml::Table::from_iter([(name.to_owned(), parameters.into())]));
        let what = if Workload::VARIANTS.contains(&name) {
            Activity::Client(variant.try_into()?)
        } else {
            Activity::Admin(variant.try_into()?)
        };
        let member = if what.has_member() { member } else { Some(MemberId(1)) };
        let member = member.ok_or_else(|| toml::de::Error::missing_field("member"))?;
        Ok(Self { member, span, what })
    }

    pub(crate) fn fields(&self) -> Fields {
        let variant = toml::Value::try_from(&self.what).expect("it has a form in TOML");
        let parameters =
            variant[self.what.name()].as_table().expect("each variant is a struct").clone();
        Fields {
            member: self.what.has_member().then_some(self.member),
            span: self.span,
            parameters,
        }
    }
}
