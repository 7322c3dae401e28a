//! Replay is deterministic, and the lessor's time is monotonic.

use std::num::NonZeroU32;
use std::time::Duration;

use lessor::{Command, Config, Digest, Effect, Error, Input, Instant, Lessor};
use quickcheck::Gen;

use super::any::{Any, Draw, any, below, one_of};
use super::{Outcome, assert_refuted, equal, holds};

#[test]
fn replay_is_deterministic() {
    holds(CASES, |steps| replays(by_methods, by_methods, steps));
    holds(CASES, |steps| replays(by_methods, as_data, steps));
    holds(CASES, |steps| replays(as_data, as_text, steps));
}

#[test]
fn hash_key_is_unobservable() {
    holds(CASES, |steps| replays(as_data, under_another_key, steps));
}

#[test]
fn backward_clock_is_clamped() {
    holds(CASES, |steps| time_is_monotonic(by_methods, steps));
}

#[test]
fn early_timeout_is_no_op() {
    holds(CASES, |steps| early_timeout_is_harmless(by_methods, steps));
}

#[test]
fn canary_diverging_replay() {
    let differs = "the outputs after";
    assert_refuted(CASES, differs, |steps| replays(by_methods, with_two_effects_swapped, steps));
    assert_refuted(CASES, differs, |steps| replays(by_methods, with_the_last_answer_lost, steps));
    assert_refuted(CASES, differs, |steps| replays(by_methods, with_late_timers, steps));
    assert_refuted(CASES, differs, |steps| replays(by_methods, one_step_behind, steps));
    assert_refuted(CASES, "a backward clock step changes the outputs", |steps| {
        time_is_monotonic(with_every_step_as_progress, steps)
    });
    assert_refuted(CASES, "was not early", |steps| {
        early_timeout_is_harmless(with_a_fast_clock, steps)
    });
}

/// Each input with the host's time, which may go back.
type Record = Vec<(Instant, Input)>;

/// The observable state of a lessor after an input.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Observed {
    result: Result<(), Error>,
    effects: Vec<Effect>,
    timeout: Option<Instant>,
    digest: Digest,
}

// Properties

fn replays(
    first: fn(&Record) -> Vec<Observed>,
    again: fn(&Record) -> Vec<Observed>,
    Any(steps): &Any<Vec<Step>>,
) -> Outcome {
    let record = record_run(steps);
    compare(&record, &first(&record), &again(&record))
}

fn time_is_monotonic(replay: fn(&Record) -> Vec<Observed>, Any(steps): &Any<Vec<Step>>) -> Outcome {
    let record = record_run(steps);
    let mut latest = Instant::ZERO;
    let forward = record.iter().map(|(now, input)| {
        latest = latest.max(*now);
        (latest, input.clone())
    });
    let found = replay(&record);
    let expected = replay(&forward.collect());
    equal(&found, &expected, "a backward clock step changes the outputs")
}

fn early_timeout_is_harmless(
    replay: fn(&Record) -> Vec<Observed>,
    Any(steps): &Any<Vec<Step>>,
) -> Outcome {
    let record = record_run(steps);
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
    for (position, observed) in early {
        equal(&observed.effects, &Vec::new(), &format!("input {position} was not early"))?;
    }
    for ((_, found), expected) in others.into_iter().zip(plain) {
        // The precision of the next deadline may differ.
        equal(&found.effects, &expected.effects, "a timeout was not early and changed effects")?;
        equal(&(found.result, found.digest), &(expected.result, expected.digest), "and a result")?;
    }
    Ok(())
}

fn compare(record: &Record, one: &[Observed], other: &[Observed]) -> Outcome {
    for ((input, one), other) in record.iter().zip(one).zip(other) {
        equal(other, one, &format!("the outputs after {input:?}"))?;
    }
    equal(&one.len(), &other.len(), "a replay is as long as its record")
}

// Generated runs

/// An event at the host.
#[derive(Clone, Debug)]
enum Step {
    Call(Input),
    Advance(Duration),
    Rewind(Duration),
    /// Sleeps until the lessor's timer.
    Sleep,
    /// Applies the commands that the lessor's pending effects call for.
    ExecuteEffects,
}

impl Draw for Step {
    fn draw(g: &mut Gen) -> Self {
        let millis = |g: &mut Gen, end| Duration::from_millis(below(g, end));
        one_of!(g,
            12: Self::Call(_) => Self::Call(any(g)),
            4: Self::Advance(_) => Self::Advance(millis(g, 3_000)),
            2: Self::Rewind(_) => Self::Rewind(millis(g, 8_000)),
            4: Self::Sleep => Self::Sleep,
            2: Self::ExecuteEffects => Self::ExecuteEffects,
        )
    }
}

/// A host that executes its lessor's effects, and records every call.
struct Host {
    lessor: Lessor,
    now: Instant,
    pending: Vec<Effect>,
    record: Record,
}

/// Records a run that begins with a promotion.
fn record_run(steps: &[Step]) -> Record {
    let lessor = Lessor::new(&config());
    let now = Instant::from_secs(10);
    let mut host = Host { lessor, now, pending: Vec::new(), record: Vec::new() };
    host.call(Input::Promote { extend: Duration::ZERO });
    for step in steps {
        match step {
            Step::Call(input) => host.call(input.clone()),
            Step::Advance(span) => host.now = host.now.saturating_add(*span),
            Step::Rewind(span) => {
                let left = host.now.saturating_since(Instant::ZERO.saturating_add(*span));
                host.now = Instant::ZERO.saturating_add(left);
            }
            Step::Sleep => {
                host.now = host.lessor.poll_timeout().unwrap_or(host.now).max(host.now);
                host.call(Input::Timeout);
            }
            Step::ExecuteEffects => host.execute_effects(),
        }
    }
    host.record
}

impl Host {
    fn call(&mut self, input: Input) {
        self.record.push((self.now, input.clone()));
        // A rejection is a valid result.
        let _ = self.lessor.handle_input(self.now, input);
        self.pending.extend(std::iter::from_fn(|| self.lessor.poll_effect()));
    }

    fn execute_effects(&mut self) {
        for effect in std::mem::take(&mut self.pending) {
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
) -> Vec<Observed> {
    let mut lessor = Lessor::new(config);
    let steps = record.iter().map(|(now, input)| {
        let result = call(&mut lessor, *now, input.clone());
        let effects = std::iter::from_fn(|| lessor.poll_effect()).collect();
        Observed { result, effects, timeout: lessor.poll_timeout(), digest: lessor.digest() }
    });
    steps.collect()
}

fn as_data(record: &Record) -> Vec<Observed> {
    replay(&config(), record, Lessor::handle_input)
}

fn by_methods(record: &Record) -> Vec<Observed> {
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
fn as_text(record: &Record) -> Vec<Observed> {
    let text = serde_json::to_string(record).expect("it can be written");
    as_data(&serde_json::from_str(&text).expect("it can be read"))
}

fn under_another_key(record: &Record) -> Vec<Observed> {
    replay(&config().with_hash_key(u128::MAX / 3), record, Lessor::handle_input)
}

// Broken implementations

fn with_two_effects_swapped(record: &Record) -> Vec<Observed> {
    let mut observed = as_data(record);
    if let Some(Observed { effects, .. }) =
        observed.iter_mut().find(|observed| observed.effects.len() > 1)
    {
        effects.swap(0, 1);
    }
    observed
}

fn with_the_last_answer_lost(record: &Record) -> Vec<Observed> {
    let mut observed = as_data(record);
    let answers =
        |observed: &Observed| matches!(observed.effects.last(), Some(Effect::Renewed { .. }));
    if let Some(Observed { effects, .. }) =
        observed.iter_mut().rev().find(|observed| answers(observed))
    {
        effects.pop();
    }
    observed
}

fn with_late_timers(record: &Record) -> Vec<Observed> {
    let mut observed = as_data(record);
    for Observed { timeout, .. } in &mut observed {
        *timeout = timeout.map(|at| at.saturating_add(Duration::from_nanos(1)));
    }
    observed
}

/// Reaches the right state one step late.
fn one_step_behind(record: &Record) -> Vec<Observed> {
    let mut observed = as_data(record);
    for position in (1..observed.len()).rev() {
        observed[position].digest = observed[position - 1].digest;
    }
    observed
}

/// Like a host that counts every clock step as elapsed time.
fn with_every_step_as_progress(record: &Record) -> Vec<Observed> {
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

fn with_a_fast_clock(record: &Record) -> Vec<Observed> {
    replay(&config(), record, |lessor, now, input| {
        lessor.handle_input(now.saturating_add(Duration::from_millis(1)), input)
    })
}

const CASES: usize = 3_000;
