//! S19, a subscriber has its patience: batches of expired leases are missed only after the member has waited for
//! a subscriber without room for as long as its settings say, and wait no longer when it has taken what there is.
//! Its stream lasts as long as the engine, and has every batch in order, or the number of those that are missing.
//!
//! Needs nothing. Broken by a host that does not tell its member of a subscriber without room, or not of its room, by
//! one that forgets a subscriber when another one leaves, and by one that tells of what is missing too early.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::driver::Missed;
use lessor::{ExpiredBatch, MemberId};

use crate::judge::invariant::waiting::HeldBack;
use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// What is held back for subscribers.
#[derive(Debug, Default)]
pub(crate) struct Subscription {
    held: HeldBack,
    /// Where a batch has ever left after the patience. A subscriber may learn of that much later.
    too_long: BTreeSet<MemberId>,
    /// Since when each member could know that there is room again.
    room_since: BTreeMap<MemberId, Duration>,
    streams: Streams,
}

/// What subscribers hear, and what their members have said.
#[derive(Debug, Default)]
struct Streams {
    /// The batches of each member, since its process began.
    said: BTreeMap<MemberId, Vec<ExpiredBatch>>,
    /// How many of these each subscriber may have come by. Nobody saw with which one it began.
    heard: BTreeMap<(MemberId, usize), BTreeSet<usize>>,
}

impl Streams {
    /// A subscriber hears of something. Says whether that can come next.
    fn hears(
        &mut self,
        (member, subscriber): (MemberId, usize),
        batch: &Result<ExpiredBatch, Missed>,
    ) -> bool {
        let said = self.said.get(&member).map_or(&[][..], Vec::as_slice);
        let heard = self.heard.entry((member, subscriber));
        let heard = heard.or_insert_with(|| (0..said.len()).collect());
        let next = |heard: &usize| {
            let rest = &said[*heard..];
            let count = match batch {
                Ok(batch) => usize::from(rest.first() == Some(batch)),
                Err(missed) => {
                    let count = usize::try_from(missed.batches).ok()?;
                    let leases = rest.get(..count)?.iter().map(|batch| batch.leases.len() as u64);
                    count * usize::from(leases.sum::<u64>() == missed.leases)
                }
            };
            (count > 0).then_some(heard + count)
        };
        *heard = heard.iter().filter_map(next).collect();
        !heard.is_empty()
    }
}

impl Invariant for Subscription {
    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        judged: &mut Judgements,
    ) -> Result<(), Broken> {
        self.held.note(scene, fact);
        match fact {
            Fact::Opened { .. } => {
                self.streams.said.remove(&scene.member);
                self.streams.heard.retain(|(member, _), _| *member != scene.member);
            }
            Fact::Expired { batch } => {
                self.streams.said.entry(scene.member).or_default().push((*batch).clone());
            }
            Fact::Heard { subscriber, batch } => {
                if !self.streams.hears((scene.member, *subscriber), batch) {
                    let heard = match batch {
                        Ok(batch) => format!("of {} leases", batch.leases.len()),
                        Err(missed) => format!("that {missed}"),
                    };
                    let what = format!("a subscriber hears {heard}, which is not what comes next");
                    return Err(Broken::new(Property::S19, what));
                }
                return judged.hold(&[Property::S19]);
            }
            _ => {}
        }
        match fact {
            Fact::Taken if self.held.has(scene.member) => {
                self.room_since.insert(scene.member, scene.now);
            }
            Fact::Held { .. } | Fact::Opened { .. } => {
                self.room_since.remove(&scene.member);
            }
            Fact::Resumed | Fact::Scheduled => {
                self.room_since.entry(scene.member).and_modify(|since| *since = scene.now);
            }
            Fact::Stands { .. } => {
                if let Some(since) = self.room_since.get(&scene.member)
                    && scene.now.saturating_sub(*since) > A_MOMENT
                {
                    let what = "expired leases are held back for subscribers that have taken all"
                        .to_owned();
                    return Err(Broken::new(Property::S19, what));
                }
            }
            Fact::Expired { .. } if self.held.wait_no_longer(scene) => {
                self.too_long.insert(scene.member);
            }
            Fact::Missed if self.too_long.contains(&scene.member) => {
                return judged.hold(&[Property::S19]);
            }
            Fact::Missed => {
                let what =
                    "a subscriber has missed batches that nobody held back for it".to_owned();
                return Err(Broken::new(Property::S19, what));
            }
            Fact::StreamEnded => {
                let what = "a subscriber learns of nothing any more, though the engine goes on";
                return Err(Broken::new(Property::S19, what.to_owned()));
            }
            _ => {}
        }
        Ok(())
    }
}

/// The engine learns within this time that there is room.
const A_MOMENT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use lessor::{Digest, ExpiredBatch, LogIndex};

    use super::*;
    use crate::judge::invariant::harness::{History, Judged, lease};

    /// A subscriber has no room from 1 s on, and a lease expires so many milliseconds later.
    fn missed(after: u64) -> Result<Judged, Broken> {
        let mut history = History::<Subscription>::default();
        let patience = u64::try_from(history.config.subscriber_patience.as_millis());
        history.at(1_000);
        history.holds(Fact::Held { hold: true });
        history.at(1_000 + patience.expect("it is short") - 10 + after);
        history.holds(Fact::Expired { batch: &ExpiredBatch { leases: vec![lease(7)] } });
        history.holds(Fact::Held { hold: false });
        history.see(Fact::Missed)
    }

    #[test]
    fn who_takes_nothing_for_too_long_misses_something() {
        assert_eq!(missed(10), Ok(Judged::Holds));
    }

    #[test]
    fn canary_a_batch_that_is_missed_too_early_is_found() {
        assert_eq!(missed(9).unwrap_err().property, Property::S19);
    }

    #[test]
    fn canary_a_member_that_does_not_learn_of_room_is_found() {
        let stands_after = |millis: u64, told: &[bool]| {
            let mut history = History::<Subscription>::default();
            history.at(1_000);
            history.holds(Fact::Held { hold: true });
            history.holds(Fact::Taken);
            told.iter().for_each(|hold| history.holds(Fact::Held { hold: *hold }));
            history.at(1_000 + millis);
            history.see(Fact::Stands { applied: LogIndex(1), digest: Digest::default() })
        };
        assert!(stands_after(1_000, &[]).is_ok());
        assert!(stands_after(9_000, &[false]).is_ok());
        assert!(stands_after(9_000, &[true]).is_ok(), "somebody else has no room");
        assert_eq!(stands_after(1_001, &[]).unwrap_err().property, Property::S19);
    }

    #[test]
    fn canary_a_subscriber_that_is_forgotten_is_found() {
        let mut history = History::<Subscription>::default();
        assert_eq!(history.see(Fact::StreamEnded).unwrap_err().property, Property::S19);
    }

    #[test]
    fn canary_a_stream_that_leaves_something_out_or_counts_it_wrongly_is_found() {
        let batch = |ids: &[i64]| ExpiredBatch { leases: ids.iter().copied().map(lease).collect() };
        let hears = |heard: &[Result<&[i64], (u64, u64)>]| {
            let mut history = History::<Subscription>::default();
            for ids in [&[1][..], &[2, 3], &[1], &[4]] {
                history.holds(Fact::Expired { batch: &batch(ids) });
            }
            heard.iter().all(|heard| {
                let heard = heard.map(batch);
                let heard = heard.map_err(|(batches, leases)| Missed { batches, leases });
                history.see(Fact::Heard { subscriber: 0, batch: &heard }).is_ok()
            })
        };
        assert!(hears(&[Ok(&[1]), Ok(&[2, 3]), Ok(&[1]), Ok(&[4])]));
        assert!(hears(&[Ok(&[1]), Ok(&[4])]), "it may have begun with the third");
        assert!(hears(&[Ok(&[1]), Err((2, 3)), Ok(&[4])]));
        assert!(!hears(&[Ok(&[2, 3]), Ok(&[4])]), "one is left out");
        assert!(!hears(&[Err((2, 3)), Ok(&[2, 3])]), "what is missing is told of too early");
        assert!(!hears(&[Ok(&[1]), Err((2, 2))]), "leases are counted wrongly");
        assert!(!hears(&[Ok(&[5])]), "nobody said that");
    }

    #[test]
    fn canary_a_subscriber_for_whom_nobody_waits_is_found() {
        let mut history = History::<Subscription>::default();
        assert_eq!(history.see(Fact::Missed).unwrap_err().property, Property::S19);
    }
}
