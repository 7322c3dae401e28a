//! What members send each other, as text for the simulator's traces.

use lessor::Response;
use raft::eraftpb::{self, ConfChange, EntryType, Message, MessageType};

use super::handshake::Hello;
use super::rpc::{Call, Reply};
use crate::codec::{self, Chunk, ChunkAck, Control, Envelope, Notice};

/// Describes one direction of a connection. It must get every byte, in order.
#[derive(Debug)]
pub struct StreamDescriber {
    next: Frame,
    /// The start of an incomplete frame.
    buffer: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Frame {
    Hello,
    HelloReply,
    Message,
    Call,
    Reply,
}

impl StreamDescriber {
    /// Creates a describer for the bytes that the dialling side sends if `is_from_dialer`, and otherwise for those that
    /// it receives.
    #[must_use]
    pub fn new(is_from_dialer: bool) -> Self {
        let next = if is_from_dialer { Frame::Hello } else { Frame::HelloReply };
        Self { next, buffer: Vec::new() }
    }

    /// Describes the frames that these bytes complete, and how much of the next has arrived.
    pub fn describe(&mut self, bytes: &[u8]) -> String {
        self.buffer.extend_from_slice(bytes);
        let mut parts = Vec::new();
        while let Some((len, rest)) = self.buffer.split_first_chunk() {
            let len = u32::from_le_bytes(*len) as usize;
            let Some(frame) = rest.get(..len) else {
                parts.push(format!("{} of the {len} bytes of a frame", rest.len()));
                return parts.join("; ");
            };
            parts.push(self.next.describe(frame));
            self.buffer.drain(..size_of::<u32>() + len);
        }
        parts.extend((!self.buffer.is_empty()).then(|| "the start of a frame".to_owned()));
        parts.join("; ")
    }
}

impl Frame {
    /// Describes a frame, and advances to the kind of frame that follows it.
    fn describe(&mut self, frame: &[u8]) -> String {
        let text = match self {
            Self::Hello => Hello::decode(frame).map(|hello| {
                *self = if hello.is_rpc { Self::Call } else { Self::Message };
                hello.to_string()
            }),
            Self::HelloReply => {
                *self = Self::Reply;
                Some(match frame {
                    [] => "handshake accepted".to_owned(),
                    why => format!("handshake refused: {}", String::from_utf8_lossy(why)),
                })
            }
            Self::Message | Self::Call | Self::Reply if frame.is_empty() => {
                Some("keepalive".to_owned())
            }
            Self::Message => Some(describe_message(frame)),
            Self::Call => Call::decode(frame).map(|(id, it)| format!("RPC {id}: {}", call(&it))),
            Self::Reply => {
                Reply::decode(frame).map(|(id, it)| format!("reply to RPC {id}: {}", reply(&it)))
            }
        };
        text.unwrap_or_else(|| malformed(frame))
    }
}

/// Describes a message that a member gave to its [`Transport`](super::Transport).
#[must_use]
pub fn describe_message(bytes: &[u8]) -> String {
    let Some(Envelope { control, card, message, .. }) = codec::decode(bytes) else {
        return malformed(bytes);
    };
    let control = match card.and_then(|card| card.notice) {
        Some(Notice::Refusal(_)) => Some("refusal of the receiver's store".to_owned()),
        Some(Notice::Rival(_)) => {
            Some("notice of a later start of the receiver's store".to_owned())
        }
        None => control.as_ref().map(control_message),
    };
    match (message.as_ref().map(raft_message), control) {
        (Some(message), Some(control)) => format!("{message}, with {control}"),
        (Some(text), None) | (None, Some(text)) => text,
        (None, None) => "store identities".to_owned(),
    }
}

fn call(call: &Call) -> String {
    match call {
        Call::Request(request) => request.to_string(),
        Call::Status => "status".to_owned(),
        Call::Cancel => "cancel".to_owned(),
        Call::Add(member) => format!("add member {member}"),
        Call::Remove(member) => format!("remove member {member}"),
        Call::Backup { offset } => format!("backup from byte {offset}"),
        Call::Roster => "roster".to_owned(),
        Call::Register(member, address) => format!("register member {member} at {address}"),
    }
}

/// The client's own line of the trace has the whole response.
fn reply(reply: &Reply) -> String {
    match reply {
        Reply::Response(Ok(Response::Granted { id, .. })) => format!("granted lease {id}"),
        Reply::Response(Ok(_)) | Reply::Changed(Ok(())) => "ok".to_owned(),
        Reply::Response(Err(error)) => error.to_string(),
        Reply::Status(Some(_)) => "status".to_owned(),
        Reply::Roster(Some(_)) => "roster".to_owned(),
        Reply::Status(None) | Reply::Roster(None) => "starting or stopping".to_owned(),
        Reply::Changed(Err(_)) => "change refused".to_owned(),
        Reply::Backup(Ok(chunk)) => format!("{} bytes of a backup", chunk.len()),
        Reply::Backup(Err(error)) | Reply::Forbidden(error) => error.clone(),
    }
}

fn raft_message(message: &Message) -> String {
    let Message { msg_type, term, index, log_term, commit, reject, reject_hint, .. } = message;
    let details = match msg_type {
        MessageType::MsgAppend => {
            format!(", after #{index} of term {log_term}, commit #{commit}, {}", entries(message))
        }
        MessageType::MsgAppendResponse if *reject => {
            format!(", rejects #{index}, hint #{reject_hint}")
        }
        MessageType::MsgAppendResponse => format!(", has #{index}, commit #{commit}"),
        MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse => {
            let read_index = if message.context.is_empty() { "" } else { ", for a ReadIndex" };
            format!(", commit #{commit}{read_index}")
        }
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
            format!(", last entry #{index} of term {log_term}")
        }
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
            if *reject { ", rejected" } else { ", granted" }.to_owned()
        }
        MessageType::MsgSnapshot => {
            let snapshot = message.get_snapshot();
            format!(", at #{}, {} bytes", snapshot.get_metadata().index, snapshot.data.len())
        }
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader
        | MessageType::MsgTimeoutNow
        | MessageType::MsgReadIndex
        | MessageType::MsgReadIndexResp => String::new(),
    };
    format!("{msg_type:?} term {term}{details}")
}

fn entries(message: &Message) -> String {
    match message.get_entries() {
        [] => "no entries".to_owned(),
        [only] => format!("entry {}", entry(only)),
        [first, .., last] => {
            format!("{} entries from {} to {}", message.entries.len(), entry(first), entry(last))
        }
    }
}

fn entry(entry: &eraftpb::Entry) -> String {
    let text = match codec::decode_entry(entry).map(|entry| entry.proposal) {
        Ok(Some(proposal)) => Some(proposal.command.to_string()),
        Ok(None) if entry.entry_type == EntryType::EntryConfChange => {
            let change: Option<ConfChange> = protobuf::Message::parse_from_bytes(&entry.data).ok();
            change.map(|change| format!("{:?} of member {}", change.change_type, change.node_id))
        }
        Ok(None) => Some(match codec::decode_address(entry) {
            Some((member, address)) => format!("member {member} is at {address}"),
            None => "no-op".to_owned(),
        }),
        Err(_) => None,
    };
    format!("#{} {}", entry.index, text.unwrap_or_else(|| malformed(&entry.data)))
}

fn control_message(control: &Control) -> String {
    match control {
        Control::Gossip { .. } => "address gossip".to_owned(),
        Control::Chunk(Chunk { header, offset, data, .. }) => format!(
            "snapshot at #{} of term {}, bytes {offset} to {} of {}",
            header.index,
            header.term,
            offset.saturating_add(data.len()),
            header.len
        ),
        Control::ChunkAck(ChunkAck { offset, gap_in, .. }) => {
            let gap = if gap_in.is_some() { ", then a gap" } else { "" };
            format!("snapshot received up to byte {offset}{gap}")
        }
    }
}

fn malformed(bytes: &[u8]) -> String {
    format!("{} malformed bytes", bytes.len())
}
