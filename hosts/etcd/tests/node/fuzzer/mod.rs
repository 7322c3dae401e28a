//! Two nodes with their key stores, against a naive key space. The fuzzer is their engine: a commit, a response and an
//! apply each happen only as a step. Once the faults end, every call returns and every stream catches up.

use std::time::Duration;

use futures_util::FutureExt as _;
use lessor::backend::{Backend as _, BackendError};
use lessor::{LeaseId, Request, RequestError};
use lessor_etcd::proto::etcdserverpb::request_op::Request as Operation;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    HashKvRequest, PutRequest, RangeRequest, WatchCancelRequest, WatchProgressRequest,
};
use lessor_etcd::{Error, KeyStore, Replica, Settings, knobs};
use test_support::fuzz::{Case, Fuzzer, Offers, when};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use self::calls::{Answer, Rpc};
use self::locks::{Locks, NAME};
use self::log::Log;
use self::member::Member;
use self::store::Store;
use self::streams::{Observer, WatchStream};

mod calls;
mod locks;
mod log;
mod member;
#[path = "../../../sim/tests/simulation/server/requests.rs"]
mod requests;
#[expect(dead_code, reason = "the server's simulation uses the rest")]
#[path = "../../../sim/tests/simulation/server/spec/mod.rs"]
mod spec;
mod store;
mod streams;

const FUZZER: Fuzzer = Fuzzer {
    seeds: 500,
    steps: 120,
    situations: &[
        "lock",
        "repeated lock",
        "clean-up",
        "lagging",
        "events",
        "compacted watch",
        "leader",
        "snapshot",
        "failed commit",
    ],
};
const LEASES: [i64; 3] = [1, 2, -3];
/// How many rounds of serving everything the calls and streams may need, once the faults have ended.
const RECOVERY_ROUNDS: usize = 200;

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            let mut world = World::new(case);
            while let Some(step) = case.next(|offers| world.offer(offers)) {
                world.take(case, step).await;
                world.observe(case, Duration::from_millis(1)).await;
            }
            world.finish(case).await;
        });
    });
}

/// What can happen next, mostly at one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Write(usize),
    Read(usize),
    Compact(usize),
    Lease(usize),
    Lock(usize),
    /// A holder proclaims or resigns, or a client asks who leads.
    Lead(usize),
    /// A client writes to the key of its lock, or of its place in the queue.
    WriteKey(usize),
    Cancel,
    Watch(usize),
    HalfClose(usize),
    Observe(usize),
    ReadStreams(usize),
    Execute(usize),
    Respond(usize),
    /// Executes and answers all of a member's requests, and applies the log there.
    Serve(usize),
    Fail(usize),
    Apply(usize),
    Fsync(usize),
    Install(usize),
    FailCommit(usize),
    Crash(usize),
    /// The leader serves a member that applies nothing, for longer than its timeouts.
    Lag(usize),
    Expire,
    Wait,
}

struct World {
    settings: Settings,
    log: Log,
    members: [Member; 2],
    calls: Vec<Call>,
    locks: Locks,
    watches: [Option<WatchStream>; 2],
    observers: [Option<Observer>; 2],
}

struct Call {
    member: usize,
    rpc: Rpc,
    /// The end of the log when the call began, and the revision that its member had revealed.
    start: usize,
    revealed: i64,
    task: JoinHandle<Result<Answer, Error>>,
}

struct Source<'a>(&'a Case<Step>, &'a spec::KeySpace);

impl requests::Source for Source<'_> {
    fn random(&self) -> u64 {
        self.0.bits()
    }

    fn latest<T>(&self, read: impl FnOnce(&spec::KeySpace) -> T) -> T {
        read(self.1)
    }
}

impl World {
    fn new(case: &Case<Step>) -> Self {
        lessor::knobs::set(lessor::knobs::draw(
            knobs::ALL.iter().chain(knobs::refusing::ALL),
            || case.bits(),
        ));
        let mut settings = Settings::default();
        settings.quota = case.pick(&[3_000, 20_000, 1 << 30, 1 << 30]);
        settings.watch_batch_bytes = case.pick(&[1, 100, 1 << 20]);
        settings.progress_interval = Duration::from_secs(1);
        settings.limits.request_timeout = Duration::from_millis(500);
        settings.limits.apply_timeout = Duration::from_millis(100);
        case.say(|| format!("{settings:?}"));
        let mut log = Log::new();
        for id in LEASES {
            log.execute(&Request::Grant { id: LeaseId::new(id), ttl: lessor::Ttl::MAX }).unwrap();
        }
        Self {
            members: [(); 2].map(|()| Member::start(Store::default(), &settings)),
            settings,
            log,
            calls: Vec::new(),
            locks: Locks::default(),
            watches: [None, None],
            observers: [None, None],
        }
    }

    fn offer(&self, offers: &mut Offers<Step>) {
        let may_call = self.calls.len() < 6;
        offers.optional(when(!self.calls.is_empty(), 8), Step::Cancel);
        offers.optional(2, Step::Expire);
        offers.optional(2, Step::Wait);
        for (at, member) in self.members.iter().enumerate() {
            let has_requests = !member.requests.is_empty();
            let has_responses = !member.responses.is_empty();
            let has_streams = self.watches[at].is_some() || self.observers[at].is_some();
            offers.add(when(may_call, 5), Step::Write(at));
            offers.add(when(has_requests, 20), Step::Execute(at));
            offers.add(when(has_responses, 20), Step::Respond(at));
            offers.add(when(member.applied() < self.log.end(), 10), Step::Apply(at));
            offers.add(when(has_streams, 6), Step::ReadStreams(at));
            offers.add(when(may_call, 1), Step::Lease(at));
            offers.optional(when(has_requests || has_responses, 30), Step::Serve(at));
            offers.optional(when(may_call, 6), Step::Read(at));
            offers.optional(when(may_call, 2), Step::Compact(at));
            offers.optional(when(may_call, 12), Step::Lock(at));
            offers.optional(when(may_call && !self.locks.returned.is_empty(), 6), Step::Lead(at));
            offers.optional(when(may_call, 4), Step::WriteKey(at));
            let takes_requests = self.watches[at].as_ref().map(|it| it.requests.is_some());
            offers.optional(when(takes_requests != Some(false), 4), Step::Watch(at));
            offers.optional(when(takes_requests == Some(true), 1), Step::HalfClose(at));
            offers.optional(when(self.observers[at].is_none(), 1), Step::Observe(at));
            offers.optional(when(has_requests || has_responses, 4), Step::Fail(at));
            offers.optional(2, Step::Fsync(at));
            offers.optional(
                when(self.members[1 - at].applied() > member.applied(), 4),
                Step::Install(at),
            );
            offers.optional(1, Step::FailCommit(at));
            offers.optional(1, Step::Crash(at));
            offers.optional(when(has_requests, 1), Step::Lag(at));
        }
    }

    async fn take(&mut self, case: &Case<Step>, step: Step) {
        case.say(|| format!("{step:?}"));
        let source = &Source(case, self.log.latest());
        let lease = case.pick(&LEASES);
        match step {
            Step::Write(at) => {
                let txn = match case.below(6) {
                    0..3 => Operation::RequestPut(requests::put(source)).into(),
                    3 => Operation::RequestDeleteRange(requests::delete(source)).into(),
                    _ => requests::txn(source),
                };
                self.call(case, at, Rpc::Txn(txn));
            }
            Step::Read(at) if case.one_in(6) => self.call(case, at, Rpc::Sync),
            Step::Read(at) => {
                self.call(
                    case,
                    at,
                    Rpc::Txn(Operation::RequestRange(requests::range(source)).into()),
                );
            }
            Step::Compact(at) => self.call(case, at, Rpc::Compact(requests::revision(source))),
            Step::Lease(at) if case.one_in(3) => self.call(case, at, Rpc::Revoke(lease)),
            Step::Lease(at) => self.call(case, at, Rpc::Grant(lease)),
            Step::Lock(at) => {
                case.reach(
                    "repeated lock",
                    self.calls.iter().any(|it| it.rpc.queued_lease() == Some(lease)),
                );
                let campaign = Rpc::Campaign(lease, case.pick(&["x", "y"]).into());
                self.call(case, at, if case.one_in(3) { campaign } else { Rpc::Lock(lease) });
            }
            Step::Lead(at) => {
                let returned = &self.locks.returned;
                let leader = case.pick(&returned[returned.len().saturating_sub(2)..]);
                let resign = Rpc::Resign(leader.clone());
                let choices =
                    [resign.clone(), resign, Rpc::Proclaim(leader, "z".into()), Rpc::Leader];
                self.call(case, at, case.pick(&choices));
            }
            Step::WriteKey(at) => {
                let key = locks::key(lease);
                let put = PutRequest {
                    key,
                    value: "w".into(),
                    ignore_lease: true,
                    ..PutRequest::default()
                };
                self.call(case, at, Rpc::Txn(Operation::RequestPut(put).into()));
            }
            Step::HalfClose(at) => self.watches[at].as_mut().unwrap().requests = None,
            Step::Cancel => {
                let call = self.calls.remove(case.index(self.calls.len()));
                case.say(|| format!("    {:?} at member {}", call.rpc, call.member));
                call.task.abort();
            }
            Step::Watch(at) => {
                let stream = self.watches[at]
                    .get_or_insert_with(|| WatchStream::open(&self.members[at].node));
                let request = match (case.below(6), stream.watches.keys().next()) {
                    (0, Some(&watch_id)) => {
                        RequestUnion::CancelRequest(WatchCancelRequest { watch_id })
                    }
                    (1, Some(_)) => RequestUnion::ProgressRequest(WatchProgressRequest {}),
                    _ => RequestUnion::CreateRequest(requests::watch(source)),
                };
                case.say(|| format!("    {request:?}"));
                stream.send(request);
            }
            Step::Observe(at) => {
                self.observers[at] = Some(Observer::open(&self.members[at].node, source.1));
            }
            Step::ReadStreams(at) => self.read_streams(case, at, case.pick(&[1, 2, 100])),
            Step::Execute(at) => {
                self.execute(case, at, case.index(self.members[at].requests.len()));
            }
            Step::Respond(at) => self.respond(at, case.index(self.members[at].responses.len())),
            Step::Serve(at) => {
                self.serve(case, at);
                self.apply(case, at, self.log.end());
            }
            Step::Fail(at) => self.fail(case, at),
            Step::Apply(at) => {
                let end = self.members[at].applied() + case.pick(&[1, 2, 100]);
                self.apply(case, at, end.min(self.log.end()));
            }
            Step::Fsync(at) => {
                let result = self.members[at].keys.flush();
                let mut disk = self.members[at].store.0.lock().unwrap();
                disk.durable = disk.written.clone();
                drop(disk);
                self.handle_commit(case, at, result);
            }
            Step::Install(at) => {
                let [member, source] = self.members.get_disjoint_mut([at, 1 - at]).unwrap();
                source.store.0.lock().unwrap().fails_after_effect = None;
                let result = member.install(source);
                case.reach("snapshot", result.is_ok());
                self.locks.handle_gap(at, source.replica.revision());
                self.handle_commit(case, at, result);
            }
            Step::FailCommit(at) => {
                self.members[at].store.0.lock().unwrap().fails_after_effect = Some(case.one_in(2));
            }
            Step::Crash(at) => self.restart(case, at),
            Step::Lag(at) => self.lag(case, at).await,
            Step::Expire => {
                drop(self.log.execute(&Request::Revoke { id: LeaseId::new(lease).unwrap() }));
            }
            Step::Wait => sleep(Duration::from_millis(case.pick(&[60, 150, 1_100]))).await,
        }
    }

    fn call(&mut self, case: &Case<Step>, member: usize, rpc: Rpc) {
        case.say(|| format!("    {rpc:?}"));
        let Member { node, revealed, .. } = &self.members[member];
        let task = tokio::spawn(rpc.clone().call(node.clone()));
        self.calls.push(Call { member, rpc, start: self.log.end(), revealed: *revealed, task });
    }

    fn execute(&mut self, case: &Case<Step>, at: usize, position: usize) {
        let (request, responder) = self.members[at].requests.remove(position);
        let before = self.log.end();
        let outcome = self.log.execute(&request);
        if let [before, entry] = &self.log.0[before..] {
            let revision = entry.state.revision();
            case.say(|| {
                format!("    entry {} at revision {revision}: {:?}", self.log.end(), entry.command)
            });
            self.locks.handle_entry(at, responder.is_some(), entry, &before.state);
        }
        self.members[at].responses.extend(responder.map(|responder| (outcome, responder)));
    }

    fn respond(&mut self, at: usize, position: usize) {
        let (outcome, responder) = self.members[at].responses.remove(position);
        drop(responder.send(outcome));
    }

    fn serve(&mut self, case: &Case<Step>, at: usize) {
        (0..self.members[at].requests.len()).for_each(|_| self.execute(case, at, 0));
        (0..self.members[at].responses.len()).for_each(|_| self.respond(at, 0));
    }

    /// Fails a request. One that is in doubt may have been executed, or may still be.
    fn fail(&mut self, case: &Case<Step>, at: usize) {
        let Member { requests, responses, .. } = &mut self.members[at];
        let position = case.index(requests.len() + responses.len());
        let (responder, error) = match position.checked_sub(requests.len()) {
            Some(position) => (Some(responses.remove(position).1), RequestError::Unknown),
            None if case.one_in(2) => {
                (requests.remove(position).1, RequestError::NotPrimary { leader: None })
            }
            None if case.one_in(2) => (requests.remove(position).1, RequestError::Unknown),
            None => (requests[position].1.take(), RequestError::Unknown),
        };
        case.say(|| format!("    request {position}: {error:?}"));
        drop(responder.map(|responder| responder.send(Err(error))));
    }

    fn apply(&mut self, case: &Case<Step>, at: usize, end: usize) {
        if end > self.members[at].applied() {
            case.say(|| format!("    member {at} applies up to entry {end}"));
            let result = self.members[at].apply(&self.log, end, case.one_in(2));
            self.handle_commit(case, at, result);
        }
    }

    fn handle_commit(&mut self, case: &Case<Step>, at: usize, result: Result<(), BackendError>) {
        if let Err(error) = result {
            assert!(error.to_string().contains("no power"), "a commit has failed: {error}");
            case.reach("failed commit", true);
            self.restart(case, at);
        }
        let member = &self.members[at];
        assert_eq!(member.replica.revision(), self.log.0[member.applied()].state.revision());
    }

    fn restart(&mut self, case: &Case<Step>, at: usize) {
        self.calls.extract_if(.., |call| call.member == at).for_each(|call| call.task.abort());
        self.watches[at] = None;
        self.observers[at] = None;
        self.locks.handle_gap(at, i64::MAX);
        let store = self.members[at].store.clone();
        let mut disk = store.0.lock().unwrap();
        disk.fails_after_effect = None;
        if case.one_in(2) {
            disk.written = disk.durable.clone();
        }
        drop(disk);
        if case.one_in(4) {
            KeyStore::new(store.clone(), Replica::new()).purge().unwrap();
        }
        self.members[at] = Member::start(store, &self.settings);
        case.say(|| format!("    member {at} restarts at entry {}", self.members[at].applied()));
    }

    async fn lag(&mut self, case: &Case<Step>, at: usize) {
        for _ in 0..12 {
            self.serve(case, at);
            self.observe(case, self.settings.limits.request_timeout / 4).await;
        }
        let mut calls = self.calls.iter().filter(|call| call.member == at);
        let stuck = calls.find(|call| call.rpc.queued_lease().is_none()).map(|call| &call.rpc);
        assert!(stuck.is_none(), "a lagging member keeps its caller waiting: {stuck:?}");
    }

    fn read_streams(&mut self, case: &Case<Step>, at: usize, count: usize) {
        let state = self.log.latest();
        let is_transient =
            |error| matches!(error, Error::NoLeader | Error::Timeout | Error::Lagging);
        for _ in 0..count {
            let watched = self.watches[at].as_mut().map_or(Ok(None), |it| it.read(state));
            let observed = self.observers[at].as_mut().map_or(Ok(None), |it| it.read(state));
            if let (Ok(None), Ok(None)) = (&watched, &observed) {
                return;
            }
            case.say(|| format!("    the watches get {watched:?}, and the observer {observed:?}"));
            if let Ok(Some(response)) = &watched {
                case.reach("events", !response.events.is_empty());
                case.reach("compacted watch", response.compact_revision > 0);
            }
            case.reach("leader", matches!(observed, Ok(Some(_))));
            self.watches[at].take_if(|_| watched.is_err());
            self.observers[at].take_if(|_| observed.is_err());
            assert!(watched.err().into_iter().chain(observed.err()).all(is_transient));
        }
    }

    /// Lets time pass and all tasks run, and checks the calls that have returned.
    async fn observe(&mut self, case: &Case<Step>, time: Duration) {
        sleep(time).await;
        self.members.iter_mut().for_each(Member::receive);
        for call in self.calls.extract_if(.., |call| call.task.is_finished()) {
            let result = tokio::task::unconstrained(call.task).now_or_never().unwrap().unwrap();
            case.say(|| format!("    {:?} returns {result:?}", call.rpc));
            case.reach("lagging", matches!(result, Err(Error::Lagging)));
            call.rpc.check(&self.log, call.start, call.revealed, &result);
            let Ok(Answer { revision, .. }) = result else { continue };
            let revealed = &mut self.members[call.member].revealed;
            *revealed = revision.max(*revealed);
            if call.rpc.queued_lease().is_some() {
                case.reach("lock", true);
                self.locks.handle_returned(self.log.latest(), revision);
            }
        }
    }

    async fn finish(&mut self, case: &Case<Step>) {
        case.say(|| "the faults end".to_owned());
        for member in &self.members {
            member.store.0.lock().unwrap().fails_after_effect = None;
        }
        let all = RangeRequest { key: vec![0], range_end: vec![0], ..RangeRequest::default() };
        (0..2).for_each(|at| {
            self.call(case, at, Rpc::Txn(Operation::RequestRange(all.clone()).into()));
        });
        self.settle(case, Self::pending).await;
        assert!(self.calls.iter().all(|call| self.members[call.member].node.has_waiters()));
        case.say(|| "the waiters are cancelled, and the streams closed".to_owned());
        self.calls.drain(..).for_each(|call| call.task.abort());
        self.watches = [None, None];
        self.observers = [None, None];
        let is_busy = |it: &Member| it.node.has_waiters() || it.replica.subscribers() > 0;
        self.settle(case, |world| world.members.iter().any(is_busy).then_some("a clean-up")).await;
        case.reach("clean-up", self.locks.has_cleaned_up());
        self.locks.check_left(self.log.latest());
        let hash = |it: &Member| {
            Some(it.node.hash_kv(HashKvRequest::default()).now_or_never()?.unwrap().hash)
        };
        if let [Some(one), Some(other)] = self.members.each_ref().map(hash) {
            assert_eq!(one, other, "the members' hashes differ");
        }
    }

    /// Serves everything until nothing is pending.
    async fn settle(&mut self, case: &Case<Step>, pending: impl Fn(&Self) -> Option<&'static str>) {
        for _ in 0..RECOVERY_ROUNDS {
            // A call that is backing off sends its next request within this time.
            self.observe(case, Duration::from_millis(60)).await;
            let is_idle = |it: &Member| {
                it.requests.is_empty() && it.responses.is_empty() && it.applied() == self.log.end()
            };
            if self.members.iter().all(is_idle) && pending(self).is_none() {
                return;
            }
            (0..2).for_each(|at| self.serve(case, at));
            for at in 0..2 {
                self.apply(case, at, self.log.end());
                self.read_streams(case, at, 100);
            }
        }
        panic!("{} does not end after the faults", pending(self).unwrap_or("a series of requests"));
    }

    fn pending(&self) -> Option<&'static str> {
        let state = self.log.latest();
        let first = state.leader_at(state.revision(), NAME);
        let is_queued = |lease| state.get(&locks::key(lease)).is_some_and(|kv| Some(kv) != first);
        if !self.calls.iter().all(|call| call.rpc.queued_lease().is_some_and(is_queued)) {
            Some("a call")
        } else if !self.watches.iter().flatten().all(|it| it.is_current(state)) {
            Some("the lag of a watch")
        } else {
            self.observers
                .iter()
                .flatten()
                .any(|it| !it.is_current(state))
                .then_some("the lag of an observer")
        }
    }
}
