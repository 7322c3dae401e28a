//! S19, subscription: a stream lasts as long as the engine, and yields every expired batch in
//! order, or the number missed. Batches are missed only after the subscriber timeout, and
//! backpressure ends once the subscribers have caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::driver::Missed;
use lessor::{ExpiredBatch, MemberId};

use crate::judge::invariant::backpressure::Backpressure;
use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

#[derive(Debug, Default)]
pub(crate) struct Subscription {
    held: Backpressure,
    /// Members whose subscriber timeout has ever passed. A subscriber may notice much later.
    timed_out: BTreeSet<MemberId>,
    /// Since when each member's subscribers have had capacity again.
    capacity_since: BTreeMap<MemberId, Duration>,
    streams: Streams,
}

#[derive(Debug, Default)]
struct Streams {
    /// The batches of each member, since its process began.
    emitted: BTreeMap<MemberId, Vec<ExpiredBatch>>,
    /// Each subscriber's possible positions, since its starting point is not observed.
    positions: BTreeMap<(MemberId, usize), BTreeSet<usize>>,
}

impl Streams {
    /// Advances a subscriber, and returns whether this item can come next.
    fn receive(
        &mut self,
        (member, subscriber): (MemberId, usize),
        batch: &Result<ExpiredBatch, Missed>,
    ) -> bool {
        let emitted = self.emitted.get(&member).map_or(&[][..], Vec::as_slice);
        let positions = self.positions.entry((member, subscriber));
        let positions = positions.or_insert_with(|| (0..emitted.len()).collect());
        let next = |position: &usize| {
            let rest = &emitted[*position..];
            let count = match batch {
                Ok(batch) => usize::from(rest.first() == Some(batch)),
                Err(missed) => {
                    let count = usize::try_from(missed.batches).ok()?;
                    let leases = rest.get(..count)?.iter().map(|batch| batch.leases.len() as u64);
                    count * usize::from(leases.sum::<u64>() == missed.leases)
                }
            };
            (count > 0).then_some(position + count)
        };
        *positions = positions.iter().filter_map(next).collect();
        !positions.is_empty()
    }
}

impl FactCheck for Subscription {
    wants!(
        BackpressureChanged BatchReceived BatchesMissed DigestReported Expired Resumed Scheduled
        StoreOpened StreamEnded SubscribersCaughtUp
    );

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        self.held.note(scene, fact);
        match fact {
            Fact::StoreOpened { .. } => {
                self.streams.emitted.remove(&scene.member);
                self.streams.positions.retain(|(member, _), _| *member != scene.member);
            }
            Fact::Expired { batch } => {
                self.streams.emitted.entry(scene.member).or_default().push((*batch).clone());
            }
            Fact::BatchReceived { subscriber, batch } => {
                if !self.streams.receive((scene.member, *subscriber), batch) {
                    let received = match batch {
                        Ok(batch) => format!("a batch of {} leases", batch.leases.len()),
                        Err(missed) => format!("a gap ({missed})"),
                    };
                    let what = format!(
                        "expected the next batch in the stream, got {received} out of order"
                    );
                    return Err(Finding::new(PropertyDef::S19, what));
                }
                return checks.pass(&[PropertyDef::S19]);
            }
            _ => {}
        }
        match fact {
            Fact::SubscribersCaughtUp if self.held.has(scene.member) => {
                self.capacity_since.insert(scene.member, scene.now);
            }
            Fact::BackpressureChanged { .. } | Fact::StoreOpened { .. } => {
                self.capacity_since.remove(&scene.member);
            }
            Fact::Resumed | Fact::Scheduled => {
                self.capacity_since.entry(scene.member).and_modify(|since| *since = scene.now);
            }
            Fact::DigestReported { .. } => {
                if let Some(since) = self.capacity_since.get(&scene.member)
                    && scene.now.saturating_sub(*since) > TOLERANCE
                {
                    let what =
                        "expected backpressure to end with idle subscribers, but it persists"
                            .to_owned();
                    return Err(Finding::new(PropertyDef::S19, what));
                }
            }
            Fact::Expired { .. } if self.held.timed_out(scene) => {
                self.timed_out.insert(scene.member);
            }
            Fact::BatchesMissed if self.timed_out.contains(&scene.member) => {
                return checks.pass(&[PropertyDef::S19]);
            }
            Fact::BatchesMissed => {
                let what = "expected backpressure until the timeout, but a subscriber missed \
                     batches"
                    .to_owned();
                return Err(Finding::new(PropertyDef::S19, what));
            }
            Fact::StreamEnded => {
                let what = "expected a subscription to last as long as the engine, but it ended";
                return Err(Finding::new(PropertyDef::S19, what.to_owned()));
            }
            _ => {}
        }
        Ok(())
    }
}

/// The engine notices free capacity within this time.
const TOLERANCE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use lessor::{Digest, ExpiredBatch, LogIndex};

    use super::*;
    use crate::judge::invariant::harness::Broken;
    use crate::judge::invariant::harness::{Checked, History, lease};

    /// A subscriber's buffer is full from 1 s on. A lease expires `after` ms later than 10 ms before the subscriber
    /// timeout.
    fn missed(after: u64) -> Result<Checked, Broken> {
        let mut history = History::<Subscription>::default();
        let timeout = u64::try_from(history.config.subscriber_patience.as_millis());
        history.at(1_000);
        history.holds(Fact::BackpressureChanged { hold: true });
        history.at(1_000 + timeout.expect("it is short") - 10 + after);
        history.holds(Fact::Expired { batch: &ExpiredBatch { leases: vec![lease(7)] } });
        history.holds(Fact::BackpressureChanged { hold: false });
        history.check(Fact::BatchesMissed)
    }

    #[test]
    fn stalled_subscriber_misses_batches() {
        assert_eq!(missed(10), Ok(Checked::Holds));
    }

    #[test]
    fn canary_batch_missed_before_timeout() {
        assert_eq!(missed(9).unwrap_err().property, PropertyDef::S19);
    }

    #[test]
    fn canary_backpressure_never_ends() {
        let stands_after = |millis: u64, acknowledged: &[bool]| {
            let mut history = History::<Subscription>::default();
            history.at(1_000);
            history.holds(Fact::BackpressureChanged { hold: true });
            history.holds(Fact::SubscribersCaughtUp);
            acknowledged
                .iter()
                .for_each(|hold| history.holds(Fact::BackpressureChanged { hold: *hold }));
            history.at(1_000 + millis);
            history.check(Fact::DigestReported { applied: LogIndex(1), digest: Digest::default() })
        };
        assert!(stands_after(1_000, &[]).is_ok());
        assert!(stands_after(9_000, &[false]).is_ok());
        assert!(stands_after(9_000, &[true]).is_ok(), "another subscriber is full");
        assert_eq!(stands_after(1_001, &[]).unwrap_err().property, PropertyDef::S19);
    }

    #[test]
    fn canary_stream_ends_early() {
        let mut history = History::<Subscription>::default();
        assert_eq!(history.check(Fact::StreamEnded).unwrap_err().property, PropertyDef::S19);
    }

    #[test]
    fn canary_stream_skips_or_miscounts() {
        let batch = |ids: &[i64]| ExpiredBatch { leases: ids.iter().copied().map(lease).collect() };
        let receive = |received: &[Result<&[i64], (u64, u64)>]| {
            let mut history = History::<Subscription>::default();
            for ids in [&[1][..], &[2, 3], &[1], &[4]] {
                history.holds(Fact::Expired { batch: &batch(ids) });
            }
            received.iter().all(|received| {
                let received = received.map(batch);
                let received = received.map_err(|counts| {
                    let mut missed = Missed::default();
                    (missed.batches, missed.leases) = counts;
                    missed
                });
                history.check(Fact::BatchReceived { subscriber: 0, batch: &received }).is_ok()
            })
        };
        assert!(receive(&[Ok(&[1]), Ok(&[2, 3]), Ok(&[1]), Ok(&[4])]));
        assert!(receive(&[Ok(&[1]), Ok(&[4])]), "it may have begun with the third");
        assert!(receive(&[Ok(&[1]), Err((2, 3)), Ok(&[4])]));
        assert!(!receive(&[Ok(&[2, 3]), Ok(&[4])]), "one is left out");
        assert!(!receive(&[Err((2, 3)), Ok(&[2, 3])]), "the gap is reported too early");
        assert!(!receive(&[Ok(&[1]), Err((2, 2))]), "leases are counted wrongly");
        assert!(!receive(&[Ok(&[5])]), "that batch was never emitted");
    }

    #[test]
    fn canary_missed_without_backpressure() {
        let mut history = History::<Subscription>::default();
        assert_eq!(history.check(Fact::BatchesMissed).unwrap_err().property, PropertyDef::S19);
    }
}
