//! The digest depends on the whole state, and not on its history.

use lessor::{Command, Config, Error, Instant, Item, LeaseId, Lessor, Snapshot};
use quickcheck::{Arbitrary, Gen};

use super::any::{Any, Draw, any, few};
use super::{Outcome, assert_refuted, ensure, equal, holds};

#[test]
fn independent_commands_commute() {
    holds(CASES, |pair| commutes(digest, pair));
}

#[test]
fn equal_digests_iff_equal_states() {
    holds(CASES, |ends| distinguishes_states(digest, ends));
}

#[test]
fn canary_wrong_digest() {
    assert_refuted(CASES, "the digest depends on the order", |pair| commutes(of_the_history, pair));
    assert_refuted(CASES, "one state has two digests", |ends| {
        distinguishes_states(of_the_history, ends)
    });
    let two_states = "two states have one digest";
    assert_refuted(CASES, two_states, |ends| distinguishes_states(of_leases_alone, ends));
    assert_refuted(CASES, two_states, |ends| distinguishes_states(without_remaining, ends));
    assert_refuted(CASES, two_states, |ends| distinguishes_states(without_holders, ends));
}

/// A lessor that has applied some commands, and their results.
struct Applied {
    lessor: Lessor,
    log: Vec<Command>,
    results: Vec<Result<(), Error>>,
}

fn apply<'a>(log: impl IntoIterator<Item = &'a Command>) -> Applied {
    let log: Vec<Command> = log.into_iter().cloned().collect();
    let mut lessor = Lessor::new(&Config::default());
    let results = log.iter().map(|command| lessor.apply(Instant::ZERO, command.clone())).collect();
    Applied { lessor, log, results }
}

/// Two commands that share no lease and no item, and the commands before them.
#[derive(Clone, Debug)]
struct Pair {
    before: Vec<Command>,
    one: Command,
    other: Command,
}

impl Arbitrary for Pair {
    fn arbitrary(g: &mut Gen) -> Self {
        let before = any(g);
        let one = any(g);
        let other = std::iter::repeat_with(|| any(g)).find(|other| are_disjoint(&one, other));
        Self { before, one, other: other.expect("it goes on until there is one") }
    }

    fn shrink(&self) -> Box<dyn Iterator<Item = Self>> {
        let pair = self.clone();
        Box::new(self.before.smaller().map(move |before| Self { before, ..pair.clone() }))
    }
}

fn commutes(digest: fn(&Applied) -> u64, Pair { before, one, other }: &Pair) -> Outcome {
    let mut there = apply(before.iter().chain([one, other]));
    let mut back = apply(before.iter().chain([other, one]));
    equal(&back.lessor.snapshot(), &there.lessor.snapshot(), "the state depends on the order")?;
    equal(&digest(&back), &digest(&there), "the digest depends on the order")?;
    let first = there.results.pop();
    let last = back.results.pop();
    equal(&back.results.pop(), &first, "the second one's result depends on the order")?;
    equal(&last, &there.results.pop(), "the first one's result depends on the order")
}

fn are_disjoint(one: &Command, other: &Command) -> bool {
    let (leases, items) = named_by(one);
    let (other_leases, other_items) = named_by(other);
    !leases.iter().any(|id| other_leases.contains(id))
        && !items.iter().any(|item| other_items.contains(item))
        // The commands alone do not show whether a revoke frees a claimed item.
        && !matches!(
            (one, other),
            (Command::Claim { .. }, Command::Revoke { .. })
                | (Command::Revoke { .. }, Command::Claim { .. })
        )
}

fn named_by(command: &Command) -> (Vec<LeaseId>, &[Item]) {
    match command {
        Command::Grant { id, .. } | Command::Revoke { id } => (vec![*id], &[]),
        Command::Attach { id, items }
        | Command::Detach { id, items }
        | Command::Claim { id, items } => (vec![*id], items),
        Command::Host(command) => (command.lease.into_iter().collect(), &command.items),
        Command::Checkpoint { checkpoints } => {
            (checkpoints.iter().map(|checkpoint| checkpoint.id).collect(), &[])
        }
    }
}

/// Two logs that diverge only at the end, so that their states are often equal or close.
#[derive(Clone, Debug)]
struct Ends {
    before: Vec<Command>,
    one: Vec<Command>,
    other: Vec<Command>,
}

impl Arbitrary for Ends {
    fn arbitrary(g: &mut Gen) -> Self {
        Self { before: any(g), one: few(g), other: few(g) }
    }

    fn shrink(&self) -> Box<dyn Iterator<Item = Self>> {
        let lists = (Any(self.before.clone()), Any(self.one.clone()), Any(self.other.clone()));
        Box::new(lists.shrink().map(|(before, one, other)| Self {
            before: before.0,
            one: one.0,
            other: other.0,
        }))
    }
}

fn distinguishes_states(
    digest: fn(&Applied) -> u64,
    Ends { before, one, other }: &Ends,
) -> Outcome {
    let one = apply(before.iter().chain(one));
    let other = apply(before.iter().chain(other));
    let states = (one.lessor.snapshot(), other.lessor.snapshot());
    if states.0 == states.1 {
        ensure(digest(&one) == digest(&other), || "one state has two digests".into())
    } else {
        ensure(digest(&one) != digest(&other), || format!("two states have one digest: {states:?}"))
    }
}

fn digest(applied: &Applied) -> u64 {
    applied.lessor.digest().as_u64()
}

// Broken implementations

/// A hash chain over the commands.
fn of_the_history(applied: &Applied) -> u64 {
    applied.log.iter().fold(0, |chain: u64, command| {
        chain.rotate_left(7) ^ apply([command]).lessor.digest().as_u64()
    })
}

fn of_leases_alone(applied: &Applied) -> u64 {
    of_the_snapshot(&Snapshot { items: Vec::new(), ..applied.lessor.snapshot() })
}

fn without_remaining(applied: &Applied) -> u64 {
    let mut snapshot = applied.lessor.snapshot();
    snapshot.leases.iter_mut().for_each(|record| record.remaining = None);
    of_the_snapshot(&snapshot)
}

/// Covers the attached items, but not their holders.
fn without_holders(applied: &Applied) -> u64 {
    let mut snapshot = applied.lessor.snapshot();
    let first = snapshot.leases.first().map(|record| record.id);
    snapshot.items.iter_mut().for_each(|(_, holder)| *holder = first.unwrap_or(*holder));
    of_the_snapshot(&snapshot)
}

fn of_the_snapshot(snapshot: &Snapshot) -> u64 {
    let mut lessor = Lessor::new(&Config::default());
    lessor.recover(Instant::ZERO, snapshot).expect("a subset of a state is consistent");
    lessor.digest().as_u64()
}

const CASES: usize = 5_000;
