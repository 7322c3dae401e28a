//! Recovers from copies of the members' disks, without disturbing the members.

use lessor::backend::{Backend as _, BackendError, RedbBackend, Stored};
use lessor::{LogIndex, MemberId};
use lessor_raft::simulation::{SavedLog, detach};

use super::{HostError, Shared, data};
use crate::env::disk::FaultyDisk;
use crate::model::HostData;
use crate::world::Recovered;

/// As a power cut of the whole cluster would leave them now.
pub(super) fn all(shared: &Shared) {
    shared.update(|world| {
        let has_commands = world.scenario().has_host_commands();
        world.check_crash_images(|disk| recover_and_detach(disk, has_commands));
    });
}

/// Those that were taken at a member's fsyncs.
pub(super) fn images(shared: &Shared, member: MemberId) {
    shared.update(|world| {
        let has_commands = world.scenario().has_host_commands();
        world.check_fsync_images(member, |disk| Ok(recover(disk, has_commands)?.0));
    });
}

pub(super) fn open(disk: &FaultyDisk, has_commands: bool) -> Result<RedbBackend, BackendError> {
    let store = RedbBackend::with_storage(disk.mount())?;
    Ok(if has_commands { data::in_store(store) } else { store })
}

pub(super) fn load(store: &mut RedbBackend) -> Result<(Stored, Option<HostData>), BackendError> {
    Ok((store.load()?, HostData::decode(&store.host_state()?)))
}

fn recover(disk: &FaultyDisk, has_commands: bool) -> Result<(Recovered, RedbBackend), HostError> {
    let mut store = open(disk, has_commands)?.synced_by_host();
    let (stored, data) = load(&mut store)?;
    let log = SavedLog::read(&store.database(), &disk.journal(0), stored.applied)?;
    Ok((Recovered { stored, data, log, detached: None }, store))
}

fn recover_and_detach(disk: &FaultyDisk, has_commands: bool) -> Result<Recovered, HostError> {
    let (recovered, store) = recover(disk, has_commands)?;
    detach(store, &disk.journal(0), LogIndex(0))?;
    Ok(Recovered { detached: Some(load(&mut open(disk, has_commands)?)?), ..recovered })
}
