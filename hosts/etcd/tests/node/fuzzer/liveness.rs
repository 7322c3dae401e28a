//! Once the faults end, every call returns, every stream catches up, and cancelled calls leave nothing behind.

use std::fmt;

use lessor_etcd::proto::etcdserverpb::RangeRequest;
use test_support::fuzz::Case;

use super::calls::Rpc;
use super::clients::Call;
use super::locks::{self, NAME};
use super::member::Member;
use super::streams::Pending;
use super::{BACKOFF, Step, World};

/// How many rounds of serving everything the calls and streams may need.
const RECOVERY_ROUNDS: usize = 200;

enum Unfinished<'a> {
    Call(&'a Call),
    Stream(usize, Pending),
    CleanUp(usize),
    Requests(usize),
}

impl World {
    pub(super) async fn finish(&mut self, case: &Case<Step>) {
        case.say(|| "the faults end".to_owned());
        for at in 0..2 {
            self.members[at].store.0.lock().unwrap().fails_after_effect = None;
            let all = RangeRequest { key: vec![0], range_end: vec![0], ..RangeRequest::default() };
            self.call(case, at, Rpc::Range(all));
        }
        self.settle(case, Self::unfinished_client).await;
        case.say(|| "the waiters are cancelled, and the streams closed".to_owned());
        for call in self.calls.drain(..) {
            assert!(
                self.members[call.member].node.has_waiters(),
                "`has_waiters` is false; expected true, as {call} waits"
            );
        }
        self.watches = [None, None];
        self.observers = [None, None];
        let is_busy = |it: &Member| it.node.has_waiters() || it.replica.subscribers() > 0;
        self.settle(case, |world| world.members.iter().position(is_busy).map(Unfinished::CleanUp))
            .await;
        case.reach("clean-up", self.locks.has_cleaned_up());
        self.locks.check_left(self.log.latest());
        (0..2).for_each(|at| self.call(case, at, Rpc::Hash(0)));
        self.settle(case, Self::unfinished_client).await;
    }

    /// Serves everything until nothing is unfinished.
    async fn settle(&mut self, case: &Case<Step>, find: impl Fn(&Self) -> Option<Unfinished<'_>>) {
        for round in 0.. {
            self.observe(case, BACKOFF).await;
            let busy = self.members.iter().position(|it| {
                !it.requests.is_empty() || !it.responses.is_empty() || it.applied() < self.log.end()
            });
            let Some(unfinished) = find(self).or(busy.map(Unfinished::Requests)) else { return };
            assert!(round < RECOVERY_ROUNDS, "long after the faults, {unfinished}");
            (0..2).for_each(|at| self.serve(case, at));
            for at in 0..2 {
                self.apply(case, at, self.log.end()).await;
                self.read_streams(case, at, 100);
            }
        }
    }

    fn unfinished_client(&self) -> Option<Unfinished<'_>> {
        let state = self.log.latest();
        let first = state.leader_at(state.revision(), NAME);
        let is_queued = |lease| state.get(&locks::key(lease)).is_some_and(|kv| Some(kv) != first);
        let call = self.calls.iter().find(|call| !call.rpc.queued_lease().is_some_and(is_queued));
        let stream = |at: usize| {
            let watched = self.watches[at].as_ref().and_then(|it| it.pending(state));
            let pending = watched.or_else(|| self.observers[at].as_ref()?.pending(state))?;
            Some(Unfinished::Stream(at, pending))
        };
        call.map(Unfinished::Call).or_else(|| (0..2).find_map(stream))
    }
}

impl fmt::Display for Unfinished<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call(call) => write!(f, "{call} hangs; expected a response"),
            Self::Stream(at, it) => write!(f, "a stream of member {at} is silent; expected {it}"),
            Self::CleanUp(at) => write!(f, "member {at} has waiters or subscribers; expected none"),
            Self::Requests(at) => write!(f, "member {at} keeps sending requests; expected none"),
        }
    }
}
