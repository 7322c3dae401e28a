//! Every public future can be passed to `tokio::spawn`. The compiler checks it; nothing here runs.
//!
//! A future can stop being `Send` without any change to its signature, so add a line for each new `async fn`.
//! `RedbBackend::open_in` is left out: its future holds those of a `Files`, which need not be `Send`.
#![expect(dead_code, reason = "compiling is the test")]

use std::path::PathBuf;
use std::time::Duration;

use lessor::backend::{Backend, RedbBackend};
use lessor::concurrency::{Election, Leadership, Mutex, MutexGuard, Observation, Session};
use lessor::driver::{
    Driver, Executor, Expired, FlightRecorder, Handle, KeepAlive, LocalLog, Log, Runtime,
    TokioRuntime, Watch,
};
use lessor::{Config, HostCommand, Instant, LeaseId, LeaseOrder, MemberId, Request, Ttl};

/// Awaits each call inside a task. That also catches a future that is `Send` only for some lifetimes.
macro_rules! spawn {
    ($($call:expr),+ $(,)?) => {
        tokio::spawn(async move { $(let _ = $call.await;)+ })
    };
}

fn open(path: PathBuf, [first, second]: [RedbBackend; 2], recorder: FlightRecorder) {
    spawn!(
        lessor::open(&path, Config::default()),
        lessor::open_store(first, Config::default()),
        lessor::open_observed(second, Config::default(), recorder),
    );
}

fn driver<R: Runtime, B: Backend, L: Log>(runtime: R, backend: B, log: L) {
    spawn!(Driver::open(&Config::default(), runtime, backend, log).await.unwrap().1.run());
}

fn driver_on_a_boxed_backend(backend: Box<dyn Backend>) {
    let runtime = TokioRuntime::new();
    let log = LocalLog::new();
    spawn!(Driver::open(&Config::default(), runtime, backend, log).await.unwrap().1.run());
}

fn runtime_and_log(runtime: impl Runtime, mut log: impl Log) {
    spawn!(
        runtime.sleep_until(Instant::ZERO),
        runtime.run_blocking(|| ()),
        log.next(),
        log.close(),
        lessor::testing::log_suite(&runtime, vec![(MemberId(1), log)], Duration::ZERO, 0),
    );
}

fn handle(handle: Handle, id: LeaseId, ttl: Ttl, runtime: impl Runtime) {
    spawn!(
        handle.grant(None, ttl),
        handle.grant_once(1_u64, ttl),
        handle.revoke(id),
        handle.renew(id),
        handle.attach(id, ["item"]),
        handle.claim(id, ["item"]),
        handle.detach(id, ["item"]),
        handle.host(HostCommand::default()),
        handle.lookup(id),
        handle.time_to_live(id),
        handle.items(id, None, 1),
        handle.leases(LeaseOrder::Id, None, 1),
        handle.lease_of("item"),
        handle.promote(),
        handle.demote(),
        handle.expired(),
        handle.stop(),
        handle.request(Request::Promote),
        handle.keep_alive(id),
        handle.keep_alive_on(runtime, id).await.unwrap().1,
        handle.watch("item"),
        handle.watch_prefix("item"),
    );
}

fn streams(mut alive: KeepAlive, mut watch: Watch, mut expired: Expired) {
    spawn!(alive.lost(), watch.recv(), expired.recv());
}

fn executor(executor: Executor) {
    spawn!(executor.sleep(Duration::ZERO), executor.timeout(Duration::ZERO, async {}));
}

fn session(handle: Handle, session: Session) {
    spawn!(Session::new(&handle, Duration::ZERO), session.lost(), session.close());
}

fn mutex(mutex: Mutex, guard: MutexGuard) {
    spawn!(mutex.lock(), mutex.try_lock(), guard.lost(), guard.run(async {}), guard.unlock());
}

fn election(election: Election, leadership: Leadership, mut observation: Observation) {
    spawn!(
        election.campaign("value"),
        election.leader(),
        election.observe(),
        leadership.resign(),
        observation.recv(),
    );
}
