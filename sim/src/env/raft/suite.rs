//! Runs the log conformance suite on the modelled Raft.

use std::future::{Future, poll_fn, ready};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use lessor::Instant;
use lessor::driver::{Log, LogError, Runtime};
use lessor::testing::log_suite;
use rand_chacha::rand_core::SeedableRng;

use super::*;

/// A cluster with a fault-free network and a virtual clock.
#[derive(Clone)]
struct Cluster(Arc<Mutex<ClusterState>>);

struct ClusterState {
    raft: Raft,
    now: Duration,
    events: VecDeque<(MemberId, LogEvent)>,
}

impl Cluster {
    fn lock(&self) -> MutexGuard<'_, ClusterState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClusterState {
    fn pass(&mut self) {
        self.now += TICK;
        self.raft.advance(self.now);
        while let Some(envelope) = self.raft.poll_message() {
            self.raft.received(self.now, envelope);
        }
        while let Some(event) = self.raft.poll_event() {
            self.events.push_back(event);
        }
    }
}

impl Runtime for Cluster {
    fn now(&self) -> Instant {
        Instant::ZERO.saturating_add(self.lock().now)
    }

    /// Time passes while a task waits.
    async fn sleep_until(&self, deadline: Instant) {
        poll_fn(|_| {
            self.lock().pass();
            if self.now() < deadline { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        ready(work())
    }
}

/// The log of one member.
struct MemberLog(Cluster, MemberId);

impl MemberLog {
    fn with_raft(&self, what: impl FnOnce(&mut Raft, Duration, MemberId)) {
        let ClusterState { raft, now, .. } = &mut *self.0.lock();
        what(raft, *now, self.1);
    }
}

impl Log for MemberLog {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        self.with_raft(|raft, now, member| raft.start(now, member, applied));
        Ok(())
    }

    fn propose(&mut self, proposal: Proposal) {
        self.with_raft(|raft, now, member| raft.propose(now, member, proposal));
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        self.with_raft(|raft, now, member| raft.confirm(now, member, confirmation));
    }

    fn applied(&mut self, _: LogIndex) {}

    fn campaign(&mut self) {
        self.with_raft(Raft::campaign);
    }

    fn resign(&mut self) {
        self.with_raft(Raft::resign);
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        let next = |events: &mut VecDeque<(MemberId, LogEvent)>| {
            let position = events.iter().position(|(member, _)| *member == self.1)?;
            events.remove(position)
        };
        poll_fn(|_| match next(&mut self.0.lock().events) {
            Some((_, event)) => Poll::Ready(Ok(event)),
            None => Poll::Pending,
        })
        .await
    }
}

#[test]
fn modelled_log_passes_suite() {
    for (members, seed) in [(1, 1), (2, 2), (3, 3), (3, 4), (5, 5)] {
        let random = ChaCha8Rng::seed_from_u64(seed);
        let delays = Delays { commit: 2 * TICK, apply: TICK, confirm: TICK };
        let raft = Raft::new(members, delays, Some(40), random);
        let ids: Vec<MemberId> = raft.members().collect();
        let together = ClusterState { raft, now: Duration::ZERO, events: VecDeque::new() };
        let cluster = Cluster(Arc::new(Mutex::new(together)));
        let logs =
            ids.into_iter().map(|member| (member, MemberLog(cluster.clone(), member))).collect();
        let mut suite = pin!(log_suite(&cluster, logs, 5 * TICK, seed));
        let checker = loop {
            if let Poll::Ready(checker) =
                suite.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            {
                break checker.unwrap_or_else(|breach| panic!("{members} members: {breach}"));
            }
        };
        assert!(checker.committed() > 50, "{} proposals of {members} members", checker.committed());
    }
}

const TICK: Duration = Duration::from_millis(1);
