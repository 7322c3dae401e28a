//! A machine, and the process that runs on it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use lessor::Instant;
use lessor::driver::{Runtime as _, simulation as executor};
use lessor_raft::simulation::{Callback, FileSystem, Listener, Platform, Stream};
use lessor_server::embedded::{self, Started};
use tokio::sync::{Notify, SetOnce};

use crate::client::Keys;
use crate::disk::Disk;
use crate::network;
use crate::world::{World, lock};

/// A day in 2027, in microseconds since 1970.
const START: u64 = 1_800_000_000_000_000;

pub(crate) struct Machine {
    pub(crate) world: Arc<World>,
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) disk: Mutex<Disk>,
    /// The keys that its member has served, and which its files must therefore hold.
    pub(crate) served: Mutex<Keys>,
    life: Mutex<Arc<Life>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    Kill,
    PowerCut,
    FailedFsync,
}

#[derive(Clone)]
pub(crate) struct Process {
    machine: Arc<Machine>,
    life: Arc<Life>,
}

#[derive(Default)]
struct Life {
    server: Mutex<Option<Started>>,
    trap: Mutex<Trap>,
    terminated: Notify,
    /// With its last message, if it has failed by itself.
    ended: SetOnce<Option<String>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Trap {
    #[default]
    None,
    /// After so many fsyncs and changes of a length or a name.
    Armed(usize, Fault),
    Fired,
}

impl Machine {
    pub(crate) fn new(world: &Arc<World>, name: &str, address: String) -> Arc<Self> {
        let (disk, served) = Default::default();
        let life = Arc::new(Life { ended: SetOnce::from(None), ..Life::default() }).into();
        Arc::new(Self { world: world.clone(), name: name.to_owned(), address, disk, served, life })
    }

    pub(crate) fn note(&self, what: impl fmt::Display) {
        self.world.note(format_args!("{self} {what}"));
    }

    /// The last one, which may have ended.
    pub(crate) fn process(self: &Arc<Self>) -> Process {
        Process { machine: self.clone(), life: lock(&self.life).clone() }
    }

    /// Kills the last one.
    pub(crate) fn new_process(self: &Arc<Self>) -> Process {
        self.process().end(None);
        *lock(&self.life) = Arc::default();
        self.process()
    }

    pub(crate) fn start_server(self: &Arc<Self>, flags: String) -> Process {
        let process = self.new_process();
        self.process().spawn_detached(Box::pin(async move {
            let on_start = |server| {
                *lock(&process.life.server) = Some(server).filter(|_| !process.has_ended());
            };
            let terminated = process.life.terminated.notified();
            let result =
                embedded::run(Arc::new(process.clone()), &flags, on_start, terminated).await;
            if let (Err(message), false) = (&result, process.has_ended()) {
                process.machine.note(format_args!("exits: {message}"));
            }
            process.end(result.err());
        }));
        self.process()
    }

    pub(crate) fn wipe(self: &Arc<Self>) {
        self.process().end(None);
        self.note("gets an empty data directory");
        (*lock(&self.disk), *lock(&self.served)) = Default::default();
    }
}

impl Process {
    pub(crate) fn world(&self) -> &Arc<World> {
        &self.machine.world
    }

    pub(crate) fn server(&self) -> Option<Started> {
        lock(&self.life.server).clone()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.life.ended.initialized()
    }

    pub(crate) fn error(&self) -> Option<String> {
        self.life.ended.get()?.clone()
    }

    /// `None` if the process ends first.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.life.ended.wait() => None,
            result = work => Some(result),
        }
    }

    pub(crate) async fn terminate(&self) {
        self.machine.note("gets SIGTERM");
        self.life.terminated.notify_one();
        self.life.ended.wait().await;
    }

    pub(crate) fn kill(&self) {
        self.machine.note("is killed");
        self.end(None);
    }

    pub(crate) fn cut_power(&self) {
        self.machine.note("loses power");
        self.end(None);
        lock(&self.machine.disk).cut_power(self.world());
    }

    /// Draws a fault for one of its next steps on the disk.
    pub(crate) fn arm(&self, steps: usize) {
        let fault = self.world().pick(&[Fault::Kill, Fault::PowerCut, Fault::FailedFsync]);
        self.arm_with(self.world().below(steps), fault);
    }

    pub(crate) fn arm_with(&self, step: usize, fault: Fault) {
        *lock(&self.life.trap) = Trap::Armed(step, fault);
    }

    /// Returns whether the fault has happened.
    pub(crate) fn disarm(&self) -> bool {
        std::mem::take(&mut *lock(&self.life.trap)) == Trap::Fired
    }

    pub(crate) fn disk(&self) -> io::Result<MutexGuard<'_, Disk>> {
        if self.has_ended() {
            Err(io::Error::other("the process has ended"))
        } else {
            Ok(lock(&self.machine.disk))
        }
    }

    /// The disk, for an operation before which the process may crash.
    pub(crate) fn step(&self) -> io::Result<MutexGuard<'_, Disk>> {
        drop(self.disk()?);
        if self.fires(Fault::Kill) {
            self.kill();
        } else if self.fires(Fault::PowerCut) {
            self.cut_power();
        } else if let Trap::Armed(steps @ 1.., _) = &mut *lock(&self.life.trap) {
            *steps -= 1;
        }
        self.disk()
    }

    pub(crate) fn fsync_fails(&self) -> bool {
        let fails = self.fires(Fault::FailedFsync);
        if fails {
            self.machine.note("has an fsync fail");
        }
        fails
    }

    fn fires(&self, fault: Fault) -> bool {
        let mut trap = lock(&self.life.trap);
        let is_due = *trap == Trap::Armed(0, fault);
        if is_due {
            *trap = Trap::Fired;
        }
        is_due
    }

    pub(crate) fn end(&self, error: Option<String>) {
        let _ = self.life.ended.set(error);
        lock(&self.life.server).take();
    }
}

impl Platform for Process {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(network::connect(self.world(), &self.machine.address, address))
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move { Ok(lock(&self.world().network).listen(address)) })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn_detached(&self, task: BoxFuture<'static, ()>) {
        let process = self.clone();
        tokio::spawn(async move { process.run(task).await });
    }

    fn run_blocking(&self, work: Callback) -> BoxFuture<'static, ()> {
        let (world, done) = (self.world().clone(), Arc::new(Notify::new()));
        let notified = done.clone().notified_owned();
        self.spawn_detached(Box::pin(async move {
            world.wait_up_to(world.any_scale(6) as u64).await;
            work();
            done.notify_one();
        }));
        Box::pin(notified)
    }

    fn files(&self) -> Arc<dyn FileSystem> {
        Arc::new(self.clone())
    }

    fn draw_keys(&self, config: lessor::Config) -> lessor::Config {
        config.with_hash_key(u128::from(self.world().random())).with_id_salt(self.world().random())
    }

    fn executor(&self) -> Option<Arc<dyn executor::Platform>> {
        Some(Arc::new(self.clone()))
    }

    fn unix_micros(&self) -> u64 {
        START + self.world().micros()
    }
}

impl executor::Platform for Process {
    fn now(&self) -> Instant {
        self.world().clock.now()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        Box::pin(self.world().clock.sleep_until(deadline))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.spawn_detached(task);
    }

    fn random(&self) -> u64 {
        self.world().random()
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.address.trim_end_matches(":2380"))
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a process on {}", self.machine)
    }
}
