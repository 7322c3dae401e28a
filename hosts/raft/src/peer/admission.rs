//! Accepts or refuses the sender of each message. Nothing is learnt from a refused one, and only the [`decide`] table
//! lets it stop this member.

use lessor::MemberId;
use raft::INVALID_ID;

use super::verdict::{Encounter, Relation, Verdict, decide};
use super::{Output, Peer, Tick, compat};
use crate::RaftError;
use crate::codec::{self, Card, Envelope, Notice};
use crate::identity::{Mismatch, Standing, Store};

/// How long a member without a leader still counts as part of a serving group, in election timeouts.
const ELECTING_TIMEOUTS: Tick = 10;
/// How long a member yields before it stops. A follower takes up to two timeouts to notice that its leader is gone.
const YIELD_TIMEOUTS: Tick = 3;
/// How long evidence holds unless it is repeated, in election timeouts. Gossip repeats it three times per timeout.
const EVIDENCE_TIMEOUTS: Tick = 2;

/// Evidence that expires. Each deadline is the first tick at which it no longer holds.
#[derive(Default)]
pub(super) struct Admission {
    /// When this process last knew a leader.
    led_at: Option<Tick>,
    /// Until this tick, an accepted peer vouches that the group serves.
    vouched_until: Tick,
    waits_until: Tick,
    /// When this member began to yield, and the deadline.
    yielding: Option<(Tick, Tick)>,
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
        if compat::is_fence(envelope) {
            return self.handle_legacy_fence(from, envelope).map(|()| false);
        }
        if envelope.refused().is_some_and(|store| !store.is_same_start(&self.own_store())) {
            return Ok(false);
        }
        if let Err(mismatch) = self.outbox.stores.compare(own, from.0, &envelope.stores) {
            return self.refuse(from, envelope, mismatch).map(|()| false);
        }
        // A restart and a copy of the store look alike, except that a copy's original still runs.
        if self.is_running(from.0)
            && let Some(rival) = self.outbox.stores.later_start(from.0, &envelope.stores)
        {
            if self.may_notify(from) {
                let notice = self.notice(Notice::Rival(rival));
                self.outbox.push(Output::Send(from, notice));
            }
            return Ok(false);
        }
        self.accept(from, envelope);
        Ok(true)
    }

    pub(super) fn update_standing(&mut self) {
        if self.node.raft.leader_id != INVALID_ID {
            self.admission.led_at = Some(self.now);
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
        self.contacts.handle_accepted(
            from.0,
            envelope.protocol,
            self.now + self.election_timeout(),
        );
        let Some(card) = &envelope.card else { return };
        if self.founding.lineage.merge(&card.lineage) {
            self.persistence.write().lineage = Some(self.founding.lineage.clone());
        }
        if card.standing >= Standing::Electing {
            self.admission.vouched_until = self.evidence_deadline();
            self.admission.waits_until = 0;
        }
        if let Some(Notice::Rival(rival)) = card.notice {
            self.overtake(rival);
        }
    }

    /// A later start of this member's store must come from a copy, because this process has the store locked. Raising
    /// this start's count above the rival's makes the rival an old copy, which every peer refuses for good.
    fn overtake(&mut self, rival: Store) {
        if self.standing() >= Standing::Electing
            && self.admission.overtaking.is_none()
            && let Some(store) = self.own_store().overtaking(&rival)
        {
            self.contacts.warn(
                self.now,
                self.settings.member.0,
                "it runs on a copy of this member's store; stop it",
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

    fn refuse(
        &mut self,
        from: MemberId,
        envelope: &Envelope,
        mismatch: Mismatch,
    ) -> Result<(), RaftError> {
        let Some(card) = envelope.card.clone().or_else(|| compat::infer_card(envelope)) else {
            // The sender's next gossip has a card.
            return Ok(());
        };
        let relation = self.relation(envelope, &card, mismatch);
        let fence = self.legacy_fence(from, envelope, &card, relation);
        if let Some(relation) = relation {
            let is_in_peers_place = self.is_in_peers_place(from, envelope, &card, mismatch);
            self.meet(from, relation, card.standing, is_in_peers_place)?;
        } else if mismatch != Mismatch::Earlier {
            self.contacts.warn(self.now, from.0, "it has another store than that member had");
        }
        if let Some(store) = envelope.stores.by_member.get(&from.0)
            && envelope.refused().is_none()
            && self.may_notify(from)
        {
            let reply = fence.unwrap_or_else(|| self.notice(Notice::Refusal(*store)));
            self.outbox.push(Output::Reply(from, reply));
        }
        Ok(())
    }

    /// Returns how the sender's group relates to this member, or `None` if the sender has no objection to this member.
    fn relation(&self, envelope: &Envelope, card: &Card, mismatch: Mismatch) -> Option<Relation> {
        let stores = &self.outbox.stores;
        let lineage = &self.founding.lineage;
        if stores.is_same_group(&envelope.stores) {
            return (mismatch == Mismatch::DeniesThisStore).then_some(Relation::Own);
        }
        // The store of a removed member is free to found a group of its own.
        let is_released =
            envelope.directory().is_some_and(|it| it.is_removed(self.settings.member.0));
        let are_related = lineage.descends_from(&envelope.stores, &card.lineage)
            || card.lineage.descends_from(stores, lineage);
        if are_related && !is_released && card.lineage.founded_at != lineage.founded_at {
            let is_older = card.lineage.founded_at < lineage.founded_at;
            return Some(if is_older { Relation::Older } else { Relation::Newer });
        }
        match mismatch {
            Mismatch::OtherGroup => Some(Relation::Unrelated),
            Mismatch::DeniesThisStore => Some(Relation::Namesake),
            Mismatch::OtherStore | Mismatch::Earlier => None,
        }
    }

    fn is_in_peers_place(
        &self,
        from: MemberId,
        envelope: &Envelope,
        card: &Card,
        mismatch: Mismatch,
    ) -> bool {
        if self.voters().all().next().is_none() {
            // A joiner has no voter to dial. It believes a serving group that knows its ID with another store.
            return mismatch == Mismatch::DeniesThisStore && card.standing == Standing::Serving;
        }
        // Before protocol 7, a refusal looks like any other message.
        let is_reply = envelope.refused().is_some() || envelope.card.is_none();
        is_reply && self.voters().votes(from.0) && !self.is_running(from.0)
    }

    /// Carries out the verdict on a refused process.
    pub(super) fn meet(
        &mut self,
        from: MemberId,
        relation: Relation,
        other: Standing,
        is_in_peers_place: bool,
    ) -> Result<(), RaftError> {
        let is_vouched_for = relation != Relation::Own && self.now < self.admission.vouched_until;
        let own = if is_vouched_for { Standing::Electing } else { self.standing() };
        let deadline = self.evidence_deadline();
        let verdict = decide(Encounter { own, other, relation, is_in_peers_place });
        let stops = match verdict {
            Verdict::Warn => false,
            Verdict::Wait => {
                self.admission.waits_until = deadline;
                false
            }
            Verdict::Yield => {
                let ongoing = self.admission.yielding.filter(|(_, until)| self.now < *until);
                let since = ongoing.map_or(self.now, |(since, _)| since);
                self.admission.yielding = Some((since, deadline));
                self.admission.waits_until = deadline;
                self.now - since >= YIELD_TIMEOUTS * self.election_timeout()
            }
            Verdict::Count => {
                self.contacts.handle_refusal(from.0, deadline);
                let voters = &self.voters().members.voters;
                2 * voters.iter().filter(|id| self.contacts.refuses(self.now, **id)).count()
                    >= voters.len()
            }
            Verdict::Stop => true,
        };
        if !stops {
            self.contacts.warn(self.now, from.0, warning(relation));
            return Ok(());
        }
        Err(match (relation, verdict) {
            (Relation::Older, Verdict::Yield) => RaftError::StillServing(from),
            (Relation::Newer, Verdict::Yield) => RaftError::Superseded(from),
            (Relation::Own | Relation::Namesake, _) => {
                RaftError::StoreMismatch { peer: from, member: self.settings.member }
            }
            _ => RaftError::GroupMismatch(from),
        })
    }

    /// Whether the accepted process of a member still sends. Always false on a transport without addresses, where no
    /// other process can take its place.
    fn is_running(&self, member: u64) -> bool {
        self.contacts.address(self.settings.member.0).is_some()
            && self.contacts.is_heard(self.now, member)
    }

    fn may_notify(&mut self, member: MemberId) -> bool {
        self.persistence.has_started() && self.contacts.poll_notice(self.now, member.0)
    }

    fn notice(&self, notice: Notice) -> Vec<u8> {
        codec::encode_with_card(&self.outbox.stores, None, &self.card(Some(notice)))
    }

    fn evidence_deadline(&self) -> Tick {
        self.now + EVIDENCE_TIMEOUTS * self.election_timeout()
    }
}

fn warning(relation: Relation) -> &'static str {
    match relation {
        Relation::Own => "it knows another store of this member, so one of the two is a copy",
        Relation::Older => {
            "it is of the group from before a recovery; only one of the two may serve your clients"
        }
        Relation::Newer => {
            "it is of a group that was recovered from this one; only one of the two may serve your clients"
        }
        Relation::Namesake | Relation::Unrelated => "it is of another group; check the addresses",
    }
}
