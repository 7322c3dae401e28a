//! The senders of messages: whether to trust their store, which protocol they speak, and where they say they are.

use std::collections::BTreeMap;

use lessor::MemberId;
use tracing::warn;

use crate::RaftError;
use crate::codec::PROTOCOL;
use crate::identity::Mismatch;
use crate::storage::disk::Voters;

#[derive(Default)]
pub(super) struct Contacts(BTreeMap<u64, Contact>);

#[derive(Default)]
struct Contact {
    protocol: u16,
    address: Option<String>,
    /// It knows a different store of this member, or is of a different group.
    denies_us: bool,
    was_warned_of: bool,
    /// It gets the next gossip even if it is not a member, to learn why not.
    needs_gossip: bool,
}

impl Contacts {
    pub(super) fn handle_accepted(&mut self, from: u64, protocol: u16) {
        let contact = self.0.entry(from).or_default();
        (contact.protocol, contact.denies_us) = (protocol, false);
    }

    /// # Errors
    ///
    /// This member is the one in the wrong: it has no entries to defend, or a majority denies it.
    pub(super) fn handle_mismatch(
        &mut self,
        own: MemberId,
        from: MemberId,
        mismatch: Mismatch,
        voters: &Voters,
        has_entries: bool,
    ) -> Result<(), RaftError> {
        let denial = match mismatch {
            Mismatch::Earlier => return Ok(()),
            Mismatch::OtherStore => None,
            Mismatch::OtherGroup => Some(RaftError::GroupMismatch(from)),
            Mismatch::DeniesThisStore => Some(RaftError::StoreMismatch { peer: from, member: own }),
        };
        let contact = self.0.entry(from.0).or_default();
        contact.denies_us |= denial.is_some();
        contact.needs_gossip = true;
        let denials = self.0.iter().filter(|(id, contact)| contact.denies_us && voters.votes(**id));
        let is_outvoted = !has_entries || 2 * denials.count() > voters.members.voters.len();
        if let Some(denial) = denial.filter(|_| is_outvoted) {
            return Err(denial);
        }
        self.warn_once(from.0, "its group ID or a store ID differs from ours");
        Ok(())
    }

    pub(super) fn warn_once(&mut self, member: u64, reason: &str) {
        if !std::mem::replace(&mut self.0.entry(member).or_default().was_warned_of, true) {
            warn!(member, "ignoring a member: {reason}; replace it under a new member ID");
        }
    }

    pub(super) fn handle_address(&mut self, member: u64, address: Option<String>) {
        self.0.entry(member).or_default().address = address;
    }

    pub(super) fn address(&self, member: u64) -> Option<&str> {
        self.0.get(&member)?.address.as_deref()
    }

    pub(super) fn is_upgraded(&self, member: u64) -> bool {
        self.0.get(&member).is_some_and(|contact| contact.protocol >= PROTOCOL)
    }

    pub(super) fn take_gossip_targets(&mut self) -> impl Iterator<Item = u64> {
        self.0
            .iter_mut()
            .filter_map(|(id, contact)| std::mem::take(&mut contact.needs_gossip).then_some(*id))
    }
}
