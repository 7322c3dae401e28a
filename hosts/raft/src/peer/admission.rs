//! Accepts or refuses the sender of each message. Nothing is learnt from a refused one, and only an
//! [encounter](super::encounter) lets it stop this member.

use lessor::MemberId;
use raft::INVALID_ID;

use super::encounter::Dispute;
use super::{Output, Peer, Tick};
use crate::RaftError;
use crate::codec::{Card, Envelope, Notice};
use crate::identity::{Standing, Store};

/// How long a member without a leader still counts as part of a serving group, in election timeouts.
const ELECTING_TIMEOUTS: Tick = 10;
/// How long evidence holds unless it is repeated, in election timeouts. Gossip repeats it three times per timeout.
const EVIDENCE_TIMEOUTS: Tick = 2;

/// Evidence that expires. Each deadline is the first tick at which it no longer holds.
#[derive(Default)]
pub(super) struct Admission {
    /// When this process last knew a leader.
    led_at: Option<Tick>,
    /// Until this tick, an accepted peer vouches that the group serves.
    vouched_until: Tick,
    pub(super) waits_until: Tick,
    /// Until this tick, a conflicting cluster serves beside this group.
    pub(super) split_until: Tick,
    /// At most one for each verdict.
    pub(super) disputes: Vec<Dispute>,
    /// This member's record with a raised count of starts, and the batch after which peers may hear of it.
    overtaking: Option<(Store, u64)>,
}

impl Peer {
    /// Returns whether the sender is accepted.
    ///
    /// # Errors
    ///
    /// Why this member must stop.
    pub(super) fn admit(&mut self, from: MemberId, envelope: &Envelope) -> Result<bool, RaftError> {
        let own = self.settings.member.0;
        if envelope.refused().is_some_and(|store| !store.is_same_start(&self.own_store())) {
            return Ok(false);
        }
        if let Err(mismatch) = self.outbox.stores.compare(own, from.0, &envelope.stores) {
            return self.refuse(from, envelope, mismatch).map(|()| false);
        }
        if !envelope.is_for(own) {
            return Ok(false);
        }
        // A restart and a copy of the store look alike, except that a copy's original still runs.
        if self.is_running(from.0)
            && let Some(other) = self.outbox.stores.later_start(from.0, &envelope.stores)
        {
            if self.may_notify(from) {
                let notice = self.encode_gossip(from.0, Some(Notice::Rival(other)));
                self.outbox.push(Output::Send(from, notice));
            }
            return Ok(false);
        }
        self.accept(from, envelope);
        Ok(true)
    }

    /// Runs after each input, because a leader can take writes and be deposed between two ticks.
    pub(super) fn note_leader(&mut self) {
        if self.node.raft.leader_id != INVALID_ID {
            self.admission.led_at = Some(self.now);
        }
    }

    pub(super) fn update_standing(&mut self) {
        if self.standing() < Standing::Electing && !self.is_vouched_for() {
            self.ranks.handle_outage();
        }
        let is_durable = |(_, batch): &mut (Store, u64)| self.persistence.is_durable(*batch);
        if let Some((store, _)) = self.admission.overtaking.take_if(is_durable) {
            self.outbox.stores.by_member.insert(self.settings.member.0, store);
        }
    }

    /// Whether this member stays out of elections, because a related group may be the one that should serve.
    pub(super) fn is_waiting(&self) -> bool {
        self.now < self.admission.waits_until
    }

    /// Whether an accepted peer has recently said that the group serves.
    pub(super) fn is_vouched_for(&self) -> bool {
        self.now < self.admission.vouched_until
    }

    pub(super) fn card(&self, notice: Option<Notice>) -> Card {
        // A member that doubts its own claim must not stop others.
        let standing = if self.is_waiting() { Standing::Founding } else { self.standing() };
        Card { standing, lineage: self.founding.lineage.clone(), notice }
    }

    pub(super) fn standing(&self) -> Standing {
        match self.admission.led_at {
            _ if !self.outbox.stores.has_entries => Standing::Empty,
            _ if self.node.raft.leader_id != INVALID_ID => Standing::Serving,
            _ if self.needs_all_founders() => Standing::Founding,
            None => Standing::Starting,
            Some(at) if self.now - at < ELECTING_TIMEOUTS * self.election_timeout() => {
                Standing::Electing
            }
            Some(_) => Standing::Leaderless,
        }
    }

    /// Tells the transport which store to expect of each member.
    pub(super) fn announce_stores(&mut self) {
        for (member, store) in self.outbox.stores.by_member.clone() {
            self.outbox.push(Output::Store(MemberId(member), store));
        }
    }

    pub(super) fn own_store(&self) -> Store {
        self.outbox.stores.by_member[&self.settings.member.0]
    }

    fn accept(&mut self, from: MemberId, envelope: &Envelope) {
        let merged = self.outbox.stores.merged(&envelope.stores, |member| self.is_running(member));
        if merged.is_some() || envelope.message.is_none() {
            self.outbox.push(Output::Accepted(from));
        }
        if let Some(stores) = merged {
            self.outbox.stores = stores;
            self.save_stores();
            self.announce_stores();
        }
        self.contacts.handle_accepted(from.0, self.now + self.election_timeout());
        self.note_presence(from.0);
        let Some(card) = &envelope.card else { return };
        if let Some(claim) = &envelope.claim {
            self.merge_claim(card.standing, claim);
        }
        if self.founding.lineage.merge(&card.lineage) {
            self.persistence.write().lineage = Some(self.founding.lineage.clone());
        }
        if card.standing >= Standing::Electing {
            self.admission.vouched_until = self.evidence_deadline();
            self.admission.waits_until = 0;
        }
        if let Some(Notice::Rival(other)) = card.notice {
            self.overtake(other);
        }
    }

    /// A later start of this member's store must come from a copy, because this process has the store locked. Raising
    /// this start's count above the other one's makes that one an old copy, which every peer refuses for good.
    fn overtake(&mut self, other: Store) {
        if self.standing() >= Standing::Electing
            && self.admission.overtaking.is_none()
            && let Some(store) = self.own_store().overtaking(&other)
        {
            self.contacts.warn(
                self.now,
                self.settings.member.0,
                "ignoring a process that runs on a copy of this member's store; stop it",
            );
            self.persistence.write();
            self.admission.overtaking = Some((store, self.persistence.required()));
            self.save_stores();
        }
    }

    fn save_stores(&mut self) {
        let mut stores = self.outbox.stores.clone();
        stores
            .by_member
            .extend(self.admission.overtaking.map(|(store, _)| (self.settings.member.0, store)));
        self.persistence.write().stores = Some(stores);
    }

    /// Whether the accepted process of a member still sends. Always false on a transport without addresses, where no
    /// other process can take its place.
    pub(super) fn is_running(&self, member: u64) -> bool {
        self.contacts.address(self.settings.member.0).is_some()
            && self.contacts.is_heard(self.now, member)
    }

    pub(super) fn may_notify(&mut self, member: MemberId) -> bool {
        self.persistence.has_started() && self.contacts.poll_notice(self.now, member.0)
    }

    pub(super) fn evidence_deadline(&self) -> Tick {
        self.now + EVIDENCE_TIMEOUTS * self.election_timeout()
    }
}
