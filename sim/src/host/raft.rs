//! `lessor-raft` on a simulated machine.

use std::sync::Arc;

use lessor::MemberId;
use lessor::backend::RedbBackend;
use lessor::driver::{Forward, Handle};
use lessor_raft::internal::{Server, Spools, Startup};
use lessor_raft::{Config, Group, OpenError, RaftError, RaftLog, Remedy, Transport};
use tokio::sync::Semaphore;

use super::log::{AnyLog, LogSeat, Network};
use super::platform::SimPlatform;
use super::task::spawn;
use super::{HostError, Mount, Shared, lock};
use crate::env::disk::finish;
use crate::judge::Kind;

/// The state that the stages of a member's start-up pass to each other.
#[derive(Default)]
pub(super) struct RaftProcess {
    pub(super) spools: Spools,
    server: Option<Server>,
    pub(super) forwarder: Option<Arc<dyn Forward>>,
    pub(super) group: Option<Group>,
    /// One permit for each connection of a remote client.
    pub(super) connections: Option<Arc<Semaphore>>,
}

/// Opens a member's log as `lessor_raft::open` does, or as a host with its own transport does.
pub(super) fn open(mut seat: LogSeat) -> Result<Box<dyn AnyLog>, HostError> {
    let shared = seat.shared.clone();
    let member = seat.member;
    let tuning = shared.world().scenario().deployment.clone();
    let mut config = Config::new(member, Mount::STORE, shared.world().configured_members(member));
    config.joins = seat.members().all(|founder| founder != member);
    config.allow_insecure = true;
    // A fault may keep a founder down from the start, and the others must then still make progress.
    config.requires_all_founders = false;
    config.leases = shared.world().config(member).clone();
    config.forwards = shared.world().scenario().forwards;
    config.max_log_bytes = tuning.max_log_bytes;
    config.tick = shared.world().scenario().raft_election_timeout() / tuning.election_ticks;
    config.election_ticks = tuning.election_ticks;
    let tick = config.tick;
    let request_timeout = config.leases.request_timeout;
    let mut startup = Startup::new(config, SimPlatform::of_member(&shared, member), seat.random())?;
    startup.settings.keep = tuning.keep;
    let database = match seat.store() {
        Some(store) => store,
        // `with_storage` also recreates a file that a power cut left half created.
        None => RedbBackend::with_storage(seat.disk())?.database(),
    };
    let mut process = lock(&shared.raft).remove(&member).unwrap_or_default();
    let has_streams = shared.world().has_streams();
    let (group, log): (_, Box<dyn AnyLog>) = if has_streams {
        let transport = finish(startup.bind())?;
        // The journal is small, so that it fills up.
        let blocks = 2 << (seat.random() % 5);
        let journal = Box::new(shared.world().disk(member).journal(blocks));
        let (log, server) = startup.open_log(
            seat.runtime(),
            transport,
            database,
            journal,
            process.spools.clone(),
        )?;
        process.forwarder = Some(server.forwarder());
        process.server = Some(server);
        (log.group(), Box::new(log))
    } else {
        let log = RaftLog::open(seat.runtime(), seat.network(), database, startup.settings, tick)?;
        let log =
            log.with_max_log_bytes(tuning.max_log_bytes).with_request_timeout(request_timeout);
        (log.group(), Box::new(log))
    };
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    process.group = Some(group.clone());
    process.connections = Some(connections.clone());
    lock(&shared.raft).insert(member, process);
    spawn(async move {
        while let Ok((stats, status)) = group.inspect().await {
            let sample = Kind::Sample { member, stats, status: &status };
            let open = MAX_CONNECTIONS - connections.available_permits();
            shared.world().sample_levels(member, stats.snapshots, open);
            shared.update(|world| world.check(Some(member), sample));
            shared.time.sleep(tick * SAMPLE_TICKS).await;
        }
    });
    Ok(log)
}

/// Connects an engine to the member's RPC server, if it has one.
pub(super) fn serve(shared: &Shared, member: MemberId, handle: Handle) -> Handle {
    match lock(&shared.raft).get_mut(&member).and_then(|process| process.server.take()) {
        Some(server) => server.serve(handle),
        None => handle,
    }
}

/// The remedy that `lessor-raft` gives for the error with which a member has exited.
pub(super) fn remedy_of(error: &HostError) -> Option<Remedy> {
    let of_start = || error.downcast_ref().map(OpenError::remedy);
    let of_log = || error.downcast_ref().map(RaftError::remedy);
    error.downcast_ref().map(Remedy::of).or_else(of_start).or_else(of_log)
}

impl Transport for Network {
    fn send(&mut self, to: MemberId, message: Vec<u8>) {
        Network::send(self, to, message);
    }

    async fn recv(&mut self) -> (MemberId, Vec<u8>) {
        Network::recv(self).await
    }
}

const MAX_CONNECTIONS: usize = 512;
const SAMPLE_TICKS: u32 = 5;
