//! The rule for the keys of Lock and Campaign calls: a call that fails or is cancelled deletes its key, unless another
//! call has claimed it since, or the key is held. A Lock call keeps the key's value.

use std::collections::{BTreeMap, BTreeSet};

use lessor_etcd::internal::describe;
use lessor_etcd::internal::store::command::Kind;
use lessor_etcd::proto::etcdserverpb::compare::CompareTarget;
use lessor_etcd::proto::mvccpb::KeyValue;
use lessor_etcd::proto::v3electionpb::LeaderKey;
use test_support::etcd::spec::KeySpace;

use super::log::Entry;

pub(super) const NAME: &[u8] = b"A";

pub(super) fn key(lease: i64) -> Vec<u8> {
    format!("A/{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs()).into()
}

/// A key is identified by its create revision.
#[derive(Default)]
pub(super) struct Locks {
    pub(super) returned: Vec<LeaderKey>,
    /// The keys that were written again while they were first, which count as held.
    rewritten: BTreeSet<i64>,
    cleaned_up: BTreeSet<i64>,
    last_claims: BTreeMap<i64, Claim>,
}

struct Claim {
    member: usize,
    revision: i64,
    /// Whether the member can know the claim's fate. It cannot after a restart or a snapshot, or if the claim was
    /// delayed until after it had given up.
    is_known: bool,
}

impl Locks {
    /// Checks an entry that a member has proposed. `is_awaited` is false if its request has already failed.
    pub(super) fn handle_entry(
        &mut self,
        member: usize,
        is_awaited: bool,
        entry: &Entry,
        before: &KeySpace,
    ) {
        let revision = entry.state.revision();
        if let Some(kv) = queue(&entry.state).find(|kv| kv.mod_revision > before.revision()) {
            if kv.version > 1 && entry.state.leader_at(revision, NAME) == Some(kv) {
                self.rewritten.insert(kv.create_revision);
            }
            if entry.is_claim {
                let claim = Claim { member, revision, is_known: is_awaited };
                self.last_claims.insert(kv.create_revision, claim);
                // Every campaign has a value.
                let had_value = before.get(&kv.key).is_some_and(|old| !old.value.is_empty());
                assert!(
                    !had_value || !kv.value.is_empty(),
                    "a Lock call erases the value of {}; expected it to stay",
                    name(&kv.key, kv.create_revision)
                );
            }
        }
        if let Some((Kind::Txn(txn), Ok(response))) = &entry.command
            && let [compare] = &txn.compare[..]
            && compare.key.starts_with(NAME)
            && compare.target() == CompareTarget::Mod
            && response.succeeded
        {
            let created = before.get(&compare.key).unwrap().create_revision;
            let last = self.last_claims[&created].member;
            assert!(
                last == member,
                "member {member} cleans up {}; expected it to stay, as member {last} claimed it last",
                name(&compare.key, created)
            );
            assert!(
                !self.rewritten.contains(&created),
                "member {member} cleans up {}; expected it to stay, as it was rewritten while first",
                name(&compare.key, created)
            );
            self.cleaned_up.insert(created);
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

    /// The member has restarted, or has skipped the entries up to `revision` by a snapshot.
    pub(super) fn handle_gap(&mut self, member: usize, revision: i64) {
        let claims = self.last_claims.values_mut();
        for claim in claims.filter(|claim| claim.member == member && claim.revision <= revision) {
            claim.is_known = false;
        }
    }

    pub(super) fn has_cleaned_up(&self) -> bool {
        !self.cleaned_up.is_empty()
    }

    /// Checks the keys that are left after all calls and clean-ups have ended.
    pub(super) fn check_left(&self, state: &KeySpace) {
        for kv in queue(state) {
            let created = kv.create_revision;
            let is_held = self.returned.iter().any(|it| it.rev == created)
                || self.rewritten.contains(&created);
            // After a compaction no member can tell since when the key is first.
            let may_be_held = kv.version > 1
                && kv.mod_revision < state.compacted
                && state.leader_at(state.compacted, NAME) == Some(kv);
            let is_known = self.last_claims[&created].is_known;
            assert!(
                is_held || may_be_held || !is_known,
                "{} outlasts its failed or cancelled call; expected a clean-up to delete it",
                name(&kv.key, created)
            );
        }
    }

    fn check(&self) {
        if let Some(lost) = self.returned.iter().find(|it| self.cleaned_up.contains(&it.rev)) {
            panic!(
                "a clean-up has deleted {}; expected it to stay, as a call returns that lock",
                name(&lost.key, lost.rev)
            );
        }
    }
}

fn queue(state: &KeySpace) -> impl Iterator<Item = &KeyValue> {
    state.keys().filter(|kv| kv.key.starts_with(NAME))
}

fn name(key: &[u8], created: i64) -> String {
    format!("the key {} of revision {created}", describe::key(key))
}
