//! A remote client and up to three servers, under broken connections, new leaders, cancellations and a recovery.
//!
//! A write arrives at most once. A call that is refused has had no effect, and each call ends by its timeout. A watch
//! shows the holders at its index. Retries are paced, and once the faults end, every caller is served soon.
#![expect(clippy::disallowed_methods, reason = "the runtime's clock is paused")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use lessor::driver::{Handle, WatchEvent};
use lessor::{Item, LeaseId, LogIndex, Request, RequestError};
use test_support::fuzz::{Case, Fuzzer, Offers, when};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, Fate, Holders, address};
use crate::remote::client::{ClientConfig, start_client};
use crate::remote::server::Outcome;
use crate::transport::platform::Platform;
use crate::transport::tests::network::{Direction, LATENCY, Network};

const FUZZER: Fuzzer = Fuzzer {
    seeds: 500,
    steps: 80,
    situations: &["served", "in doubt", "refused", "retried", "lagged", "lower index"],
};
/// A dead connection is noticed in 3 s, a hung handshake in 2 s, and a lost index within a second more.
const RECOVERY_TIME: Duration = Duration::from_secs(7);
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
    /// Each request has a lease ID of its own, which identifies it.
    last_id: i64,
    calls: Vec<Call>,
    refused: Vec<LeaseId>,
    watches: Vec<Watch>,
    /// The changes of leader or connection so far, each of which may cause a retry.
    changes: u32,
}

struct Call {
    id: LeaseId,
    is_write: bool,
    /// Whether it is a write or a renew.
    has_effect: bool,
    start: Instant,
    task: JoinHandle<(Outcome, Instant)>,
}

struct Watch {
    prefix: Item,
    events: mpsc::UnboundedReceiver<(LogIndex, WatchEvent)>,
    task: JoinHandle<()>,
    index: LogIndex,
    /// `None` until the holders arrive.
    holders: Option<Holders>,
}

impl World {
    async fn new(case: &Case<Step>) -> Self {
        let knobs = crate::knobs::ALL.iter().chain([&lessor::knobs::WATCH_CAPACITY]);
        lessor::knobs::set(lessor::knobs::draw(knobs, || case.bits()));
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
        case.say(|| format!("{step:?}"));
        let item = Item::from(case.pick(&["a", "ab", "b"]));
        match step {
            Step::Write => self.call(case, true, |id| Request::Attach { id, items: vec![item] }),
            Step::Read if case.one_in(2) => self.call(case, false, |id| Request::Renew { id }),
            Step::Read => self.call(case, false, |id| Request::Items { id, after: None, limit: 1 }),
            Step::Watch => self.watch(case.one_in(2)),
            Step::Cancel => self.calls.remove(case.index(self.calls.len())).task.abort(),
            Step::Unwatch => self.watches.remove(case.index(self.watches.len())).task.abort(),
            Step::Deliver(at, direction) => {
                self.network.hold(&address(at), direction, false);
                sleep(LATENCY).await;
                self.network.hold(&address(at), direction, true);
            }
            Step::Serve(at) | Step::Fail(at) => {
                let fate =
                    if step == Step::Serve(at) { Fate::Served } else { case.pick(&Fate::FAILURES) };
                let position = case.index(self.cluster.members[at].requests.len());
                let request = self.cluster.serve(at, position, fate);
                case.say(|| format!("    {fate:?}: {request:?}"));
            }
            Step::CatchUp(at) => self.cluster.catch_up(at),
            Step::Lag(at) => {
                self.cluster.members[at].watchers.retain(|_, (_, has_begun)| !*has_begun);
            }
            Step::Elect(at) => self.cluster.elect(at),
            Step::Notify(at) => self.notify(at),
            Step::Reset(at) => self.network.reset(&address(at)),
            Step::Stall(at) => self.stalled[at] ^= true,
            Step::Change => {
                let holder = LeaseId::new(-1).filter(|_| case.one_in(2));
                self.cluster.append(Some((item, holder)));
            }
            Step::Recover => {
                (0..self.stalled.len()).for_each(|at| self.network.reset(&address(at)));
                // The old processes are gone before the new ones serve.
                self.observe(case).await;
                self.cluster.recover(case.index(self.cluster.log.len()));
            }
            Step::Wait => {
                let time = Duration::from_millis(case.pick(&[10, 10, 120, 120, 600, 3_500]));
                case.say(|| format!("    for {time:?}"));
                self.wait(time).await;
            }
        }
    }

    fn notify(&mut self, at: usize) {
        self.changes += 1;
        self.cluster.notify(at);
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

    fn call(
        &mut self,
        case: &Case<Step>,
        is_write: bool,
        request: impl FnOnce(LeaseId) -> Request,
    ) {
        self.last_id += 1;
        let id = LeaseId::new(self.last_id).unwrap();
        let request = request(id);
        case.say(|| format!("    {request:?}"));
        let has_effect = !matches!(request, Request::Items { .. });
        let client = self.client.clone();
        let task = tokio::spawn(async move {
            (client.request(request).await.map_err(Into::into), Instant::now())
        });
        self.calls.push(Call { id, is_write, has_effect, start: Instant::now(), task });
    }

    fn watch(&mut self, is_prefix: bool) {
        let prefix = if is_prefix { Item::from("a") } else { Item::from("b") };
        let key = prefix.clone();
        let client = self.client.clone();
        let (sender, events) = mpsc::unbounded_channel();
        let task = tokio::spawn(async move {
            let started =
                if is_prefix { client.watch_prefix(key).await } else { client.watch(key).await };
            let Ok(mut watch) = started else { return };
            loop {
                let event = watch.recv().await.expect("a watch that has begun never fails");
                sender.send((watch.index(), event)).unwrap();
            }
        });
        self.watches.push(Watch { prefix, events, task, index: LogIndex(0), holders: None });
    }

    /// Lets all tasks run, and checks what the callers and the members have received.
    async fn observe(&mut self, case: &Case<Step>) {
        sleep(Duration::from_millis(1)).await;
        self.cluster.receive();
        let connections: usize =
            (0..self.stalled.len()).map(|at| self.network.connections_to(&address(at))).sum();
        for mut call in std::mem::take(&mut self.calls) {
            let arrivals = self.cluster.arrivals(call.id);
            let paced = call.start.elapsed().as_millis() / RETRY_INTERVAL.as_millis();
            let allowed = 1 + paced + u128::from(self.changes) + 2 * connections as u128;
            case.reach("retried", arrivals > 1);
            assert!(u128::from(arrivals) <= allowed, "call {} was sent {arrivals} times", call.id);
            if let Some(result) = (&mut call.task).now_or_never() {
                let (outcome, end) = result.unwrap();
                case.say(|| format!("    call {} returns {outcome:?}", call.id));
                self.check_outcome(case, &call, outcome, end - call.start);
            } else {
                let is_late = call.start.elapsed() > self.timeout + Duration::from_millis(5);
                assert!(!is_late, "call {} has outlasted its timeout", call.id);
                self.calls.push(call);
            }
        }
        for id in &self.refused {
            assert_eq!(self.cluster.response(*id), None, "call {id} was refused, and executed");
        }
        for watch in &mut self.watches {
            watch.check_events(case, &self.cluster);
        }
        self.watches.retain(|watch| !watch.task.is_finished());
    }

    fn check_outcome(&mut self, case: &Case<Step>, call: &Call, outcome: Outcome, time: Duration) {
        let Call { id, is_write, .. } = *call;
        assert!(time <= self.timeout + Duration::from_millis(5), "call {id} took {time:?}");
        assert!(outcome.is_ok() || is_write || time >= self.timeout, "call {id} gave up early");
        match outcome {
            Ok(response) => {
                case.reach("served", true);
                assert_eq!(Some(&response), self.cluster.response(id), "the response to call {id}");
            }
            Err(RequestError::Unknown) => case.reach("in doubt", is_write),
            Err(RequestError::NotPrimary { .. }) => {
                case.reach("refused", true);
                // A read may have been served without the client learning of it.
                self.refused.extend(call.has_effect.then_some(id));
            }
            Err(error) => panic!("call {id} has failed with {error:?}"),
        }
    }

    async fn finish(&mut self, case: &Case<Step>) {
        case.say(|| "the faults end".to_owned());
        self.stalled.fill(false);
        (0..self.stalled.len()).for_each(|at| self.notify(at));
        let start = Instant::now();
        let mut probe = None;
        while let Some(pending) = self.pending(probe) {
            assert!(
                start.elapsed() < RECOVERY_TIME,
                "{pending}, {RECOVERY_TIME:?} after the faults"
            );
            if self.calls.is_empty() && probe.and_then(|id| self.cluster.response(id)).is_none() {
                self.call(case, true, |id| Request::Attach { id, items: vec![Item::from("a")] });
                probe = LeaseId::new(self.last_id);
            }
            self.serve_all(case, Duration::from_millis(10) + start.elapsed() / 8).await;
        }
        case.say(|| "the watches are dropped".to_owned());
        self.watches.drain(..).for_each(|watch| watch.task.abort());
        let start = Instant::now();
        while self.cluster.members.iter().any(|member| !member.watchers.is_empty()) {
            assert!(start.elapsed() < RECOVERY_TIME, "a member keeps a watch that was dropped");
            self.serve_all(case, Duration::from_millis(10) + start.elapsed()).await;
        }
    }

    async fn serve_all(&mut self, case: &Case<Step>, time: Duration) {
        for at in 0..self.stalled.len() {
            while !self.cluster.members[at].requests.is_empty() {
                self.cluster.serve(at, 0, Fate::Served);
            }
        }
        (0..self.stalled.len()).for_each(|at| self.cluster.catch_up(at));
        self.wait(time).await;
        self.observe(case).await;
    }

    fn pending(&self, probe: Option<LeaseId>) -> Option<String> {
        let is_stale = |watch: &&Watch| {
            watch.holders != Some(under(&watch.prefix, self.cluster.log.last().unwrap()))
        };
        if let Some(call) = self.calls.first() {
            Some(format!("call {} still waits", call.id))
        } else if probe.and_then(|id| self.cluster.response(id)).is_none() {
            Some("no write has succeeded".to_owned())
        } else {
            let stale = self.watches.iter().find(is_stale)?;
            Some(format!("a watch of {:?} has {:?}", stale.prefix, stale.holders))
        }
    }
}

impl Watch {
    fn check_events(&mut self, case: &Case<Step>, cluster: &Cluster) {
        while let Ok((index, event)) = self.events.try_recv() {
            case.say(|| format!("    a watch of {:?} gets {event:?} at {index}", self.prefix));
            case.reach("lower index", index < self.index);
            assert!(index >= self.index || cluster.has_recovered(), "a watch goes back to {index}");
            self.index = index;
            match (event, &mut self.holders) {
                (WatchEvent::Holders(all), None) => self.holders = Some(all.into_iter().collect()),
                (WatchEvent::Attached(item, id), Some(holders)) => drop(holders.insert(item, id)),
                (WatchEvent::Detached(item), Some(holders)) => drop(holders.remove(&item)),
                (WatchEvent::Lagged, Some(_)) => {
                    case.reach("lagged", true);
                    self.holders = None;
                    continue;
                }
                (event, _) => panic!("a watch gets {event:?} out of order"),
            }
            let is_shown = |state| self.holders == Some(under(&self.prefix, state));
            assert!(cluster.states_at(index).any(is_shown), "a watch has {:?}", self.holders);
        }
    }
}

fn under(prefix: &Item, holders: &Holders) -> Holders {
    let watched = holders.iter().filter(|(item, _)| item.key().starts_with(prefix.key()));
    BTreeMap::from_iter(watched.map(|(item, id)| (item.clone(), *id)))
}
