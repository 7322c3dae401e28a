//! The encoding of messages between peers, and of log entries.
//!
//! A message is the sender's [`Stores`] in postcard, a header as protobuf field 100, and then a protobuf message of
//! raft-rs or nothing. The header has the protocol and a [`Control`], and in gossip a [`Card`] and a [`Claim`].

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use lessor::{Entry, LogIndex, Term};
use protobuf::Message as _;
use raft::eraftpb::{self, ConfState, EntryType, Message, MessageType, SnapshotMetadata};
use serde::{Deserialize, Serialize};

use crate::RaftError;
use crate::directory::Directory;
use crate::identity::{Standing, Store, Stores};
use crate::lineage::Lineage;
use crate::rank::Rank;

/// The protocol of this release, and the oldest whose messages it reads.
pub(crate) const PROTOCOL: u16 = 8;
/// Field 100, length-delimited.
const HEADER_TAG: [u8; 2] = [0xa2, 0x06];

#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) stores: Stores,
    pub(crate) control: Option<Control>,
    pub(crate) card: Option<Card>,
    pub(crate) claim: Option<Claim>,
    pub(crate) message: Option<Message>,
}

/// The sender's standing and lineage, from which a receiver that refuses it decides which of the two keeps running.
/// Every gossip message carries a card.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Card {
    pub(crate) standing: Standing,
    pub(crate) lineage: Lineage,
    pub(crate) notice: Option<Notice>,
}

/// The sender's [ranks](crate::storage::ranks::Ranks).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// The member that the message is meant for. Any other may object to the sender, but does not accept it.
    pub(crate) to: u64,
    pub(crate) own: Rank,
    pub(crate) without: BTreeMap<u64, Rank>,
    /// The members that the sender's group has heard since its last outage.
    pub(crate) outlived: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Notice {
    /// The sender has refused a message of the process that has opened this store.
    Refusal(Store),
    /// A process claims to be this later start of the receiver's store.
    Rival(Store),
}

/// What this crate adds to the messages of raft-rs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Control {
    Gossip { address: Option<String>, directory: Directory },
    Chunk(Chunk),
    ChunkAck(ChunkAck),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    /// The sender's term and its number for the transfer. Later transfers compare higher.
    pub(crate) id: (u64, u64),
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) voters: Vec<u64>,
    pub(crate) learners: Vec<u64>,
    pub(crate) len: u64,
    pub(crate) leases_len: u64,
}

/// Part of a snapshot. An empty chunk asks whether everything before `offset` has arrived.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub(crate) header: SnapshotHeader,
    /// The number of times that the sender has rewound the transfer. It ensures one rewind per loss.
    pub(crate) attempt: u64,
    pub(crate) offset: u64,
    pub(crate) data: Checksummed,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ChunkAck {
    pub(crate) id: (u64, u64),
    /// The receiver has all bytes before this offset.
    pub(crate) offset: u64,
    /// In this attempt, the data at `offset` was lost or corrupt.
    pub(crate) gap_in: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Checksummed {
    crc32: u32,
    bytes: Bytes,
}

impl Envelope {
    /// The store whose message the sender has refused, if this is a refusal.
    pub(crate) fn refused(&self) -> Option<Store> {
        if let Notice::Refusal(store) = self.card.as_ref()?.notice? { Some(store) } else { None }
    }

    /// Whether the sender has meant this member. Only gossip can reach another.
    pub(crate) fn is_for(&self, member: u64) -> bool {
        self.claim.as_ref().is_none_or(|claim| claim.to == member)
    }

    /// The address that the sender advertises, if this is gossip.
    pub(crate) fn address(&self) -> Option<&str> {
        let Some(Control::Gossip { address, .. }) = &self.control else { return None };
        address.as_deref()
    }

    /// The sender's directory, if this is gossip.
    pub(crate) fn directory(&self) -> Option<&Directory> {
        if let Some(Control::Gossip { directory, .. }) = &self.control {
            Some(directory)
        } else {
            None
        }
    }
}

impl Checksummed {
    pub(crate) fn new(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self { crc32: crc32fast::hash(&bytes), bytes }
    }

    pub(crate) fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    pub(crate) fn verify(self) -> Option<Bytes> {
        (crc32fast::hash(&self.bytes) == self.crc32).then_some(self.bytes)
    }
}

impl SnapshotHeader {
    pub(crate) fn metadata(&self) -> SnapshotMetadata {
        let mut metadata =
            SnapshotMetadata { index: self.index, term: self.term, ..Default::default() };
        metadata.set_conf_state(ConfState::from((self.voters.clone(), self.learners.clone())));
        metadata
    }

    /// The snapshot as raft-rs takes it.
    pub(crate) fn message(&self, from: u64, to: u64, data: Bytes) -> Message {
        let msg_type = MessageType::MsgSnapshot;
        let mut message = Message { msg_type, from, to, term: self.id.0, ..Message::default() };
        message.mut_snapshot().set_metadata(self.metadata());
        message.mut_snapshot().data = data;
        message
    }
}

impl Chunk {
    /// A whole snapshot, as its only chunk. Release 0.1.10 sends one to a member that it has not heard.
    pub(crate) fn of_message(mut message: Message) -> Self {
        let mut snapshot = message.take_snapshot();
        let mut metadata = snapshot.take_metadata();
        let ConfState { voters, learners, .. } = metadata.take_conf_state();
        let index = metadata.index;
        let term = metadata.term;
        let len = snapshot.data.len() as u64;
        let id = (message.term, index);
        let header = SnapshotHeader { id, index, term, voters, learners, len, leases_len: len };
        Self { header, attempt: 0, offset: 0, data: Checksummed::new(snapshot.data) }
    }
}

pub(crate) fn encode(
    stores: &Stores,
    control: Option<&Control>,
    message: Option<&Message>,
) -> Vec<u8> {
    encode_parts(stores, &to_postcard(&(PROTOCOL, control)), message)
}

pub(crate) fn encode_gossip(
    stores: &Stores,
    gossip: &Control,
    card: &Card,
    claim: &Claim,
) -> Vec<u8> {
    encode_parts(stores, &to_postcard(&(PROTOCOL, Some(gossip), card, claim)), None)
}

pub(crate) fn encode_parts(stores: &Stores, header: &[u8], message: Option<&Message>) -> Vec<u8> {
    let bytes = Vec::with_capacity(header.len() + 256);
    let mut bytes = postcard::to_extend(&(stores, HEADER_TAG, header.len()), bytes)
        .expect("writing to a Vec cannot fail");
    bytes.extend_from_slice(header);
    if let Some(message) = message {
        message.write_to_vec(&mut bytes).expect("writing to a Vec cannot fail");
    }
    bytes
}

/// Decodes a message. Returns `None` if the bytes are malformed or [outdated](is_outdated).
pub(crate) fn decode(bytes: &[u8]) -> Option<Envelope> {
    let (stores, rest) = postcard::take_from_bytes(bytes).ok()?;
    let (header, rest) = split_header(rest)?;
    let (control, header) = postcard::take_from_bytes(header).ok()?;
    let (card, claim) = postcard::from_bytes(header).ok().unzip();
    let message = if rest.is_empty() { None } else { Some(decode_message(rest)?) };
    Some(Envelope { stores, control, card, claim, message })
}

/// Whether a message is of an older protocol.
pub(crate) fn is_outdated(bytes: &[u8]) -> bool {
    postcard::take_from_bytes::<Stores>(bytes).is_ok_and(|(_, rest)| split_header(rest).is_none())
}

/// Returns the header after its protocol, and what follows the header.
fn split_header(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, rest) = postcard::take_from_bytes(bytes.strip_prefix(&HEADER_TAG)?).ok()?;
    let (protocol, header) = postcard::take_from_bytes::<u16>(header).ok()?;
    (protocol >= PROTOCOL).then_some((header, rest))
}

fn decode_message(bytes: &[u8]) -> Option<Message> {
    check_protobuf(bytes, &MESSAGE)?;
    let message = Message::parse_from_bytes(bytes).ok()?;
    let mut index = message.index;
    for entry in &message.entries {
        index = index.checked_add(1).filter(|next| *next == entry.index)?;
        // Unknown fields are how the generated code reports an unknown entry type.
        if entry.unknown_fields.iter().next().is_some() {
            return None;
        }
        if entry.entry_type != EntryType::EntryNormal {
            check_protobuf(&entry.data, &FLAT)?;
        }
    }
    Some(message)
}

/// The fields of a protobuf message that are messages themselves.
struct Schema(&'static [(u16, Schema)]);

const FLAT: Schema = Schema(&[]);
/// `entries`, and `snapshot.metadata.conf_state`.
const MESSAGE: Schema = Schema(&[(7, FLAT), (9, Schema(&[(2, Schema(&[(1, FLAT)]))]))]);

/// Accepts only varint and length-delimited fields, which are all that Raft uses. So no protobuf group reaches the
/// `protobuf` 2 crate, whose skipping of groups is the subject of RUSTSEC-2024-0437. Postcard and protobuf have the
/// same varints.
fn check_protobuf(mut bytes: &[u8], schema: &Schema) -> Option<()> {
    while !bytes.is_empty() {
        let (tag, rest) = postcard::take_from_bytes::<u16>(bytes).ok()?;
        let nested = schema.0.iter().find(|(field, _)| *field == tag >> 3);
        bytes = match (tag & 7, nested) {
            (0, None) => postcard::take_from_bytes::<u64>(rest).ok()?.1,
            (2, _) => {
                let (value, rest) = postcard::take_from_bytes::<&[u8]>(rest).ok()?;
                if let Some((_, schema)) = nested {
                    check_protobuf(value, schema)?;
                }
                rest
            }
            _ => return None,
        };
    }
    Some(())
}

/// An entry as the lease engine sees it.
pub(crate) fn decode_entry(entry: &eraftpb::Entry) -> Result<Entry, RaftError> {
    let index = LogIndex(entry.index);
    let unknown = || RaftError::Unsupported(format!("log entry {index}"));
    let proposal = match entry.entry_type {
        EntryType::EntryNormal if entry.data.is_empty() => None,
        EntryType::EntryNormal => Some(postcard::from_bytes(&entry.data).map_err(|_| unknown())?),
        EntryType::EntryConfChange => None,
        EntryType::EntryConfChangeV2 => return Err(unknown()),
    };
    Ok(Entry { index, term: Term(entry.term), proposal })
}

/// The context of an entry that sets a member's address. It has no data, so the engine applies it as a no-op.
pub(crate) fn encode_address(member: u64, address: &str) -> Vec<u8> {
    to_postcard(&(member, address))
}

pub(crate) fn decode_address(entry: &eraftpb::Entry) -> Option<(u64, String)> {
    postcard::from_bytes(&entry.context).ok()
}

pub(crate) fn to_postcard(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("writing to a Vec cannot fail")
}

pub(crate) fn to_protobuf(message: &impl protobuf::Message) -> Vec<u8> {
    message.write_to_bytes().expect("writing to a Vec cannot fail")
}
