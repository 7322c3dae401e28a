//! The use of bounded resources, which the audit expects to return to its idle level.

use lessor::MemberId;

use super::resources::{Level, Owner, Resource};
use crate::judge::obligation::{IDLE_RESOURCES, Obligation};
use crate::world::World;

impl World {
    pub(in crate::world) fn set_member_level(
        &mut self,
        member: MemberId,
        resource: Resource,
        count: usize,
    ) {
        let owner = Owner::Member(member, self.process_number(member));
        self.levels.set(self.run.now(), owner, resource, count);
    }

    /// Records a Raft member's numbers of snapshot transfers and client connections.
    pub(crate) fn sample_levels(&mut self, member: MemberId, snapshots: usize, connections: usize) {
        self.set_member_level(member, Resource::Snapshots, snapshots);
        let unused = connections.saturating_sub(self.clients.running());
        self.set_member_level(member, Resource::Connections, unused);
    }

    /// Records a remote client's number of calls in flight.
    pub(crate) fn client_holds(&mut self, client: usize, calls: usize) {
        let owner = Owner::Client(client, self.clients[client].starts());
        self.levels.set(self.run.now(), owner, Resource::Calls, calls);
    }

    /// What these members and the running clients have yet to release.
    pub(in crate::world) fn busy_resources(
        &self,
        members: &[MemberId],
    ) -> impl Iterator<Item = Obligation> {
        self.levels.busy().filter_map(|(owner, resource, Level { count, since })| {
            let (name, member) = match owner {
                Owner::Member(member, process) => {
                    let runs = members.contains(&member) && self.is_running(member, process);
                    (runs.then(|| format!("member {member}"))?, Some(member))
                }
                Owner::Client(client, start) => {
                    let runs =
                        self.clients[client].is_up() && self.clients[client].starts() == start;
                    (runs.then(|| self.clients.name(client).to_owned())?, None)
                }
            };
            let expected = format!("{name} to release its {resource} ({count})");
            Some(Obligation { member, ..Obligation::new(IDLE_RESOURCES, since, expected) })
        })
    }
}
