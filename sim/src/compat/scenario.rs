//! The released form of a scenario. [`Action`] cannot get a variant for a registered fault, so the simulator works on a
//! [`Script`], and public functions convert.

use std::path::Path;
use std::time::Duration;

use lessor::{MemberId, Request};

use crate::generate::{for_cluster, for_standalone};
use crate::scenario::deployment::{Keys, Settings};
use crate::scenario::operation::{Activity, Fields, Operation, Workload};
use crate::scenario::recipe::Op;
use crate::scenario::variables::Variables;
use crate::scenario::{
    AnswerKind, AtMoment, Clocks, Condition, Configs, Delays, Disks, Ending, Expect, Expectation,
    Fault, Herd, Injection, Instruction, NetworkSettings, Origin, PartName, Policy, SCHEMA,
    ScenarioError, Script, ScriptExpect, ScriptStep, Span, Upkeep,
};

/// The input of a simulated run: settings, requests, faults and expectations.
///
/// It holds all of schemas 1 to 5. A file that has roles, ranges or `times_from` loads as a [`Script`]. A custom checker
/// or fault sees such a file with the times that it states, and with a number above `members` for each role or name.
/// It does not see the expectations that schema 7 adds, or a herd's `client` and `writes`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scenario {
    /// The file name without its extension.
    pub name: String,
    /// The comment at the top of the file.
    pub story: String,
    /// The seed of every random choice.
    pub seed: u64,
    /// Whether faults may have no effect. Generated and shrunk scenarios do not depend on each of
    /// their faults.
    pub may_miss: bool,
    /// Whether each member has a twin: a copy that gets the same inputs and must produce the same
    /// outputs.
    pub twins: bool,
    /// Whether each transaction is submitted to the store twice. The duplicate must have no effect.
    pub commits_twice: bool,
    /// Whether followers forward requests to the leader.
    pub forwards: bool,
    /// The cluster size, from 1 to 7. Member IDs start at 1.
    pub members: u8,
    /// The length of the run, in virtual time. With an `ending`, the audit follows.
    pub duration: Duration,
    /// The name of the members' store.
    pub store: PartName,
    /// The name of the host that runs the members.
    pub host: PartName,
    /// The members' settings.
    pub config: Configs,
    /// The name of the log implementation.
    pub log_name: PartName,
    /// The modelled log's latencies.
    pub log: Delays,
    /// The modelled log's election and compaction settings.
    pub upkeep: Upkeep,
    /// The disks' latency.
    pub disks: Disks,
    /// The network settings.
    pub network: NetworkSettings,
    /// The clocks' drift settings.
    pub clocks: Clocks,
    /// The liveness phase, in which faults heal, if there is one.
    pub ending: Option<Ending>,
    /// The steps, sorted by time. Simultaneous steps keep their order in the file.
    pub steps: Vec<Step>,
    /// The client groups.
    pub herds: Vec<Herd>,
    /// The expectations that the run must meet.
    pub expects: Vec<Expect>,
}

/// A request or fault, and its time. Equality ignores `line`.
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Clone, Debug)]
pub struct Step {
    pub at: Duration,
    /// The line in the file, for error messages.
    pub line: usize,
    pub action: Action,
}

/// What a step does. Any other step appears as an [`Ask`](Self::Ask) whose fields are opaque, except for `member`. A
/// `[deployment]` that the seed does not imply also appears as such a step, after the last one.
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// A client sends a request.
    Ask {
        request: Request,
        /// The member to send it to; by default the leader.
        member: Option<MemberId>,
        lessee: Option<String>,
        /// The expected response.
        answer: Option<AnswerKind>,
        /// The timeout after which the client retries at another member, until one responds. By
        /// default it sends one request and waits indefinitely.
        patience: Option<Duration>,
    },
    /// The simulator injects a fault.
    Fault(Fault),
}

impl Scenario {
    /// Reads a scenario from a file.
    ///
    /// # Errors
    ///
    /// [`ScenarioError::Io`] if the file cannot be read, [`ScenarioError::NoFile`] if it is not a
    /// regular file, [`ScenarioError::TooLarge`] if it exceeds
    /// [`MOST_BYTES`](crate::scenario::MOST_BYTES), and otherwise as for [`parse`](Self::parse).
    pub fn load(path: &Path) -> Result<Self, ScenarioError> {
        Self::exactly(path, &Script::from_file(path)?)
    }

    /// Parses a scenario from TOML. `label` names the file in errors, and its stem becomes the
    /// scenario's name.
    ///
    /// # Errors
    ///
    /// [`ScenarioError::OtherSchema`] for an unsupported schema version, and
    /// [`ScenarioError::Invalid`] for the first error in the text, or for what only a [`Script`] can hold.
    pub fn parse(label: impl AsRef<Path>, text: &str) -> Result<Self, ScenarioError> {
        Self::exactly(label.as_ref(), &Script::from_toml(&label, text)?)
    }

    /// Converts a script, unless that would change its meaning.
    fn exactly(path: &Path, script: &Script) -> Result<Self, ScenarioError> {
        let steps =
            script.steps.iter().filter(|it| !it.variables.is_empty() || it.downtime.is_some());
        let expects = script.expects.iter().filter(|it| {
            !it.variables.is_empty()
                || it.condition == Condition::OtherPrimary
                || it.to_released().is_none()
        });
        let of_file = (script.times_from != Origin::Start
            || !script.core.is_empty()
            || script.schema > SCHEMA
            || script.ranges.is_some()
            || script.herds.iter().any(|herd| herd.policy != Policy::Plain))
        .then_some(1);
        let lines = steps.map(|it| it.line).chain(expects.map(|it| it.line));
        let Some(line) = lines.min().or(of_file) else { return Ok(script.into()) };
        let message = "a `Scenario` has no fields for what schemas 6 to 10 add, such as roles, ranges and `lock`; load \
                       the file with `Script::from_file`, and run it with `Testbed::replay_script`";
        Err(ScenarioError::Invalid { path: path.to_owned(), line, message: message.to_owned() })
    }

    /// The same scenario on another log, without the faults that are impossible there. On `raft` the store is redb,
    /// which the log shares. `local` is for a standalone member.
    #[must_use]
    pub fn on_log(self, name: PartName) -> Self {
        Self::from(&Script::from(&self).on_log(name))
    }

    /// Serialises the scenario as TOML, omitting default settings.
    ///
    /// The result parses to an equal scenario, unless this one contains what a file cannot express:
    /// fractions of a millisecond, or keys that are not text.
    #[must_use]
    pub fn to_toml(&self) -> String {
        Script::from(self).to_toml()
    }
}

/// Generates a seed's scenario, named `seed-` and the number.
#[must_use]
pub fn generate(seed: u64) -> Scenario {
    Scenario::from(&for_cluster(seed))
}

/// As [`generate`], for a standalone member on its production log.
#[must_use]
pub fn generate_alone(seed: u64) -> Scenario {
    Scenario::from(&for_standalone(seed))
}

impl Step {
    /// The step's line, for error messages; for a generated step, its time.
    #[must_use]
    pub fn location(&self) -> String {
        ScriptStep::from(self).location()
    }

    /// The step's action, as written in a file.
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
    /// The members that the action names.
    pub fn members_mut(&mut self) -> Vec<&mut MemberId> {
        match self {
            Self::Ask { member, .. } => member.iter_mut().collect(),
            Self::Fault(fault) => fault.members_mut(),
        }
    }

    /// Maps the members that the action names into a cluster of this size.
    pub fn fold_members(&mut self, members: u64) {
        let mut instruction = Instruction::from(&*self);
        instruction.fold_members(members);
        *self = Self::from(&instruction);
    }
}

impl From<&Step> for ScriptStep {
    fn from(Step { at, line, action }: &Step) -> Self {
        Self::new(*at, *line, action.into())
    }
}

impl From<&ScriptStep> for Step {
    fn from(ScriptStep { at, line, action, .. }: &ScriptStep) -> Self {
        Self { at: *at, line: *line, action: action.into() }
    }
}

impl ScriptExpect {
    fn from_released((position, Expect { line, what }): (usize, &Expect)) -> Self {
        let (at, to, member, condition) = match what.clone() {
            Expectation::Expired { from, to, every, at_least, at_most } => {
                (from, Some(to), None, Condition::Expired { every, at_least, at_most })
            }
            Expectation::At { at, mut member, what } => {
                let condition = match what {
                    AtMoment::Present(id, present) => Condition::Present(id, present),
                    AtMoment::Items(id, items) => Condition::Items(id, items),
                    AtMoment::Holder(item, holder) => Condition::Holder(item, holder),
                    AtMoment::Leases(count) => Condition::Leases(count),
                    AtMoment::Remaining { lease, at_least, at_most } => {
                        Condition::Remaining { lease, at_least, at_most }
                    }
                    AtMoment::Primary(primary) => {
                        member = primary;
                        Condition::Primary
                    }
                };
                (at, None, member, condition)
            }
        };
        Self { position, line: *line, at, to, member, condition, variables: Variables::default() }
    }

    /// Returns `None` for what schema 7 adds.
    fn to_released(&self) -> Option<Expect> {
        let Self { line, at, to, mut member, .. } = *self;
        let what = match self.condition.clone() {
            Condition::Present(id, present) => AtMoment::Present(id, present),
            Condition::Items(id, items) => AtMoment::Items(id, items),
            Condition::Holder(item, holder) => AtMoment::Holder(item, holder),
            Condition::Leases(count) => AtMoment::Leases(count),
            Condition::Remaining { lease, at_least, at_most } => {
                AtMoment::Remaining { lease, at_least, at_most }
            }
            Condition::Primary | Condition::OtherPrimary => AtMoment::Primary(member.take()),
            Condition::Lock(..) | Condition::Lapsed(_) => return None,
            Condition::Expired { every, at_least, at_most } => {
                let what = Expectation::Expired { from: at, to: to?, every, at_least, at_most };
                return Some(Expect { line, what });
            }
        };
        to.is_none().then_some(Expect { line, what: Expectation::At { at, member, what } })
    }
}

/// Builds a scenario or a script from the fields that both have.
macro_rules! convert {
    ($from:ident $(, $own:ident)*) => {
        convert!($from $(, $own)*; name story seed may_miss twins commits_twice forwards members duration store host
            config log_name log upkeep disks network clocks ending)
    };
    ($from:ident $(, $own:ident)*; $($same:ident)*) => {
        Self {
            $($same: $from.$same.to_owned(),)*
            steps: $from.steps.iter().map(Into::into).collect(),
            $($own,)*
        }
    };
}

/// The view that custom checkers and faults get. It loses what only a script can hold.
#[doc(hidden)]
impl From<&Script> for Scenario {
    fn from(script: &Script) -> Self {
        let expects = script.expects.iter().filter_map(ScriptExpect::to_released).collect();
        let herds = script.released_herds();
        let mut scenario = convert!(script, herds, expects);
        let keys = script.deployment.keys(script);
        if !script.has_implied_settings() {
            let keys = toml::Table::try_from(keys).expect("it is a struct");
            let at = script.steps.last().map_or(Duration::ZERO, |step| step.at);
            let action = (&inject(TUNE, MemberId(1), None, keys)).into();
            scenario.steps.push(Step { at, line: 0, action });
        }
        scenario
    }
}

impl From<&Scenario> for Script {
    fn from(scenario: &Scenario) -> Self {
        let deployment = Settings::of_seed(scenario.seed);
        let times_from = Origin::Start;
        let core = Variables::default();
        let is_log_required = false;
        let schema = SCHEMA;
        let ranges = None;
        let herds = scenario.herds.iter().cloned().map(Into::into).collect();
        let expects =
            scenario.expects.iter().enumerate().map(ScriptExpect::from_released).collect();
        let mut script = convert!(
            scenario,
            deployment,
            times_from,
            core,
            is_log_required,
            schema,
            ranges,
            herds,
            expects
        );
        for (position, step) in script.steps.iter_mut().enumerate() {
            step.position = Some(position);
        }
        script.take_settings_from_steps();
        script
    }
}

/// The step that holds the `[deployment]` in a [`Scenario`], and in schema 2.
pub(crate) const TUNE: &str = "tune";

impl Script {
    pub(crate) fn released_herds(&self) -> Vec<Herd> {
        self.herds.iter().map(|herd| herd.base.clone()).collect()
    }

    pub(super) fn has_implied_settings(&self) -> bool {
        self.deployment.keys(self) == Settings::of_seed(self.seed).keys(self)
    }

    /// Before schema 7, only `open` used the `ttl` of a `recipe`.
    pub(crate) fn drop_ignored_ttls(&mut self) {
        for step in &mut self.steps {
            if let Instruction::Operation(operation) = &mut step.action
                && let Activity::Client(Workload::Recipe(recipe)) = &mut operation.what
                && recipe.op != Op::Open
            {
                recipe.ttl = None;
            }
        }
    }

    /// Moves the settings of `tune` steps into `deployment`. An invalid step stays, so that a testbed rejects it. In a
    /// file, a `tune` step after time zero has no effect.
    pub(crate) fn take_settings_from_steps(&mut self) {
        self.steps.retain(|step| {
            let tune = step.action.injection().filter(|it| it.fault.as_str() == TUNE);
            let Some(Ok(keys)) = tune.map(|it| it.parameters.clone().try_into()) else {
                return true;
            };
            if step.line == 0 || step.at.is_zero() {
                self.deployment = Settings::new(self.seed, keys);
            }
            false
        });
    }
}

/// Schema 2 writes each operation as an `inject` step.
impl From<Injection> for Instruction {
    fn from(injection: Injection) -> Self {
        injection
            .as_operation()
            .and_then(Result::ok)
            .map_or(Self::Inject(injection), Self::Operation)
    }
}

impl Injection {
    /// Returns the parse error that kept a step with a built-in name from being converted, if any.
    pub(crate) fn built_in_error(&self) -> Option<toml::de::Error> {
        if self.fault.as_str() == TUNE {
            self.parameters.clone().try_into::<Keys>().err()
        } else {
            self.as_operation()?.err()
        }
    }

    fn as_operation(&self) -> Option<Result<Operation, toml::de::Error>> {
        let Self { fault, member, span, parameters } = self.clone();
        Operation::read(fault.as_str(), Fields { member: Some(member), span, parameters })
    }
}

fn inject(
    name: &str,
    member: MemberId,
    span: Option<Span>,
    parameters: toml::Table,
) -> Instruction {
    let fault = PartName::new(name).expect("it is a valid name");
    Instruction::Inject(Injection { fault, member, span, parameters })
}

/// An `inject` step is encoded as a `LeaseOf` request from a client whose name has this reserved prefix. A caller's
/// code that moves, drops or copies steps, or renumbers their members, works on such a step unchanged.
const INJECTION: &str = "\0inject ";

impl From<&Instruction> for Action {
    fn from(instruction: &Instruction) -> Self {
        match instruction.clone() {
            Instruction::Request { request, member, client, expected, timeout } => {
                Self::Ask { request, member, lessee: client, answer: expected, patience: timeout }
            }
            Instruction::Fault(fault) => Self::Fault(fault),
            Instruction::Operation(operation) => {
                let Operation { member, span, ref what } = operation;
                Self::from(&inject(what.name(), member, span, operation.fields().parameters))
            }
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
        decode_injection(action).map(Self::from).unwrap_or_else(|| match action.clone() {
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
