//! The fuzzer's last phase: on a log that loses nothing, calls succeed and leases end on time, under any load and settings.

use std::time::Duration;

use lessor::epoch::EpochLessor;
use lessor::internal::knobs::EPOCH_BATCH;
use lessor::{Config, Instant, LeaseId, RequestError};
use test_support::fuzz::Case;

use super::alone::{Alone, SECOND};

const TICK: Duration = Duration::from_millis(100);

/// A client that renews a third of its TTL after each reply.
struct Holder {
    id: LeaseId,
    ttl: Duration,
    state: Holding,
}

enum Holding {
    RenewsAt(Instant),
    Awaits(usize),
    TimedOut,
}

struct Load {
    alone: Alone,
    config: Config,
    holders: Vec<Holder>,
    /// The leases that are never renewed, with their deadlines.
    abandoned: Vec<(LeaseId, Instant)>,
    /// The unanswered renews and reads, with the time of each.
    calls: Vec<(usize, Instant)>,
    /// How long the log may delay a call or an expiry.
    budget: Duration,
    /// How long an expiry may wait while each other lease takes a turn of the rate limit.
    turns: Duration,
}

pub(super) fn run<A>(case: &Case<A>) {
    let mut load = Load::new(case);
    let reads = if case.one_in(200) { 3_000 } else { case.below(3) };
    let writes = case.pick(&[0, 1, 5]);
    case.say(|| format!("each tick has {reads} reads and {writes} writes"));
    case.reach("heavy load", reads > 3);
    while load.alone.now < Instant::from_secs(8) || !load.abandoned.is_empty() {
        for _ in 0..reads {
            load.calls.push((load.alone.read(), load.alone.now));
        }
        for _ in 0..writes {
            load.alone.revoke(LeaseId::new(1).unwrap());
        }
        load.renew(case);
        load.alone.pass(TICK);
        load.check();
    }
}

impl Load {
    fn new<A>(case: &Case<A>) -> Self {
        let millis = |all: &[u64]| Duration::from_millis(case.pick(all));
        let config = Config::default()
            .with_min_ttl(Duration::ZERO)
            .with_revoke_rate(case.pick(&[1, 4, 1_000]).try_into().unwrap())
            .with_retry_interval(millis(&[100, 3_000]))
            .with_checkpoint_interval(millis(&[1, 300, u64::MAX]))
            .with_request_timeout(millis(&[3_000, 7_000, u64::MAX]));
        let timeout = millis(&[150, 500]);
        let leases = EpochLessor::new(&config, timeout, case.bits());
        let mut alone =
            Alone::lead(if case.one_in(2) { leases.with_read_index() } else { leases }, 0);
        let mut holders = Vec::new();
        let mut abandoned = Vec::new();
        let count = case.pick(&[2, 4, 9_u32]);
        for _ in 0..count {
            let ttl = millis(&[500, 1_000, 4_000]);
            let id = alone.grant(None, ttl);
            if case.one_in(2) {
                holders.push(Holder { id, ttl, state: Holding::RenewsAt(alone.now + ttl / 3) });
            } else {
                abandoned.push((id, alone.now + ttl));
            }
        }
        let stall = millis(&[0, 0, 1_200, 5_000]);
        alone.stalled_until = alone.now + stall;
        alone.entry_time = millis(&[0, 20, 200]);
        // A call waits for the batch in flight, its own, and its reset. Checkpoints of all leases may precede each.
        let batches = 3 * count.div_ceil(EPOCH_BATCH.get().try_into().unwrap());
        // A batch may wait behind two copies of the last one, or behind those of the stall.
        let entries = 3 * batches + if stall.is_zero() { 0 } else { 6 };
        let budget = stall + alone.entry_time * entries;
        let entry_time = alone.entry_time;
        let turns = (SECOND / config.revoke_rate.get() + entry_time) * count;
        case.say(|| {
            format!("{config:?}, timeout {timeout:?}, entries of {entry_time:?}, stall {stall:?}")
        });
        Self { alone, config, holders, abandoned, calls: Vec::new(), budget, turns }
    }

    fn renew<A>(&mut self, case: &Case<A>) {
        let now = self.alone.now;
        for Holder { id, ttl, state } in &mut self.holders {
            match *state {
                Holding::RenewsAt(at) if at <= now => {
                    let call = self.alone.renew(*id);
                    self.calls.push((call, now));
                    *state = Holding::Awaits(call);
                }
                Holding::Awaits(call) => match &self.alone.replies[call] {
                    Some(Ok(_)) => *state = Holding::RenewsAt(now + *ttl / 3),
                    Some(Err(RequestError::Unknown)) => *state = Holding::TimedOut,
                    Some(Err(error)) => panic!("a timely renew gets {error:?} at {now}"),
                    None => case.reach(
                        "renew keeps its lease",
                        self.alone.leases.lessor().remaining(now, *id) == Some(Duration::ZERO),
                    ),
                },
                Holding::RenewsAt(_) | Holding::TimedOut => {}
            }
        }
    }

    fn check(&mut self) {
        let Self { alone, budget, .. } = self;
        let now = alone.now;
        let may_time_out = self.config.request_timeout <= *budget;
        self.calls.retain(|&(call, sent)| {
            let has_timed_out = alone.replies[call] == Some(Err(RequestError::Unknown));
            let is_waiting = alone.replies[call].is_none();
            let is_late = is_waiting && now > sent + *budget || has_timed_out && !may_time_out;
            assert!(!is_late, "a call of {sent} has not succeeded by {now}");
            is_waiting
        });
        self.abandoned.retain(|&(id, deadline)| {
            let is_on_time = if alone.has(id) {
                now <= deadline + *budget + self.turns
            } else {
                now >= deadline
            };
            assert!(is_on_time, "a lease that is due at {deadline} ends early or late, by {now}");
            alone.has(id)
        });
    }
}
