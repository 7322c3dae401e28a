//! What the fuzzer may find in a store. A write that has begun adds a possible state, and one that is acknowledged
//! rules out the earlier states.

use super::batches::describe;
use super::files::BLOCK_BYTES;
use crate::storage::model::Model;
use crate::storage::ranks::Ranks;

pub(super) struct Expected {
    /// The acknowledged state, and those of failed writes since.
    possible: Vec<State>,
    /// The logs since the last checkpoint. An acknowledged one has the offset at which its journal record ends.
    journalled: Vec<(Model, Option<usize>)>,
    /// Damage from this offset of the journal on is harmless.
    harmless_from: usize,
    /// The lowest offset of any other damage.
    damaged_at: Option<usize>,
}

#[derive(Clone, Default)]
struct State {
    log: Model,
    is_barred: bool,
}

impl Expected {
    pub(super) fn new() -> Self {
        Self {
            possible: vec![State::default()],
            journalled: Vec::new(),
            harmless_from: 0,
            damaged_at: None,
        }
    }

    pub(super) fn begin_save(&mut self, log: &Model) {
        self.possible.push(State { log: log.clone(), is_barred: false });
        self.journalled.push((log.clone(), None));
        // A torn record can hide where the records end.
        self.harmless_from = usize::MAX;
    }

    /// The save is acknowledged. Its journal record ends at `end`, which is 0 for a checkpoint.
    pub(super) fn finish_save(&mut self, end: usize) {
        self.possible.drain(..self.possible.len() - 1);
        if end == 0 {
            self.journalled.drain(..self.journalled.len() - 1);
            self.damaged_at = None;
        }
        self.journalled.last_mut().unwrap().1 = Some(end);
        // Only an intact block after the last record proves that it is the last.
        self.harmless_from = end + BLOCK_BYTES;
    }

    /// The store has all entries, so its journal means nothing.
    pub(super) fn handle_complete(&mut self) {
        self.harmless_from = 0;
        self.damaged_at = None;
    }

    /// Returns whether the damage is harmless.
    pub(super) fn handle_damage(&mut self, offset: usize) -> bool {
        let is_harmless = offset >= self.harmless_from;
        if !is_harmless {
            self.damaged_at = Some(self.damaged_at.map_or(offset, |at| at.min(offset)));
        }
        is_harmless
    }

    pub(super) fn handle_bar(&mut self, is_acknowledged: bool) {
        let barred = self.possible.iter().map(|state| State { is_barred: true, ..state.clone() });
        self.add(barred.collect(), is_acknowledged);
    }

    /// `was_barred` is the result of `resume`, unless that has failed.
    pub(super) fn handle_resume(&mut self, was_barred: Option<bool>) {
        if let Some(was_barred) = was_barred {
            self.possible.retain(|state| state.is_barred == was_barred);
            let [expected, actual] = if was_barred { ["no", "a"] } else { ["a", "no"] };
            assert!(
                !self.possible.is_empty(),
                "expected `resume` to find {expected} bar, but it finds {actual} bar"
            );
        }
        let barred = self.possible.iter().filter(|state| state.is_barred);
        self.add(barred.map(State::resumed).collect(), was_barred == Some(true));
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.damaged_at.is_some()
    }

    pub(super) fn may_be_barred(&self) -> bool {
        self.possible.iter().any(|state| state.is_barred)
    }

    /// The possible logs, the acknowledged one first.
    pub(super) fn logs(&self) -> Vec<&Model> {
        self.possible.iter().map(|state| &state.log).collect()
    }

    /// The logs that have every acknowledged record before the damage, the shortest first.
    pub(super) fn salvageable_logs(&self) -> Vec<&Model> {
        let is_intact =
            |(_, end): &(Model, Option<usize>)| end.is_some() && *end <= self.damaged_at;
        let first = self.journalled.iter().rposition(is_intact).expect("a checkpoint is intact");
        self.journalled[first..].iter().map(|(log, _)| log).collect()
    }

    /// Checks the log with which a store has opened.
    pub(super) fn check_opened(&self, found: &Model) {
        let unbarred = self.possible.iter().filter(|state| !state.is_barred);
        let logs = Vec::from_iter(unbarred.map(|state| &state.log));
        assert!(!logs.is_empty(), "expected the barred store to refuse a start, but it opens");
        assert!(
            logs.contains(&found),
            "after a restart, {}",
            Vec::from_iter(logs.iter().map(|log| difference(log, found)))
                .join("; if the next, failed write has survived, ")
        );
    }

    fn add(&mut self, states: Vec<State>, is_acknowledged: bool) {
        if is_acknowledged {
            self.possible.clear();
        }
        self.possible.extend(states);
    }
}

impl State {
    /// A resumed store is newer than its copies, and has the highest rank against every other member.
    fn resumed(&self) -> Self {
        let mut log = self.log.clone();
        let stores = log.stores.as_mut().unwrap();
        stores.outdate_copies(1);
        let mut others = stores.by_member.clone();
        let own = others.remove(&1).unwrap_or_default();
        log.ranks = Some(Ranks::resumed(own, others.into_keys()));
        log.waited = Some(std::time::Duration::ZERO);
        Self { log, is_barred: false }
    }
}

/// The first difference between two logs, in words.
fn difference(expected: &Model, found: &Model) -> String {
    match facts(expected).into_iter().zip(facts(found)).find(|(one, other)| one != other) {
        Some((expected, found)) => format!("expected {expected}, but the store has {found}"),
        None => format!("expected {expected:?}, but the store has {found:?}"),
    }
}

fn facts(log: &Model) -> Vec<String> {
    let Model {
        base,
        entries,
        hard_state,
        voters,
        stores,
        directory,
        installing,
        lineage,
        ranks,
        waited,
    } = log;
    let members = &voters.members;
    let mut facts = vec![
        format!("a log that starts after entry {} of term {}", base.0, base.1),
        format!("a log that ends at entry {}", log.last()),
        format!(
            "term {}, vote {} and commit {}",
            hard_state.term, hard_state.vote, hard_state.commit
        ),
        format!(
            "voters {:?} and learners {:?} from index {}",
            members.voters, members.learners, voters.at
        ),
        stores.as_ref().map_or("no store IDs".into(), |it| format!("{it:?}")),
        format!("{directory:?}"),
        installing.as_ref().map_or("no snapshot to install".into(), |it| {
            format!("a snapshot of term {} to install at {}", it.term, it.index)
        }),
        format!("{lineage:?}"),
        ranks.as_ref().map_or("no ranks".into(), |it| format!("{it:?}")),
        waited.map_or("no wait".into(), |it| format!("a wait of {it:?} so far")),
    ];
    facts.extend(entries.iter().map(|it| format!("{} as entry {}", describe(it), it.index)));
    facts
}
