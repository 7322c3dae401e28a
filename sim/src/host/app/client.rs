//! What an application's code gets from the simulator.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use lessor::driver::Handle;
use tokio::io::DuplexStream;

use super::addresses;
use super::net::{ClientNetwork, Listener};
use super::process::Process;
use super::state::RunState;
use super::storage::Storage;
use crate::world::CallFault;

/// The error with which a client exits. The client is restarted a second later.
pub type ClientError = Box<dyn std::error::Error + Send + Sync>;

/// One process of the application, in a [`Simulation`](crate::Simulation) with the shared state `S`.
pub struct Client<S> {
    pub(super) name: String,
    pub(super) process: Process,
    pub(super) handle: Handle,
    pub(super) state: Arc<RunState<S>>,
    pub(super) network: Arc<ClientNetwork>,
}

impl<S: Debug + Send + 'static> Client<S> {
    /// The name that the test gave this client.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The client's connection to the cluster. [`Handle::executor`] has its clock, tasks and random numbers.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Sleeps for a duration on the client's own clock.
    pub async fn sleep(&self, duration: Duration) {
        self.handle.executor().sleep(duration).await;
    }

    /// The true time since the start of the run, which no real process knows. Record it in the state, for invariants.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.process.shared.now()
    }

    /// Reads the client's wall clock, which is up to 250 ms off, and which faults step forward and back.
    /// `SystemTime::now` is the same in all processes, and never steps.
    #[must_use]
    pub fn system_time(&self) -> SystemTime {
        let shared = &self.process.shared;
        let client = self.process.client;
        let offset = shared.update(|world| world.client_reads_wall_clock(client));
        let now = shared.time.system_time();
        let by = Duration::from_nanos(offset.unsigned_abs());
        if offset < 0 { now - by } else { now + by }
    }

    /// Completes once the process is asked to stop, as by SIGTERM. Unless `main` returns within a grace period, which
    /// the seed picks, the process is then killed. Either way it restarts a second later.
    ///
    /// The simulator asks a process to stop only after it has called this method.
    pub fn stop_requested(&self) -> impl Future<Output = ()> + Send + use<S> {
        let process = self.process.clone();
        if process.is_alive() {
            process.shared.world().client_awaits_stop(process.client);
        }
        async move { drop(process.unstopped.acquire().await) }
    }

    /// The client's own storage, which survives restarts.
    #[must_use]
    pub fn storage(&self) -> Storage {
        Storage(self.process.clone())
    }

    /// A real directory for the client's files, with `std::fs` or any library. It survives restarts. A kill is a crash
    /// of the machine, which loses unsynced data as a [`lessor_test::Directory`] does.
    #[must_use]
    pub fn directory(&self) -> std::path::PathBuf {
        let mut world = self.process.shared.world();
        let known = world.clients[self.process.client].directory.take();
        let directory = known.unwrap_or_else(|| world.new_directory());
        world.clients[self.process.client].directory.insert(directory).path()
    }

    /// Listens for [connections](Self::connect) from other clients, until the listener is dropped.
    ///
    /// # Errors
    ///
    /// `AddrInUse` if this client already listens on the port.
    pub fn listen(&self, port: u16) -> io::Result<Listener> {
        self.network.listen(&self.process, port)
    }

    /// Opens a byte stream to a port of the client with this name. hyper and tonic can use it as they would TCP.
    ///
    /// Each write takes 1 to 5 ms, or much longer under a fault. If the stream breaks or the other process ends, reads
    /// return the end of the stream and writes fail.
    ///
    /// # Errors
    ///
    /// `NotFound` if there is no such client, `ConnectionRefused` if it does not listen, and `NetworkUnreachable` while
    /// either client is disconnected.
    pub async fn connect(&self, client: &str, port: u16) -> io::Result<DuplexStream> {
        let socket = self.network.connect_to_client(&self.process, client, port.into(), 0).await?;
        Ok(self.network.adapt(&self.process.shared, socket))
    }

    /// The members' addresses for `lessor_raft::connect`, such as `member-1:7401`. On Linux, the sockets of the client's
    /// own code reach them.
    ///
    /// # Panics
    ///
    /// Unless the simulation runs [`on_raft`](crate::Simulation::on_raft), or its members are etcd servers.
    #[must_use]
    #[track_caller]
    pub fn member_addresses(&self) -> Vec<String> {
        let Some(port) = self.process.member_port() else {
            panic!("the members have no port in this run; add `.on_raft()` to the simulation");
        };
        let members = self.process.shared.world().servers();
        members.into_iter().map(|it| format!("{}:{port}", addresses::member_name(it))).collect()
    }

    /// Reads or changes the shared state at this very instant, then checks the invariants. Use it to record what the
    /// process itself does.
    ///
    /// # Panics
    ///
    /// If called from within another `state` or `call` closure.
    pub fn state<T>(&self, access: impl FnOnce(&mut S) -> T) -> T {
        self.state.access(&self.process.shared, self.process.client, access)
    }

    /// Calls an external resource, such as a database. `operation` runs atomically on the shared state when the call
    /// arrives, and then the invariants are checked. `label` names it in the timeline.
    ///
    /// Each way takes 1 to 20 ms, or much longer under a fault. Once sent, it arrives even if the client dies or drops
    /// the future. For a resource that can fail, use [`try_call`](Self::try_call).
    pub async fn call<T: Send + 'static>(
        &self,
        label: impl Into<String>,
        operation: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> T {
        let shared = self.process.shared.clone();
        let client = self.process.client;
        let label = label.into();
        let process = self.process.clone();
        let state = self.state.clone();
        let called = shared.now();
        let [there, hold, back] = shared.update(|world| world.client_calls(client, &label));
        // The call runs in a task of its own, because a real process can pause between two instructions: no check at an
        // `await` can hold the call back.
        let call = self.network.spawn(async move {
            process.run(async {}).await?;
            shared.time.sleep(there).await;
            if !hold.is_zero() {
                tokio::select! {
                    biased;
                    () = process.overtaken.notified() => {}
                    () = shared.time.sleep(hold) => {}
                }
            }
            if shared.world().has_ended() {
                return None;
            }
            shared.update(|world| world.call_arrives(client, &label, called));
            let result = state.access(&shared, client, operation);
            shared.time.sleep(back).await;
            Some(result)
        });
        match call.await {
            Ok(Some(result)) => result,
            // The process or the run is ending.
            _ => std::future::pending().await,
        }
    }

    /// As [`call`](Self::call), to a resource that can fail. Under a fault the call may also never return, as on a
    /// half-open connection, so give it a timeout.
    ///
    /// # Errors
    ///
    /// `ConnectionReset`, which does not tell whether `operation` has run.
    pub async fn try_call<T: Send + 'static>(
        &self,
        label: impl Into<String>,
        operation: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> io::Result<T> {
        let shared = &self.process.shared;
        let client = self.process.client;
        let label = label.into();
        let note = |outcome| self.process.note_error(&format!("{label} {outcome}"));
        match shared.update(|world| world.client_tries(client, &label)) {
            None => return Ok(self.call(label, operation).await),
            Some(CallFault::Hangs) => {
                note("hangs");
                return std::future::pending().await;
            }
            Some(CallFault::FailsBefore) => {
                let [there, _, back] = shared.update(|world| world.client_calls(client, &label));
                shared.time.sleep(there + back).await;
                note("fails, and has not applied");
            }
            Some(CallFault::FailsAfter) => {
                self.call(&label, operation).await;
                note("fails, but has applied");
            }
        }
        let message = format!("{label}: the connection to the resource was reset");
        Err(io::Error::new(io::ErrorKind::ConnectionReset, message))
    }
}

impl<S> Clone for Client<S> {
    fn clone(&self) -> Self {
        let Self { name, process, handle, state, network } = self;
        Self {
            name: name.clone(),
            process: process.clone(),
            handle: handle.clone(),
            state: state.clone(),
            network: network.clone(),
        }
    }
}
