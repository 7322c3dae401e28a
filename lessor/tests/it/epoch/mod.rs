//! `EpochLessor`: its costs and its formats. The fuzzer checks its promises.

use std::time::Duration;

use lessor::epoch::{EpochLessor, FormatError, Output};
use lessor::{Config, Instant, LeaseId, Response, Ttl};

mod fuzzer;
mod history;

const SECOND: Duration = Duration::from_secs(1);

/// A primary whose proposals commit when it is told to settle.
struct Alone {
    leases: EpochLessor<()>,
    now: Instant,
    log: Vec<Vec<u8>>,
}

fn follower() -> EpochLessor<()> {
    EpochLessor::new(&Config::default(), SECOND, 7)
}

impl Alone {
    fn new() -> Self {
        let mut alone = Self { leases: follower(), now: Instant::ZERO, log: Vec::new() };
        alone.leases.set_leader(alone.now, true);
        alone.settle();
        alone
    }

    fn settle(&mut self) -> Vec<Response> {
        let mut responses = Vec::new();
        self.leases.handle_timeout(self.now);
        while let Some(output) = self.leases.poll_output() {
            match output {
                Output::Propose(entry) => {
                    self.log.push(entry.clone());
                    self.leases.apply(self.now, self.log.len() as u64, &entry).unwrap();
                }
                Output::Respond((), result) => responses.push(result.unwrap()),
                Output::ReadIndex(_) => panic!("it was not enabled"),
            }
        }
        responses
    }
}

#[test]
fn concurrent_calls_share_entries() {
    let mut alone = Alone::new();
    assert_eq!((alone.log.len(), alone.leases.poll_timeout()), (1, None));
    let ids = || (1..=1_000).filter_map(LeaseId::new);
    ids().for_each(|id| alone.leases.grant(alone.now, Some(id), Ttl::MIN, ()));
    assert_eq!((alone.settle().len(), alone.log.len()), (1_000, 3));
    ids().for_each(|id| alone.leases.renew(alone.now, id, ()));
    assert_eq!(alone.settle(), vec![Response::Renewed { ttl: Config::default().min_ttl }; 1_000]);
    assert_eq!(alone.log.len(), 5);
    while let Some(now) = alone.leases.poll_timeout() {
        alone.now = now;
        alone.settle();
    }
    assert_eq!((alone.leases.lessor().len(), alone.log.len()), (0, 7));
}

#[test]
fn proposals_repeat_once_per_election_timeout() {
    let mut primary = Alone::new().leases;
    primary.read(Instant::ZERO, ());
    for mut leases in [follower(), primary] {
        (0..30).for_each(|tick| leases.set_leader(Instant::from_millis(100 * tick), true));
        assert_eq!(std::iter::from_fn(|| leases.poll_output()).count(), 3);
    }
}

#[test]
fn deposed_primary_gives_its_hint_time_to_change() {
    let now = Instant::from_secs(9);
    let mut successor = EpochLessor::<()>::new(&Config::default(), SECOND, 8);
    successor.set_leader(now, true);
    let Some(Output::Propose(takeover)) = successor.poll_output() else { panic!("no takeover") };
    let mut deposed = Alone::new().leases;
    deposed.apply(now, 2, &takeover).unwrap();
    assert!(deposed.poll_output().is_none());
    deposed.handle_timeout(now + SECOND);
    assert!(matches!(deposed.poll_output(), Some(Output::Propose(_))));
}

#[test]
fn snapshot_says_whether_leases_were_used() {
    let mut leases = follower();
    leases.detach("key");
    leases.restore(Instant::ZERO, None).unwrap();
    assert_eq!(leases.snapshot(), None);
    let used = Alone::new().leases.snapshot().unwrap();
    leases.restore(Instant::ZERO, Some(&used)).unwrap();
    assert_eq!(leases.snapshot(), Some(used));
}

/// A log with each kind of command, and its snapshot.
fn sample() -> (Vec<Vec<u8>>, Vec<u8>) {
    let mut alone = Alone::new();
    let [short, long, revoked] = [1, 2, -3].map(LeaseId::new);
    for (id, ttl) in [(short, 5), (long, 900), (revoked, 5), (None, 900)] {
        alone.leases.grant(alone.now, id, Ttl::from_secs(ttl), ());
    }
    alone.leases.revoke(alone.now, revoked.unwrap(), ());
    alone.settle();
    alone.now += 300 * SECOND;
    alone.settle();
    alone.leases.renew(alone.now, long.unwrap(), ());
    alone.settle();
    alone.leases.attach("key", long.unwrap()).unwrap();
    (alone.log, alone.leases.snapshot().unwrap())
}

#[test]
fn format_1_is_written_and_read() {
    let fixture = include_str!("../../fixtures/epoch-1.json");
    assert_eq!(serde_json::to_string(&sample()).unwrap(), fixture.trim_end());
    let (log, snapshot): (Vec<Vec<u8>>, Vec<u8>) = serde_json::from_str(fixture).unwrap();
    let mut replayed = follower();
    for (index, entry) in (1..).zip(log) {
        replayed.apply(Instant::ZERO, index, &entry).unwrap();
    }
    replayed.attach("key", LeaseId::new(2).unwrap()).unwrap();
    let mut restored = follower();
    restored.restore(Instant::ZERO, Some(&snapshot)).unwrap();
    assert_eq!(restored.lessor().snapshot(), replayed.lessor().snapshot());
    assert_eq!(restored.lessor().len(), 2);
}

#[test]
fn bad_bytes_are_refused_and_change_nothing() {
    let (log, snapshot) = sample();
    for good in log.iter().chain([&snapshot]) {
        let load = |bytes: &[u8]| {
            let Alone { mut leases, now, .. } = Alone::new();
            let before = leases.snapshot();
            let result = if *good == snapshot {
                leases.restore(now, Some(bytes))
            } else {
                leases.apply(now, 2, bytes).map(drop)
            };
            assert!(result.is_ok() || leases.snapshot() == before && leases.lessor().is_primary());
            result
        };
        assert_eq!(load(good), Ok(()));
        assert_eq!(load(&[good[0], 2]), Err(FormatError::Newer(2)));
        assert_eq!(load(&[&good[..], &[0]].concat()), Err(FormatError::Corrupt));
        assert_eq!(
            load(if *good == snapshot { &log[0] } else { &snapshot }),
            Err(FormatError::Corrupt)
        );
        for at in 0..good.len() {
            assert_eq!(load(&good[..at]), Err(FormatError::Corrupt));
            for byte in [0, 1, 0x7f, 0xff] {
                // A changed byte may be valid, but must not cause a panic.
                let _ = load(&[&good[..at], &[byte], &good[at + 1..]].concat());
            }
        }
    }
}
