//! Tells a Lock or Campaign call which writes to its key come from such calls. It is local to a replica, and not part of
//! the replicated state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Clone, Default)]
pub(crate) struct Claims(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The calls at this member, by their key and their ID.
    calls: BTreeMap<Vec<u8>, BTreeMap<u64, Seen>>,
    /// The last revision whose author is unknown, because it is from an earlier release or from a snapshot.
    unattributed: i64,
}

/// The claims on a key that the replica has applied since a call began. A revision of 0 means none.
#[derive(Clone, Copy, Default)]
pub(crate) struct Seen {
    /// The revision of the call's own last claim.
    pub(crate) own: i64,
    /// The last revision that may be another call's claim.
    pub(crate) other: i64,
}

/// One call's registration, which ends when it is dropped.
pub(crate) struct Claimant {
    claims: Claims,
    pub(crate) key: Vec<u8>,
    pub(crate) id: u64,
}

impl Claims {
    /// `id` must be random and not 0, because the log may still hold the claims of an earlier process.
    pub(crate) fn register(&self, key: Vec<u8>, id: u64) -> Claimant {
        self.state().calls.entry(key.clone()).or_default().insert(id, Seen::default());
        Claimant { claims: self.clone(), key, id }
    }

    pub(crate) fn handle_claim(&self, key: &[u8], claimant: u64, revision: i64) {
        for (id, seen) in self.state().calls.get_mut(key).into_iter().flatten() {
            if *id == claimant {
                seen.own = revision;
            } else {
                seen.other = revision;
            }
        }
    }

    pub(crate) fn handle_unattributed(&self, revision: i64) {
        self.state().unattributed = revision;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Claimant {
    pub(crate) fn seen(&self) -> Seen {
        let state = self.claims.state();
        let seen = state.calls.get(&self.key).and_then(|calls| calls.get(&self.id));
        let Seen { own, other } = seen.copied().unwrap_or_default();
        Seen { own, other: other.max(state.unattributed) }
    }
}

impl Drop for Claimant {
    fn drop(&mut self) {
        let calls = &mut self.claims.state().calls;
        if let Some(of_key) = calls.get_mut(&self.key) {
            of_key.remove(&self.id);
            if of_key.is_empty() {
                calls.remove(&self.key);
            }
        }
    }
}
