//! Runs a server program on each member, in place of the port for lessor's own clients. Only for `lessor-etcd-sim`; not a
//! stable API.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use lessor::backend::{BackendError, RedbBackend};
use lessor::driver::{Handle, Rejection, RejectionKind, WeakHandle};
use lessor::internal::proxy::{Proxy, ProxyCall, Responder};
use lessor::internal::simulation::{ExecutorPlatform, Task};
use lessor::{Instant, MemberId, Request};
use lessor_raft::Group;
use lessor_raft::internal::{Callback, FileSystem, Listener, Platform, Stream};
use madsim::runtime::NodeHandle;
use tokio::io::DuplexStream;
use tokio::sync::{Notify, Semaphore, mpsc};

use super::Client;
use super::addresses::{SERVER_PORT, split};
pub use super::monitor::{
    Caller, Connection, EARLY_EXIT, Monitor, Note, NoteKind, OPAQUE_CLIENT, Observation, Scope,
};
use super::net::{ClientNetwork, Origin};
use super::process::Process;
use super::supervisor::Responders;
use crate::env::disk::FaultyDisk;
use crate::host::platform::SimPlatform;
use crate::host::seat::{Service, Services};
use crate::host::socket::Socket;
pub use crate::host::socket::{ConnectionEnd, Decoder};
use crate::host::{Shared, SimRuntime, lock};
pub use crate::judge::subject::KeyRange;
pub use crate::scenario::behaviour::{Behaviour, Occurrence};
use crate::world::World;
pub use crate::world::{Severity, UNRENEWED_LEASE, Warning};

/// One run of a member's server program, on a tokio runtime that pauses and ends with the member.
pub type Program = Box<dyn FnOnce(ServerSeat) -> BoxFuture<'static, ()> + Send>;

/// A [`Program`] that also uses its machine.
pub type MachineProgram = Box<dyn FnOnce(ServerSeat, Machine) -> BoxFuture<'static, ()> + Send>;

/// Accepted client connections.
pub type Connections = mpsc::UnboundedReceiver<(DuplexStream, Caller)>;

/// What a server program gets.
pub struct ServerSeat {
    /// The member on which the program runs.
    pub member: MemberId,
    /// The member's engine, without watches. The program must stop the engine when `stop` is notified.
    pub handle: Handle,
    /// The member's view of the group.
    pub group: Group,
    /// The connections of clients to etcd's port, until the program listens there itself.
    pub connections: Connections,
    /// Notified when the program is asked to stop, as by SIGTERM.
    pub stop: Arc<Notify>,
    /// Notified at the step `compact`.
    pub compact: Arc<Notify>,
}

/// The machine of a server program.
#[derive(Clone)]
pub struct Machine {
    process: MemberProcess,
    network: Arc<ClientNetwork>,
}

impl Machine {
    /// The clock, tasks and random numbers of the member's process, for further handles.
    #[must_use]
    pub fn executor(&self) -> Arc<dyn ExecutorPlatform> {
        Arc::new(self.process.clone())
    }

    /// The addresses of the peer ports that the member is configured with.
    #[must_use]
    pub fn peers(&self) -> Vec<(MemberId, String)> {
        self.process.runtime.shared.world().configured_members(self.process.member)
    }

    /// Whether the scenario has switched on this [behaviour](crate::Simulation::behaviours).
    #[must_use]
    pub fn imitates(&self, behaviour: &str) -> bool {
        !self.imitation_left(behaviour).is_zero()
    }

    /// How much longer this behaviour stays switched on.
    #[must_use]
    pub fn imitation_left(&self, behaviour: &str) -> Duration {
        self.process.runtime.shared.world().clients.imitation_left(self.elapsed(), behaviour)
    }

    /// The time since the start of the run.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.process.runtime.shared.now()
    }

    /// The run's monitor, if the simulation [has one](crate::Simulation::monitor).
    #[must_use]
    pub fn monitor(&self) -> Option<Arc<dyn Monitor>> {
        self.network.monitor()
    }

    /// Shows a write that the cluster has applied.
    pub fn note_write(&self, note: Note) {
        let tag = note.tag();
        self.process.runtime.shared.world().note_write_applied(note.text, tag);
    }

    /// How much longer an operation on the member's disk hangs.
    #[must_use]
    pub fn disk_hang(&self) -> Duration {
        self.process.runtime.shared.world().disk_hang(self.process.member)
    }

    /// Accepts connections on this port, replacing any earlier listener.
    fn accept(&self, port: u16, idle_timeout: Option<Duration>) -> Connections {
        let (backlog, connections) = mpsc::unbounded_channel();
        let shared = self.process.runtime.shared.clone();
        let relays = self.network.clone();
        let accept = move |process: &Process, _, mut socket: Socket| {
            if let Some(limit) = idle_timeout {
                socket = socket.with_idle_timeout(limit);
            }
            let caller = Caller(process.clone());
            drop(backlog.send((relays.adapt(&shared, socket), caller)));
        };
        self.network.serve(self.process.member, port, self.process.number, Arc::new(accept));
        connections
    }
}

/// The member's own platform, with the tasks and timers of the program's tokio runtime.
impl Platform for Machine {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let socket = self.process.platform.connect(address).await?;
            Ok(Box::new(self.network.adapt(&self.process.runtime.shared, socket)) as Stream)
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            let mut connections = self.accept(split(address)?.1, Some(IDLE_TIMEOUT));
            let accepted = stream::poll_fn(move |cx| connections.poll_recv(cx));
            Ok(accepted.map(|(stream, _)| Ok(Box::new(stream) as Stream)).boxed())
        })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn_detached(&self, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }

    fn run_blocking(&self, work: Callback) -> BoxFuture<'static, ()> {
        let task = tokio::spawn(async { work() });
        Box::pin(async { task.await.expect("the work has panicked") })
    }

    /// The simulator has opened the member's store, so the program sees an empty disk.
    fn files(&self) -> Arc<dyn FileSystem> {
        FaultyDisk::new().files(0)
    }

    fn draw_keys(&self, config: lessor::Config) -> lessor::Config {
        self.process.platform.draw_keys(config)
    }

    fn unix_micros(&self) -> u64 {
        self.process.platform.unix_micros()
    }
}

impl Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.process.platform.fmt(f)
    }
}

/// Stands in for the TCP keep-alive by which a server ends a half-open connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

impl<S: Debug + Send + 'static> Client<S> {
    #[doc(hidden)]
    #[must_use]
    pub fn members(&self) -> Vec<MemberId> {
        self.process.shared.world().servers()
    }

    /// The members that the operator has not removed, and is not removing.
    #[doc(hidden)]
    #[must_use]
    pub fn remaining_members(&self) -> Vec<MemberId> {
        self.process.shared.world().remaining_servers()
    }

    /// Ends the run as if its time were up, because nothing is left to check.
    #[doc(hidden)]
    pub fn finish_run(&self) {
        self.process.shared.update(World::finish_early);
    }

    /// Opens a copy of a member's store, as a power cut would leave it. `None` if it has none yet.
    #[doc(hidden)]
    #[must_use]
    pub fn reopen_store(&self, member: MemberId) -> Option<Result<RedbBackend, BackendError>> {
        let seed = self.process.random();
        let image = self.process.shared.world().disk(member).crash_image(seed)?;
        Some(RedbBackend::with_storage(image.mount()).map(RedbBackend::synced_by_host))
    }

    #[doc(hidden)]
    #[must_use]
    pub fn has_servers(&self) -> bool {
        self.process.options.has_servers
    }

    #[doc(hidden)]
    pub async fn connect_to_member(&self, member: MemberId) -> io::Result<DuplexStream> {
        self.connect_to_port(member, SERVER_PORT).await
    }

    #[doc(hidden)]
    pub async fn connect_to_port(&self, member: MemberId, port: u16) -> io::Result<DuplexStream> {
        let socket =
            self.network.connect_to_member(&self.process, member, port, Origin::Seam).await?;
        Ok(self.network.adapt(&self.process.shared, socket))
    }

    #[doc(hidden)]
    pub fn observe(&self, observation: &Observation<'_>) {
        Caller(self.process.clone()).observe(observation);
    }
}

/// The signals to a running program.
pub(super) struct Control {
    process: u64,
    stop: Arc<Notify>,
    compact: Arc<Notify>,
}

impl Control {
    /// Asks the program to stop. Returns false if the program belongs to an earlier process.
    pub(super) fn stop(&self, process: u64) -> bool {
        self.stop.notify_one();
        self.process == process
    }

    pub(super) fn compact(&self) {
        self.compact.notify_one();
    }
}

/// A member's process, as a server within it sees it.
#[derive(Clone)]
pub(super) struct MemberProcess {
    pub(super) member: MemberId,
    pub(super) number: u64,
    pub(super) engine: WeakHandle,
    pub(super) group: Group,
    /// One permit for each connection of a remote client.
    pub(super) connections: Arc<Semaphore>,
    pub(super) platform: Arc<SimPlatform>,
    runtime: SimRuntime,
    responders: Responders,
}

impl MemberProcess {
    /// Looks up the member's process with this number. Returns `None` if it has ended.
    pub(super) fn find(
        shared: &Shared,
        services: &Services,
        node: &NodeHandle,
        member: MemberId,
        number: u64,
        responders: Responders,
    ) -> Option<Self> {
        let Service::Handle(handle) = lock(services).get(&member).cloned()? else { return None };
        let group = lock(&shared.raft).get(&member)?.group.clone()?;
        let connections = lock(&shared.raft).get(&member)?.connections.clone()?;
        let platform = SimPlatform::of_process(shared, member, node.clone(), number);
        let engine = handle.downgrade();
        let runtime = SimRuntime { shared: shared.clone(), member };
        let is_running = shared.world().is_running(member, number);
        is_running.then_some(Self {
            member,
            number,
            engine,
            group,
            connections,
            platform,
            runtime,
            responders,
        })
    }

    pub(super) fn refuses(&self, client: usize, request: &Request) -> bool {
        self.runtime.shared.update(|world| world.quota_refuses(client, request))
    }

    /// Sends a request to the member's engine, unless the process has ended.
    pub(super) fn send(&self, client: Option<usize>, request: Request, responder: Responder) {
        let id = self.runtime.shared.update(|world| {
            let is_running = world.is_running(self.member, self.number);
            is_running.then(|| world.server_sends(self.member, client, request))
        });
        lock(&self.responders).extend(id.map(|id| (id, (responder, None))));
    }

    pub(super) fn start(self, program: MachineProgram, network: &Arc<ClientNetwork>) -> Control {
        let machine = Machine { process: self.clone(), network: network.clone() };
        let connections = machine.accept(SERVER_PORT, None);
        let (proxy, handle) = Proxy::new(Some(Arc::new(self.clone())));
        let (stop, compact) = <(Arc<Notify>, Arc<Notify>)>::default();
        let control =
            Control { process: self.number, stop: stop.clone(), compact: compact.clone() };
        let member = self.member;
        let group = self.group.clone();
        let seat = ServerSeat { member, handle, group, connections, stop, compact };
        self.spawn(Box::pin(self.clone().relay(proxy)));
        self.spawn(Box::pin(on_tokio(self.runtime.clone(), program(seat, machine))));
        control
    }

    async fn relay(self, mut proxy: Proxy) {
        while let Some(call) = proxy.recv().await {
            match call {
                ProxyCall::Request(_, request, responder, _) => self.send(None, request, responder),
                ProxyCall::Watch(_, watcher) => {
                    let why = "a simulated server program cannot watch items";
                    watcher.fail(Rejection::new(RejectionKind::Forbidden, why));
                }
                ProxyCall::Cancel(_) => {}
            }
        }
        if let Some(engine) = self.engine.upgrade() {
            // The host reports the result when it exits.
            let _ = engine.stop().await;
        }
    }
}

impl ExecutorPlatform for MemberProcess {
    fn now(&self) -> Instant {
        self.runtime.now()
    }

    fn sleep_until(&self, deadline: Instant) -> Task<'_> {
        self.runtime.sleep_until(deadline)
    }

    fn spawn(&self, task: Task<'static>) {
        self.platform.spawn_detached(Box::pin(self.runtime.shared.clone().with_teardowns(task)));
    }

    fn random(&self) -> u64 {
        self.runtime.random()
    }
}

#[cfg(tokio_unstable)]
async fn on_tokio(SimRuntime { shared, member }: SimRuntime, program: BoxFuture<'static, ()>) {
    let driver = Arc::<crate::host::time::WakerSlot>::default();
    let tokio = super::event_loop::EventLoop::new(
        shared.clone(),
        move |world| world.clock(member),
        madsim::rand::random(),
        super::event_loop::TaskOrder::Fifo,
        driver.clone(),
        |_| {},
    );
    let mut task = {
        let _runtime = tokio.enter();
        tokio::spawn(program)
    };
    let turns = std::future::poll_fn(|cx| {
        driver.register(cx.waker());
        if shared.check_cancelled() {
            return std::task::Poll::Pending;
        }
        let output = tokio.turn(TASKS_PER_TURN, || std::pin::Pin::new(&mut task).poll(cx));
        tokio.tasks().resume_panic();
        output
    });
    turns.await.expect("the server program has panicked");
}

#[cfg(not(tokio_unstable))]
async fn on_tokio(_: SimRuntime, _: BoxFuture<'static, ()>) {
    panic!(
        "a simulated server needs `--cfg tokio_unstable`; add it to the rustflags beside `--cfg madsim`"
    );
}

#[cfg(tokio_unstable)]
const TASKS_PER_TURN: usize = 16;
