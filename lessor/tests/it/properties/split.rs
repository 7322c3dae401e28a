//! A member can resume from its state at any log index.
//!
//! `core::fuzzer` tests this for the core. These properties cover a member that restarts from its store or installs a snapshot.

use lessor::backend::{Backend, MemoryBackend, Stored};
use lessor::{
    Config, Digest, Entry, Instant, LogIndex, Member, Output, Snapshot, StateAt, Transaction, Ttl,
};

use super::any::Any;
use super::{Outcome, assert_refuted, equal, holds};

#[test]
fn restart_at_any_log_index() {
    holds(CASES, |log| split(restarted, log));
    holds(CASES, |log| split(reopened, log));
    holds(CASES, |log| split(installed, log));
}

#[test]
fn canary_lossy_restart() {
    let another = "goes on to another state";
    assert_refuted(CASES, another, |log| split(restarted_without_items, log));
    assert_refuted(CASES, another, |log| split(restarted_without_checkpoints, log));
    assert_refuted(CASES, another, |log| split(installed_one_entry_ahead, log));
    assert_refuted(CASES, "is stored as another state", |log| split(installed_over_the_old, log));
}

/// The final state of the member and of its store.
struct End {
    state: StateAt,
    digest: Digest,
    stored: Stored,
}

/// At every log index, a new member resumes from the state there.
fn split(
    resume: fn(&[Entry], &StateAt, MemoryBackend) -> Life,
    Any(log): &Any<Vec<Entry>>,
) -> Outcome {
    let log = numbered(log);
    let whole = follow(&log);
    for position in 0..=log.len() {
        let mut first = Life::new();
        first.apply(&log[..position]);
        let mut second = resume(&log[..position], &first.state(), first.store);
        // The log may redeliver entries.
        second.apply(&log[position.saturating_sub(2)..]);
        let end = second.end();
        let broken = format!("who goes on at {position} goes on to another state");
        equal(&(end.state, end.digest), &(whole.state.clone(), whole.digest), &broken)?;
        let broken = format!("what goes on at {position} is stored as another state");
        equal(&end.stored, &whole.stored, &broken)?;
    }
    Ok(())
}

/// A follower and its store.
struct Life {
    member: Member,
    store: MemoryBackend,
}

impl Life {
    fn new() -> Self {
        let member = Member::new(&Config::default(), &StateAt::default()).expect("it is empty");
        Self { member, store: MemoryBackend::new() }
    }

    fn apply(&mut self, entries: &[Entry]) {
        // In pairs, so that commits have one entry or more.
        for entries in entries.chunks(2) {
            self.member.handle_committed(Instant::ZERO, entries.to_vec());
            self.commit();
        }
    }

    fn commit(&mut self) {
        self.commit_as(std::convert::identity);
    }

    fn commit_as(&mut self, stored: fn(Transaction) -> Transaction) {
        while let Some(output) = self.member.poll_output() {
            if let Output::Commit(transaction) = output {
                let applied = transaction.applied;
                self.store.commit(stored(transaction)).expect("the transaction is consecutive");
                self.member.handle_persisted(Instant::ZERO, applied);
            }
        }
    }

    /// Installs the snapshot of a member that is further ahead.
    fn install(&mut self, state: &StateAt) {
        self.member.handle_installed(Instant::ZERO, state).expect("it is a member's state");
    }

    fn state(&self) -> StateAt {
        self.member.state().expect("no command is partially applied")
    }

    fn end(mut self) -> End {
        let digest = self.member.lessor().digest();
        self.member.check();
        let stored = self.store.load().expect("memory can be read");
        End { state: self.state(), digest, stored }
    }
}

/// Applies the whole log without a restart.
fn follow(log: &[Entry]) -> End {
    let mut life = Life::new();
    life.apply(log);
    life.end()
}

/// The transactions of a member that applies a log, one or two entries at a time.
pub(super) fn transactions(log: &[Entry]) -> Vec<Transaction> {
    let mut member = Life::new().member;
    let mut outputs = Vec::new();
    for entries in numbered(log).chunks(2) {
        member.handle_committed(Instant::ZERO, entries.to_vec());
        outputs.extend(std::iter::from_fn(|| member.poll_output()));
        member.handle_persisted(Instant::ZERO, member.applied());
    }
    let commit = |output| if let Output::Commit(commit) = output { Some(commit) } else { None };
    outputs.into_iter().filter_map(commit).collect()
}

/// Turns commands into log entries, a few of them fenced.
fn numbered(entries: &[Entry]) -> Vec<Entry> {
    let at_index = |(index, entry): (u64, &Entry)| {
        let proposal = entry.proposal.clone();
        let term = proposal.as_ref().filter(|_| index % 8 != 0).map_or(entry.term, |own| own.term);
        Entry { index: LogIndex(index), term, proposal }
    };
    (1..).zip(entries).map(at_index).collect()
}

/// Uses other settings, on which replicated state does not depend.
fn restarted(_: &[Entry], state: &StateAt, store: MemoryBackend) -> Life {
    let config = Config::default().with_min_ttl(Ttl::from_secs(60)).with_hash_key(7);
    Life { member: Member::new(&config, state).expect("it is a member's state"), store }
}

fn reopened(log: &[Entry], _: &StateAt, mut store: MemoryBackend) -> Life {
    let Stored { applied, snapshot, .. } = store.load().expect("memory can be read");
    restarted(log, &StateAt { applied, snapshot, ..StateAt::default() }, store)
}

fn installed(log: &[Entry], state: &StateAt, _: MemoryBackend) -> Life {
    let mut life = half_as_far(log);
    life.install(state);
    life.commit();
    life
}

fn half_as_far(log: &[Entry]) -> Life {
    let mut life = Life::new();
    life.apply(&log[..log.len() / 2]);
    life
}

// Broken implementations

fn restarted_without_items(log: &[Entry], state: &StateAt, store: MemoryBackend) -> Life {
    let snapshot = Snapshot { items: Vec::new(), ..state.snapshot.clone() };
    restarted(log, &StateAt { snapshot, ..state.clone() }, store)
}

fn restarted_without_checkpoints(log: &[Entry], state: &StateAt, store: MemoryBackend) -> Life {
    let mut state = state.clone();
    state.snapshot.leases.iter_mut().for_each(|record| record.remaining = None);
    restarted(log, &state, store)
}

fn installed_one_entry_ahead(log: &[Entry], state: &StateAt, store: MemoryBackend) -> Life {
    let state = StateAt { applied: state.applied.next(), ..state.clone() };
    installed(log, &state, store)
}

/// Installs the snapshot without a reset, so the store keeps rows that the snapshot lacks.
fn installed_over_the_old(log: &[Entry], state: &StateAt, _: MemoryBackend) -> Life {
    let mut life = half_as_far(log);
    life.install(state);
    life.commit_as(|transaction| Transaction { reset: false, ..transaction });
    life
}

const CASES: usize = 1_500;
