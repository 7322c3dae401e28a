//! Starts and kills clients, and the servers that they connect to.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use lessor::MemberId;
use lessor::internal::proxy::{CauseSender, Responder};
use madsim::runtime::NodeHandle;

use super::application::Run;
use super::process::Process;
use super::sandbox::Sandbox;
use super::server::{Control, MemberProcess};
use super::{remote, stand_in};
use crate::host::seat::Services;
use crate::host::{Shared, lock};
use crate::world::ClientTask;

pub(in crate::host) struct Supervisor {
    run: Run,
    /// Whether the clients are a user's, rather than the built-in ones.
    is_of_user: bool,
    processes: BTreeMap<usize, Process>,
    /// The last server program of each member.
    servers: BTreeMap<MemberId, Control>,
    responders: Responders,
}

/// The responders of the requests in flight, by the ID that the world gave each request.
pub(super) type Responders = Arc<Mutex<BTreeMap<u64, (Responder, Option<CauseSender>)>>>;

impl Supervisor {
    pub(in crate::host) fn new(run: Run, is_of_user: bool) -> Self {
        let (processes, servers, responders) = Default::default();
        Self { run, is_of_user, processes, servers, responders }
    }

    pub(in crate::host) fn act(
        &mut self,
        task: ClientTask,
        shared: &Shared,
        services: &Services,
        nodes: &BTreeMap<MemberId, NodeHandle>,
    ) {
        match task {
            ClientTask::Start(client) => {
                let sandbox = self.is_of_user.then(|| Sandbox::new(shared, client, &self.run));
                let options = self.run.options.clone();
                let previous = self.processes.get(&client);
                let process = Process::new(shared.clone(), client, options, sandbox, previous);
                self.start(&process, services);
            }
            ClientTask::Kill(client) => self.processes[&client].kill(),
            ClientTask::Stop(client) => self.processes[&client].unstopped.close(),
            ClientTask::Sigterm(client) => self.sandbox(client).raise_sigterm(),
            ClientTask::Pause(client) => self.sandbox(client).pause(),
            ClientTask::Resume(client) => self.sandbox(client).resume(),
            ClientTask::Disconnect(client) => {
                self.processes[&client].reconnected.notify_waiters();
                self.run.network.wake_all();
            }
            ClientTask::Serve(member, number) => {
                let node = &nodes[&member];
                let responders = self.responders.clone();
                if let Some(process) =
                    MemberProcess::find(shared, services, node, member, number, responders)
                {
                    self.serve(process);
                }
            }
            ClientTask::Compact => self.servers.values().for_each(Control::compact),
            ClientTask::Operate(client) => self.processes[&client].has_work.notify_one(),
            ClientTask::Reconnect(client) => self.processes[&client].reconnected.notify_waiters(),
            ClientTask::ReleaseCalls(client) => self.processes[&client].overtaken.notify_waiters(),
            ClientTask::Respond(id, answer) => {
                // The caller may have cancelled or died.
                let _ =
                    lock(&self.responders).remove(&id).map(|(responder, _)| responder.send(answer));
            }
            ClientTask::RejectOverQuota(id) => {
                if let Some((_responder, Some(cause))) = lock(&self.responders).remove(&id) {
                    let _ = cause.send(remote::over_quota());
                }
            }
            ClientTask::Finish => (self.run.finish)(shared),
        }
    }

    /// Asks a member's server program to stop, which then stops the engine. Returns false if none runs.
    pub(in crate::host) fn stop_server(&self, shared: &Shared, member: MemberId) -> bool {
        let process = shared.world().process_number(member);
        self.servers.get(&member).is_some_and(|server| server.stop(process))
    }

    pub(in crate::host) fn kill_all(&self) {
        self.processes.values().for_each(Process::kill);
        self.run.network.shut_down();
    }

    fn sandbox(&self, client: usize) -> &Sandbox {
        self.processes[&client].sandbox.as_ref().expect("the client is a user's")
    }

    fn serve(&mut self, process: MemberProcess) {
        let member = process.member;
        let network = &self.run.network;
        match &self.run.programs {
            None => remote::serve(process, network),
            Some(programs) => {
                let program =
                    lock(programs).remove(&member).expect("the member has opened its store");
                self.servers.insert(member, process.start(program, network));
            }
        }
    }

    fn start(&mut self, process: &Process, services: &Services) {
        // A server program takes the members' port.
        let has_port = process.shared.world().has_streams() && self.run.programs.is_none();
        let handle = if has_port {
            remote::connect(process, self.run.network.clone())
        } else {
            stand_in::connect(process, services.clone(), self.responders.clone())
        };
        let main = self.run.start.clone();
        let own = process.clone();
        let client = process.client;
        process.start(async move || {
            let error = main(own.clone(), handle).await.err().map(|error| error.to_string());
            if error.is_none() {
                let task = own.sandbox.as_ref().and_then(|it| it.any_task());
                own.shared.world().clients.life(client, |life| life.abandoned_task = task);
            }
            own.shared.update(|world| world.client_exits(client, error.as_deref()));
        });
        self.processes.insert(client, process.clone());
    }
}
