//! An operator's procedures on a Raft cluster, through `Admin` and the recovery functions.

use std::time::Duration;

use lessor::{LeaseId, LogIndex, MemberId, Request};
use lessor_raft::internal::{detach, strip_log};
use lessor_raft::{Admin, AdminError, GroupError, Security};

use super::platform::SimPlatform;
use super::seat::{Service, Services};
use super::{HostError, Shared, lock, reopen};
use crate::env::disk::FaultyDisk;
use crate::judge::{Finding, PropertyDef};
use crate::model::recovery::is_announced;
use crate::scenario::operation::Rebuild;
use crate::world::Restored;

#[derive(Clone)]
pub(super) struct Operator {
    pub(super) shared: Shared,
    pub(super) services: Services,
}

enum Change {
    Failed,
    /// `was_listed` says whether an `Admin` saw the member in the leader's status before the change.
    Done {
        was_listed: bool,
    },
}

impl Operator {
    /// Adds or removes a member. It tries all members in turn until one succeeds.
    pub(super) async fn change_group(&self, member: MemberId, joins: bool) {
        while !self.shared.world().has_ended() {
            let members = self.shared.world().members();
            for at in members {
                let change = self.unless_impaired(self.try_change(at, member, joins)).await;
                if let Some(Change::Done { was_listed }) = change {
                    if !joins && was_listed && self.shared.world().lets_removed_member_linger() {
                        self.verify_removal(at, member).await;
                    }
                    return self.shared.update(|world| world.group_changed(member, joins));
                }
            }
            self.shared.time.sleep(TIMEOUT / 10).await;
        }
    }

    async fn try_change(&self, at: MemberId, member: MemberId, joins: bool) -> Change {
        let has_streams = self.shared.world().has_streams();
        if has_streams {
            let admin = self.admin(at);
            let status = admin.status().await.ok().filter(|status| status.leader == Some(at));
            let Some(status) = status else { return Change::Failed };
            if joins && self.shared.world().scenario().deployment.registers_addresses {
                let address = self.shared.world().address(member);
                if admin.register(member, &address).await.is_err() {
                    return Change::Failed;
                }
            }
            let result = if joins { admin.add(member).await } else { admin.remove(member).await };
            if let Err(AdminError::Group(GroupError::Leads)) = result {
                let _ = admin.demote().await;
            }
            let was_listed = status.members.iter().any(|of| of.member == member);
            return result.map_or(Change::Failed, |()| Change::Done { was_listed });
        }
        let group = lock(&self.shared.raft).get(&at).and_then(|process| process.group.clone());
        let Some((group, service)) = group.zip(self.service(at)) else { return Change::Failed };
        let result = if joins { group.add(member).await } else { group.remove(member).await };
        if result == Err(GroupError::Leads) {
            let _ = service.request(Request::Demote).await;
        }
        result.map_or(Change::Failed, |()| Change::Done { was_listed: false })
    }

    /// Rebuilds the cluster from one member: from its backup, or by `leave_group` on its store.
    pub(super) async fn rebuild(&self, member: MemberId, how: Rebuild) {
        let Rebuild { from_backup, dry_run, edit_log } = how;
        let disk = FaultyDisk::new();
        let persisted = self.shared.world().persisted(member, from_backup);
        let copy = if from_backup {
            self.unless_impaired(self.admin(member).download()).await.and_then(Result::ok)
        } else {
            Some(self.shared.world().disk(member).copy()).filter(|_| persisted > LogIndex(0))
        };
        let Some(copy) = copy else { return };
        let has_commands = self.shared.world().scenario().has_host_commands();
        let min_index = self.shared.world().unused_index();
        let open = || reopen::open(&disk, has_commands);
        let detach_with = |journal: &[u8], min_index| -> Result<_, HostError> {
            disk.put_back_journal(journal);
            detach(open()?, &disk.journal(0), min_index)
        };
        let journal = self.shared.world().disk(member).copy_journal();
        let report = |what| {
            self.shared.update(|world| {
                world.report_violation(Finding::new(PropertyDef::S4d, what).of(member));
            });
        };
        if let Some(edit) = edit_log {
            disk.put_back(&copy);
            if edit.apply(&disk) && detach_with(&journal, LogIndex(0)).is_ok() {
                report(format!(
                    "expected a log with the edit {edit:?} to be rejected, but it was read"
                ));
            }
        }
        if !from_backup {
            let end_with = |journal: &[u8]| {
                disk.put_back(&copy);
                detach_with(journal, LogIndex(0)).ok()
            };
            let whole = end_with(&journal);
            for (damage, journal) in self.damaged_journals(member, &journal) {
                if let Some((end, whole)) = end_with(&journal).zip(whole).filter(|(a, b)| a != b) {
                    report(format!(
                        "expected a store whose journal is {damage} to be rejected, but it ends at {end} instead of {whole}"
                    ));
                }
            }
        }
        disk.put_back(&copy);
        let restore = || -> Result<_, HostError> {
            let was_announced = is_announced(&reopen::load(&mut open()?.synced_by_host())?.0);
            let backup_index = if from_backup { Some(strip_log(open()?)?) } else { None };
            detach_with(&journal, if from_backup { min_index } else { LogIndex(0) })?;
            let (stored, data) = reopen::load_detached(&mut open()?, was_announced)?;
            Ok(Restored { file: disk.copy(), stored, data, backup_index, persisted })
        };
        let restored = restore().map_err(|error| error.to_string());
        self.shared.update(|world| world.rebuild(member, restored, dry_run));
    }

    /// Returns damaged versions of a member's journal, each with a description.
    fn damaged_journals(&self, member: MemberId, journal: &[u8]) -> [(&'static str, Vec<u8>); 3] {
        let other = self.shared.world().members().find(|other| *other != member);
        let mut foreign =
            other.map(|other| self.shared.world().disk(other).copy_journal()).unwrap_or_default();
        foreign.truncate(journal.len());
        let mut corrupt = journal.to_vec();
        // Change the generation in the first record's header, so that the record looks unused.
        if let Some(generation) = corrupt.get_mut(8) {
            *generation = generation.wrapping_sub(1);
        }
        [("missing", Vec::new()), ("another member's", foreign), ("corrupt", corrupt)]
    }

    /// Sends a request just over the default limit. A checker fails if it is proposed.
    pub(super) async fn send_oversized(&self, member: MemberId) {
        let id = LeaseId::new(1).expect("it is not 0");
        let items = vec![vec![b'x'; 8 << 20].into()];
        let request = Request::Attach { id, items };
        if let Some(service) = self.service(member) {
            self.unless_impaired(service.request(request.clone())).await;
            // S25 reports a member that has no limit.
            if let Service::Handle(handle) = service
                && let Err(error) = handle.check_size(&request)
            {
                assert_eq!(error.size, (8 << 20) + 1, "the size of an oversized request");
            }
        }
    }

    fn service(&self, member: MemberId) -> Option<Service> {
        lock(&self.services).get(&member).cloned()
    }

    pub(super) fn admin(&self, member: MemberId) -> Admin {
        self.admin_of(member, GROUP, member)
    }

    /// A client that dials `at`, and expects this group and member there.
    pub(super) fn admin_of(&self, at: MemberId, group: &str, member: MemberId) -> Admin {
        let address = self.shared.world().address(at);
        Admin::new(&Security::None, group, member, &address)
            .with_platform(SimPlatform::of_operator(&self.shared, at))
    }

    /// Awaits a call, with a timeout only if a fault may have hit it. The audit waits for any other call.
    pub(super) async fn unless_impaired<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let sent = self.shared.world().operator_calls();
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return Some(result),
                () = self.shared.time.sleep(TIMEOUT) => {}
            }
            if !self.shared.world().is_unimpaired_since(*sent) {
                return None;
            }
        }
    }
}

pub(super) const GROUP: &str = "leases";
const TIMEOUT: Duration = Duration::from_secs(5);
