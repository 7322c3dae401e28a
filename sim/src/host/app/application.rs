//! What a user's test defines: state, clients and invariants.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use lessor::MemberId;
use lessor::backend::{Backend, RedbBackend};
use lessor::driver::Handle;
use lessor::internal::knobs::Knob;

use super::client::{Client, ClientError};
use super::logging::LogFilter;
use super::monitor::{Monitor, Scope};
use super::net::ClientNetwork;
use super::process::Process;
use super::server::MachineProgram;
use super::state::{Condition, RunState};
use crate::host::{Shared, lock, panics};

pub(crate) struct Application<S> {
    new_state: Box<dyn Fn() -> S + Send + Sync>,
    clients: Vec<(String, Arc<Main<S>>)>,
    pub(crate) conditions: Vec<Arc<Condition<S>>>,
    /// Whether a client has used the state in any run.
    pub(crate) is_exercised: Arc<AtomicBool>,
    pub(crate) store: Option<Store<S>>,
    /// Wraps a member's store once more, and returns the server program that reads it.
    pub(crate) server: Option<Box<OpenServer<S>>>,
    pub(crate) monitor: Option<fn() -> Arc<dyn Monitor>>,
    /// The prefixes of the keys that clients may lose without a warning.
    pub(crate) losable: Vec<Vec<u8>>,
    /// The knobs of the host under test. Empty if the simulation tests only its clients.
    pub(crate) knobs: Vec<Knob>,
    pub(crate) options: ProcessOptions,
}

/// The options that apply to all processes of a run.
#[derive(Clone, Default)]
pub(crate) struct ProcessOptions {
    /// Whether the members run server programs.
    pub(crate) has_servers: bool,
    /// Whether a client operates [hosts](super::machine) of its own.
    pub(crate) has_hosts: bool,
    /// Whether the run has the test program to itself.
    pub(crate) is_isolated: bool,
    pub(crate) allows_task_panics: bool,
    /// Whether a panic in `main`, or an `exit`, only ends the process.
    pub(crate) allows_crashes: bool,
    pub(crate) log_filter: LogFilter,
}

/// The members' store, if the application has its own.
pub(crate) struct Store<S> {
    pub(crate) prepare: fn(RedbBackend) -> RedbBackend,
    pub(crate) wrap: Box<Wrap<S>>,
}

type OpenServer<S> =
    dyn Fn(&mut S, MemberId, Box<dyn Backend>) -> (Box<dyn Backend>, MachineProgram) + Send + Sync;
type Wrap<S> = dyn Fn(&mut S, MemberId, Box<dyn Backend>) -> Box<dyn Backend> + Send + Sync;
/// [`Store::wrap`] with the state of a run.
pub(crate) type WrapStore = dyn Fn(MemberId, Box<dyn Backend>) -> Box<dyn Backend> + Send + Sync;

type Main<S> = dyn Fn(Client<S>) -> Running + Send + Sync;
type Running = LocalBoxFuture<'static, Result<(), ClientError>>;

impl<S: Debug + Send + 'static> Application<S> {
    pub(crate) fn new(new_state: impl Fn() -> S + Send + Sync + 'static) -> Self {
        Self {
            new_state: Box::new(new_state),
            clients: Vec::new(),
            conditions: Vec::new(),
            is_exercised: Arc::default(),
            store: None,
            server: None,
            monitor: None,
            losable: Vec::new(),
            knobs: Vec::new(),
            options: ProcessOptions::default(),
        }
    }

    pub(crate) fn add_clients(
        &mut self,
        names: impl IntoIterator<Item: Into<String>>,
        main: impl AsyncFn(Client<S>) -> Result<(), ClientError> + Send + Sync + 'static,
    ) {
        let main = Arc::new(main);
        let main: Arc<Main<S>> = Arc::new(move |client| {
            let main = main.clone();
            Box::pin(async move { main(client).await })
        });
        self.clients.extend(names.into_iter().map(|name| (name.into(), main.clone())));
    }
}

/// An [`Application`] whose state type is erased.
pub(crate) trait AnyApplication: Send + Sync {
    fn names(&self) -> Vec<String>;
    fn knobs(&self) -> &[Knob];
    fn prepare_store(&self) -> Option<fn(RedbBackend) -> RedbBackend>;
    fn new_run(self: Arc<Self>) -> Run;
}

/// The closures of one run, which share its state.
pub(crate) struct Run {
    pub(super) start: Arc<dyn Fn(Process, Handle) -> Running + Send + Sync>,
    pub(super) network: Arc<ClientNetwork>,
    pub(super) options: Arc<ProcessOptions>,
    /// The server programs of the members that have just opened their store; `None` if the members run none.
    pub(super) programs: Option<Arc<Mutex<BTreeMap<MemberId, MachineProgram>>>>,
    pub(super) finish: Box<dyn Fn(&Shared)>,
    pub(in crate::host) wrap_store: Arc<WrapStore>,
}

impl<S: Debug + Send + 'static> AnyApplication for Application<S> {
    fn names(&self) -> Vec<String> {
        self.clients.iter().map(|(name, _)| name.clone()).collect()
    }

    fn prepare_store(&self) -> Option<fn(RedbBackend) -> RedbBackend> {
        self.store.as_ref().map(|store| store.prepare)
    }

    fn knobs(&self) -> &[Knob] {
        &self.knobs
    }

    fn new_run(self: Arc<Self>) -> Run {
        let value = (self.new_state)();
        let conditions = self.conditions.clone();
        let monitor = self.monitor.map(|new| new());
        let is_exercised = self.is_exercised.clone();
        let state = Arc::new(RunState::new(value, conditions, is_exercised, monitor.clone()));
        let network = Arc::new(ClientNetwork::new(monitor.clone()));
        let losable = self.losable.clone();
        let at_end = state.clone();
        let at_open = state.clone();
        let application = self.clone();
        let programs = Arc::<Mutex<BTreeMap<_, _>>>::default();
        let has_servers = self.server.is_some();
        let opened = programs.clone();
        let wrap_store = move |member, inner| {
            let store = match &application.store {
                Some(store) => (store.wrap)(&mut lock(&at_open.value), member, inner),
                None => inner,
            };
            let Some(open_server) = &application.server else { return store };
            let (store, program) = open_server(&mut lock(&at_open.value), member, store);
            lock(&opened).insert(member, program);
            store
        };
        Run {
            programs: has_servers.then_some(programs),
            wrap_store: Arc::new(wrap_store),
            network: network.clone(),
            options: Arc::new(self.options.clone()),
            start: Arc::new(move |process, handle| {
                let (name, main) = &self.clients[process.client];
                let state = state.clone();
                let network = network.clone();
                let may_crash = process.options.allows_crashes;
                let running = main(Client { name: name.clone(), process, handle, state, network });
                if may_crash { Box::pin(catch_crash(running)) } else { running }
            }),
            finish: Box::new(move |shared| {
                // A client may use the first half of the time after the faults to recover.
                let faults_end = shared.world().scenario().faults_end();
                let since = faults_end + shared.now().saturating_sub(faults_end) / 2;
                let is_faultless = shared.world().is_faultless();
                let scope = Scope { since, is_faultless, losable: &losable };
                let warnings = monitor.as_ref().map(|monitor| monitor.warnings(&scope));
                shared.world().summarise_clients(warnings.unwrap_or_default());
                at_end.finish(shared);
            }),
        }
    }
}

/// Turns a panic into an error, unless it is the simulator's own.
async fn catch_crash(main: Running) -> Result<(), ClientError> {
    AssertUnwindSafe(main).catch_unwind().await.unwrap_or_else(|payload| {
        let panic = panics::describe(&*payload);
        if panic.is_of_testbed() { panics::resume(panic) } else { Err(panic.to_string().into()) }
    })
}
