//! Starts and kills clients, and carries their calls to the members.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use lessor::driver::WeakHandle;
use lessor::driver::simulation::{Proxy, ProxyCall, QUEUES, Watcher};
use lessor::{LogIndex, MemberId, RequestError, Response};
use tokio::sync::{Semaphore, oneshot};

use super::application::Run;
use super::process::{Process, ProcessState};
use super::sandbox::Sandbox;
use crate::host::seat::{Service, Services};
use crate::host::{RETRY_DELAY, Shared, lock};
use crate::judge::RecipeEvent;
use crate::world::ClientTask;

pub(in crate::host) struct Supervisor {
    run: Run,
    /// Whether the clients are a user's, rather than the built-in ones.
    is_of_user: bool,
    processes: BTreeMap<usize, Process>,
    replies: Arc<Mutex<BTreeMap<u64, Reply>>>,
}

type Reply = oneshot::Sender<Result<Response, RequestError>>;

impl Supervisor {
    pub(in crate::host) fn new(run: Run, is_of_user: bool) -> Self {
        Self { run, is_of_user, processes: BTreeMap::new(), replies: Arc::default() }
    }

    pub(in crate::host) fn act(&mut self, task: ClientTask, shared: &Shared, services: &Services) {
        match task {
            ClientTask::Start(client) => {
                let sandbox = self.is_of_user.then(|| Sandbox::new(shared, client));
                let previous = self.processes.get(&client);
                self.start(
                    &Process::new(shared.clone(), client, sandbox, previous),
                    services.clone(),
                );
            }
            ClientTask::Kill(client) => self.processes[&client].kill(),
            ClientTask::Stop(client) => self.processes[&client].unstopped.close(),
            ClientTask::Pause(client) => self.sandbox(client).pause(),
            ClientTask::Resume(client) => self.sandbox(client).resume(),
            ClientTask::Disconnect(client) => {
                self.processes[&client].reconnected.notify_waiters();
                self.run.network.disconnect(client);
            }
            ClientTask::Operate(client) => self.processes[&client].has_work.notify_one(),
            ClientTask::Reconnect(client) => self.processes[&client].reconnected.notify_waiters(),
            ClientTask::ReleaseCalls(client) => self.processes[&client].overtaken.notify_waiters(),
            ClientTask::Respond(id, answer) => {
                // The caller may have cancelled or died.
                let _ = lock(&self.replies).remove(&id).map(|reply| reply.send(answer));
            }
            ClientTask::Finish => (self.run.finish)(shared),
        }
    }

    pub(in crate::host) fn kill_all(&self) {
        self.processes.values().for_each(Process::kill);
        self.run.network.shut_down();
    }

    fn sandbox(&self, client: usize) -> &Sandbox {
        self.processes[&client].sandbox.as_ref().expect("the client is a user's")
    }

    fn start(&mut self, process: &Process, services: Services) {
        let (mut proxy, handle) = Proxy::new(Arc::new(process.clone()));
        let (own, replies, client) = (process.clone(), self.replies.clone(), process.client);
        process.start(async move || {
            // Closed when the handle is stopped, which ends its watches as an engine would.
            let running = Arc::new(Semaphore::new(0));
            while let Some(call) = proxy.recv().await {
                match call {
                    ProxyCall::Request(request, reply) => {
                        let id = own.shared.update(|world| world.client_sends(client, request));
                        lock(&replies).insert(id, reply);
                    }
                    ProxyCall::Watch(watcher) => {
                        let (process, running) = (own.clone(), running.clone());
                        own.spawn_local(relay(process, services.clone(), watcher, running));
                    }
                }
            }
            running.close();
        });
        let (main, own) = (self.run.start.clone(), process.clone());
        process.start(async move || {
            let error = main(own.clone(), handle).await.err().map(|error| error.to_string());
            own.shared.update(|world| world.client_exits(client, error.as_deref()));
        });
        self.processes.insert(client, process.clone());
    }
}

/// Serves a watch from the client's member. Once it has begun, a lost connection ends it as a lag does.
async fn relay(process: Process, services: Services, watcher: Watcher, running: Arc<Semaphore>) {
    let ProcessState { shared, client, reconnected, .. } = &*process;
    let mut has_begun = false;
    loop {
        let from_member = async {
            let disconnected = shared.world().client_disconnect_left(*client);
            if !disconnected.is_zero() {
                shared.time.sleep(disconnected).await;
            }
            let member = shared.update(|world| world.client_member(*client))?;
            let Service::Handle(handle) = lock(&services).get(&member).cloned()? else {
                return None;
            };
            let mut events = watcher.open_at(&handle, CAPACITY).await.ok()?;
            let (engine, mut first, mut count) = (handle.downgrade(), None, 0);
            drop(handle);
            while let Some(event) = events.recv().await {
                first.get_or_insert(event.0);
                count += 1;
                let cut_off = shared.world().client_cut_off(*client);
                if !cut_off.is_zero() {
                    shared.time.sleep(cut_off).await;
                }
                has_begun = true;
                watcher.sender.try_send(event).ok()?;
            }
            if count < CAPACITY && shared.world().checks_lags() {
                return Some((engine, member, first?));
            }
            None
        };
        tokio::select! {
            biased;
            () = watcher.sender.closed() => return,
            _ = running.acquire() => return,
            () = reconnected.notified() => {}
            early_end = from_member => {
                if let Some((engine, member, since)) = early_end {
                    process.spawn_local(report_lag(process.clone(), engine, member, since));
                }
            }
        }
        if has_begun {
            if let Some(subject) = watcher.subject().filter(|_| process.sandbox.is_some()) {
                let text = format!("its watch of {subject} misses events, and must resynchronise");
                shared.world().client_note(*client, "operation", &text);
            }
            return;
        }
        shared.time.sleep(RETRY_DELAY).await;
    }
}

/// A member has ended a watch that was not full. That is a lag, unless its engine has ended.
async fn report_lag(process: Process, engine: WeakHandle, member: MemberId, since: LogIndex) {
    if let Some(handle) = engine.upgrade()
        && handle.watch(QUEUES).await.is_ok()
    {
        process.announce(&RecipeEvent::LaggedEarly { member, since });
    }
}

/// So small that a paused client lags.
const CAPACITY: usize = 16;
