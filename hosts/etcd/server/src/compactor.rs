//! `--auto-compaction-*`: decides which revision to compact at, without I/O.

use std::collections::VecDeque;
use std::time::Duration;

use crate::flags::{CompactionMode, duration};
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

impl Retention {
    /// `None` for 0.
    pub(crate) fn parse(mode: CompactionMode, text: &str) -> Result<Option<Self>, String> {
        let retention = match (mode, text.parse::<u32>()) {
            (_, Ok(0)) => return Ok(None),
            (CompactionMode::Periodic, Ok(hours)) => Ok(Self::Time(HOUR * hours)),
            (CompactionMode::Periodic, Err(_)) => duration(text).map(Self::Time),
            (CompactionMode::Revision, Ok(revisions)) => Ok(Self::Revisions(revisions.into())),
            (CompactionMode::Revision, Err(_)) => Err("expected a number of revisions".to_owned()),
        };
        let retention =
            retention.map_err(|why| format!("--auto-compaction-retention is {text:?}: {why}"))?;
        Ok(Some(retention).filter(|it| *it != Self::Time(Duration::ZERO)))
    }
}

impl Compactor {
    pub(crate) fn new(retention: Retention) -> Self {
        Self { retention, samples: VecDeque::new() }
    }

    /// The least time between two ticks. These are etcd's.
    pub(crate) fn interval(&self) -> Duration {
        match self.retention {
            Retention::Time(time) => (time.min(HOUR) / 10).max(Duration::from_millis(100)),
            Retention::Revisions(_) => Duration::from_millis(knobs::COMPACTION_MILLIS.get() as u64),
        }
    }

    /// Returns the revision before which the history may go.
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
        let targets = |mode, text| {
            let mut compactor = Compactor::new(Retention::parse(mode, text).unwrap()?);
            Some(Vec::from_iter((1..=22).filter_map(|tick| compactor.handle_tick(100 * tick))))
        };
        assert_eq!(targets(CompactionMode::Periodic, "2"), Some(vec![100, 200]));
        assert_eq!(targets(CompactionMode::Periodic, "1h54m"), Some(vec![100, 200, 300]));
        assert_eq!(targets(CompactionMode::Revision, "30").unwrap()[..2], [70, 170]);
        assert_eq!(["0", "0s"].map(|text| targets(CompactionMode::Periodic, text)), [None, None]);
        assert!(Retention::parse(CompactionMode::Revision, "5m").is_err());
    }
}
