//! Where a replay stops in a debugger. A run is a sequence of numbered steps. One replay finds the step of a line
//! or a failure, and the next one stops there.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use lessor::MemberId;
use serde::{Deserialize, Serialize};

use super::events::Detail;
use super::report::Report;
use crate::judge::{Event, Kind, Topic};
use crate::model::text::moment;
use crate::scenario::seconds_or_span;

/// Where a user wants to stop.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Breakpoint {
    /// Before the first deviation, violation or unmet expectation.
    Violation,
    /// Before the event that a warning is about: a line of its client or a write, at this time.
    Warning { at: Duration, client: String },
    /// Before the first line from this time on that contains the text.
    Line { from: Duration, text: String },
}

/// A step at which to stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Stop {
    pub(crate) step: u64,
    /// Whether a member handles an input right after the step.
    pub(crate) is_input: bool,
}

/// A point of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    pub(crate) step: u64,
    /// Where to stop to watch it happen. For a member's output, that is the input that caused it.
    pub(crate) stop: Stop,
}

/// Counts the steps of a run: its events, and what its clients do.
#[derive(Clone, Debug, Default)]
pub(crate) struct StepCounter {
    position: Position,
    last_inputs: BTreeMap<MemberId, u64>,
    last_of_clients: Option<u64>,
    stop_at: Option<u64>,
}

impl Breakpoint {
    /// The event log of both replays. A line can only be found if it is shown, and disk operations are steps only then.
    pub(crate) fn detail(&self) -> Option<Detail> {
        (*self != Self::Violation).then(|| Detail { all: true, ..Detail::default() })
    }

    /// Finds the step in a replay, and describes it.
    pub(crate) fn locate(&self, report: &Report) -> Result<(Stop, String), String> {
        let (from, text) = match self {
            Self::Violation => {
                let first = report.trace.failures().iter().min_by_key(|it| it.position.step);
                let first = first.ok_or("the run does not fail; give the time of a trace line")?;
                return Ok((first.position.stop, format!("the failure at {}", moment(first.at))));
            }
            Self::Warning { at, client } => {
                let found = report.trace.annotated().find(|(line, note)| {
                    line.at >= *at
                        && (note.tag.topic == Topic::Write
                            || note.tag.client.as_ref() == Some(client))
                });
                let (line, note) = found
                    .ok_or("the trace lacks the warning's event; give the time of a trace line")?;
                return Ok((note.position.stop, single_spaced(&line.to_string())));
            }
            Self::Line { from, text } => (from, text),
        };
        let mut lines = report.trace.annotated().filter(|(_, note)| note.position.step > 0);
        let found = lines.find_map(|(line, note)| {
            let shown = single_spaced(&line.to_string());
            (line.at >= *from && shown.contains(text)).then_some((note.position.stop, shown))
        });
        found.ok_or_else(|| {
            let with = if text.is_empty() { String::new() } else { format!(" with {text:?}") };
            let end = moment(report.virtual_time);
            format!(
                "the trace has no line{with} from {} to its end at {end}; copy one from the trace",
                moment(*from)
            )
        })
    }
}

impl FromStr for Breakpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = single_spaced(text.trim_start_matches([' ', '|']));
        if text == "violation" {
            return Ok(Self::Violation);
        }
        let (time, text) = text.split_once(' ').unwrap_or((&text, ""));
        let from = seconds_or_span(time).ok_or(
            "a breakpoint is `violation`, or a time and optionally text of a trace line, such as '12.5 promote'",
        )?;
        Ok(Self::Line { from, text: text.to_owned() })
    }
}

impl StepCounter {
    pub(crate) fn stop_at(&mut self, step: u64) {
        self.stop_at = Some(step);
    }

    pub(crate) fn position(&self) -> Position {
        self.position
    }

    pub(crate) fn handle_event(&mut self, event: &Event<'_>) {
        self.advance();
        let Some(member) = event.member else { return };
        if let Kind::Input(_) = event.kind {
            self.last_inputs.insert(member, self.position.step);
        }
        if let Kind::Input(_) | Kind::Handled { .. } | Kind::Output(_) = event.kind {
            self.position.stop = self.last_input(Some(member)).unwrap_or(self.position.stop);
        }
    }

    pub(crate) fn handle_client_step(&mut self) {
        self.advance();
        self.last_of_clients = Some(self.position.step);
    }

    pub(crate) fn advance(&mut self) {
        let step = self.position.step + 1;
        self.position = Position { step, stop: Stop { step, is_input: false } };
        if self.stop_at == Some(step) {
            crate::debugger::breakpoint();
        }
    }

    /// The position of a failure that has just been found. It stops at the last input of the member at fault or, without
    /// one, at whatever a client or a member did last.
    pub(crate) fn failure_position(
        &self,
        member: Option<MemberId>,
        is_of_clients: bool,
    ) -> Position {
        let of_clients = self.last_of_clients.map(|step| Stop { step, is_input: false });
        let of_clients = of_clients.filter(|_| is_of_clients && member.is_none());
        let stop = of_clients.or_else(|| self.last_input(member)).unwrap_or(self.position.stop);
        Position { stop, ..self.position }
    }

    /// The last input of a member, or of any.
    fn last_input(&self, member: Option<MemberId>) -> Option<Stop> {
        let step = match member {
            Some(member) => self.last_inputs.get(&member),
            None => self.last_inputs.values().max(),
        };
        Some(Stop { step: *step?, is_input: true })
    }
}

fn single_spaced(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}
