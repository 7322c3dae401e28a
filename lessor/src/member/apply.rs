//! Applies committed entries and snapshots, and turns their changes into transactions.

use alloc::vec::Vec;

use super::Member;
use super::constructor::recover;
use super::proposals::Success;
use crate::{
    Change, Command, Entry, Error, Instant, LogIndex, Proposal, RequestError, Response,
    SnapshotError, StateAt, Term, Transaction, Write,
};

impl Member {
    /// Takes committed entries, in the order of the log, and applies them. Entries that the member has already received
    /// are ignored, so the log may repeat them.
    ///
    /// At most [`Config::chunk_size`](crate::Config::chunk_size) entries or items are applied per call. While the member [is
    /// applying](Self::is_applying), call [`resume_apply`](Self::resume_apply), and feed other input between the calls.
    ///
    /// # Panics
    ///
    /// If an entry is missing, which is a bug of the log.
    pub fn handle_committed(&mut self, now: Instant, entries: Vec<Entry>) {
        if self.stopped {
            self.set_clock(now);
            return;
        }
        for entry in entries {
            self.queue.push(entry);
        }
        self.resume_apply(now);
    }

    /// Applies the next chunk of the committed entries. A no-op if there is none.
    pub fn resume_apply(&mut self, now: Instant) {
        let now = self.set_clock(now);
        let mut before = self.applied();
        let chunk_size = self.settings.chunk_size as usize;
        let mut budget = chunk_size;
        #[cfg(feature = "metrics")]
        self.stats.clear();
        if let Some((term, sequence)) = self.queue.partial() {
            let result = self.lessor.resume_apply(now);
            self.outbox.touch_items(self.lessor.moved_from(), self.applied().next());
            self.drain_effects(now);
            if result == Ok(false) {
                // Renews may be waiting for the newly received entries.
                return self.serve_ready(now);
            }
            self.finish_entry(term, sequence, result.map(drop));
            budget = 0;
        }
        // An entry larger than a chunk starts a new chunk and is split.
        while let Some(size) = self.queue.front().map(|entry| self.size_of(entry))
            && (size <= budget || budget == chunk_size)
            && let Some(entry) = self.queue.pop()
        {
            budget = budget.saturating_sub(size);
            // A deposed leader's proposal must not take effect in a different term.
            let proposal = entry.proposal.filter(|proposal| proposal.term == entry.term);
            let Some(Proposal { term, sequence, command }) = proposal else {
                self.queue.advance();
                continue;
            };
            if size > chunk_size {
                // Keep this entry's partial writes out of the commit of earlier entries.
                self.commit_applied(now, before);
                before = self.applied();
            }
            if let Command::Checkpoint { checkpoints } = &command
                && self.term() == Some(term)
                && self.proposals.is_last_internal(sequence)
            {
                self.lessor.clear_in_flight(checkpoints);
            }
            self.outbox.touch(&command, entry.index);
            #[cfg(feature = "metrics")]
            let granted = super::stats::ttl_if_granted(&command);
            let decides_on = command.decides_on();
            let result = if let Command::Grant { id, ttl } = command {
                self.lessor.apply_logged_grant(now, id, ttl).map(|()| true)
            } else {
                self.lessor.begin(now, command)
            };
            self.outbox.touch_items(self.lessor.moved_from(), entry.index);
            #[cfg(feature = "metrics")]
            self.stats.granted.extend(granted.filter(|_| result.is_ok()));
            self.drain_effects(now);
            if result == Ok(false) {
                self.queue.suspend(term, sequence, decides_on);
                break;
            }
            self.finish_entry(term, sequence, result.map(drop));
        }
        self.commit_applied(now, before);
    }

    /// Whether committed entries are left for [`resume_apply`](Self::resume_apply) to apply.
    #[must_use]
    pub fn is_applying(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Replaces all state by a snapshot from a peer. Ignored if this member has already applied as much.
    ///
    /// # Errors
    ///
    /// The first inconsistency in the snapshot. The state is unchanged, but a leader has stepped down.
    pub fn handle_installed(&mut self, now: Instant, state: &StateAt) -> Result<(), SnapshotError> {
        let now = self.set_clock(now);
        if self.stopped || state.applied <= self.applied() {
            return Ok(());
        }
        self.step_down(now);
        recover(&mut self.lessor, now, &state.snapshot)?;
        let before = self.applied();
        self.queue.handle_snapshot(state.applied);
        self.outbox.touch_everything(state.applied);
        let leases = state.snapshot.leases.iter().map(|record| Write::PutLease(*record));
        let items = state.snapshot.items.iter();
        let items = items.map(|(item, holder)| Write::PutItem(item.clone(), *holder));
        self.changes = leases.chain(items).map(Change::Write).collect();
        if !state.host.is_empty() {
            self.changes.push(Change::HostState(state.host.clone()));
        }
        self.commit(before, true);
        Ok(())
    }

    /// How many items or leases an entry affects, at least 1.
    fn size_of(&self, entry: &Entry) -> usize {
        let Some(Proposal { command, .. }) = &entry.proposal else { return 1 };
        let size = match command {
            Command::Attach { items, .. }
            | Command::Detach { items, .. }
            | Command::Claim { items, .. } => items.len(),
            Command::Host(command) => command.items.len(),
            Command::Revoke { id } => self.lessor.lookup(*id).map_or(0, |lease| lease.items),
            Command::Grant { .. } => 1,
            // Checkpoint batches are never split.
            Command::Checkpoint { checkpoints } => {
                checkpoints.len().min(self.settings.chunk_size as usize)
            }
        };
        size.max(1)
    }

    /// Commits what was applied after `before`, and runs what waited for it.
    fn commit_applied(&mut self, now: Instant, before: LogIndex) {
        if self.applied() > before {
            self.commit(before, false);
            self.promote_if_ready(now);
        }
        // Requests may overtake a partly applied command that does not affect them.
        self.serve_ready(now);
    }

    /// Responds to the proposal that is now fully applied, and to earlier ones, which were lost.
    fn finish_entry(&mut self, term: Term, sequence: u64, result: Result<(), Error>) {
        self.queue.advance();
        if self.term() != Some(term) {
            return;
        }
        while let Some(pending) = self.proposals.poll_settled(sequence) {
            let Some((ticket, success)) = pending.caller else { continue };
            if pending.sequence < sequence {
                self.fail(ticket, RequestError::Unknown);
            } else {
                let answer = self.answer_to(success, result);
                self.outbox.answer(ticket, answer, self.applied(), pending.deadline);
            }
        }
    }

    /// The response to the change that was applied last.
    fn answer_to(
        &self,
        success: Success,
        result: Result<(), Error>,
    ) -> Result<Response, RequestError> {
        let index = self.applied();
        match (success, result) {
            (Success::Granted { id, ttl } | Success::GrantedOnce { id, ttl }, Ok(())) => {
                Ok(Response::Granted { id, ttl, index })
            }
            // An earlier attempt was in flight.
            (Success::GrantedOnce { id, .. }, Err(Error::LeaseExists)) => self.existing_grant(id),
            (Success::Applied, Ok(())) => Ok(Response::Applied { index }),
            (Success::Host, Ok(())) => Ok(Response::Host { index, reply: Vec::new() }),
            (_, Err(refusal)) => Err(refusal.into()),
        }
    }

    /// Queues a commit, or merges it into one that the host has not taken yet: changes applied while a commit is in
    /// flight share the next one.
    fn commit(&mut self, after: LogIndex, reset: bool) {
        let changes = core::mem::take(&mut self.changes);
        let digest = self.lessor.digest();
        self.outbox.commit(Transaction { after, applied: self.applied(), digest, reset, changes });
    }
}
