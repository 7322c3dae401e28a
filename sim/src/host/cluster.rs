//! The machines of a run: a node of madsim for each member.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Poll, ready};
use std::time::Duration;

use lessor::driver::{DriverError, Handle, KeepAlive, LogEvent, Runtime as _};
use lessor::{ContractViolation, LeaseId, MemberId};
use madsim::runtime::NodeHandle;
use madsim::task::JoinHandle;
use tokio::sync::{Notify, mpsc, oneshot};

use super::app::Supervisor;
use super::backend::SimBackend;
use super::forward::Forwarder;
use super::metrics::Exporter;
use super::operator::Operator;
use super::raft::remedy_of;
use super::runtime::HerdClock;
use super::seat::{Seat, Service, Services};
use super::task::{register_node, spawn};
use super::testbed::{HostError, Parts};
use super::{POLL_INTERVAL, RETRY_DELAY, Shared, lock, panics, spin};
use crate::judge::{Finding, Kind, PropertyDef};
use crate::world::HostAction;

pub(super) struct Cluster {
    pub(super) shared: Shared,
    /// The scenario's host, store and log.
    pub(super) parts: Parts,
    pub(super) nodes: BTreeMap<MemberId, NodeHandle>,
    /// Runs the requests. madsim never frees the finished tasks of its main node.
    callers: NodeHandle,
    /// Each running member's channels, for the modelled log's events and a custom log's messages.
    pub(super) logs: BTreeMap<MemberId, (EventSender, MessageSender)>,
    /// The request handler of each member that has begun to serve.
    pub(super) services: Services,
    /// Cancels each in-flight call when dropped.
    pub(super) calls: Arc<Mutex<BTreeMap<u64, oneshot::Sender<()>>>>,
    /// The task of each running member.
    pub(super) tasks: BTreeMap<MemberId, JoinHandle<()>>,
    /// The members whose engine was aborted, so that their process runs on without one.
    pub(super) aborted: BTreeSet<MemberId>,
    /// The tasks of the operator's calls that must change nothing, spawned since the last membership change.
    mistakes: Vec<JoinHandle<()>>,
    clients: Supervisor,
    /// Serializes membership changes, in the order of their steps.
    operator: Arc<tokio::sync::Mutex<()>>,
}

type EventSender = mpsc::UnboundedSender<LogEvent>;
type MessageSender = mpsc::UnboundedSender<(MemberId, Vec<u8>)>;

impl Cluster {
    pub(super) fn new(shared: Shared, parts: Parts, clients: Supervisor) -> Self {
        Self {
            clients,
            shared,
            parts,
            nodes: BTreeMap::new(),
            callers: madsim::runtime::Handle::current().create_node().build(),
            logs: BTreeMap::new(),
            services: Arc::default(),
            calls: Arc::default(),
            tasks: BTreeMap::new(),
            aborted: BTreeSet::new(),
            mistakes: Vec::new(),
            operator: Arc::default(),
        }
    }

    pub(super) async fn run(mut self) -> Self {
        let changed = self.shared.changed.clone();
        self.shared.world().advance();
        let mut actions = 0_u64;
        while !self.shared.world().has_ended() && !self.shared.check_cancelled() {
            loop {
                let action = self.shared.world().poll_action();
                let Some(action) = action else { break };
                self.act(action);
                actions += 1;
                if actions.is_multiple_of(PRUNE_INTERVAL) {
                    madsim::runtime::Handle::current().metrics().num_tasks();
                }
            }
            let pause = self.shared.world().arm_timer();
            tokio::select! {
                biased;
                () = changed.notified() => {}
                () = self.shared.time.sleep_exactly(pause) => {}
            }
            let drawn = self.shared.world().poll_fork();
            for _ in 0..drawn.unwrap_or(0) {
                madsim::rand::random::<u64>();
            }
            self.shared.world().advance();
        }
        self
    }

    /// Ends all members and calls when the run is over. madsim never frees a waiting task, and each keeps the whole run
    /// alive: three megabytes per seed.
    pub(super) async fn kill_all(self) {
        let handle = madsim::runtime::Handle::current();
        let time = self.shared.time.clone();
        lock(&self.calls).clear();
        self.nodes.values().for_each(|node| handle.kill(node.id()));
        self.clients.kill_all();
        lock(&self.shared.raft).clear();
        self.shared.world().cancel();
        drop(self);
        // Any task that sleeps or awaits the end of a fault is done by then.
        time.sleep(Duration::from_secs(3_600)).await;
    }

    pub(super) fn act(&mut self, action: HostAction) {
        let supervisor = madsim::runtime::Handle::current();
        match action {
            HostAction::Client(task) => {
                self.clients.act(task, &self.shared, &self.services, &self.nodes);
            }
            HostAction::Boot(member) => self.boot(member),
            HostAction::Kill(member) => {
                self.remove_service(member);
                self.logs.remove(&member);
                self.aborted.remove(&member);
                if let Some(node) = self.nodes.get(&member) {
                    supervisor.kill(node.id());
                }
            }
            HostAction::Abort { member, by_handle } => {
                let service = self.service(member);
                self.remove_service(member);
                let running = self.tasks.remove(&member).expect("it is up");
                if let Some(Service::Handle(handle)) = service.filter(|_| by_handle) {
                    // Keep the log's channels open, even past a restart. An engine that loses its log exits anyway,
                    // which would hide an ignored abort.
                    let log = self.logs.get(&member).cloned();
                    handle.abort();
                    let shared = self.shared.clone();
                    let timeout = ABORT_TIMEOUT + shared.world().time_to_run(member);
                    spawn(async move {
                        if madsim::time::timeout(timeout, running).await.is_err() {
                            shared.emit(member, Kind::EndsWrongly("it was aborted, and goes on"));
                        }
                        drop(log);
                    });
                } else {
                    running.abort();
                    self.logs.remove(&member);
                }
                self.aborted.insert(member);
            }
            HostAction::EndLog(member) => drop(self.logs.remove(&member)),
            // A later fault of the same instant may have ended the process.
            HostAction::OpenAgain(member, process)
                if !self.shared.world().is_running(member, process) => {}
            // An engine closes its store shortly before it ends.
            HostAction::OpenAgain(member, _)
                if lock(&self.shared.stores)
                    .get(&member)
                    .is_some_and(|store| store.strong_count() == 0) => {}
            HostAction::OpenAgain(member, _) => {
                let outcome = SimBackend::mount(self.shared.clone(), member, &*self.parts.open);
                let refusal = outcome.err().map(|error| error.to_string());
                self.shared.update(|world| world.opened_again(member, refusal.as_deref()));
            }
            HostAction::Subscribe { member, step, leaves } => self.subscribe(member, step, leaves),
            HostAction::Watch { number, member, item } => {
                let shared = self.shared.clone();
                let services = self.services.clone();
                spawn(super::audit::watch(shared, services, number, member, item));
            }
            HostAction::Pause(member) => {
                if let Some(node) = self.nodes.get(&member) {
                    supervisor.pause(node.id());
                }
            }
            HostAction::Resume(member) => {
                if let Some(node) = self.nodes.get(&member) {
                    supervisor.resume(node.id());
                }
            }
            HostAction::RearmTimers => self.shared.clock_changed.notify_waiters(),
            HostAction::Deliver(member, event) => {
                if let Some((events, _)) = self.logs.get(&member) {
                    // The member may have just ended.
                    let _ = events.send(event);
                }
            }
            HostAction::Receive(from, to, bytes) => {
                if let Some((_, inbox)) = self.logs.get(&to) {
                    // The member's log may not be listening.
                    let _ = inbox.send((from, bytes));
                }
            }
            HostAction::Call { call, member, request } => {
                let service = self.service(member).map(|service| match service {
                    Service::Handle(handle) => {
                        Service::Handle(self.forwarding(handle, member, call))
                    }
                    Service::Own { .. } => service,
                });
                let shared = self.shared.clone();
                let calls = self.calls.clone();
                let (waiting, cancelled) = oneshot::channel::<()>();
                lock(&self.calls).insert(call, waiting);
                self.callers.spawn(async move {
                    let answer = match service {
                        Some(service) => tokio::select! {
                            biased;
                            answer = service.request(request) => Some(answer),
                            _ = cancelled => return,
                        },
                        None => None,
                    };
                    lock(&calls).remove(&call);
                    shared.update(|world| world.handle_response(call, answer));
                });
            }
            HostAction::KeepAlive { call, member, lease, client } => {
                self.keep_alive(call, member, lease, client);
            }
            HostAction::Cancel(call) => {
                lock(&self.calls).remove(&call);
            }
            HostAction::ChangeGroup { member, joins, after } => {
                // The mistaken calls would delay the change while they time out at a member that is down.
                self.mistakes.drain(..).for_each(|task| task.abort());
                let operator = self.operator();
                let turn = self.operator.clone();
                spawn(async move {
                    operator.shared.time.sleep(after).await;
                    // The removal of a member that has lost its log cannot wait, since it may block the others.
                    let _one_by_one = if after.is_zero() { Some(turn.lock().await) } else { None };
                    operator.change_group(member, joins).await;
                });
            }
            HostAction::Rebuild { member, how } => {
                let operator = self.operator();
                spawn(async move { operator.rebuild(member, how).await });
            }
            HostAction::MakeMistakes(member) => {
                let operator = self.operator();
                let turn = self.operator.clone();
                self.mistakes.push(spawn(async move {
                    if let Ok(_no_change_in_progress) = turn.try_lock() {
                        operator.make_mistakes(member).await;
                    }
                }));
            }
            HostAction::Reopen => super::reopen::all(&self.shared),
            HostAction::ReopenImages(member) => super::reopen::images(&self.shared, member),
            HostAction::SendOversized(member) => {
                let operator = self.operator();
                spawn(async move { operator.send_oversized(member).await });
            }
            HostAction::Stop(member) if self.clients.stop_server(&self.shared, member) => {}
            HostAction::Stop(member) => {
                if let Some(service) = self.service(member) {
                    spawn(async move { service.stop().await });
                }
            }
        }
    }

    fn operator(&self) -> Operator {
        Operator { shared: self.shared.clone(), services: self.services.clone() }
    }

    fn service(&self, member: MemberId) -> Option<Service> {
        lock(&self.services).get(&member).cloned()
    }

    /// The driver's handle of a member, if it runs and has one.
    fn handle(&self, member: MemberId) -> Option<Handle> {
        match self.service(member)? {
            Service::Handle(handle) => Some(handle),
            Service::Own { .. } => None,
        }
    }

    /// A handle for one call, which forwards to the leader if the scenario enables that.
    fn forwarding(&self, handle: Handle, from: MemberId, call: u64) -> Handle {
        if !self.shared.world().scenario().forwards {
            return handle;
        }
        let shared = self.shared.clone();
        let services = self.services.clone();
        let rpc = lock(&shared.raft).get(&from).and_then(|process| process.forwarder.clone());
        let handle = handle.forwarding(Forwarder { shared, services, from, call, rpc });
        // Go through a weak handle, because some callers keep one until they need it.
        handle.downgrade().upgrade().expect("there is a strong one")
    }

    fn remove_service(&self, member: MemberId) {
        lock(&self.services).remove(&member);
    }

    /// Keeps a lease alive until its guard loses it or is dropped. The guard runs on the client's clock.
    pub(super) fn keep_alive(&self, call: u64, member: MemberId, lease: LeaseId, client: usize) {
        let handle = self.handle(member).map(|handle| self.forwarding(handle, member, call));
        let shared = self.shared.clone();
        let calls = self.calls.clone();
        let (waiting, mut cancelled) = oneshot::channel::<()>();
        lock(&self.calls).insert(call, waiting);
        self.callers.spawn(async move {
            let clock = HerdClock::new(shared.clone(), client);
            let kept = match handle {
                Some(handle) => tokio::select! {
                    biased;
                    kept = handle.keep_alive_on(clock.clone(), lease) => Some(kept),
                    _ = &mut cancelled => return,
                },
                None => None,
            };
            match kept {
                Some(Ok((mut guard, renewing))) => {
                    spawn(renewing);
                    shared.update(|world| {
                        world.guard_started(call, Box::new(guard.deadline_reader()));
                    });
                    clock.unobserved(async { check_guard(&guard, &clock, false) }).await;
                    let why = tokio::select! {
                        biased;
                        why = clock.unobserved(guard.lost()) => why,
                        _ = cancelled => return,
                    };
                    clock.unobserved(async { check_guard(&guard, &clock, true) }).await;
                    shared.update(|world| world.guard_lost(client, call, &why, guard.deadline()));
                }
                Some(Err(error)) => {
                    shared.update(|world| world.handle_response(call, Some(Err(error))));
                }
                None => shared.update(|world| world.handle_response(call, None)),
            }
            lock(&calls).remove(&call);
        });
    }

    /// Subscribes to a member's expired batches, and reads none while the fault of a step lasts.
    pub(super) fn subscribe(&self, member: MemberId, step: usize, leaves: bool) {
        let Some(handle) = self.handle(member) else { return };
        let shared = self.shared.clone();
        let process = shared.world().process_number(member);
        spawn(async move {
            let Ok(mut expired) = handle.expired().await else { return };
            drop(handle);
            while shared.world().subscriber_stalls(step) {
                shared.time.sleep(POLL_INTERVAL).await;
            }
            while !leaves && let Some(batch) = expired.recv().await {
                shared.update(|world| world.batch_taken(member, process, step, &batch));
            }
            if !leaves {
                // If the engine has exited, the world learns that during this delay.
                shared.time.sleep(RETRY_DELAY).await;
                shared.update(|world| world.stream_ended(member, process));
            }
        });
    }

    /// Starts a member's process: it opens its store, and runs the driver until it ends.
    pub(super) fn boot(&mut self, member: MemberId) {
        let supervisor = madsim::runtime::Handle::current();
        let node = self.nodes.entry(member).or_insert_with(|| {
            let name = format!("member {member}");
            let number = u8::try_from(member.0).expect("members are few");
            supervisor.create_node().name(name).ip([10, 0, 0, number].into()).build()
        });
        register_node(node.id(), member);
        // An engine that was aborted leaves its process behind, and the commit that is in flight there.
        if !self.aborted.remove(&member) {
            supervisor.restart(node.id());
        }
        let node = supervisor.get_node(node.id()).expect("the node was created");
        let (to_events, events) = mpsc::unbounded_channel();
        let (to_inbox, inbox) = mpsc::unbounded_channel();
        self.logs.insert(member, (to_events, to_inbox));
        let shared = self.shared.clone();
        let services = self.services.clone();
        let ends = Some((events, inbox));
        let stop = Arc::new(Notify::new());
        let parts = self.parts.clone();
        let host = self.parts.host.clone();
        let exporter = Exporter::default();
        let process = shared.world().process_number(member);
        let seat = Seat {
            shared: shared.clone(),
            member,
            process,
            parts,
            ends,
            services,
            stop,
            exporter: exporter.clone(),
        };
        #[cfg(tokio_unstable)]
        let has_tokio = self.parts.has_tokio;
        let running = node.spawn(async move {
            shared.remount_directories(member).await;
            let running = host.run(seat);
            #[cfg(tokio_unstable)]
            let running = match has_tokio {
                true => Box::pin(super::app::on_tokio(shared.clone(), member, running)),
                false => running,
            };
            let running = spin::detect(shared.clone(), member, exporter.export(running));
            let outcome = scheduled(&shared, member, running).await;
            let remedy = outcome.as_ref().err().and_then(remedy_of);
            if let Some(violation) = outcome.as_ref().err().and_then(broken_contract) {
                let finding = Finding::new(PropertyDef::S5, violation.to_string());
                let finding = Finding { member: Some(member), ..finding };
                shared.update(|world| world.report_violation(finding));
            }
            let outcome = outcome.map_err(|error| panics::with_cause(&error.to_string()));
            if let (Some(remedy), Err(error)) = (remedy, &outcome) {
                shared.update(|world| world.report_remedy(member, process, remedy, error));
            }
            let shown = exporter.shown();
            shared.update(|world| world.process_ended(member, process, outcome, shown.as_ref()));
        });
        self.tasks.insert(member, running);
        self.nodes.insert(member, node);
    }
}

/// The violation of the log's contract with which a driver has exited, if any.
fn broken_contract(error: &HostError) -> Option<&ContractViolation> {
    let DriverError::Log(error) = &**error.downcast_ref::<Arc<DriverError>>()? else { return None };
    error.downcast_ref()
}

/// Panics unless a guard's other methods agree with its deadline and with `lost`, which S18 checks.
fn check_guard(guard: &KeepAlive, clock: &HerdClock, is_lost: bool) {
    let left = guard.deadline().saturating_since(clock.now());
    let expected = if is_lost { Duration::ZERO } else { left };
    assert_eq!(guard.remaining(), expected, "a guard's remaining time");
    assert_eq!(guard.is_valid(), !expected.is_zero(), "a guard's validity");
}

/// Runs the task of a member's engine. While the member is starved, each wake-up waits for a CPU.
async fn scheduled<T>(shared: &Shared, member: MemberId, task: impl Future<Output = T>) -> T {
    let mut task = pin!(task);
    let mut wait = None;
    poll_fn(|cx| {
        // madsim returns only once no task is runnable, so a busy host has to be parked.
        if shared.check_cancelled() {
            return Poll::Pending;
        }
        if wait.is_none() {
            if shared.world().has_pending_injection() {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let span = shared.world().cpu_wait(member);
            wait = (!span.is_zero()).then(|| Box::pin(shared.time.sleep(span)));
        }
        if let Some(waits) = &mut wait {
            ready!(waits.as_mut().poll(cx));
            wait = None;
            shared.world().emit(Some(member), Kind::Scheduled);
        }
        task.as_mut().poll(cx)
    })
    .await
}

/// An aborted engine must exit within this time, since it waits for nothing but a CPU.
const ABORT_TIMEOUT: Duration = Duration::from_millis(100);

/// madsim keeps each finished task until it is asked to count them, which the cluster does after so many actions.
const PRUNE_INTERVAL: u64 = 1 << 12;
