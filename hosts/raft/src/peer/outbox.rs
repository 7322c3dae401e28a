//! The outputs of a peer, and the store identity that every message carries.

use std::collections::VecDeque;

use lessor::MemberId;
use lessor::driver::LogEvent;
use raft::eraftpb::{Message, MessageType};

use crate::codec::{self, Control};
use crate::identity::{Store, Stores};
use crate::storage::disk::Batch;
use crate::storage::snapshot::Job;

/// What the caller of a peer must do.
pub(crate) enum Output {
    Send(MemberId, Vec<u8>),
    /// Sends entries or snapshot data, behind which a heartbeat must not wait.
    SendBulk(MemberId, Vec<u8>),
    /// Replies to the sender of the last message, which was refused.
    Reply(MemberId, Vec<u8>),
    /// The sender of the last message is the given member, so its address can be trusted.
    Accepted(MemberId),
    /// The given member has this store.
    Store(MemberId, Store),
    /// Saves a batch, one at a time. The caller calls `handle_saved` when it is durable.
    Save(Box<Batch>),
    /// The caller runs the job, and passes its result to `handle_job`.
    Job(Box<Job>),
    Event(LogEvent),
    /// The group has committed this address.
    Address(MemberId, String),
    /// The given member was removed.
    Disconnect(MemberId),
    /// The group knows no peers but these.
    Peers(Vec<MemberId>),
}

pub(super) struct Outbox {
    pub(super) stores: Stores,
    queue: VecDeque<Output>,
}

impl Outbox {
    pub(super) fn new(stores: Stores) -> Self {
        Self { stores, queue: VecDeque::new() }
    }

    pub(super) fn push(&mut self, output: Output) {
        self.queue.push_back(output);
    }

    pub(super) fn pop(&mut self) -> Option<Output> {
        self.queue.pop_front()
    }

    pub(super) fn event(&mut self, event: LogEvent) {
        self.push(Output::Event(event));
    }

    pub(super) fn job(&mut self, job: Job) {
        self.push(Output::Job(Box::new(job)));
    }

    pub(super) fn send(&mut self, message: &Message) {
        let is_bulk = message.msg_type == MessageType::MsgAppend;
        let send = if is_bulk { Output::SendBulk } else { Output::Send };
        self.push(send(MemberId(message.to), codec::encode(&self.stores, None, Some(message))));
    }

    pub(super) fn send_control(&mut self, to: u64, control: &Control) {
        let send =
            if matches!(control, Control::Chunk(_)) { Output::SendBulk } else { Output::Send };
        self.push(send(MemberId(to), codec::encode(&self.stores, Some(control), None)));
    }
}
