//! Runs one case: its settings, its tasks, the checks after a step, and its end.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use lessor::driver::LocalLog;
use lessor::internal::knobs;
use lessor::{Config, Request, Ttl};
use test_support::fuzz::Case;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::engine::{self, OpenFault};
use super::history::History;
use super::host::{self, Host};
use super::metrics::Metrics;
use super::steps::{self, Action};
use super::world::{Fault, SECOND, Shared, World, expect_eq};
use super::{Client, Name, calls, locks, log, network, observer, opening, store, subscribers};

pub(super) struct Harness<'a> {
    pub(super) case: &'a mut Case<Action>,
    pub(super) shared: Shared,
    pub(super) clients: Vec<(Name, Arc<Notify>, JoinHandle<()>)>,
    pub(super) driver: JoinHandle<()>,
    names: usize,
    metrics: &'a Metrics,
    /// Notified when the runtime has no runnable task, before it would advance the clock.
    parked: Arc<Notify>,
}

impl<'a> Harness<'a> {
    pub(super) fn new(
        case: &'a mut Case<Action>,
        metrics: &'a Metrics,
        parked: Arc<Notify>,
    ) -> Self {
        let mut values = knobs::draw(knobs::ALL, || case.bits());
        values.insert(knobs::EXPIRED_BATCHES.name.into(), case.pick(&[1, 1, 2]));
        knobs::set(values);
        let number = |all: &[u32]| NonZeroU32::new(case.pick(all)).unwrap();
        let shared = Shared::default();
        let mut world = shared.lock();
        world.random = case.bits();
        world.config = Config::default()
            .with_min_ttl(Ttl::MIN)
            .with_queue(number(&[1, 2, 4_096]))
            .with_chunk_size(number(&[1, 2, 1_000]))
            .with_request_timeout(case.pick(&[1, 7]) * SECOND)
            .with_subscriber_timeout(case.pick(&[0, 1, 10]) * SECOND)
            .with_checkpoint_interval(case.pick(&[4, 300, 300]) * SECOND)
            .with_hash_key(1)
            .with_id_salt(case.pick(&[None, Some(1)]));
        world.log.local = case.one_in(3).then(LocalLog::new);
        world.store.host = case.pick(&[Host::Nothing, Host::Deleter, Host::Tables]);
        world.locks.max_sessions = case.index(3);
        world.store.has_path = !case.one_in(3);
        world.store.has_lock_check = case.one_in(3);
        world.store.defers = world.log.local.is_none() && case.one_in(2);
        case.say(|| {
            world.words = Some(Vec::new());
            let log = if world.log.local.is_some() { "a local log" } else { "a group's log" };
            let check = if world.store.has_lock_check { "a" } else { "no" };
            let Config { queue, chunk_size, .. } = world.config;
            format!(
                "an engine has {log}, {check} lock check, a queue of {queue}, chunks of {chunk_size}"
            )
        });
        if world.store.host == Host::Deleter && case.one_in(2) {
            steps::start_fault(&mut world, Fault::FailingDeleter);
        }
        if case.one_in(4) {
            world.say("the store starts with retired leases");
            let recovered = crate::recovered::lessor(Ttl::from_secs(9));
            world.store.first = Some(store::filling(&recovered));
            world.history = History::starting_with(recovered);
        }
        opening::prepare(&mut world);
        drop(world);
        // The harness prints the steps when it is dropped, so it must exist before the first open can fail.
        let driver = shared.spawn(async {});
        let mut this =
            Self { case, shared, clients: Vec::new(), driver, names: 0, metrics, parked };
        this.driver = engine::start(&this.shared, None);
        this
    }

    pub(super) fn next(&mut self) -> Option<Action> {
        self.clients.retain(|(_, _, task)| !task.is_finished());
        let mut world = self.shared.lock();
        let action = self.case.next(|offers| steps::offer(&world, self.clients.len(), offers));
        world.random = self.case.bits();
        action
    }

    pub(super) fn start<F>(&mut self, task: impl FnOnce(Client) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.names += 1;
        let name = Name(self.names);
        let turn = Arc::new(Notify::new());
        let handle = self.shared.lock().engine.handle.clone().unwrap();
        let client = Client { shared: self.shared.clone(), handle, name, turn: turn.clone() };
        self.clients.push((name, turn, self.shared.spawn(task(client))));
    }

    pub(super) fn call(&mut self, request: Request) {
        self.start(|client| async move { calls::call(&client, request).await });
    }

    /// Runs until every task waits. No time passes.
    pub(super) async fn settle(&self) {
        self.parked.notified().await;
        self.shared.clock_reads.store(0, Ordering::Relaxed);
        // The task's own panic came first, so that is the one reported.
        assert!(!self.shared.lock().has_panicked, "a task has panicked");
    }

    /// Settles, and checks every rule.
    pub(super) async fn check(&self) {
        self.settle().await;
        self.check_parts();
        self.shared.idle.notify_waiters();
        self.settle().await;
        calls::check(&mut self.shared.lock());
        self.metrics.check(&self.shared.lock());
    }

    /// Lets time pass, and checks on the way.
    pub(super) async fn sleep(&self, time: Duration) {
        self.check().await;
        for _ in 0..2 {
            tokio::time::sleep(time / 2).await;
            self.check().await;
        }
    }

    pub(super) async fn cancel_clients(&mut self) {
        self.clients.drain(..).for_each(|(_, _, task)| task.abort());
        self.settle().await;
    }

    pub(super) async fn restart(&mut self, fault: Option<OpenFault>) {
        self.check().await;
        self.cancel_clients().await;
        let mut world = self.shared.lock();
        if let Some(recording) = world.engine.observer.recording.take() {
            recording.finish(&mut world);
        }
        world.locks.clear();
        world.has_background_calls = false;
        drop(world);
        self.driver = engine::start(&self.shared, fault);
    }

    /// Ends all faults. Every client must then be served, and nothing may remain once the clients have left.
    pub(super) async fn finish(&mut self) {
        let shared = self.shared.clone();
        self.check().await;
        let faults = shared.lock().faults.clone();
        faults.into_iter().for_each(|fault| steps::end_fault(&mut shared.lock(), fault));
        shared.lock().log.fails_next_round = false;
        self.sleep(2 * SECOND).await;
        while !shared.lock().network.late.is_empty() {
            network::deliver_late(&mut shared.lock());
            self.check().await;
        }
        let is_damaged = shared.lock().store.damage.is_some();
        if is_damaged || !shared.lock().engine.is_serving() {
            self.stop_and_restart().await;
        }
        if shared.lock().log.is_partitioned {
            log::elect(&mut shared.lock(), Some(log::THIS));
        }
        if !shared.lock().log.leads() {
            self.call(Request::Promote);
        }
        self.sleep(10 * SECOND).await;
        while !shared.lock().engine.observer.subscribers.is_empty() {
            let drops = shared.lock().one_in(8);
            let step = if drops { subscribers::drop_stream } else { subscribers::read };
            step(&mut shared.lock());
            self.check().await;
        }
        shared.lock().say("all clients leave");
        self.cancel_clients().await;
        // Leases expire only at this member, which a client may have demoted meanwhile.
        self.call(Request::Promote);
        self.sleep(600 * SECOND).await;
        let leases =
            shared.lock().history.latest().snapshot.leases.iter().map(|it| it.id).collect();
        expect_eq("the leases ten minutes after all clients left", &Vec::new(), &leases);
        self.stop_and_restart().await;
    }

    async fn stop_and_restart(&mut self) {
        if self.shared.lock().engine.handle.is_some() {
            steps::stop(self);
        }
        self.sleep(60 * SECOND).await;
        let is_running = self.shared.lock().engine.is_running;
        assert!(!is_running, "expected the engine to stop within a minute, but it runs");
        self.restart(None).await;
        self.check().await;
    }

    fn check_parts(&self) {
        let world = &mut *self.shared.lock();
        let now = world.now();
        world.delayed.retain(|(_, _, waiter)| !waiter.is_closed());
        if world.jobs > 0 || !world.log.events.is_empty() {
            world.stalled_at = now;
        }
        engine::check(world);
        if world.engine.is_serving() {
            let World { log, engine, faults, .. } = &*world;
            let has_primary = log.leader.is_some() && log.leads() == engine.observer.is_primary;
            let has_fault = log.is_partitioned || faults.iter().any(|it| it.disrupts_clients());
            if has_primary && !has_fault && !engine.observer.is_changing_role() {
                world.healthy_since.get_or_insert(now);
            }
            let rules = [
                log::check,
                store::check,
                host::check,
                observer::check,
                subscribers::check,
                locks::check,
            ];
            rules.iter().for_each(|check| check(world));
        }
    }
}

impl Drop for Harness<'_> {
    fn drop(&mut self) {
        let mut world = self.shared.lock();
        world.words.take().into_iter().flatten().for_each(|line| self.case.say(|| line));
        world.reached.iter().for_each(|situation| self.case.reach(situation, true));
        // Handles refer to the world, which would otherwise never be freed.
        world.engine.handle = None;
        world.engine.weak = None;
        if std::thread::panicking() {
            // A recorder writes when it is dropped, and a second panic would abort the process.
            std::mem::forget(world.engine.observer.recording.take());
        }
    }
}
