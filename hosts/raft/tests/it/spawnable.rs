//! Every public future can be passed to `tokio::spawn`. The compiler checks it; nothing here runs.
//!
//! A future can stop being `Send` without any change to its signature, so add a line for each new `async fn`.
#![expect(dead_code, reason = "compiling is the test")]

use lessor::MemberId;
use lessor::backend::{Backend, MemoryBackend};
use lessor::driver::{Driver, Log as _, TokioRuntime};
use lessor_raft::{Admin, Config, Group, RaftLog, Security, Tcp, Transport as _};

const ID: MemberId = MemberId(1);

/// Awaits each call inside a task. That also catches a future that is `Send` only for some lifetimes.
macro_rules! spawn {
    ($($call:expr),+ $(,)?) => {
        tokio::spawn(async move { $(let _ = $call.await;)+ })
    };
}

fn open<B: Backend>(config: Config, wrap: fn(Box<dyn Backend>) -> B) {
    tokio::spawn(lessor_raft::open(config.clone()));
    tokio::spawn(lessor_raft::open_with_group(config.clone()));
    spawn!(
        lessor_raft::open(config.clone()),
        lessor_raft::open_with_group(config.clone()),
        lessor_raft::open_with_backend(config.clone(), |store| store),
        lessor_raft::open_with(config.clone(), |store, _| store),
        lessor_raft::open_with_backend(config, wrap),
    );
}

fn connect(addresses: Vec<String>) {
    spawn!(
        lessor_raft::connect(&addresses),
        lessor_raft::connect_with(lessor_raft::ClientConfig::new(["address"]))
    );
}

fn group(group: Group) {
    spawn!(
        group.add(ID),
        group.remove(ID),
        group.members(),
        group.status(),
        group.roster(),
        group.register(ID, "address")
    );
}

fn admin(admin: Admin, security: Security) {
    spawn!(
        lessor_raft::status(&security, "group", ID, "address"),
        admin.status(),
        Admin::roster_at(&security, "group", "address"),
        admin.register(ID, "address"),
        admin.add(ID),
        admin.remove(ID),
        admin.promote(),
        admin.demote(),
        admin.backup("path"),
    );
}

fn transport(mut tcp: Tcp, others: Vec<(MemberId, String)>) {
    spawn!(Tcp::bind(Security::None, "group", ID, "listen", "address", others), tcp.recv());
}

fn log(mut log: RaftLog<TokioRuntime, Tcp>, config: lessor::Config) {
    spawn!(
        log.next(),
        log.close(),
        Driver::open(&config, TokioRuntime::new(), MemoryBackend::new(), log)
            .await
            .unwrap()
            .1
            .run(),
    );
}
