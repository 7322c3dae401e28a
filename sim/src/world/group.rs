//! Members that join their group and leave it, on Raft.

use std::time::Duration;

use lessor::MemberId;

use super::inject::HasEffect;
use super::machine::Process;
use super::{HostAction, World};
use crate::judge::{Exchange, Kind};
use crate::scenario::{Fault, FaultKind};

impl World {
    /// The operator removes a member from the group. Before that it may return with an empty disk, or one on which
    /// is what was copied earlier.
    pub(super) fn leave(
        &mut self,
        fault: &Fault,
        member: MemberId,
        loses_disk: bool,
        gets_copy: bool,
    ) -> HasEffect {
        let (mut after, mut words) = (Duration::ZERO, "is to leave the group");
        if gets_copy && !self.others_know_better(member) {
            return HasEffect::Never;
        }
        if loses_disk && self.machines.of(member).process != Process::Gone {
            self.end_process(member);
            self.exchange_disk(member, if gets_copy { Exchange::Older } else { Exchange::Empty });
            self.machines.of_mut(member).has_lost_its_log = true;
            self.restart(member);
            (after, words) = (UNTIL_REPLACED, "has lost its disk, and is to leave the group");
        }
        self.change_group(fault, member, false, after, words)
    }

    /// Whether a member was opened since its disk was copied, with its log, and all others have heard of it since. Else
    /// no peer can tell a copy from the original.
    fn others_know_better(&self, member: MemberId) -> bool {
        let machine = self.machines.of(member);
        let others = self.machines.members().filter(|other| *other != member);
        machine.copy.is_some()
            && machine.synced_by_log
            && machine.copied_at < machine.processes
            && others.into_iter().all(|other| machine.heard_by.contains(&other))
    }

    pub(super) fn change_group(
        &mut self,
        fault: &Fault,
        member: MemberId,
        joins: bool,
        after: Duration,
        words: &str,
    ) -> HasEffect {
        if self.machines.of(member).process == Process::Gone {
            return HasEffect::Never;
        }
        self.tell(Some(member), fault, words);
        self.request_change(member, joins, after);
        HasEffect::Later
    }

    pub(super) fn request_change(&mut self, member: MemberId, joins: bool, after: Duration) {
        self.deployment.voters.remove(&member);
        self.deployment.changing.push(member);
        self.deployment.leaving.extend((!joins).then_some(member));
        self.deployment.has_new_address = true;
        self.vitals.reconfigured_at = self.now;
        self.actions.push_back(HostAction::ChangeGroup { member, joins, after });
    }

    /// The group has taken a member in, or let it go, whose machine is not needed any more then.
    pub(crate) fn group_changed(&mut self, member: MemberId, joins: bool) {
        self.vitals.reconfigured_at = self.now;
        let changing = &mut self.deployment.changing;
        changing
            .remove(changing.iter().position(|other| *other == member).expect("it was requested"));
        if joins && !changing.contains(&member) {
            self.deployment.voters.insert(member);
        }
        if joins {
            self.emit(Some(member), Kind::GroupChanged { joins });
            self.injected.has_effect(FaultKind::Join);
        } else if self.machines.of(member).process != Process::Gone {
            self.emit(Some(member), Kind::GroupChanged { joins });
            self.injected.has_effect(FaultKind::Leave);
            self.end_process(member);
            self.machines.of_mut(member).process = Process::Gone;
        }
        self.update_health();
    }
}

/// How long the operator takes to replace a member that lost its disk.
const UNTIL_REPLACED: Duration = Duration::from_secs(6);
