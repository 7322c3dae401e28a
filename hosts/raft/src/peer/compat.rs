//! Encounters with members before protocol 7. They send no [`Card`], and obey a fence even while they serve.

use lessor::MemberId;
use raft::eraftpb::{Message, MessageType};

use super::Peer;
use super::verdict::{Relation, Side};
use crate::RaftError;
use crate::codec::{self, CARD_PROTOCOL, Card, Control, Envelope};
use crate::directory::{Directory, Record};
use crate::identity::{Standing, Stores};
use crate::lineage::Lineage;
use crate::stake::Stake;

/// A fence is gossip of a removal at this index, which no log reaches.
const FENCE_INDEX: u64 = u64::MAX;

impl Peer {
    pub(super) fn handle_legacy_fence(
        &mut self,
        from: MemberId,
        fence: &Envelope,
    ) -> Result<(), RaftError> {
        let is_meant =
            fence.stores.by_member.get(&self.settings.member.0) == Some(&self.own_store());
        let other = Side { standing: Standing::Serving, stake: Stake::Nothing };
        let mut encounter = self.encounter(Relation::Newer, other);
        encounter.own.stake = self.stakes.without(from.0);
        encounter.is_dialled = is_meant && self.voters().votes(from.0);
        encounter.is_contested = encounter.is_dialled;
        self.meet(from, encounter)
    }

    /// Returns the fence that stops a peer of the older group and of a protocol before 7. The peer gets one only if its
    /// group started after this one began to serve, and expects this member at this address.
    pub(super) fn legacy_fence(
        &mut self,
        to: MemberId,
        envelope: &Envelope,
        card: &Card,
        relation: Option<Relation>,
    ) -> Option<Vec<u8>> {
        if envelope.protocol >= CARD_PROTOCOL || relation != Some(Relation::Older) {
            return None;
        }
        let own = self.settings.member.0;
        self.founding.has_met_incumbent |=
            card.standing == Standing::Serving || self.standing() < Standing::Electing;
        let is_expected = envelope.directory()?.address(own) == self.contacts.address(own);
        (is_expected && !self.founding.has_met_incumbent)
            .then(|| fence(own, to.0, &envelope.stores))
    }
}

pub(super) fn is_fence(envelope: &Envelope) -> bool {
    envelope.directory().and_then(Directory::newest) == Some(FENCE_INDEX)
}

/// Infers the card of a peer before protocol 7. Only a leader's heartbeat shows that the peer's group serves.
pub(super) fn infer_card(envelope: &Envelope) -> Option<Card> {
    let standing = match &envelope.message {
        _ if envelope.protocol >= CARD_PROTOCOL => return None,
        _ if !envelope.stores.has_entries => Standing::Empty,
        Some(message) if message.msg_type == MessageType::MsgHeartbeat => Standing::Serving,
        _ => Standing::Starting,
    };
    Some(Card { standing, lineage: Lineage::default(), notice: None })
}

/// A fence repeats the receiver's own stores, with which it passes that member's checks. Up to release 0.1.2 a removed member
/// goes on voting, but ends at a heartbeat that commits more than its log has.
fn fence(from: u64, to: u64, stores: &Stores) -> Vec<u8> {
    let mut directory = Directory::default();
    directory.update(to, FENCE_INDEX, &Record::Removed);
    let msg_type = MessageType::MsgHeartbeat;
    let heartbeat =
        Message { msg_type, from, to, term: 1, commit: FENCE_INDEX, ..Message::default() };
    codec::encode(stores, Some(&Control::Gossip { address: None, directory }), Some(&heartbeat))
}
