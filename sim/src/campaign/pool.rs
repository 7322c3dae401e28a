//! The thread pool for replays.
#![expect(
    clippy::disallowed_methods,
    reason = "replays run on real threads, which see nothing of each other"
)]

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// The number of available cores.
#[must_use]
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Calls `work` once with each of 0, 1, 2 and so on, on `jobs` threads or one per core. A thread
/// ends when `work` returns false.
pub(crate) fn each(jobs: Option<u16>, work: impl Fn(u64) -> bool + Sync) {
    let next = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..jobs.map_or_else(cores, usize::from) {
            scope.spawn(|| while work(next.fetch_add(1, Ordering::Relaxed)) {});
        }
    });
}

/// Maps each item and its index in parallel, as [`each`] does. Returns the results in order, for
/// the items that were started before `interrupted` was set.
pub(super) fn map<I: Sync, T: Send>(
    jobs: Option<u16>,
    items: &[I],
    interrupted: &AtomicBool,
    work: impl Fn(usize, &I) -> T + Sync,
) -> Vec<T> {
    let results = Mutex::new(Vec::new());
    each(jobs, |number| {
        let position = usize::try_from(number).unwrap_or(usize::MAX);
        let next = items.get(position).filter(|_| !interrupted.load(Ordering::Relaxed));
        let Some(item) = next else { return false };
        let result = work(position, item);
        results.lock().unwrap_or_else(PoisonError::into_inner).push((position, result));
        true
    });
    let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
    results.sort_by_key(|(position, _)| *position);
    results.into_iter().map(|(_, result)| result).collect()
}
