//! The built-in steps besides requests and [primitive faults](super::Fault): what clients and operators do, and further
//! faults. docs/reference/scenarios.md describes each.

use std::num::NonZeroU32;

use lessor::{LeaseId, MemberId};
use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use strum::{Display, EnumDiscriminants, IntoStaticStr, VariantArray, VariantNames};

use super::client_fault::{ClientAction, ClientFault};
use super::recipe::{CLIENTS, Recipe};
use super::trigger::TriggerSpec;
use super::variables::is_member;
use super::{Instruction, Need, Span, unknown_member};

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
    Fault(Disruption),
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

/// The faults for which the released [`Fault`](super::Fault) has no variant.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, VariantNames, EnumDiscriminants)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[strum(serialize_all = "kebab-case")]
#[strum_discriminants(name(DisruptionKind), derive(IntoStaticStr, VariantArray))]
#[strum_discriminants(strum(serialize_all = "kebab-case"))]
pub(crate) enum Disruption {
    Client(ClientFault),
    Descriptors {
        limit: usize,
    },
    EditStore {
        edit: Edit,
    },
    Flap {
        down: Span,
        up: Span,
    },
    FullSpool {},
    LateCommit {
        /// Whether the store breaks the rule `fence`, and loads without waiting for that commit.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        unfenced: bool,
    },
    LoseLock {},
    Refuse {},
    Reset {},
    Throttle {
        bytes_per_second: NonZeroU32,
    },
    ThrottleDisk {
        bytes_per_second: NonZeroU32,
    },
    Trigger(TriggerSpec),
}

/// The part that need not work while a fault lasts. All but `Cluster` belong to the step's member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Impaired {
    Process,
    Disk,
    Bandwidth,
    Links,
    Cluster,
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

/// An edit that makes a store invalid.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize, VariantArray, Display)]
#[strum(serialize_all = "kebab-case")]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Edit {
    NewerFormat,
    ZeroFormat,
    MissingIndex,
    MissingMeta,
    MissingTable,
    ZeroId,
    ZeroTtl,
    LongCheckpoint,
    ExtraLease,
    OrphanItem,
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

impl DisruptionKind {
    pub(crate) fn needs(self) -> &'static [Need] {
        match self {
            Self::Descriptors | Self::Reset | Self::Throttle => &[Need::Streams, Need::ManySeeds],
            Self::Refuse => &[Need::Streams, Need::Chance],
            Self::FullSpool => &[Need::Chance],
            Self::EditStore | Self::ThrottleDisk => &[Need::ManySeeds],
            Self::LateCommit | Self::LoseLock => {
                &[Need::BuiltInHost, Need::Datagrams, Need::ManySeeds]
            }
            Self::Client | Self::Flap | Self::Trigger => &[],
        }
    }

    pub(crate) fn impairs(self) -> Option<Impaired> {
        match self {
            Self::LateCommit | Self::LoseLock | Self::Refuse => Some(Impaired::Process),
            Self::FullSpool | Self::ThrottleDisk => Some(Impaired::Disk),
            Self::Throttle => Some(Impaired::Bandwidth),
            Self::Reset => Some(Impaired::Links),
            // The cluster must stay available under `Client` and `Descriptors`. The others act through primitive
            // faults.
            Self::Client | Self::Descriptors | Self::EditStore | Self::Flap | Self::Trigger => None,
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "each method singles out a few")]
impl Activity {
    pub(crate) const NAMES: [&[&str]; 3] =
        [Workload::VARIANTS, Procedure::VARIANTS, Disruption::VARIANTS];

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
            Self::Fault(fault) => DisruptionKind::from(fault).into(),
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
            Self::Fault(fault) => !matches!(fault, Disruption::Client(_)),
        }
    }

    /// Returns the client that the activity names, if any.
    pub(crate) fn client(&self) -> Option<&String> {
        match self {
            Self::Client(Workload::Recipe(Recipe { client, .. }))
            | Self::Fault(Disruption::Client(ClientFault { client, .. })) => client.as_ref(),
            _ => None,
        }
    }

    pub(crate) fn needs(&self) -> &'static [Need] {
        match self {
            Self::Fault(fault) => DisruptionKind::from(fault).needs(),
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

    pub(crate) fn impairs(&self) -> Option<Impaired> {
        match self {
            Self::Fault(fault) => DisruptionKind::from(fault).impairs(),
            Self::Admin(Procedure::Rebuild(Rebuild { dry_run: false, .. })) => {
                Some(Impaired::Cluster)
            }
            // A move acts through primitive faults.
            Self::Admin(_) | Self::Client(_) => None,
        }
    }

    /// Returns why the activity is invalid in a cluster of this size, if it is.
    pub(crate) fn mistake(&self, members: u8) -> Option<String> {
        // Each peer has three connections, and may be replacing them.
        let least = 8 * usize::from(members);
        match self {
            Self::Fault(Disruption::Descriptors { limit }) if *limit < least => {
                Some(format!("`limit` is {limit}, but the members need {least}; raise it"))
            }
            Self::Fault(Disruption::Client(ClientFault { on: None, call: Some(_), .. })) => {
                Some("`call` narrows a window; add `on`, or remove it".to_owned())
            }
            Self::Fault(Disruption::Client(ClientFault { from: Some(from), action, .. })) => {
                match action {
                    ClientAction::CutOff if is_member(*from, members) => None,
                    ClientAction::CutOff => Some(unknown_member(from, members)),
                    _ => Some("only `cut-off` takes `from`; remove it".to_owned()),
                }
            }
            Self::Client(Workload::Recipe(recipe)) if recipe.client().is_none() => {
                Some(format!("`client` must be one of {}", CLIENTS.join(", ")))
            }
            _ => None,
        }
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
    /// Parses an operation, or returns `None` if none has this name. A `member` that the operation does not take is
    /// ignored, since an `inject` step always has one.
    pub(crate) fn read(name: &str, fields: Fields) -> Option<Result<Self, toml::de::Error>> {
        let Fields { member, span, parameters } = fields;
        let variant =
            toml::Value::Table(toml::Table::from_iter([(name.to_owned(), parameters.into())]));
        let what = match Activity::NAMES.iter().position(|names| names.contains(&name))? {
            0 => variant.try_into().map(Activity::Client),
            1 => variant.try_into().map(Activity::Admin),
            _ => variant.try_into().map(Activity::Fault),
        };
        Some(what.and_then(|what| {
            let member = if what.has_member() { member } else { Some(MemberId(1)) };
            Ok(Self {
                member: member.ok_or_else(|| toml::de::Error::missing_field("member"))?,
                span,
                what,
            })
        }))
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
