//! `--auto-compaction-*`: decides which revision to compact at, without I/O.

use std::collections::VecDeque;
use std::time::Duration;

use crate::knobs;

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Retention {
    Time(Duration),
    Revisions(i64),
}

pub(crate) struct Compactor {
    retention: Retention,
    /// The revision at each of the last ticks, oldest first.
    samples: VecDeque<i64>,
}

impl Compactor {
    pub(crate) fn new(retention: Retention) -> Self {
        Self { retention, samples: VecDeque::new() }
    }

    /// Returns the minimum time between two ticks. The intervals are those of etcd.
    pub(crate) fn interval(&self) -> Duration {
        match self.retention {
            Retention::Time(time) => (time.min(HOUR) / 10).max(Duration::from_millis(100)),
            Retention::Revisions(_) => Duration::from_millis(knobs::COMPACTION_MILLIS.get() as u64),
        }
    }

    /// Returns the revision before which the history may be dropped.
    pub(crate) fn handle_tick(&mut self, revision: i64) -> Option<i64> {
        match self.retention {
            Retention::Revisions(revisions) => Some(revision - revisions),
            Retention::Time(time) => {
                let age = self.interval() * self.samples.len().try_into().unwrap_or(u32::MAX);
                self.samples.push_back(revision);
                self.samples.pop_front_if(|_| age >= time)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_kept_for_its_retention() {
        let targets = |retention| {
            let mut compactor = Compactor::new(retention);
            Vec::from_iter((1..=22).filter_map(|tick| compactor.handle_tick(100 * tick)))
        };
        assert_eq!(targets(Retention::Time(2 * HOUR)), [100, 200]);
        assert_eq!(targets(Retention::Time(Duration::from_mins(114))), [100, 200, 300]);
        assert_eq!(targets(Retention::Revisions(30))[..2], [70, 170]);
    }
}
