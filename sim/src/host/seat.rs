//! The resources that the simulator gives a host.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use lessor::backend::BackendError;
use lessor::driver::{CallError, Granted, Handle, LogEvent, Replied};
use lessor::{Config, MemberId, Request, Response};
use tokio::sync::{Notify, mpsc};

use super::backend::SimBackend;
use super::log::{Inbox, LogSeat, Network, SimLog, Source};
use super::metrics::Exporter;
use super::runtime::SimRuntime;
use super::tap::Tap;
use super::testbed::{HostError, Parts};
use super::{RETRY_DELAY, Shared, lock};
use crate::env::disk::Mount;
use crate::judge::Kind;
use crate::world::Sharing;

/// A simulated machine, on which a [`Host`](super::Host) runs one member.
///
/// The host gets its configuration, clock, store and log from here. It reports its member's inputs and outputs to the
/// [tap](Self::tap), and starts [serving](Self::serve) requests. It need not use all of these: its responses are
/// always checked, and each part that it uses adds properties.
pub struct Seat {
    pub(super) shared: Shared,
    pub(super) member: MemberId,
    /// The number of the process that this seat is for.
    pub(super) process: u64,
    pub(super) parts: Parts,
    /// The receivers for the modelled log's events, and for a custom log's messages.
    pub(super) ends: Option<Ends>,
    pub(super) services: Services,
    pub(super) stop: Arc<Notify>,
    pub(super) exporter: Exporter,
}

pub(super) type Ends = (mpsc::UnboundedReceiver<LogEvent>, Inbox);

/// The request handler of each running member.
pub(super) type Services = Arc<Mutex<BTreeMap<MemberId, Service>>>;

/// A member's request handler.
#[derive(Clone)]
pub(super) enum Service {
    Handle(Handle),
    Own { handler: Arc<RequestFn>, stop: Arc<Notify> },
}

type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response, CallError>> + Send>>;
pub(super) type RequestFn = dyn Fn(Request) -> ResponseFuture + Send + Sync;

impl Service {
    pub(super) async fn request(&self, request: Request) -> Result<Response, CallError> {
        match self {
            Self::Handle(handle) => call(handle, request).await,
            Self::Own { handler, .. } => handler(request).await,
        }
    }

    pub(super) async fn stop(&self) {
        match self {
            // The host reports the result when it exits.
            Self::Handle(handle) => drop(handle.stop().await),
            Self::Own { stop, .. } => stop.notify_one(),
        }
    }
}

/// Sends a request through the method that a client would call.
async fn call(handle: &Handle, request: Request) -> Result<Response, CallError> {
    let granted = |Granted { id, ttl, index, .. }| Response::Granted { id, ttl, index };
    let applied = |index| Response::Applied { index };
    let done = |()| Response::Done;
    match request {
        Request::Grant { id, ttl } => handle.grant(id, ttl).await.map(granted),
        Request::GrantOnce { request, ttl } => handle.grant_once(request, ttl).await.map(granted),
        Request::Revoke { id } => handle.revoke(id).await.map(applied),
        Request::Renew { id } => handle.renew(id).await.map(|ttl| Response::Renewed { ttl }),
        Request::Attach { id, items } => handle.attach(id, items).await.map(applied),
        Request::Detach { id, items } => handle.detach(id, items).await.map(applied),
        Request::Claim { id, items } => handle.claim(id, items).await.map(applied),
        Request::Host(command) => {
            let replied = handle.host(command).await;
            replied.map(|Replied { index, reply, .. }| Response::Host { index, reply })
        }
        Request::Lookup { id } => handle.lookup(id).await.map(Response::Lookup),
        Request::Items { id, after, limit } => {
            handle.items(id, after, limit).await.map(Response::Items)
        }
        Request::Leases { order, after, limit } => {
            handle.leases(order, after, limit).await.map(Response::Leases)
        }
        Request::LeaseOf { item } => handle.lease_of(item).await.map(Response::LeaseOf),
        Request::Promote => handle.promote().await.map(done),
        Request::Demote => handle.demote().await.map(done),
        // The handle's own method for this returns only part of the response, and the checkers need all of it.
        Request::TimeToLive { .. } => handle.request(request).await,
    }
}

impl Seat {
    /// The member's ID. IDs start at 1.
    #[must_use]
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// The IDs of the members that bootstrap the group.
    pub fn members(&self) -> impl Iterator<Item = MemberId> + use<> {
        self.shared.world().founders().into_iter()
    }

    /// The member's configuration.
    #[must_use]
    pub fn config(&self) -> Config {
        self.shared.world().config(self.member).clone()
    }

    /// A runtime on this machine's clock.
    #[must_use]
    pub fn runtime(&self) -> SimRuntime {
        SimRuntime { shared: self.shared.clone(), member: self.member }
    }

    /// Opens the scenario's store on this machine's disk. Waits while an earlier engine still has it open.
    ///
    /// # Errors
    ///
    /// If the store cannot be opened, for example because the disk is corrupt.
    pub async fn open_backend(&self) -> Result<SimBackend, BackendError> {
        while self.shared.world().awaits_restore(self.member) {
            self.shared.time.sleep(RETRY_DELAY).await;
        }
        loop {
            match SimBackend::mount(self.shared.clone(), self.member, &*self.parts.open) {
                Err(BackendError::Locked { .. }) => {
                    self.shared.emit(self.member, Kind::LockedOut);
                    self.shared.time.sleep(RETRY_DELAY).await;
                }
                opened => return opened,
            }
        }
    }

    /// A real directory for the member's files, with `std::fs` or any library. It loses power as a
    /// [`lessor_test::Directory`] does, and its appends and fsyncs can fail.
    #[must_use]
    pub fn directory(&self) -> PathBuf {
        self.shared.directory(self.member, Sharing::Own).path()
    }

    /// As [`directory`](Self::directory), but all members get the same. Those that use it lose power together.
    #[must_use]
    pub fn shared_directory(&self) -> PathBuf {
        self.shared.directory(self.member, Sharing::Shared).path()
    }

    /// Says whether this member is the primary, for a host without the tap or the log. Clients then go there first, a
    /// scenario can name it by its role, and the trace shows that role. A process starts as a follower.
    pub fn report_role(&self, is_primary: bool) {
        self.shared.update(|world| world.report_role(self.member, self.process, is_primary));
    }

    /// Fails the run with the property H7 if a check of the host's own state has failed.
    pub fn check_invariant(&self, result: Result<(), impl std::fmt::Display>) {
        if let Err(why) = result.map_err(|why| why.to_string()) {
            self.shared
                .update(|world| world.invariant_is_violated(self.member, self.process, &why));
        }
    }

    /// The raw disk, for a host that stores its leases without a [`Backend`](lessor::backend::Backend). Its I/O takes
    /// time only inside [`run_blocking`](lessor::driver::Runtime::run_blocking).
    #[must_use]
    pub fn disk(&self) -> Mount {
        self.shared.world().disk(self.member).mount()
    }

    /// The file of this name on the member's machine, which is empty at first. A power cut loses or tears the unsynced
    /// writes of each file independently. It is never full, replaced or corrupted.
    #[must_use]
    pub fn file(&self, name: &str) -> Mount {
        self.shared.world().file(self.member, name).mount()
    }

    /// The member's end of the log that the scenario names.
    ///
    /// # Errors
    ///
    /// If a custom log cannot be opened. The modelled log never fails to open.
    ///
    /// # Panics
    ///
    /// If the log or the network was taken before.
    pub fn log(&mut self) -> Result<SimLog, HostError> {
        let (events, inbox) = self.ends.take().expect("a log has one end at each member");
        let shared = self.shared.clone();
        let member = self.member;
        let source = match &self.parts.log {
            None => Source::Modelled(events),
            Some(open) => {
                let inbox = Some(inbox);
                Source::Own(open(LogSeat { shared: shared.clone(), member, inbox })?)
            }
        };
        Ok(SimLog { shared, member, source })
    }

    /// As [`log`](Self::log), for a host whose entries mean something else than their `Command`s, such as bytes of its
    /// own in the payload of `Command::Host`. Only client histories and the audit check such a host. The modelled log
    /// cannot build its snapshots, and sends a lagging member the entries instead.
    ///
    /// # Errors
    ///
    /// As for `log`.
    pub fn opaque_log(&mut self) -> Result<SimLog, HostError> {
        self.shared.world().set_log_opaque();
        self.log()
    }

    /// A random number, determined by the scenario's seed.
    #[must_use]
    pub fn random(&self) -> u64 {
        self.shared.world().draw_for_log()
    }

    /// The network between the members, for a host that replicates its leases itself. Otherwise the [log](Self::log)
    /// owns the network.
    ///
    /// # Panics
    ///
    /// If the network or the log was taken before.
    #[must_use]
    pub fn network(&mut self) -> Network {
        let (_, inbox) = self.ends.take().expect("a member has one end of the network");
        Network::new(self.shared.clone(), self.member, inbox)
    }

    /// The observer to which the host reports its member's inputs and outputs.
    #[must_use]
    pub fn tap(&self) -> Tap {
        let shared = self.shared.clone();
        let exporter = self.exporter.clone();
        let process = shared.world().process_number(self.member);
        Tap { shared, member: self.member, process, exporter }
    }

    /// Starts serving the member's requests with `handle`.
    pub fn serve(&self, handle: Handle) {
        self.serve_by(Service::Handle(super::raft::serve(&self.shared, self.member, handle)));
    }

    /// Starts serving the member's requests with `handler`. The future is dropped if the caller abandons its request.
    /// Locks, watches and subscribers of expired leases need a [`Handle`], so their steps have no effect. Herds send
    /// plain renews in place of guards.
    pub fn serve_with<A>(&self, handler: impl Fn(Request) -> A + Send + Sync + 'static)
    where
        A: Future<Output = Result<Response, CallError>> + Send + 'static,
    {
        self.shared.world().has_no_handle();
        let handler = Arc::new(move |request| Box::pin(handler(request)) as ResponseFuture);
        self.serve_by(Service::Own { handler, stop: self.stop.clone() });
    }

    /// Completes when a host that uses [`serve_with`](Self::serve_with) is asked to stop. It must then exit as soon as
    /// all that it has acknowledged is durable.
    pub async fn stopped(&self) {
        self.stop.notified().await;
    }

    fn serve_by(&self, service: Service) {
        lock(&self.services).insert(self.member, service);
        self.shared.update(|world| world.booted(self.member));
    }
}
