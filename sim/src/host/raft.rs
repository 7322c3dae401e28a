//! The log of `lessor-raft` on a simulated machine: the same code as in production, on a network, a disk and a
//! clock that fail.

use std::time::Duration;

use lessor::backend::RedbBackend;
use lessor::{MemberId, Request};
use lessor_raft::{GroupError, RaftLog, Settings, Transport};

use super::log::{LogSeat, Network};
use super::seat::Services;
use super::{HostError, Shared, SimRuntime, lock};

/// Opens the log of a member.
pub(super) fn open(mut seat: LogSeat) -> Result<RaftLog<SimRuntime, Network>, HostError> {
    let settings = Settings {
        member: seat.member(),
        founders: seat.members().collect(),
        group: 1,
        election_ticks: 10,
        // So few that members fall behind and need the whole state.
        keep: 20 + seat.random() % 200,
        seed: seat.random(),
    };
    let database = match seat.store() {
        Some(store) => store,
        // It also begins anew a file that a loss of power left half created.
        None => RedbBackend::with_storage(seat.disk())?.database(),
    };
    let log = RaftLog::open(seat.runtime(), seat.network(), database, settings, TICK)?;
    // The lower limits split messages and snapshots, and fill the windows.
    let log = log.with_max_log_bytes((256 << 10) << (seat.random() % 8));
    let log = log.with_request_timeout(seat.shared.world().config(seat.member()).request_timeout);
    lock(&seat.shared.groups).insert(seat.member(), log.group());
    Ok(log)
}

/// Adds a member to the group or removes it, as somebody does who does not know who leads: asks all again and again.
pub(super) async fn change_group(
    shared: Shared,
    services: Services,
    member: MemberId,
    joins: bool,
) {
    while !shared.world().has_ended() {
        let groups = lock(&shared.groups).clone();
        for (asked, group) in groups {
            let change =
                async { if joins { group.add(member).await } else { group.remove(member).await } };
            match madsim::time::timeout(PATIENCE, change).await {
                Ok(Ok(())) => return shared.tell(|world| world.group_changed(member, joins)),
                Ok(Err(GroupError::Leads)) => {
                    let service = lock(&services).get(&asked).cloned();
                    if let Some(service) = service {
                        let demote = service.request(Request::Demote);
                        let _ = madsim::time::timeout(PATIENCE, demote).await;
                    }
                }
                Ok(Err(_)) | Err(_) => {}
            }
        }
        shared.time.sleep(PATIENCE / 10).await;
    }
}

impl Transport for Network {
    fn send(&mut self, to: MemberId, message: Vec<u8>) {
        Network::send(self, to, message);
    }

    async fn recv(&mut self) -> (MemberId, Vec<u8>) {
        Network::recv(self).await
    }
}

const TICK: Duration = Duration::from_millis(100);
/// How long somebody waits for a change of the group before they ask somebody else.
const PATIENCE: Duration = Duration::from_secs(5);
