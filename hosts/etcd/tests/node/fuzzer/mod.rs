//! Two nodes with their key stores, against a naive key space. The fuzzer is their engine: a commit, a response and an
//! apply each happen only as a step. Once the faults end, every call returns and every stream catches up.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{LeaseId, Request};
use lessor_etcd::Settings;
use lessor_etcd::internal::knobs;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    self, PutRequest, WatchCancelRequest, WatchProgressRequest,
};
use test_support::etcd::{requests, spec};
use test_support::fuzz::{Case, Fuzzer, Offers, when};

use self::calls::Rpc;
use self::clients::Call;
use self::faults::{APPLY_TIMEOUT, Faults, REQUEST_TIMEOUT};
use self::locks::Locks;
use self::log::Log;
use self::member::Member;
use self::store::Store;
use self::streams::{Observer, WatchStream};

mod calls;
mod clients;
mod engine;
mod faults;
mod liveness;
mod locks;
mod log;
mod member;
mod results;
mod store;
mod streams;
mod words;

const FUZZER: Fuzzer = Fuzzer {
    seeds: 350,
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
        "no leader",
        "stopped",
        "renewed",
    ],
};
const LEASES: [i64; 3] = [1, 2, -3];
/// A call that is backing off sends its next request within this time.
const BACKOFF: Duration = Duration::from_millis(60);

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
    /// A client renews, reads or lists leases.
    ReadLease(usize),
    /// A client publishes, sets or lists members.
    Members(usize),
    Lock(usize),
    /// A holder proclaims, resigns or unlocks, or a client asks who leads.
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
    LoseLeader(usize),
    Expire,
    Wait,
}

struct World {
    settings: Settings,
    log: Log,
    members: [Member; 2],
    faults: [Faults; 2],
    calls: Vec<Call>,
    last_call: usize,
    /// The first hash and its call, by compaction revision and revision.
    hashes: BTreeMap<(i64, i64), (u32, usize)>,
    locks: Locks,
    watches: [Option<WatchStream>; 2],
    observers: [Option<Observer>; 2],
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
        let knobs =
            lessor::internal::knobs::draw(knobs::ALL.iter().chain(knobs::refusing::ALL), || {
                case.bits()
            });
        case.say(|| {
            let lowered = knobs.iter().map(|(name, value)| format!(" {name}={value}"));
            format!("lowered knobs:{}", String::from_iter(lowered))
        });
        lessor::internal::knobs::set(knobs);
        let mut settings = Settings::default();
        settings.quota = case.pick(&[3_000, 20_000, 1 << 30, 1 << 30]);
        settings.watch_batch_bytes = case.pick(&[0, 1, 100, 1 << 20]);
        settings.progress_interval = Duration::from_secs(1);
        settings.limits.request_timeout = REQUEST_TIMEOUT;
        settings.limits.apply_timeout = APPLY_TIMEOUT;
        case.say(|| {
            format!(
                "quota {} bytes, watch batches of {} bytes, request timeout {REQUEST_TIMEOUT:?}",
                settings.quota, settings.watch_batch_bytes
            )
        });
        case.say(|| format!("the first entries grant the leases {LEASES:?}"));
        let mut log = Log::new();
        for id in LEASES {
            log.execute(&Request::Grant { id: LeaseId::new(id), ttl: lessor::Ttl::MAX }).unwrap();
        }
        Self {
            members: [0, 1].map(|at| Member::start(at, Store::default(), &settings)),
            settings,
            log,
            faults: Default::default(),
            calls: Vec::new(),
            last_call: 0,
            hashes: BTreeMap::new(),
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
            offers.optional(when(may_call, 3), Step::ReadLease(at));
            offers.optional(when(may_call, 1), Step::Members(at));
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
            offers.optional(when(has_requests, 1), Step::LoseLeader(at));
        }
    }

    async fn take(&mut self, case: &Case<Step>, step: Step) {
        let source = &Source(case, self.log.latest());
        let lease = case.pick(&LEASES);
        match step {
            Step::Write(at) => {
                let rpc = match case.below(6) {
                    0..3 => Rpc::Put(requests::put(source)),
                    3 => Rpc::Delete(requests::delete(source)),
                    _ => Rpc::Txn(requests::txn(source)),
                };
                self.call(case, at, rpc);
            }
            Step::Read(at) => {
                let rpc = match case.below(8) {
                    0 => Rpc::Sync,
                    1 => Rpc::Hash(requests::revision(source)),
                    _ => Rpc::Range(requests::range(source)),
                };
                self.call(case, at, rpc);
            }
            Step::Compact(at) if case.one_in(3) => {
                self.call(case, at, Rpc::CompactAutomatically(requests::revision(source)));
            }
            Step::Compact(at) => self.call(case, at, Rpc::Compact(requests::revision(source))),
            Step::Lease(at) if case.one_in(3) => self.call(case, at, Rpc::Revoke(lease)),
            Step::Lease(at) => self.call(case, at, Rpc::Grant(lease)),
            Step::ReadLease(at) => {
                let choices = [Rpc::KeepAlive(lease), Rpc::TimeToLive(lease), Rpc::Leases];
                self.call(case, at, case.pick(&choices));
            }
            Step::Members(at) => self.call(case, at, membership_call(case)),
            Step::Lock(at) => {
                case.reach(
                    "repeated lock",
                    self.calls.iter().any(|it| it.rpc.queued_lease() == Some(lease)),
                );
                let campaign = Rpc::Campaign(lease, case.pick(&["x", "y"]));
                self.call(case, at, if case.one_in(3) { campaign } else { Rpc::Lock(lease) });
            }
            Step::Lead(at) => {
                let returned = &self.locks.returned;
                let leader = case.pick(&returned[returned.len().saturating_sub(2)..]);
                let resign = Rpc::Resign(leader.clone());
                let choices =
                    [Rpc::Unlock(leader.clone()), resign, Rpc::Proclaim(leader, "z"), Rpc::Leader];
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
                self.call(case, at, Rpc::Put(put));
            }
            Step::HalfClose(at) => {
                case.say(|| format!("watcher {at} half-closes its stream"));
                self.watches[at].as_mut().unwrap().requests = None;
            }
            Step::Cancel => {
                let call = self.calls.remove(case.index(self.calls.len()));
                case.say(|| format!("call {} is cancelled", call.number));
            }
            Step::Watch(at) => {
                let stream = self.watches[at].get_or_insert_with(|| {
                    WatchStream::open(&self.members[at].node, self.faults[at])
                });
                let request = match (case.below(6), stream.watches.keys().next()) {
                    (0, Some(&watch_id)) => {
                        RequestUnion::CancelRequest(WatchCancelRequest { watch_id })
                    }
                    (1, Some(_)) => RequestUnion::ProgressRequest(WatchProgressRequest {}),
                    _ => RequestUnion::CreateRequest(requests::watch(source)),
                };
                case.say(|| format!("watcher {at} sends member {at} {}", words::fields(&request)));
                stream.send(request);
            }
            Step::Observe(at) => {
                case.say(|| format!("observer {at} opens its stream at member {at}"));
                self.observers[at] =
                    Some(Observer::open(&self.members[at].node, source.1, self.faults[at]));
            }
            Step::ReadStreams(at) => {
                case.say(|| format!("the clients of member {at} read their streams"));
                self.read_streams(case, at, case.pick(&[1, 2, 100]));
            }
            Step::Execute(at) => {
                self.execute(case, at, case.index(self.members[at].requests.len()));
            }
            Step::Respond(at) => {
                self.respond(case, at, case.index(self.members[at].responses.len()));
            }
            Step::Serve(at) => {
                self.serve(case, at);
                self.apply(case, at, self.log.end()).await;
            }
            Step::Fail(at) => self.fail(case, at),
            Step::Apply(at) => {
                let end = self.members[at].applied() + case.pick(&[1, 2, 100]);
                self.apply(case, at, end.min(self.log.end())).await;
            }
            Step::Fsync(at) => self.fsync(case, at).await,
            Step::Install(at) => self.install(case, at).await,
            Step::FailCommit(at) => {
                let has_effect = case.one_in(2);
                let time = if has_effect { "after" } else { "before" };
                case.say(|| format!("the next commit of member {at} will fail {time} its write"));
                self.members[at].store.0.lock().unwrap().fails_after_effect = Some(has_effect);
            }
            Step::Crash(at) => self.restart(case, at).await,
            Step::Lag(at) => self.stall(case, at, true).await,
            Step::LoseLeader(at) => self.stall(case, at, false).await,
            Step::Expire => {
                if self.log.execute(&Request::Revoke { id: LeaseId::new(lease).unwrap() }).is_ok() {
                    let end = self.log.end();
                    case.say(|| {
                        format!("lease {lease} expires as entry {end}, {}", self.log.0[end])
                    });
                }
            }
            Step::Wait => {
                let time = Duration::from_millis(case.pick(&[60, 150, 1_100]));
                case.say(|| format!("{time:?} pass"));
                self.observe(case, time).await;
            }
        }
    }
}

fn membership_call(case: &Case<Step>) -> Rpc {
    let member = |id| etcdserverpb::Member { id, is_learner: case.one_in(2), ..Default::default() };
    match case.below(3) {
        0 => {
            let name = case.pick(&["m", "n"]).into();
            Rpc::Publish(etcdserverpb::Member { name, ..member(1 + case.below(2)) })
        }
        1 => Rpc::SetMembership((1..=2).filter(|_| !case.one_in(3)).map(member).collect()),
        _ => Rpc::MemberList,
    }
}
