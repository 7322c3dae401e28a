//! The released form of a scenario. [`Action`] cannot get a variant for a registered fault, so the simulator works on a
//! [`Script`], and public functions convert.

use std::path::Path;
use std::time::Duration;

use lessor::{MemberId, Request};

use crate::scenario::{
    AnswerKind, Clocks, Configs, Delays, Disks, Ending, Expect, Fault, Herd, Injection,
    Instruction, NetworkSettings, PartName, ScenarioError, Script, ScriptStep, Span, Upkeep,
};

/// What happens, to whom, when, and what is expected of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scenario {
    /// The stem of its file.
    pub name: String,
    /// The comment at the head of its file.
    pub story: String,
    /// Seed of all randomness.
    pub seed: u64,
    /// Whether what it orders may meet nothing: what was drawn or shrunk was not written to prove
    /// something by each of its faults.
    pub may_miss: bool,
    /// Whether each member has a second one beside it, which is told the same and must say the same.
    pub twins: bool,
    /// Whether each commit is handed to its store a second time, which must change nothing.
    pub commits_twice: bool,
    /// Whether a member that does not lead takes requests to the one that does.
    pub forwards: bool,
    /// How many members the group has, 1 to 7, named from 1 on.
    pub members: u8,
    /// When it ends. With an `ending`, the audit follows.
    pub duration: Duration,
    /// What the members keep their leases in.
    pub store: PartName,
    /// What runs the members.
    pub host: PartName,
    /// The settings of the members.
    pub config: Configs,
    /// What orders the log.
    pub log_name: PartName,
    /// How long the modelled log takes.
    pub log: Delays,
    /// How the modelled log keeps itself going.
    pub upkeep: Upkeep,
    /// How fast the disks are.
    pub disks: Disks,
    /// How messages travel.
    pub network: NetworkSettings,
    /// How far the clocks may be off.
    pub clocks: Clocks,
    /// When everything heals, if it does.
    pub ending: Option<Ending>,
    /// What happens, by time; what happens at the same time stays in the order of the file.
    pub steps: Vec<Step>,
    /// Lessees in numbers.
    pub herds: Vec<Herd>,
    /// What must be seen.
    pub expects: Vec<Expect>,
}

/// Something that happens at a moment. Equality does not look at the line.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, Debug)]
pub struct Step {
    pub at: Duration,
    /// The line of the file, for messages.
    pub line: usize,
    pub action: Action,
}

/// What a step does. An `inject` step appears as an [`Ask`](Self::Ask) whose fields are opaque, except for `member`.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// A lessee asks for something.
    Ask {
        request: Request,
        /// Whom; by default the leader.
        member: Option<MemberId>,
        lessee: Option<String>,
        /// The answer that it must get.
        answer: Option<AnswerKind>,
        /// After how long without an answer it gives up and asks another member, until one answers;
        /// by default it asks one member, and waits for ever.
        patience: Option<Duration>,
    },
    /// The world changes.
    Fault(Fault),
}

impl Scenario {
    /// Reads a scenario from its file.
    ///
    /// # Errors
    ///
    /// [`ScenarioError::Io`] if it cannot be read, [`ScenarioError::NoFile`] if it is no regular file,
    /// [`ScenarioError::TooLarge`] if it has more than [`MOST_BYTES`](crate::scenario::MOST_BYTES), else as [`parse`](Self::parse).
    pub fn load(path: &Path) -> Result<Self, ScenarioError> {
        Ok(Self::from(&Script::from_file(path)?))
    }

    /// Reads a scenario from the text of a file. The label stands for the file in errors, and its
    /// stem is the scenario's name.
    ///
    /// # Errors
    ///
    /// [`ScenarioError::OtherSchema`] if it is for another version, [`ScenarioError::Invalid`] for
    /// the first mistake in it.
    pub fn parse(label: impl AsRef<Path>, text: &str) -> Result<Self, ScenarioError> {
        Ok(Self::from(&Script::from_toml(label, text)?))
    }

    /// The same scenario on another log, without the faults that are impossible there. On `raft` the store is redb,
    /// which the log shares. `local` is for a standalone member.
    #[must_use]
    pub fn on_log(self, name: PartName) -> Self {
        Self::from(&Script::from(&self).on_log(name))
    }

    /// The text of its file, without the settings that have their defaults.
    ///
    /// That parses to an equal scenario unless this one has what a file cannot express: fractions of a millisecond,
    /// or keys that are not text.
    #[must_use]
    pub fn to_toml(&self) -> String {
        Script::from(self).to_toml()
    }
}

impl Step {
    /// Its line, for messages; for a generated step, its time.
    #[must_use]
    pub fn location(&self) -> String {
        ScriptStep::from(self).location()
    }

    /// Its action, as written in a file.
    #[must_use]
    pub fn action_in_words(&self) -> String {
        ScriptStep::from(self).action_in_words()
    }
}

impl PartialEq for Step {
    fn eq(&self, other: &Self) -> bool {
        (self.at, &self.action) == (other.at, &other.action)
    }
}

impl Eq for Step {}

impl Action {
    /// The members that it names.
    pub fn members_mut(&mut self) -> Vec<&mut MemberId> {
        match self {
            Self::Ask { member, .. } => member.iter_mut().collect(),
            Self::Fault(fault) => fault.members_mut(),
        }
    }

    /// Maps the members that it names into a cluster of this size.
    pub fn fold_members(&mut self, members: u64) {
        let mut instruction = Instruction::from(&*self);
        instruction.fold_members(members);
        *self = Self::from(&instruction);
    }
}

/// Converts both ways between types that differ only in how they hold actions.
macro_rules! convert {
    ($one:ident <=> $other:ident, $($rest:tt)*) => {
        convert!($one => $other, $($rest)*);
        convert!($other => $one, $($rest)*);
    };
    ($from:ident => $to:ident, $($same:ident)*, $field:ident: $value:expr) => {
        impl From<&$from> for $to {
            fn from($from { $($same,)* $field }: &$from) -> Self {
                Self { $($same: $same.clone(),)* $field: $value }
            }
        }
    };
}

convert!(Step <=> ScriptStep, at line, action: action.into());
convert!(
    Scenario <=> Script,
    name story seed may_miss twins commits_twice forwards members duration store host
    config log_name log upkeep disks network clocks ending herds expects,
    steps: steps.iter().map(Into::into).collect()
);

/// An `inject` step is encoded as a read by a client with this reserved prefix. A caller's code that moves, drops or
/// copies steps, or renumbers their members, works on it unchanged.
const INJECTION: &str = "\0inject ";

impl From<&Instruction> for Action {
    fn from(instruction: &Instruction) -> Self {
        match instruction.clone() {
            Instruction::Request { request, member, client, expected, timeout } => {
                Self::Ask { request, member, lessee: client, answer: expected, patience: timeout }
            }
            Instruction::Fault(fault) => Self::Fault(fault),
            Instruction::Inject(Injection { fault, member, span, parameters }) => Self::Ask {
                request: Request::LeaseOf { item: parameters.to_string().into() },
                member: Some(member),
                lessee: Some(format!("{INJECTION}{fault}")),
                answer: None,
                patience: span.map(|span| span.0),
            },
        }
    }
}

impl From<&Action> for Instruction {
    fn from(action: &Action) -> Self {
        decode_injection(action).map(Self::Inject).unwrap_or_else(|| match action.clone() {
            Action::Ask { request, member, lessee, answer, patience } => Self::Request {
                request,
                member,
                client: lessee,
                expected: answer,
                timeout: patience,
            },
            Action::Fault(fault) => Self::Fault(fault),
        })
    }
}

fn decode_injection(action: &Action) -> Option<Injection> {
    let Action::Ask { request: Request::LeaseOf { item }, member, lessee, patience, .. } = action
    else {
        return None;
    };
    Some(Injection {
        fault: PartName::new(lessee.as_ref()?.strip_prefix(INJECTION)?)?,
        member: (*member)?,
        span: patience.map(Span),
        parameters: toml::from_slice(item.key()).ok()?,
    })
}
