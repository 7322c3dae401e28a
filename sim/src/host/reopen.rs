//! Recovers from copies of the members' disks, without disturbing the members.

use lessor::backend::{Backend as _, BackendError, RedbBackend, Stored};
use lessor::{LogIndex, MemberId};
use lessor_raft::internal::{SavedLog, detach};

use super::{HostError, Shared, data};
use crate::env::disk::{FaultyDisk, Mount, finish};
use crate::model::HostData;
use crate::model::recovery::{is_announced, retired};
use crate::world::Recovered;

/// Checks recovery from all disks, as a power cut of the whole cluster would leave them now.
pub(super) fn all(shared: &Shared) {
    shared.update(|world| {
        let has_commands = world.scenario().has_host_commands();
        world.check_crash_images(|disk, seed| recover_and_detach(disk, has_commands, seed));
    });
}

/// Checks recovery from the images that were taken at a member's fsyncs.
pub(super) fn images(shared: &Shared, member: MemberId) {
    shared.update(|world| {
        let has_commands = world.scenario().has_host_commands();
        world.check_fsync_images(member, |disk| {
            recover(open(disk, has_commands)?.synced_by_host(), disk)
        });
    });
}

pub(super) fn open(disk: &FaultyDisk, has_commands: bool) -> Result<RedbBackend, BackendError> {
    let store = RedbBackend::with_storage(disk.mount())?;
    Ok(if has_commands { data::in_store(store) } else { store })
}

pub(super) fn load(store: &mut RedbBackend) -> Result<(Stored, Option<HostData>), BackendError> {
    Ok((store.load()?, HostData::decode(&store.host_state()?)))
}

/// Loads a store that has just left its group, as the log of that group has it. That log shows the leases as retired if
/// the store `was_announced` already.
pub(super) fn load_detached(
    store: &mut RedbBackend,
    was_announced: bool,
) -> Result<(Stored, Option<HostData>), BackendError> {
    let (mut stored, data) = load(store)?;
    stored.snapshot.leases.retain(|row| !row.is_announcement());
    Ok((if was_announced { retired(stored) } else { stored }, data))
}

fn recover(mut store: RedbBackend, disk: &FaultyDisk) -> Result<Recovered, HostError> {
    let (stored, data) = load(&mut store)?;
    let log = SavedLog::read(&store.database(), &disk.journal(0), stored.applied)?;
    Ok(Recovered { stored, data, log, detached: None })
}

/// Recovers a store, and then detaches it from its group. An I/O error is injected into each step, which must then fail
/// or return the same result.
fn recover_and_detach(
    disk: &FaultyDisk,
    has_commands: bool,
    seed: u64,
) -> Result<Recovered, HostError> {
    let first = despite_io_error(disk, has_commands, seed % 128, |store| {
        recover(store.synced_by_host(), disk)
    })?;
    despite_io_error(disk, has_commands, (seed >> 32) % 512, |store| {
        detach(store, &disk.journal(0), LogIndex(0))
    })?;
    let detached = load_detached(&mut open(disk, has_commands)?, is_announced(&first.stored))?;
    Ok(Recovered { detached: Some(detached), ..first })
}

/// Runs a step with an I/O error injected after `operations` disk operations, and repeats it if that makes it fail.
fn despite_io_error<T>(
    disk: &FaultyDisk,
    has_commands: bool,
    operations: u64,
    step: impl Fn(RedbBackend) -> Result<T, HostError>,
) -> Result<T, HostError> {
    // Without a cache, any access to a table can fail.
    let mount = disk.mount().with_cache(0);
    let store = finish(RedbBackend::open_in(&mount, Mount::STORE.as_ref(), || 0))?;
    disk.arm_io_error(usize::try_from(operations).expect("it is small"));
    let result = step(if has_commands { data::in_store(store) } else { store });
    if disk.disarm_io_error() && result.is_err() { step(open(disk, has_commands)?) } else { result }
}
