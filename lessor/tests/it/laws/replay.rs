//! Replay is deterministic, and the lessor's time is monotonic.

use std::num::NonZeroU32;
use std::time::Duration;

use lessor::{Command, Config, Digest, Effect, Error, Input, Instant, Lessor};
use quickcheck::Gen;

use super::any::{Any, Draw, any, below, one_of};
use super::{Outcome, assert_refuted, equal, holds};

#[test]
fn replay_is_deterministic() {
    holds(CASES, |life| replays(by_methods, by_methods, life));
    holds(CASES, |life| replays(by_methods, as_data, life));
    holds(CASES, |life| replays(as_data, as_text, life));
}

#[test]
fn hash_key_is_unobservable() {
    holds(CASES, |life| replays(as_data, under_another_key, life));
}

#[test]
fn backward_clock_is_clamped() {
    holds(CASES, |life| time_is_monotonic(by_methods, life));
}

#[test]
fn early_timeout_is_no_op() {
    holds(CASES, |life| early_is_harmless(by_methods, life));
}

#[test]
fn canary_diverging_replay() {
    let differs = "what is seen of";
    assert_refuted(CASES, differs, |life| replays(by_methods, with_two_effects_swapped, life));
    assert_refuted(CASES, differs, |life| replays(by_methods, with_the_last_answer_lost, life));
    assert_refuted(CASES, differs, |life| replays(by_methods, with_late_wakes, life));
    assert_refuted(CASES, differs, |life| replays(by_methods, one_step_behind, life));
    assert_refuted(CASES, "going back is seen", |life| {
        time_is_monotonic(with_every_step_as_progress, life)
    });
    assert_refuted(CASES, "was not early", |life| early_is_harmless(with_a_fast_clock, life));
}

/// Each input with the host's time, which may go back.
type Record = Vec<(Instant, Input)>;

/// The observable state of a lessor after an input.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Seen {
    result: Result<(), Error>,
    effects: Vec<Effect>,
    timeout: Option<Instant>,
    digest: Digest,
}

// Laws

fn replays(
    first: fn(&Record) -> Vec<Seen>,
    again: fn(&Record) -> Vec<Seen>,
    Any(life): &Any<Vec<Step>>,
) -> Outcome {
    let record = live(life);
    compare(&record, &first(&record), &again(&record))
}

fn time_is_monotonic(replay: fn(&Record) -> Vec<Seen>, Any(life): &Any<Vec<Step>>) -> Outcome {
    let record = live(life);
    let mut latest = Instant::ZERO;
    let forward = record.iter().map(|(now, input)| {
        latest = latest.max(*now);
        (latest, input.clone())
    });
    let found = replay(&record);
    let expected = replay(&forward.collect());
    equal(&found, &expected, "going back is seen")
}

fn early_is_harmless(replay: fn(&Record) -> Vec<Seen>, Any(life): &Any<Vec<Step>>) -> Outcome {
    let record = live(life);
    let plain = replay(&record);
    let mut longer = Record::new();
    let mut added = Vec::new();
    let mut latest = Instant::ZERO;
    for (position, (now, input)) in record.iter().enumerate() {
        let due = position.checked_sub(1).and_then(|before| plain[before].timeout);
        let due = due.unwrap_or(Instant::MAX).as_nanos();
        let early = Instant::from_nanos(now.as_nanos().min(due.saturating_sub(1)));
        if early >= latest {
            added.push(longer.len());
            longer.push((early, Input::Timeout));
        }
        latest = latest.max(*now);
        longer.push((*now, input.clone()));
    }
    let (early, others): (Vec<_>, Vec<_>) =
        replay(&longer).into_iter().enumerate().partition(|(position, _)| added.contains(position));
    for (position, seen) in early {
        equal(&seen.effects, &Vec::new(), &format!("input {position} was not early"))?;
    }
    for ((_, found), expected) in others.into_iter().zip(plain) {
        // The precision of the next deadline may differ.
        equal(&found.effects, &expected.effects, "a timeout was not early and changed effects")?;
        equal(&(found.result, found.digest), &(expected.result, expected.digest), "and a result")?;
    }
    Ok(())
}

fn compare(record: &Record, one: &[Seen], other: &[Seen]) -> Outcome {
    for ((input, one), other) in record.iter().zip(one).zip(other) {
        equal(other, one, &format!("what is seen of {input:?}"))?;
    }
    equal(&one.len(), &other.len(), "a replay is as long as its record")
}

// Generated runs

/// An event at the host.
#[derive(Clone, Debug)]
enum Step {
    Call(Input),
    Ahead(Duration),
    Back(Duration),
    /// Sleeps until the lessor's timer.
    Sleep,
    /// Applies the commands that the lessor's pending effects call for.
    Obey,
}

impl Draw for Step {
    fn draw(g: &mut Gen) -> Self {
        let millis = |g: &mut Gen, end| Duration::from_millis(below(g, end));
        one_of!(g,
            12: Self::Call(_) => Self::Call(any(g)),
            4: Self::Ahead(_) => Self::Ahead(millis(g, 3_000)),
            2: Self::Back(_) => Self::Back(millis(g, 8_000)),
            4: Self::Sleep => Self::Sleep,
            2: Self::Obey => Self::Obey,
        )
    }
}

/// A host that executes its lessor's effects, and records every call.
struct Host {
    lessor: Lessor,
    now: Instant,
    asked: Vec<Effect>,
    record: Record,
}

/// Records a run that begins with a promotion.
fn live(steps: &[Step]) -> Record {
    let lessor = Lessor::new(&config());
    let now = Instant::from_secs(10);
    let mut host = Host { lessor, now, asked: Vec::new(), record: Vec::new() };
    host.call(Input::Promote { extend: Duration::ZERO });
    for step in steps {
        match step {
            Step::Call(input) => host.call(input.clone()),
            Step::Ahead(span) => host.now = host.now.saturating_add(*span),
            Step::Back(span) => {
                let left = host.now.saturating_since(Instant::ZERO.saturating_add(*span));
                host.now = Instant::ZERO.saturating_add(left);
            }
            Step::Sleep => {
                host.now = host.lessor.poll_timeout().unwrap_or(host.now).max(host.now);
                host.call(Input::Timeout);
            }
            Step::Obey => host.execute_effects(),
        }
    }
    host.record
}

impl Host {
    fn call(&mut self, input: Input) {
        self.record.push((self.now, input.clone()));
        // A rejection is a valid result.
        let _ = self.lessor.handle_input(self.now, input);
        self.asked.extend(std::iter::from_fn(|| self.lessor.poll_effect()));
    }

    fn execute_effects(&mut self) {
        for effect in std::mem::take(&mut self.asked) {
            match effect {
                Effect::Expired(batch) => {
                    for id in batch.leases {
                        self.call(Input::Apply(Command::Revoke { id }));
                    }
                }
                Effect::Checkpoint(checkpoints) => {
                    self.call(Input::Apply(Command::Checkpoint { checkpoints }));
                }
                Effect::RangeDelete(_)
                | Effect::Write(_)
                | Effect::Renewed { .. }
                | Effect::Host(_) => {}
            }
        }
    }
}

fn config() -> Config {
    Config::default()
        .with_revoke_rate(const { NonZeroU32::new(3).unwrap() })
        .with_checkpoint_interval(Duration::from_millis(700))
}

// Replays

fn replay(
    config: &Config,
    record: &Record,
    call: fn(&mut Lessor, Instant, Input) -> Result<(), Error>,
) -> Vec<Seen> {
    let mut lessor = Lessor::new(config);
    let steps = record.iter().map(|(now, input)| {
        let result = call(&mut lessor, *now, input.clone());
        let effects = std::iter::from_fn(|| lessor.poll_effect()).collect();
        Seen { result, effects, timeout: lessor.poll_timeout(), digest: lessor.digest() }
    });
    steps.collect()
}

fn as_data(record: &Record) -> Vec<Seen> {
    replay(&config(), record, Lessor::handle_input)
}

fn by_methods(record: &Record) -> Vec<Seen> {
    replay(&config(), record, |lessor, now, input| {
        match input {
            Input::Apply(command) => return lessor.apply(now, command),
            Input::Renew { ticket, id } => lessor.renew(now, ticket, id),
            Input::RenewAsked { asked, ticket, id } => {
                lessor.renew_received_at(now, asked, ticket, id);
            }
            Input::ForgetRenew { ticket, id } => lessor.forget_renew(now, ticket, id),
            Input::Promote { extend } => lessor.promote(now, extend),
            Input::Demote => lessor.demote(now),
            Input::HoldExpired(hold) => lessor.hold_expired(now, hold),
            Input::Timeout => lessor.handle_timeout(now),
        }
        Ok(())
    })
}

/// Replays the recording after a round trip through text.
fn as_text(record: &Record) -> Vec<Seen> {
    let text = serde_json::to_string(record).expect("it can be written");
    as_data(&serde_json::from_str(&text).expect("it can be read"))
}

fn under_another_key(record: &Record) -> Vec<Seen> {
    replay(&config().with_hash_key(u128::MAX / 3), record, Lessor::handle_input)
}

// Broken implementations

fn with_two_effects_swapped(record: &Record) -> Vec<Seen> {
    let mut seen = as_data(record);
    if let Some(Seen { effects, .. }) = seen.iter_mut().find(|seen| seen.effects.len() > 1) {
        effects.swap(0, 1);
    }
    seen
}

fn with_the_last_answer_lost(record: &Record) -> Vec<Seen> {
    let mut seen = as_data(record);
    let answers = |seen: &Seen| matches!(seen.effects.last(), Some(Effect::Renewed { .. }));
    if let Some(Seen { effects, .. }) = seen.iter_mut().rev().find(|seen| answers(seen)) {
        effects.pop();
    }
    seen
}

fn with_late_wakes(record: &Record) -> Vec<Seen> {
    let mut seen = as_data(record);
    for Seen { timeout, .. } in &mut seen {
        *timeout = timeout.map(|at| at.saturating_add(Duration::from_nanos(1)));
    }
    seen
}

/// Reaches the right state one step late.
fn one_step_behind(record: &Record) -> Vec<Seen> {
    let mut seen = as_data(record);
    for position in (1..seen.len()).rev() {
        seen[position].digest = seen[position - 1].digest;
    }
    seen
}

/// Like a host that counts every clock step as elapsed time.
fn with_every_step_as_progress(record: &Record) -> Vec<Seen> {
    let mut sum = Instant::ZERO;
    let mut before = Instant::ZERO;
    let counted = record.iter().map(|(now, input)| {
        let step = now.saturating_since(before).max(before.saturating_since(*now));
        sum = sum.saturating_add(step);
        before = *now;
        (sum, input.clone())
    });
    as_data(&counted.collect())
}

fn with_a_fast_clock(record: &Record) -> Vec<Seen> {
    replay(&config(), record, |lessor, now, input| {
        lessor.handle_input(now.saturating_add(Duration::from_millis(1)), input)
    })
}

const CASES: usize = 3_000;
