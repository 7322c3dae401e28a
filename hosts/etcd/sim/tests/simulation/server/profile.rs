//! What a seed draws once, for all clients and servers of its run.

use std::time::Duration;

#[derive(Clone, Copy)]
pub(crate) struct Profile {
    /// The storage quota in bytes. A small quota causes refused writes, and a compaction at almost every write.
    pub(crate) quota: u64,
    /// Clients compact at one in this many opportunities. Some runs need a long history.
    pub(crate) compacts_one_in: i64,
    pub(crate) retention: Option<Retention>,
    pub(crate) has_metrics: bool,
    /// Whether requests to the engine meet [faults](crate::server::engine_faults) of their own.
    pub(crate) has_engine_faults: bool,
    /// A bit for each of [`Activity::CLIENTS`]. Running a few at a time keeps a seed cheap, and limits their
    /// interference.
    active: u64,
}

/// How much history the servers' compactor keeps.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Retention {
    Time(Duration),
    Revisions(i64),
}

#[derive(Clone, Copy)]
pub(crate) enum Activity {
    Writer,
    Watcher,
    Locker,
    Observer,
    Renewer,
    Operator,
    Native,
    Malformed,
    Reopener,
}

impl Activity {
    pub(crate) const CLIENTS: [(&str, Self); 12] = [
        ("writer-1", Self::Writer),
        ("writer-2", Self::Writer),
        ("watcher-1", Self::Watcher),
        ("watcher-2", Self::Watcher),
        ("locker-1", Self::Locker),
        ("locker-2", Self::Locker),
        ("observer", Self::Observer),
        ("renewer", Self::Renewer),
        ("operator", Self::Operator),
        ("native", Self::Native),
        ("malformed", Self::Malformed),
        ("reopener", Self::Reopener),
    ];
}

impl Profile {
    pub(crate) fn draw(random: &dyn Fn() -> u64) -> Self {
        let time = Retention::Time(Duration::from_millis(100 + random() % 3_000));
        let revisions = Retention::Revisions(pick(random, &[1, 3, 10]));
        Self {
            quota: pick(random, &[2_800, 4_000, 30_000, 100_000, 1 << 30, 1 << 30]),
            compacts_one_in: pick(random, &[1, 1, 4, 20]),
            retention: pick(random, &[Some(time), Some(revisions), None, None, None]),
            has_metrics: pick(random, &[true, false, false]),
            has_engine_faults: pick(random, &[true, false]),
            // Each client runs with a probability of 3/8, and the first writer always runs.
            active: random() & (random() | random()) | 1,
        }
    }

    pub(crate) fn is_active(&self, client: &str) -> bool {
        let position = Activity::CLIENTS.iter().position(|(name, _)| *name == client);
        position.is_some_and(|position| self.active >> position & 1 == 1)
    }
}

pub(crate) fn pick<T: Clone>(random: &dyn Fn() -> u64, choices: &[T]) -> T {
    choices[usize::try_from(random() % choices.len() as u64).unwrap()].clone()
}
