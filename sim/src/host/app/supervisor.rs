//! Starts and kills clients, and carries their calls to the members.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use lessor::driver::simulation::{Proxy, ProxyCall, Watcher};
use lessor::{RequestError, Response};
use tokio::sync::oneshot;

use super::application::Run;
use super::process::Process;
use crate::host::seat::{Service, Services};
use crate::host::{Shared, TRY_AGAIN, lock};
use crate::world::ClientTask;

pub(in crate::host) struct Supervisor {
    run: Run,
    processes: BTreeMap<usize, Process>,
    replies: Arc<Mutex<BTreeMap<u64, Reply>>>,
}

type Reply = oneshot::Sender<Result<Response, RequestError>>;

impl Supervisor {
    pub(in crate::host) fn new(run: Run) -> Self {
        Self { run, processes: BTreeMap::new(), replies: Arc::default() }
    }

    pub(in crate::host) fn act(&mut self, task: ClientTask, shared: &Shared, services: &Services) {
        match task {
            ClientTask::Start(client) => {
                self.start(
                    &Process::new(shared.clone(), client, self.processes.get(&client)),
                    services.clone(),
                );
            }
            ClientTask::Kill(client) => self.processes[&client].kill(),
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
    }

    fn start(&mut self, process: &Process, services: Services) {
        let (mut proxy, handle) = Proxy::new(Arc::new(process.clone()));
        let (own, replies, client) = (process.clone(), self.replies.clone(), process.client);
        process.spawn_local(async move {
            while let Some(call) = proxy.recv().await {
                match call {
                    ProxyCall::Request(request, reply) => {
                        let id = own.shared.tell(|world| world.client_sends(client, request));
                        lock(&replies).insert(id, reply);
                    }
                    ProxyCall::Watch(watcher) => {
                        own.spawn_local(relay(own.clone(), services.clone(), watcher));
                    }
                }
            }
        });
        let (main, shared) = ((self.run.start)(process.clone(), handle), process.shared.clone());
        process.spawn_local(async move {
            let error = main.await.err().map(|error| error.to_string());
            shared.tell(|world| world.client_exits(client, error));
        });
        self.processes.insert(client, process.clone());
    }
}

/// Serves a watch from the client's member. Once it has begun, a lost connection ends it as a lag does.
async fn relay(process: Process, services: Services, watcher: Watcher) {
    let Process { shared, client, reconnected, .. } = &process;
    let mut has_begun = false;
    loop {
        let from_member = async {
            let member = shared.tell(|world| world.client_member(*client))?;
            let Service::Handle(handle) = lock(&services).get(&member).cloned()? else {
                return None;
            };
            let mut events = watcher.open_at(&handle, CAPACITY).await.ok()?;
            drop(handle);
            while let Some(event) = events.recv().await {
                let cut_off = shared.world().client_cut_off(*client);
                if !cut_off.is_zero() {
                    shared.time.sleep(cut_off).await;
                }
                has_begun = true;
                watcher.sender.try_send(event).ok()?;
            }
            Some(())
        };
        tokio::select! {
            biased;
            () = watcher.sender.closed() => return,
            () = reconnected.notified() => {}
            _ = from_member => {}
        }
        if has_begun {
            return;
        }
        shared.time.sleep(TRY_AGAIN).await;
    }
}

/// So small that a paused client lags.
const CAPACITY: usize = 16;
