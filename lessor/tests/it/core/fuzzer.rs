//! Random calls to the core, compared with the reference model. The same harness must also detect each bug that is
//! injected between it and the core.

use std::convert::identity;
use std::time::Duration;

use lessor::{
    Checkpoint, Command, Config, Effect, Error, HostCommand, Input, Instant, Item, LeaseId, Lessor,
    Snapshot, Ttl,
};
use lessor_spec::{MILLI, SECOND};
use test_support::fuzz::{Case, Fuzzer, Offers, when};

use super::bugs::{Bug, THE_MODEL};
use super::harness::{Harness, IDS, ITEMS};
use super::words::{self, assert_same, assert_state};

const FUZZER: Fuzzer = Fuzzer {
    seeds: 1_000,
    steps: 80,
    situations: &[
        "batches",
        "long batches",
        "again",
        "granted renews",
        "late renews",
        "refused renews",
        "range deletes",
        "smoothing",
        "checkpoints",
        "host commands",
        "held",
        "retired leases",
        "behind a checkpoint",
        "input within a command",
    ],
};

#[test]
fn fuzzer() {
    FUZZER.run(|case| run(case, Bug::Nothing, true));
}

#[test]
fn injected_bugs_are_detected() {
    for (bug, rule) in Bug::BUGS {
        let is_found = FUZZER.finds(rule, |case| run(case, bug, rule == THE_MODEL));
        assert!(is_found, "no seed reports {bug:?} with «{rule}»");
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Apply,
    ResumeApply,
    /// Grants every ID that is free.
    GrantAll,
    /// Applies the oldest checkpoint in flight.
    Checkpoint,
    LoseCheckpoint,
    /// Revokes the leases of the oldest batch.
    RevokeExpired,
    Renew,
    /// A renew that arrived earlier, and is handled only now.
    LateRenew,
    ForgetRenew,
    Promote,
    Demote,
    Hold,
    Timeout,
    Recover,
    RecoverAnnounced,
    RecoverBroken,
}

fn run(case: &mut Case<Step>, bug: Bug, uses_model: bool) {
    lessor::internal::knobs::set(lessor::internal::knobs::draw(
        lessor::internal::knobs::ALL,
        || case.bits(),
    ));
    let millis = |all: &[u64]| Duration::from_millis(case.pick(all));
    let mut config = Config::default()
        .with_revoke_rate(case.pick(&[1, 2, 3, 10]).try_into().unwrap())
        .with_retry_interval(millis(&[0, 1, 200, 700, 3_000]))
        .with_checkpoint_interval(if case.one_in(5) {
            Duration::MAX
        } else {
            millis(&[0, 50, 1_000, 4_000])
        });
    config.chunk_size = case.pick(&[1, 2, 3]).try_into().unwrap();
    case.say(|| {
        format!(
            "{} revokes a second, retries after {:?}, checkpoints every {:?}, chunks of {}",
            config.revoke_rate,
            config.retry_interval,
            config.checkpoint_interval,
            config.chunk_size
        )
    });
    let mut harness = Harness::new(&config, case.one_in(2), bug, uses_model);
    while let Some(step) = case.next(|offers| offer(&harness, offers)) {
        case.reach(
            "input within a command",
            harness.applying.is_some() && step != Step::ResumeApply,
        );
        move_clock(case, &mut harness);
        take(case, &mut harness, step);
        for effect in harness.effects.drain(..) {
            case.say(|| format!("    {}", words::effect(&effect)));
        }
        harness.reached.drain(..).for_each(|situation| case.reach(situation, true));
    }
    case.say(|| "all pending work finishes".to_owned());
    harness.finish();
}

fn offer(harness: &Harness, offers: &mut Offers<Step>) {
    let may_apply = harness.applying.is_none();
    offers.add(when(may_apply, 25), Step::Apply);
    offers.add(when(!may_apply, 25), Step::ResumeApply);
    offers.add(when(may_apply && !harness.proposed.is_empty(), 15), Step::Checkpoint);
    offers.add(when(may_apply && !harness.expired.is_empty(), 8), Step::RevokeExpired);
    offers.add(if harness.model.primary { 1 } else { 30 }, Step::Promote);
    offers.add(20, Step::Renew);
    offers.add(25, Step::Timeout);
    offers.optional(
        when(may_apply, if harness.model.leases.is_empty() { 40 } else { 3 }),
        Step::GrantAll,
    );
    offers.optional(when(!harness.proposed.is_empty(), 5), Step::LoseCheckpoint);
    offers.optional(when(harness.waiting_renews().next().is_some(), 5), Step::ForgetRenew);
    offers.optional(8, Step::LateRenew);
    offers.optional(2, Step::Demote);
    offers.optional(3, Step::Hold);
    offers.optional(1, Step::Recover);
    // A wait near the clock's end would never be over.
    offers.optional(
        when(harness.clock.max(harness.model.now) < u64::MAX / 4, 2),
        Step::RecoverAnnounced,
    );
    offers.optional(1, Step::RecoverBroken);
}

fn take(case: &Case<Step>, harness: &mut Harness, step: Step) {
    let now = Instant::from_nanos(harness.clock);
    let say = |words: &dyn std::fmt::Display| case.say(|| format!("at {now}: {words}"));
    match step {
        Step::Apply => {
            let command = command(case);
            let is_chunked = case.one_in(2);
            say(&format_args!("{} \"{command}\"", if is_chunked { "begins" } else { "applies" }));
            harness.apply(command, is_chunked);
        }
        Step::ResumeApply => {
            say(&"applies the next chunk");
            harness.resume_apply();
        }
        Step::GrantAll => {
            let ttl = ttl(case);
            say(&format_args!("grants every free ID for {ttl}"));
            for id in IDS.into_iter().filter_map(LeaseId::new) {
                if !harness.model.leases.contains_key(&id) {
                    harness.apply(Command::Grant { id, ttl }, false);
                }
            }
        }
        Step::Checkpoint => {
            say(&"applies the oldest checkpoint in flight");
            harness.arrive();
        }
        Step::LoseCheckpoint => {
            say(&"the oldest checkpoint in flight is lost");
            harness.proposed.pop_front();
        }
        Step::RevokeExpired => {
            say(&"revokes the oldest expired batch");
            harness.revoke_expired();
        }
        Step::Renew | Step::LateRenew => {
            let id = id(case);
            let asked = (step == Step::LateRenew).then(|| {
                Instant::from_nanos(harness.clock.saturating_sub(case.below(2_000) * MILLI))
            });
            let ticket = harness.tickets.len();
            say(&format_args!(
                "gets renew {ticket} of lease {id}, which arrived at {}",
                asked.unwrap_or(now)
            ));
            harness.renew(id, asked);
        }
        Step::ForgetRenew => {
            let ticket = case.pick(&Vec::from_iter(harness.waiting_renews()));
            say(&format_args!("renew {} is cancelled", ticket.0));
            harness.forget_renew(ticket);
        }
        Step::Promote => {
            let extend = if case.one_in(20) {
                Duration::MAX
            } else {
                Duration::from_millis(case.pick(&[0, 1, 1_000]))
            };
            say(&format_args!("is promoted, with an extension of {extend:?}"));
            harness.promote(extend);
        }
        Step::Demote => {
            say(&"is demoted");
            harness.call(&Input::Demote);
        }
        Step::Hold => {
            let holds = case.one_in(2);
            say(&if holds { "pauses expired batches" } else { "resumes expired batches" });
            harness.call(&Input::HoldExpired(holds));
        }
        Step::Timeout => {
            say(&"its timer fires");
            harness.call(&Input::Timeout);
        }
        Step::Recover => {
            say(&"recovers from a snapshot");
            harness.recover();
        }
        Step::RecoverAnnounced => {
            say(&"recovers from an announced snapshot, and waits");
            harness.recover_announced(case.pick(&[0, 0, 1, 7 * SECOND]), case.one_in(4));
        }
        Step::RecoverBroken => {
            say(&"gets a corrupt snapshot");
            harness.recover_broken();
        }
    }
}

fn move_clock(case: &Case<Step>, harness: &mut Harness) {
    let clock = harness.clock;
    let due = harness.adapter.poll_timeout().unwrap_or(0);
    harness.clock = match case.below(215) {
        0..70 => clock,
        70..80 => clock.saturating_add(case.below(3)),
        80..130 => clock.saturating_add(case.below(1_200) * MILLI),
        130..150 => clock.saturating_add(case.pick(&[500, 1_000, 5_000]) * MILLI),
        150 => clock.saturating_add(case.below(100_000) * SECOND),
        151 if case.one_in(2) => clock.saturating_add(case.below(300) * 31_557_600 * SECOND),
        151 => 0,
        152..162 => clock.saturating_sub(case.below(3_000) * MILLI),
        162..172 => due.saturating_sub(1).max(clock),
        _ => due.max(clock),
    };
}

fn command<A>(case: &Case<A>) -> Command {
    let items = || Vec::from_iter((0..case.below(5)).map(|_| Item::from(case.pick(&ITEMS))));
    let checkpoint =
        |_| Checkpoint { id: id(case), remaining: (!case.one_in(3)).then(|| ttl(case)) };
    match case.below(28) {
        0..8 => Command::Grant { id: id(case), ttl: ttl(case) },
        8..11 => Command::Revoke { id: id(case) },
        11..17 => Command::Attach { id: id(case), items: items() },
        17..20 => Command::Detach { id: id(case), items: items() },
        20..24 => Command::Claim { id: id(case), items: items() },
        24 => Command::Checkpoint { checkpoints: (0..case.below(4)).map(checkpoint).collect() },
        _ => Command::Host(Box::new(HostCommand {
            lease: (!case.one_in(3)).then(|| id(case)),
            items: items(),
            payload: vec![7; case.index(3)],
        })),
    }
}

/// A few IDs are frequent, so that operations hit the same lease.
fn id<A>(case: &Case<A>) -> LeaseId {
    LeaseId::new(case.pick(if case.one_in(3) { &IDS } else { &IDS[1..3] })).unwrap()
}

fn ttl<A>(case: &Case<A>) -> Ttl {
    match case.below(23) {
        0 => Ttl::MIN,
        1 => Ttl::MAX,
        2 => Ttl::from_millis(Ttl::MAX.as_millis() + 1),
        3 => Ttl::from_secs(case.pick(&[100, 300, 301])),
        4..13 => Ttl::from_millis(1 + case.below(3_000)),
        _ => Ttl::from_secs(1 + case.below(10)),
    }
}

#[test]
fn snapshot_at_any_index_converges() {
    Fuzzer { seeds: 200, steps: 30, situations: &[] }.run(|case| {
        let config = Config::default().with_revoke_rate(case.pick(&[1, 2, 10]).try_into().unwrap());
        let mut log = Vec::new();
        while case.next(|offers| offers.add(1, Step::Apply)).is_some() {
            let command = command(case);
            case.say(|| format!("applies \"{command}\""));
            log.push(command);
        }
        let whole = fold(Lessor::new(&Config::default()), &log);
        for position in 0..=log.len() {
            case.say(|| format!("a copy recovers after {position} commands, and applies the rest"));
            let (prefix, suffix) = log.split_at(position);
            let mut primary = Lessor::new(&Config::default());
            primary.promote(Instant::from_secs(1), Duration::from_secs(position as u64 % 3));
            let before = fold(primary, prefix);
            let mut recovered = Lessor::new(&config);
            recovered.recover(Instant::from_secs(5), &before.snapshot).expect("its own snapshot");
            assert_same("the recovered digest is", recovered.digest(), before.digest, identity);
            let after = fold(recovered, suffix);
            assert_state("the copy's `snapshot()`", &after.snapshot, &whole.snapshot);
            assert_same("the copy's last digest is", after.digest, whole.digest, identity);
            let changes = before.changes.iter().chain(&after.changes).zip(&whole.changes);
            for (command, (actual, expected)) in log.iter().zip(changes) {
                assert_same(
                    format_args!("\"{command}\" has"),
                    actual,
                    expected,
                    |(result, effects)| {
                        format!("the result {result:?}, and {}", words::effects(effects))
                    },
                );
            }
        }
    });
}

struct Folded {
    snapshot: Snapshot,
    digest: lessor::Digest,
    /// The result and the writes of each command.
    changes: Vec<(Result<(), Error>, Vec<Effect>)>,
}

fn fold(mut lessor: Lessor, log: &[Command]) -> Folded {
    let mut changes = Vec::new();
    for (second, command) in (10..).zip(log) {
        let result = lessor.apply(Instant::from_secs(second), command.clone());
        let effects = std::iter::from_fn(|| lessor.poll_effect());
        changes.push((result, effects.collect()));
        lessor.check();
    }
    Folded { snapshot: lessor.snapshot(), digest: lessor.digest(), changes }
}
