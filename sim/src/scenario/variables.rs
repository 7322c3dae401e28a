//! What a scenario leaves open until it runs: members that it names by role, and times that the seed draws.
//!
//! Faults and expectations are released types that hold a [`MemberId`]. So such a member is a *placeholder* there: a
//! number that no member has, and that indexes the selectors of its step.

use std::collections::BTreeMap;
use std::fmt;
use std::mem::take;
use std::time::Duration;

use lessor::{MemberId, Request};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::operation::{Activity, Disruption, Workload};
use super::trigger::RoleFilter;
use super::{Fault, Instruction, Script, ScriptStep};

/// The open parts of a step or an expectation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Variables {
    /// The selector of each placeholder.
    pub(crate) members: Vec<Selector>,
    /// The names that `as` gives to the roles among `members`, in order.
    pub(crate) names: Vec<String>,
    /// The width of the range in `at`. The step holds the lower end.
    pub(crate) at_spread: Duration,
    /// The same for the action's fields that have a range.
    pub(crate) spreads: BTreeMap<Field, Duration>,
}

/// A field of an action that takes a range.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, strum::IntoStaticStr, strum::VariantArray,
)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Field {
    For,
    Ttl,
    Lasts,
}

/// The value that a seed has drawn from a range.
pub(crate) struct Drawn {
    /// Names the range, as in "`ttl` of herd-1".
    pub(crate) range: String,
    pub(crate) value: Duration,
}

/// A member that is known only when its step runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Selector {
    /// A member with this role, and with none of these names.
    Role(RoleFilter, Vec<String>),
    /// The member that an earlier step has given this name.
    Name(String),
}

const FIRST_PLACEHOLDER: u64 = 1 << 40;
/// The most placeholders in one step.
pub(super) const MAX_PLACEHOLDERS: usize = 64;

pub(super) fn placeholder(position: usize) -> MemberId {
    MemberId(FIRST_PLACEHOLDER + position as u64)
}

/// The position of a placeholder's selector, or `None` for any other number.
pub(crate) fn placeholder_position(member: MemberId) -> Option<usize> {
    let position = usize::try_from(member.0.checked_sub(FIRST_PLACEHOLDER)?).ok()?;
    (position < MAX_PLACEHOLDERS).then_some(position)
}

/// Whether a step may name this member in a cluster of this size.
pub(crate) fn is_member(member: MemberId, members: u8) -> bool {
    (1..=members.into()).contains(&member.0) || placeholder_position(member).is_some()
}

impl Variables {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn selector(&self, member: MemberId) -> Option<&Selector> {
        self.members.get(placeholder_position(member)?)
    }
}

impl Selector {
    pub(super) fn of(word: &str) -> Self {
        word.parse()
            .map_or_else(|_| Self::Name(word.to_owned()), |role| Self::Role(role, Vec::new()))
    }

    /// The names that the selector uses.
    pub(super) fn names(&self) -> &[String] {
        match self {
            Self::Role(_, excluded) => excluded,
            Self::Name(name) => std::slice::from_ref(name),
        }
    }

    /// Whether several members can match, so that the seed picks one.
    pub(crate) fn is_ambiguous(&self) -> bool {
        matches!(self, Self::Role(RoleFilter::Follower | RoleFilter::Any, _))
    }
}

/// Writes the selector as a TOML value.
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(role, excluded) if excluded.is_empty() => write!(f, "\"{role}\""),
            Self::Role(role, excluded) => write!(f, "{{ role = \"{role}\", not = {excluded:?} }}"),
            Self::Name(name) => write!(f, "\"{name}\""),
        }
    }
}

impl Script {
    /// The scenario with each range replaced by the time that its seed draws. Both give the same run.
    pub(crate) fn drawn(&self) -> Self {
        self.draw().0
    }

    /// As [`drawn`](Self::drawn), with the value of each range. Every seed gives these in the same order.
    pub(crate) fn draw(&self) -> (Self, Vec<Drawn>) {
        let mut drawn = self.clone();
        let mut values = Vec::new();
        let mut random = ChaCha8Rng::seed_from_u64(self.seed);
        random.set_stream(8);
        let mut draw = |least: Duration, spread: Duration, range: fmt::Arguments<'_>| {
            if spread.is_zero() {
                return least;
            }
            let millis = u128::from(random.next_u64()) % (spread.as_millis() + 1);
            let value = least
                + Duration::from_millis(u64::try_from(millis).expect("it is a remainder of a u64"));
            values.push(Drawn { range: range.to_string(), value });
            value
        };
        for step in drawn.steps.iter_mut().filter(|step| !step.variables.is_empty()) {
            let place = format!("{} in line {}", step.action.name(), step.line);
            step.at =
                draw(step.at, take(&mut step.variables.at_spread), format_args!("`at` of {place}"));
            for (field, spread) in take(&mut step.variables.spreads) {
                let key: &str = field.into();
                step.update(field, |least| draw(least, spread, format_args!("`{key}` of {place}")));
            }
        }
        for expect in &mut drawn.expects {
            let spread = take(&mut expect.variables.at_spread);
            expect.at =
                draw(expect.at, spread, format_args!("`at` of expect in line {}", expect.line));
        }
        for herd in &mut drawn.herds {
            if let Some(spread) = drawn.ttl_spreads.remove(&herd.first_lease) {
                let name = herd.name.escape_debug();
                herd.ttl =
                    draw(herd.ttl.as_duration(), spread, format_args!("`ttl` of {name}")).into();
            }
        }
        // A scenario that was built in code may be unsorted, and its checkers may rely on the steps' positions.
        if self.steps.iter().any(|step| !step.variables.at_spread.is_zero()) {
            drawn.steps.sort_by_key(|step| step.at);
        }
        (drawn, values)
    }

    /// Moves every time but the duration.
    pub(crate) fn postpone(&mut self, by: Duration) {
        self.steps.iter_mut().for_each(|step| step.at += by);
        self.ending.iter_mut().for_each(|ending| ending.at += by);
        for herd in &mut self.herds {
            herd.start += by;
            herd.until = herd.until.map(|until| until + by);
        }
        for expect in &mut self.expects {
            expect.at += by;
            expect.to = expect.to.map(|to| to + by);
        }
    }
}

impl ScriptStep {
    /// Replaces the value of a field, if the action has it.
    fn update(&mut self, field: Field, new: impl FnOnce(Duration) -> Duration) {
        let span = match &mut self.action {
            Instruction::Request { request, .. } => {
                if let Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. } = request {
                    *ttl = new(ttl.as_duration()).into();
                }
                return;
            }
            Instruction::Fault(Fault::Pause { span, .. }) => Some(span),
            Instruction::Fault(fault) => fault.span_mut().unwrap_or(&mut self.downtime).as_mut(),
            Instruction::Inject(injection) => injection.span.as_mut(),
            Instruction::Operation(operation) => match (field, &mut operation.what) {
                (Field::For, _) => operation.span.as_mut(),
                (Field::Ttl, Activity::Client(Workload::Recipe(recipe))) => recipe.ttl.as_mut(),
                (Field::Lasts, Activity::Fault(Disruption::Client(fault))) => {
                    Some(&mut fault.lasts)
                }
                (Field::Ttl | Field::Lasts, _) => None,
            },
        };
        if let Some(span) = span {
            span.0 = new(span.0);
        }
    }
}
