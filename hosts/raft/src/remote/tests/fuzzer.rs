//! A remote client and up to three servers, under broken connections, new leaders, cancellations and a recovery.
//!
//! A write arrives at most once, and a call that is refused has had no effect. Retries are paced, and once the faults
//! end, every caller is served soon. [`calls`] and [`watches`](super::watches) have the rules for what a caller gets.
#![expect(clippy::disallowed_methods, reason = "the runtime's clock is paused")]

use std::sync::Arc;
use std::time::Duration;

use lessor::driver::Handle;
use lessor::{Item, LeaseId, LogIndex, Request, RequestError};
use test_support::fuzz::{Case, Fuzzer, Offers, when};
use tokio::time::{Instant, sleep};

use super::calls::{self, Call, Ending, is_write};
use super::cluster::{Cluster, Fate, address, id_of};
use super::watches::Watch;
use crate::remote::client::{ClientConfig, start_client};
use crate::transport::platform::Platform;
use crate::transport::tests::network::{Direction, LATENCY, Network};

const FUZZER: Fuzzer = Fuzzer {
    seeds: 480,
    steps: 80,
    situations: &[
        "served",
        "in doubt",
        "disconnected",
        "refused",
        "rejected",
        "retried",
        "lagged",
        "lower index",
    ],
};
/// A dead connection is noticed in 3 s, a hung handshake in 2 s, and a lost index within a second more.
const RECOVERY_TIME: Duration = Duration::from_secs(7);
/// A client dials again within this time after a connection has broken.
const REDIAL_TIME: Duration = Duration::from_millis(600);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            let mut world = World::new(case).await;
            while let Some(step) = case.next(|offers| world.offer(offers)) {
                world.take(case, step).await;
                world.observe(case).await;
            }
            world.finish(case).await;
        });
    });
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Write,
    Read,
    Watch,
    Cancel,
    Unwatch,
    Deliver(usize, Direction),
    Serve(usize),
    /// The member fails a request: with or without executing it.
    Fail(usize),
    CatchUp(usize),
    Lag(usize),
    Elect(usize),
    Notify(usize),
    Reset(usize),
    Stall(usize),
    /// Another client writes.
    Change,
    Recover,
    Wait,
}

struct World {
    network: Network,
    cluster: Cluster,
    client: Handle,
    timeout: Duration,
    /// The members whose connections deliver nothing while time passes.
    stalled: Vec<bool>,
    last_id: i64,
    calls: Vec<Call>,
    refused: Vec<Call>,
    /// The writes that have failed as if their connection had broken, and when, until the client dials again.
    disconnected: Vec<(Call, Instant)>,
    watches: Vec<Watch>,
    /// The changes of leader or connection so far, each of which may cause a retry.
    changes: u32,
}

impl World {
    async fn new(case: &Case<Step>) -> Self {
        let knobs = crate::knobs::ALL.iter().chain([&lessor::internal::knobs::WATCH_CAPACITY]);
        lessor::internal::knobs::set(lessor::internal::knobs::draw(knobs, || case.bits()));
        let members = case.pick(&[1, 2, 2, 3]);
        let timeout = Duration::from_millis(case.pick(&[400, 2_000, 10_000]));
        case.say(|| format!("{members} members, and a timeout of {timeout:?}"));
        let network = Network::default();
        let cluster = Cluster::start(&network, members).await;
        let mut config = ClientConfig::new((0..members).map(address));
        config.request_timeout = timeout;
        let platform: Arc<dyn Platform> = Arc::new(network.clone());
        let (client, connected) = start_client(config, &platform, None);
        connected.await.unwrap().unwrap();
        let world = Self {
            network,
            cluster,
            client,
            timeout,
            stalled: vec![false; members],
            last_id: 0,
            calls: Vec::new(),
            refused: Vec::new(),
            disconnected: Vec::new(),
            watches: Vec::new(),
            changes: 3,
        };
        world.wait(Duration::ZERO).await;
        world
    }

    fn offer(&self, offers: &mut Offers<Step>) {
        offers.add(when(self.calls.len() < 6, 15), Step::Read);
        offers.add(15, Step::Wait);
        offers.optional(when(self.calls.len() < 6, 15), Step::Write);
        offers.optional(when(self.watches.len() < 3, 15), Step::Watch);
        offers.optional(when(!self.calls.is_empty(), 4), Step::Cancel);
        offers.optional(when(!self.watches.is_empty(), 2), Step::Unwatch);
        offers.optional(8, Step::Change);
        offers.optional(when(!self.watches.is_empty(), 2), Step::Recover);
        for (at, member) in self.cluster.members.iter().enumerate() {
            for direction in Direction::BOTH {
                let has_bytes = self.network.is_holding(&address(at), direction);
                offers.add(when(has_bytes, 25), Step::Deliver(at, direction));
            }
            offers.add(when(!member.requests.is_empty(), 30), Step::Serve(at));
            offers.add(when(self.cluster.has_news(at), 20), Step::CatchUp(at));
            offers.add(when(member.term < self.cluster.term, 15), Step::Notify(at));
            offers.optional(when(!member.requests.is_empty(), 10), Step::Fail(at));
            offers.optional(when(!member.watchers.is_empty(), 3), Step::Lag(at));
            offers.optional(2, Step::Elect(at));
            offers.optional(2, Step::Reset(at));
            offers.optional(1, Step::Stall(at));
        }
    }

    async fn take(&mut self, case: &Case<Step>, step: Step) {
        let item = Item::from(case.pick(&["a", "ab", "b"]));
        let say = |at, words: &str| case.say(|| format!("member {} {words}", id_of(at)));
        match step {
            Step::Write => self.call(case, |id| calls::draw_write(case, id, item)),
            Step::Read => self.call(case, |id| calls::draw_read(case, id)),
            Step::Watch => {
                let watch = Watch::start(self.client.clone(), case.one_in(2), self.timeout);
                case.say(|| format!("the client watches `{}`", watch.prefix));
                self.watches.push(watch);
            }
            Step::Cancel => {
                let call = self.calls.remove(case.index(self.calls.len()));
                case.say(|| format!("the client cancels `{}`", call.request));
                call.cancel();
            }
            Step::Unwatch => {
                let watch = self.watches.remove(case.index(self.watches.len()));
                case.say(|| format!("the client drops a watch of `{}`", watch.prefix));
                watch.task.abort();
            }
            Step::Deliver(at, direction) => {
                let is_inbound = direction == Direction::ToListener;
                say(
                    at,
                    if is_inbound { "receives from the client" } else { "sends to the client" },
                );
                self.network.hold(&address(at), direction, false);
                sleep(LATENCY).await;
                self.network.hold(&address(at), direction, true);
            }
            Step::Serve(at) | Step::Fail(at) => {
                let fate =
                    if step == Step::Serve(at) { Fate::Served } else { case.pick(&Fate::FAILURES) };
                self.serve(case, at, case.index(self.cluster.members[at].requests.len()), fate);
            }
            Step::CatchUp(at) => {
                say(at, "applies the log");
                self.cluster.catch_up(at);
            }
            Step::Lag(at) => {
                say(at, "drops its watches as lagging");
                self.cluster.members[at].watchers.retain(|_, (_, has_begun)| !*has_begun);
            }
            Step::Elect(at) => {
                say(at, "is elected");
                self.cluster.elect(at);
            }
            Step::Notify(at) => {
                let knows_leader = !case.one_in(4);
                say(at, if knows_leader { "announces the leader" } else { "knows no leader" });
                self.notify(at, knows_leader);
            }
            Step::Reset(at) => {
                say(at, "loses its connection");
                self.network.reset(&address(at));
            }
            Step::Stall(at) => {
                self.stalled[at] ^= true;
                say(
                    at,
                    if self.stalled[at] { "becomes unreachable" } else { "is reachable again" },
                );
            }
            Step::Change => {
                let holder = LeaseId::new(-1).filter(|_| case.one_in(2));
                let index = self.cluster.append(Some((item.clone(), holder)));
                let verb = if holder.is_some() { "attaches" } else { "detaches" };
                case.say(|| format!("another client {verb} `{item}` at {index}"));
            }
            Step::Recover => {
                let index = case.index(self.cluster.log.len());
                case.say(|| {
                    format!("all connections break, and the cluster is restored to #{index}")
                });
                (0..self.stalled.len()).for_each(|at| self.network.reset(&address(at)));
                // The old processes are gone before the new ones serve.
                self.observe(case).await;
                self.cluster.recover(index);
                self.watches.iter_mut().for_each(|it| it.handle_recovery(LogIndex(index as u64)));
            }
            Step::Wait => {
                let time = Duration::from_millis(case.pick(&[10, 10, 120, 120, 600, 3_500]));
                case.say(|| format!("{time:?} pass"));
                self.wait(time).await;
            }
        }
    }

    fn serve(&mut self, case: &Case<Step>, at: usize, position: usize, fate: Fate) {
        let request = self.cluster.serve(at, position, fate);
        case.say(|| format!("member {} {} `{request}`", id_of(at), fate.words()));
    }

    fn notify(&mut self, at: usize, knows_leader: bool) {
        self.changes += 1;
        self.cluster.notify(at, knows_leader);
    }

    /// Lets time pass, during which the connections deliver unless they are stalled.
    async fn wait(&self, time: Duration) {
        let hold = |is_held: &dyn Fn(usize) -> bool| {
            for at in 0..self.stalled.len() {
                for direction in Direction::BOTH {
                    self.network.hold(&address(at), direction, is_held(at));
                }
            }
        };
        hold(&|at| self.stalled[at]);
        sleep(time).await;
        hold(&|_| true);
    }

    fn call(&mut self, case: &Case<Step>, request: impl FnOnce(LeaseId) -> Request) {
        self.last_id += 1;
        let request = request(LeaseId::new(self.last_id).unwrap());
        case.say(|| format!("the client calls `{request}`"));
        self.calls.push(Call::start(&self.client, request, self.dialled()));
    }

    fn dialled(&self) -> usize {
        (0..self.stalled.len()).map(|at| self.network.connections_to(&address(at))).sum()
    }

    /// Lets all tasks run, and checks what the callers and the members have received.
    async fn observe(&mut self, case: &Case<Step>) {
        sleep(Duration::from_millis(1)).await;
        self.cluster.receive(case);
        let dialled = self.dialled();
        for call in std::mem::take(&mut self.calls) {
            let arrivals = self.cluster.arrivals(call.id);
            let paced = call.start.elapsed().as_millis() / RETRY_INTERVAL.as_millis();
            let allowed = 1 + paced + u128::from(self.changes) + 2 * dialled as u128;
            case.reach("retried", arrivals > 1);
            assert!(
                u128::from(arrivals) <= allowed,
                "expected at most {allowed} attempts of `{}`, but the client has made {arrivals}",
                call.request
            );
            self.poll_call(case, call);
        }
        for Call { id, request, .. } in &self.refused {
            assert!(
                self.cluster.response(*id).is_none(),
                "expected no effect of `{request}`, which has returned NotPrimary, but a member has executed it"
            );
        }
        self.disconnected.retain(|(call, _)| call.dialled == dialled);
        for (Call { request, .. }, end) in &self.disconnected {
            assert!(
                end.elapsed() < REDIAL_TIME,
                "expected `{request}` to return its member's answer, but it has returned Unknown, and no connection has broken"
            );
        }
        for watch in &mut self.watches {
            watch.check_events(case, &self.cluster.log);
        }
        self.watches.retain(|watch| !watch.task.is_finished());
    }

    fn poll_call(&mut self, case: &Case<Step>, mut call: Call) {
        let Some((outcome, ending)) = call.poll(self.cluster.outcomes(call.id), self.timeout)
        else {
            return self.calls.push(call);
        };
        let request = &call.request;
        case.say(|| format!("    `{request}` returns {}", calls::describe(&outcome)));
        case.reach("served", outcome.is_ok());
        case.reach("in doubt", is_write(request) && outcome == Err(RequestError::Unknown));
        case.reach("rejected", matches!(outcome, Err(RequestError::Refused(_))));
        // A read may have been served without the client learning of it.
        let has_effect = is_write(request) || matches!(request, Request::Renew { .. });
        if ending == Ending::Disconnect {
            case.reach("disconnected", true);
            self.disconnected.push((call, Instant::now()));
        } else if has_effect && matches!(outcome, Err(RequestError::NotPrimary { .. })) {
            case.reach("refused", true);
            self.refused.push(call);
        }
    }

    async fn finish(&mut self, case: &Case<Step>) {
        case.say(|| "the faults end, and all members announce the leader".to_owned());
        self.stalled.fill(false);
        (0..self.stalled.len()).for_each(|at| self.notify(at, true));
        let start = Instant::now();
        let mut probe = None;
        while let Some(pending) = self.pending(probe) {
            assert!(
                start.elapsed() < RECOVERY_TIME,
                "{RECOVERY_TIME:?} after the faults, {pending}"
            );
            if self.calls.is_empty() && probe.and_then(|id| self.cluster.response(id)).is_none() {
                self.call(case, |id| Request::Attach { id, items: vec![Item::from("a")] });
                probe = LeaseId::new(self.last_id);
            }
            self.serve_all(case, Duration::from_millis(10) + start.elapsed() / 8).await;
        }
        case.say(|| "the client drops its watches".to_owned());
        self.watches.drain(..).for_each(|watch| watch.task.abort());
        let start = Instant::now();
        while let Some(at) = self.cluster.members.iter().position(|it| !it.watchers.is_empty()) {
            assert!(
                start.elapsed() < RECOVERY_TIME,
                "expected member {} to end a dropped watch, but it has it after {RECOVERY_TIME:?}",
                id_of(at)
            );
            self.serve_all(case, Duration::from_millis(10) + start.elapsed()).await;
        }
        if case.one_in(4) {
            self.stop(case).await;
        }
    }

    /// A client that is stopped finishes its earlier calls under the same rules, and then ends.
    async fn stop(&mut self, case: &Case<Step>) {
        self.call(case, |id| calls::draw_read(case, id));
        self.observe(case).await;
        case.say(|| "the client is stopped".to_owned());
        let client = self.client.clone();
        let stopping = tokio::spawn(async move { client.stop().await.unwrap() });
        let start = Instant::now();
        while !self.calls.is_empty() || !stopping.is_finished() {
            assert!(
                start.elapsed() < RECOVERY_TIME,
                "expected `stop` to return, but it waits after {RECOVERY_TIME:?}"
            );
            self.serve_all(case, Duration::from_millis(10) + start.elapsed()).await;
        }
    }

    async fn serve_all(&mut self, case: &Case<Step>, time: Duration) {
        for at in 0..self.stalled.len() {
            while !self.cluster.members[at].requests.is_empty() {
                self.serve(case, at, 0, Fate::Served);
            }
        }
        (0..self.stalled.len()).for_each(|at| self.cluster.catch_up(at));
        self.wait(time).await;
        self.observe(case).await;
    }

    fn pending(&self, probe: Option<LeaseId>) -> Option<String> {
        let state = self.cluster.log.last().unwrap();
        if let Some(call) = self.calls.first() {
            let arrivals = self.cluster.arrivals(call.id);
            Some(format!(
                "expected an answer to `{}`, but it waits, and has reached an engine {arrivals} times",
                call.request
            ))
        } else if probe.and_then(|id| self.cluster.response(id)).is_none() {
            Some("expected a write to succeed, but each has failed".to_owned())
        } else if !self.disconnected.is_empty() {
            Some("expected a new connection, but the client dials none".to_owned())
        } else {
            self.watches.iter().find(|watch| !watch.shows(state)).map(|it| it.difference(state))
        }
    }
}
