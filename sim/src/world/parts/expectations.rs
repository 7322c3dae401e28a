//! The expectations of a run, and what they need to know of its past.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut, Range};
use std::time::Duration;

use lessor::{Item, MemberId};

use super::guarantees::Guarantees;
use crate::scenario::{Condition, Script, ScriptExpect, Start};

#[derive(Default)]
pub(crate) struct Expectations {
    all: Vec<Tracked>,
    /// Whether the scenario has an expectation or an `answer`, and its duration has begun and not ended.
    pub(crate) is_watching: bool,
    /// `None` unless an expectation asks for lapses.
    pub(crate) guarantees: Option<Guarantees>,
    /// Since when the leader has been paused, or without a quorum.
    pub(crate) quorum_lost_at: Option<Duration>,
    pub(crate) availability: Availability,
    /// The keys that each member has in its host's table, among those that expectations name.
    pub(crate) host_keys: BTreeMap<MemberId, BTreeSet<Item>>,
    /// The steps whose faults have been in effect while the subject of a later check was live.
    pub(crate) exercised: BTreeSet<usize>,
    /// When the last `answer` was checked.
    pub(crate) answered_at: Option<Duration>,
}

/// An expectation, whose member is resolved once it is due.
pub(crate) struct Tracked {
    pub(crate) expect: ScriptExpect,
    pub(crate) stage: Stage,
    /// Whether the condition can be read before it is due, so that its `gaps` are known.
    pub(crate) is_timed: bool,
    /// The periods in which the condition was false. An open one ends at `Duration::MAX`.
    pub(crate) gaps: Vec<Range<Duration>>,
    /// The most clients that have held or awaited its lock at once, while it was due.
    pub(crate) contenders: usize,
    /// The items of the condition that no lease has held so far.
    pub(crate) unseen: Vec<Item>,
    /// For a condition on clients: from when the first has contended or renewed until the last has stopped.
    pub(crate) live: Option<Range<Duration>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stage {
    Waiting,
    /// The condition must hold now, or its lookup is in flight.
    Due,
    /// The expectation was missed, and its condition has not become true since.
    Overdue,
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Availability {
    #[default]
    Starting,
    /// Since its first election, the cluster has always had a leader with a quorum, or been able to elect one.
    Kept,
    Lost,
}

impl Expectations {
    pub(crate) fn new(scenario: &Script) -> Self {
        let has_faults = scenario.steps.iter().any(|step| step.action.is_harmful());
        let track = |expect: &ScriptExpect| Tracked {
            expect: expect.clone(),
            stage: Stage::Waiting,
            is_timed: has_faults
                && expect.condition.is_on_state()
                && expect.variables.members.iter().all(|it| !it.is_ambiguous()),
            gaps: Vec::new(),
            contenders: 0,
            unseen: expect.condition.items().to_vec(),
            live: None,
        };
        let counts_lapses =
            scenario.expects.iter().any(|it| matches!(it.condition, Condition::Lapsed(_)));
        Self {
            all: scenario.expects.iter().map(track).collect(),
            is_watching: !scenario.expects.is_empty()
                || scenario.steps.iter().any(|step| step.answer_id().is_some()),
            guarantees: counts_lapses.then(Guarantees::default),
            ..Self::default()
        }
    }

    pub(crate) fn all(&self) -> &[Tracked] {
        &self.all
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Tracked> {
        self.all.iter_mut()
    }
}

impl Tracked {
    pub(crate) fn observe(&mut self, now: Duration, is_true: bool) {
        match self.gaps.last_mut().filter(|gap| gap.end == Duration::MAX) {
            Some(open) if is_true => open.end = now,
            None if !is_true => self.gaps.push(now..Duration::MAX),
            Some(_) | None => {}
        }
    }

    pub(crate) fn observe_subject(&mut self, now: Duration, is_live: bool) {
        if is_live {
            self.live.get_or_insert(now..now).end = Duration::MAX;
        } else if let Some(live) = &mut self.live {
            live.end = live.end.min(now);
        }
    }

    /// Whether the rest of the run can add nothing. After a missed deadline it tells how late the condition came true.
    pub(crate) fn is_settled(&self) -> bool {
        match self.stage {
            Stage::Waiting | Stage::Due => false,
            Stage::Overdue => !self.is_timed || matches!(self.expect.start, Start::AfterEnd(_)),
            Stage::Done => true,
        }
    }

    /// Whether the condition must be read whenever the state may have changed.
    pub(crate) fn is_watched(&self) -> bool {
        match self.stage {
            Stage::Waiting | Stage::Overdue => self.is_timed,
            Stage::Due => self.expect.condition.is_on_state(),
            Stage::Done => false,
        }
    }
}

impl Index<usize> for Expectations {
    type Output = Tracked;

    fn index(&self, number: usize) -> &Tracked {
        &self.all[number]
    }
}

impl IndexMut<usize> for Expectations {
    fn index_mut(&mut self, number: usize) -> &mut Tracked {
        &mut self.all[number]
    }
}
