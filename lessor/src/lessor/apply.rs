//! Applies replicated commands, in chunks if they have many items.

use alloc::vec::Vec;

use super::Lessor;
use super::partial::Partial;
use crate::{Command, Effect, Error, Instant, Item, LeaseId, Ttl, Write};

impl Lessor {
    /// Applies a command of the replicated log. It changes the replicated state in the same way, with the
    /// same writes as effects, on every member in any role.
    ///
    /// # Errors
    ///
    /// A rejection, which is the same on every member and changes nothing:
    /// - [`Error::LeaseExists`], [`Error::TtlTooLarge`] for a grant;
    /// - [`Error::LeaseNotFound`] for a revoke, an attach, a detach, a claim or a host command;
    /// - [`Error::ItemHeld`] for a claim;
    /// - [`Error::NotPrimary`] for any command, during [the wait after a recovery](Self::recovery_wait).
    #[inline]
    pub fn apply(&mut self, now: Instant, command: Command) -> Result<(), Error> {
        let mut done = self.begin(now, command)?;
        while !done {
            done = self.resume_apply(now)?;
        }
        Ok(())
    }

    /// Begins to [apply](Self::apply) a command, and returns whether it is done. A command with many items takes
    /// several steps: call [`resume_apply`](Self::resume_apply) until it is. Each call applies
    /// [`Config::chunk_size`](crate::Config::chunk_size) items.
    ///
    /// Between the calls a host may do everything except apply: renew, let time pass, promote, demote, look up leases.
    /// Items, [`lease_of`](Self::lease_of), the [digest](Self::digest) and the [snapshot](Self::snapshot) then show a
    /// command that is partly applied. The writes of all chunks belong in one transaction, with the log index of the
    /// command.
    ///
    /// # Errors
    ///
    /// The same errors as [`apply`](Self::apply), in which case nothing has changed. If a claim has more items than one
    /// chunk, [`resume_apply`](Self::resume_apply) may still reject it, because another lease may hold a later item.
    ///
    /// # Panics
    ///
    /// If another command is not done yet.
    pub fn begin(&mut self, now: Instant, command: Command) -> Result<bool, Error> {
        assert!(self.partial.is_none(), "a command is partly applied; call `resume_apply` first");
        if self.recovery.is_some() {
            return Err(Error::NotPrimary);
        }
        self.set_clock(now);
        self.moved_from.clear();
        match command {
            Command::Grant { id, ttl } => self.grant(id, ttl)?,
            Command::Checkpoint { checkpoints } => {
                for checkpoint in checkpoints {
                    self.checkpoint(checkpoint);
                }
            }
            Command::Revoke { id } => {
                let found = self.table.found(id).map_err(|_| Error::LeaseNotFound)?;
                let items = self.table.row(found.slot).item_count();
                if items == 0 {
                    self.revoke(found, Vec::new());
                    return Ok(true);
                }
                let deleted = Vec::with_capacity(items);
                return self.apply_chunk(Partial::Revoke { id, deleted });
            }
            Command::Attach { id, items } => {
                let slot = self.table.find(id).ok_or(Error::LeaseNotFound)?;
                return self.apply_chunk(Partial::Attach { slot, items: items.into_iter() });
            }
            Command::Detach { id, items } => {
                let slot = self.table.find(id).ok_or(Error::LeaseNotFound)?;
                return self.apply_chunk(Partial::Detach { slot, items: items.into_iter() });
            }
            Command::Claim { id, items } => {
                let slot = self.table.find(id).ok_or(Error::LeaseNotFound)?;
                return self.apply_chunk(Partial::Claim { slot, items, free: 0 });
            }
            Command::Host(command) => {
                let find = |id| self.table.find(id).ok_or(Error::LeaseNotFound);
                let slot = command.lease.map(find).transpose()?;
                return self.apply_chunk(Partial::Host { slot, command, done: 0 });
            }
        }
        Ok(true)
    }

    /// Applies the next chunk of the command that was [begun](Self::begin), and returns whether it is done. Without
    /// such a command it does nothing.
    ///
    /// # Errors
    ///
    /// [`Error::ItemHeld`] for a claim. The claim is then finished and has changed nothing.
    pub fn resume_apply(&mut self, now: Instant) -> Result<bool, Error> {
        self.set_clock(now);
        self.moved_from.clear();
        match self.partial.take() {
            Some(partial) => self.apply_chunk(partial),
            None => Ok(true),
        }
    }

    /// Whether a command was [begun](Self::begin) and is not done yet.
    #[must_use]
    pub fn is_applying(&self) -> bool {
        self.partial.is_some()
    }

    /// Applies a grant that is in a log. Releases up to 0.2.1 propose one for a retired lease, and replace that lease,
    /// so every member must do the same. Later ones refuse it before it is proposed.
    pub(crate) fn apply_logged_grant(
        &mut self,
        now: Instant,
        id: LeaseId,
        ttl: Ttl,
    ) -> Result<(), Error> {
        match self.apply(now, Command::Grant { id, ttl }) {
            Err(Error::LeaseExists) if self.is_retired(id) => {
                self.apply(now, Command::Revoke { id })?;
                self.apply(now, Command::Grant { id, ttl })
            }
            result => result,
        }
    }

    /// The leases that lost items in the last chunk.
    pub(crate) fn moved_from(&self) -> &[LeaseId] {
        &self.moved_from
    }

    /// Applies one chunk of a command and saves the rest.
    fn apply_chunk(&mut self, mut partial: Partial) -> Result<bool, Error> {
        if let Partial::Claim { slot, items, free } = partial {
            let end = items.len().min(free + self.chunk_size);
            self.check_claim(slot, &items[free..end])?;
            if end < items.len() {
                self.partial = Some(Partial::Claim { slot, items, free: end });
                return Ok(false);
            }
            partial = Partial::Attach { slot, items: items.into_iter() };
            if free > 0 {
                self.partial = Some(partial);
                return Ok(false);
            }
        }
        let done = match &mut partial {
            Partial::Claim { .. } => unreachable!("claims are handled above"),
            Partial::Attach { slot, items } => {
                self.attach(*slot, items.by_ref().take(self.chunk_size));
                items.len() == 0
            }
            Partial::Detach { slot, items } => {
                self.detach(Some(*slot), items.by_ref().take(self.chunk_size));
                items.len() == 0
            }
            Partial::Host { slot, command, done } => {
                let end = command.items.len().min(*done + self.chunk_size);
                let chunk = command.items[*done..end].iter().cloned();
                match *slot {
                    Some(slot) => self.attach(slot, chunk),
                    None => self.detach(None, chunk),
                }
                *done = end;
                let done = end == command.items.len();
                if done {
                    self.effects.push_back(Effect::Host(core::mem::take(command)));
                }
                done
            }
            Partial::Revoke { id, deleted } => {
                let found = self.table.found(*id).expect("only its revoke removes a lease");
                let done = self.delete_items(found.slot, deleted);
                if done {
                    self.revoke(found, core::mem::take(deleted));
                }
                done
            }
        };
        if !done {
            self.partial = Some(partial);
        }
        Ok(done)
    }

    /// Rejects a claim if another lease holds one of these items.
    fn check_claim(&self, slot: u32, items: &[Item]) -> Result<(), Error> {
        let mut holders = items.iter().filter_map(|item| self.table.holder(item));
        let another = holders.find(|holder| *holder != slot);
        another.map_or(Ok(()), |holder| Err(Error::ItemHeld(self.table.row(holder).id)))
    }

    /// Removes one chunk of a revoked lease's items. Returns whether none remain.
    fn delete_items(&mut self, slot: u32, deleted: &mut Vec<Item>) -> bool {
        let id = self.table.row(slot).id;
        let before = deleted.len();
        self.table.detach_first(slot, self.chunk_size, deleted);
        for item in &deleted[before..] {
            self.digest.remove_item(item, id);
        }
        self.table.row(slot).item_count() == 0
    }

    fn attach(&mut self, slot: u32, items: impl Iterator<Item = Item>) {
        let id = self.table.row(slot).id;
        for item in items {
            match self.table.attach(slot, &item) {
                Some(holder) if holder == id => continue,
                Some(holder) => self.note_detached(&item, holder),
                None => {}
            }
            self.digest.add_item(&item, id);
            self.effects.push_back(Effect::Write(Write::PutItem(item, id)));
        }
    }

    /// Detaches items from the given lease, or with `None` from any holder.
    fn detach(&mut self, of: Option<u32>, items: impl Iterator<Item = Item>) {
        for item in items {
            if let Some(slot) = of.or_else(|| self.table.holder(&item))
                && self.table.detach(slot, &item)
            {
                self.note_detached(&item, self.table.row(slot).id);
                self.effects.push_back(Effect::Write(Write::DeleteItem(item)));
            }
        }
    }

    /// Notes that an item is no longer with the lease that held it.
    fn note_detached(&mut self, item: &Item, holder: LeaseId) {
        self.digest.remove_item(item, holder);
        if self.moved_from.last() != Some(&holder) {
            self.moved_from.push(holder);
        }
    }
}
