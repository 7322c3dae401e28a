//! The rule for the keys of Lock and Campaign calls: a clean-up removes no key that a call has returned, and every key
//! whose calls were all cancelled.

use std::collections::{BTreeMap, BTreeSet};

use lessor_etcd::proto::etcdserverpb::compare::CompareTarget;
use lessor_etcd::proto::store::command::Kind;
use lessor_etcd::proto::v3electionpb::LeaderKey;

use super::log::Entry;
use super::spec::KeySpace;

pub(super) const NAME: &[u8] = b"A";

pub(super) fn key(lease: i64) -> Vec<u8> {
    format!("A/{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs()).into()
}

/// A key is identified by its create revision.
#[derive(Default)]
pub(super) struct Locks {
    pub(super) returned: Vec<LeaderKey>,
    cleaned_up: BTreeSet<i64>,
    /// The member that knows of each revision because it has written it, unless it has restarted since.
    writers: BTreeMap<i64, usize>,
}

impl Locks {
    pub(super) fn handle_entry(&mut self, entry: &Entry, before: &KeySpace) {
        if let Some((Kind::Txn(txn), Ok(response))) = &entry.command
            && let [compare] = &txn.compare[..]
            && compare.key.starts_with(NAME)
            && compare.target() == CompareTarget::Mod
            && response.succeeded
        {
            self.cleaned_up.extend(before.get(&compare.key).map(|kv| kv.create_revision));
            self.check();
        }
    }

    pub(super) fn handle_returned(&mut self, state: &KeySpace, revision: i64) {
        let kv = state.leader_at(revision, NAME).unwrap();
        let name = NAME.to_vec();
        self.returned.push(LeaderKey {
            name,
            key: kv.key.clone(),
            rev: kv.create_revision,
            lease: kv.lease,
        });
        self.check();
    }

    pub(super) fn handle_response(&mut self, member: usize, revision: i64) {
        self.writers.insert(revision, member);
    }

    pub(super) fn handle_restart(&mut self, member: usize) {
        self.writers.retain(|_, writer| *writer != member);
    }

    pub(super) fn has_cleaned_up(&self) -> bool {
        !self.cleaned_up.is_empty()
    }

    /// Checks the keys that are left after all calls and clean-ups have ended.
    pub(super) fn check_left(&self, state: &KeySpace) {
        for kv in state.keys().filter(|kv| kv.key.starts_with(NAME)) {
            let is_returned = self.returned.iter().any(|it| it.rev == kv.create_revision);
            // A call that rewrites the first key cannot tell whether an earlier call has returned it.
            let may_be_held = kv.version > 1 && state.leader_at(kv.mod_revision, NAME) == Some(kv);
            let is_known = self.writers.contains_key(&kv.mod_revision);
            assert!(is_returned || may_be_held || !is_known, "a cancelled call has left {kv:?}");
        }
    }

    fn check(&self) {
        let lost = self.returned.iter().find(|it| self.cleaned_up.contains(&it.rev));
        assert_eq!(lost, None, "a clean-up has removed a lock that a call has returned");
    }
}
