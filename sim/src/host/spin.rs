//! Detects a task that keeps yielding and never waits. Each poll advances virtual time by some nanoseconds, so the
//! [watchdog](super::watchdog) sees no hang, yet the run would take hours.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use lessor::MemberId;

use super::own_files::with_commits;
use super::{Shared, panics};

/// A task spins if it is polled this often without progress. A chunked apply or an index build yields once for each
/// chunk, which is far less often.
const POLLS: u32 = 500_000;
/// A task that is merely idle takes longer than this to be polled `POLLS` times.
const WINDOW: Duration = Duration::from_secs(1);

/// Runs a task of a member, and ends the run if the task spins or panics.
pub(super) async fn detect<T>(
    shared: Shared,
    member: MemberId,
    task: impl Future<Output = T>,
) -> T {
    let mut task = pin!(with_commits(shared.clone(), member, task));
    let mut polls = 0_u32;
    let mut last = None;
    let mut is_parked = false;
    poll_fn(|cx| {
        polls = (polls + 1) % POLLS;
        if polls == 1 {
            let now = shared.now();
            let progress = shared.world().progress();
            let is_stuck = |(then, before)| before == progress && now < then + WINDOW;
            if last.replace((now, progress)).is_some_and(is_stuck) {
                shared.update(|world| world.spins(member, POLLS));
                // madsim returns only once no task is runnable.
                is_parked = true;
            }
        }
        if is_parked {
            return Poll::Pending;
        }
        panics::catch(|| task.as_mut().poll(cx)).unwrap_or_else(|panic| {
            is_parked = true;
            panics::end_run(&shared, panic);
            Poll::Pending
        })
    })
    .await
}
