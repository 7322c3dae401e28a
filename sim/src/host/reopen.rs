//! Recovers from copies of the members' disks, without disturbing the members.

use lessor::LogIndex;
use lessor::backend::{Backend as _, RedbBackend, Stored};
use lessor_raft::simulation::detach;

use super::{HostError, Shared, data};
use crate::env::disk::FaultyDisk;
use crate::model::HostData;

pub(super) fn all(shared: &Shared) {
    shared.update(|world| {
        let has_commands = world.scenario().has_host_commands();
        world.check_crash_images(|disk| recover(disk, has_commands).map_err(|it| it.to_string()));
    });
}

/// The store as it is, and with the rest of its log applied.
fn recover(
    disk: &FaultyDisk,
    has_commands: bool,
) -> Result<[(Stored, Option<HostData>); 2], HostError> {
    let open = || -> Result<_, HostError> {
        let store = RedbBackend::with_storage(disk.mount())?.synced_by_host();
        let mut store = if has_commands { data::in_store(store) } else { store };
        let state = (store.load()?, HostData::decode(&store.host_state()?));
        Ok((store, state))
    };
    let (store, stored) = open()?;
    detach(store, &disk.mount_journal(0), LogIndex(0))?;
    Ok([stored, open()?.1])
}
