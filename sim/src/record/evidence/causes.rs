//! The lines that evidence must show: the causes of the failing event, the events that the checker compared, and the
//! call that awaits its response.

use std::collections::{BTreeMap, BTreeSet};

use super::{Annotated, Failure};
use crate::judge::{Subject, Topic};
use crate::model::text;
use crate::record::tag::{CallStage, CallTag};

#[derive(Default)]
pub(super) struct Causes {
    /// Positions in the trace.
    pub(super) lines: BTreeSet<usize>,
    /// Says which step a pending call lacks.
    pub(super) missing: Option<String>,
}

/// `causes` has the cause of each event, from event 1 on.
pub(super) fn find(failure: &Failure, lines: &[Annotated<'_>], causes: &[Option<u64>]) -> Causes {
    let end = lines.iter().rposition(|line| failure.follows(*line)).map_or(0, |last| last + 1);
    let lines = &lines[..end];
    let numbered = lines.iter().enumerate().filter_map(|(at, (_, note))| Some((note.event?, at)));
    let graph = Graph { lines, causes, positions: numbered.collect() };
    let mut found = Causes::default();
    found.lines.extend(graph.chain(failure.event).take(CHAIN));
    found.lines.extend(compared(failure, lines));
    if failure.has(Topic::Response) {
        graph.add_pending_call(failure, &mut found);
    }
    found.lines.retain(|at| lines[*at].1.tag.topic != Topic::Routine);
    found
}

/// The lines of the events that the checker compared. Where several lines have such an event's time, the ones that
/// share a subject with the failure win.
fn compared(failure: &Failure, lines: &[Annotated<'_>]) -> Vec<usize> {
    let mut found = Vec::new();
    for subject in &failure.subjects {
        let Subject::Event(at) = subject else { continue };
        let then =
            (0..lines.len()).filter(|it| lines[*it].0.at == *at && failure.is_in_view(lines[*it]));
        let (related, others): (Vec<_>, Vec<_>) =
            then.partition(|it| lines[*it].1.tag.names_any(&failure.subjects));
        found.extend(if related.is_empty() { others } else { related }.into_iter().take(2));
    }
    found
}

struct Graph<'a> {
    lines: &'a [Annotated<'a>],
    causes: &'a [Option<u64>],
    /// The position of each event that has a line.
    positions: BTreeMap<u64, usize>,
}

impl Graph<'_> {
    /// An event and its transitive causes, latest first.
    fn ancestry(&self, event: Option<u64>) -> impl Iterator<Item = u64> {
        let cause = |event: &u64| *self.causes.get(usize::try_from(event.checked_sub(1)?).ok()?)?;
        std::iter::successors(event, cause)
    }

    fn chain(&self, event: Option<u64>) -> impl Iterator<Item = usize> {
        self.ancestry(event).filter_map(|event| self.positions.get(&event).copied())
    }

    /// Adds the oldest call on the failure's subjects that has no response, and compares it with the last call of its
    /// kind that succeeded.
    fn add_pending_call(&self, failure: &Failure, found: &mut Causes) {
        let calls = self.lines.iter().enumerate().filter_map(|(at, (_, note))| {
            note.tag.call.filter(|_| note.tag.names_any(&failure.subjects)).map(|call| (at, call))
        });
        let (sent, ended): (Vec<(usize, CallTag)>, Vec<_>) =
            calls.partition(|(_, call)| call.stage == CallStage::Sent);
        let ended_ids = BTreeSet::from_iter(ended.iter().map(|(_, call)| call.id));
        let Some(&(start, call)) = sent.iter().find(|(_, call)| !ended_ids.contains(&call.id))
        else {
            return;
        };
        let Some(request) = self.lines[start].1.event else { return };
        let is_effect = |at: &usize| {
            failure.is_in_view(self.lines[*at])
                && self.ancestry(self.lines[*at].1.event).any(|event| event == request)
        };
        let effects = Vec::from_iter((start..self.lines.len()).filter(is_effect).take(CHAIN));
        found.lines.extend(&effects);

        let is_model = |(at, other): &&(usize, CallTag)| {
            *at < start && other.stage == CallStage::Succeeded && other.operation == call.operation
        };
        let Some(&(success, _)) = ended.iter().rfind(is_model) else { return };
        let steps = Vec::from_iter(self.chain(self.lines[success].1.event));
        let topic = |at: &usize| self.lines[*at].1.tag.topic;
        let mut lacking =
            steps.iter().rev().filter(|step| effects.iter().all(|it| topic(it) != topic(step)));
        let step = lacking.find_map(|step| describe_step(topic(step)));
        let Some((step, first)) = step.zip(steps.last()) else { return };
        found.lines.extend([*first, success]);
        found.missing = Some(format!(
            "missing after the {} of {}: {step}; the one of {} took {}",
            call.operation,
            text::moment(self.lines[start].0.at),
            text::moment(self.lines[*first].0.at),
            text::span(self.lines[success].0.at - self.lines[*first].0.at),
        ));
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others are no steps of a call")]
fn describe_step(topic: Topic) -> Option<&'static str> {
    Some(match topic {
        Topic::Request => "the member receives it",
        Topic::ReadIndex => "the member confirms its leadership",
        Topic::Proposal => "the member proposes it",
        Topic::Entry => "the member applies it",
        Topic::Commit => "the member commits it",
        Topic::Response => "the member responds correctly",
        _ => return None,
    })
}

/// The most lines of one chain of causes or effects.
const CHAIN: usize = 6;
