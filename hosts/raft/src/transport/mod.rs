//! How messages and calls travel between members.

use lessor::MemberId;

mod acceptor;
pub(crate) mod activity;
mod admission;
mod caller;
pub(crate) mod describe;
mod dialer;
pub(crate) mod frame;
pub(crate) mod handshake;
mod outbound;
mod outsiders;
#[cfg(feature = "tls")]
pub(crate) mod pem;
pub(crate) mod platform;
pub(crate) mod port;
pub(crate) mod resolver;
pub(crate) mod rpc;
pub(crate) mod tcp;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(feature = "tls")]
pub(crate) mod tls;

/// Carries messages between the members of a group. It may lose, repeat and reorder them.
///
/// Only [`send`](Self::send) and [`recv`](Self::recv) are required. No method may block.
pub trait Transport: Send + 'static {
    /// Sends a message, without waiting for anything.
    fn send(&mut self, to: MemberId, message: Vec<u8>);

    /// Returns the next message and its sender. Dropping the future must lose none.
    fn recv(&mut self) -> impl Future<Output = (MemberId, Vec<u8>)> + Send;

    /// Sends entries or snapshot data. Up to 4 MiB of these are in flight, so on a slow link heartbeats should not
    /// queue behind them. Reordering them costs retransmissions. The default is [`send`](Self::send).
    fn send_bulk(&mut self, to: MemberId, message: Vec<u8>) {
        self.send(to, message);
    }

    /// Sends a message to the process from which the last one came. That process was refused, and its ID may belong
    /// to another. The default is [`send`](Self::send).
    #[doc(hidden)]
    fn reply_to_last_sender(&mut self, to: MemberId, message: Vec<u8>) {
        self.send(to, message);
    }

    /// Notes that the last message did come from this member. Not a stable API.
    #[doc(hidden)]
    fn accept_last_sender(&mut self, member: MemberId) {
        let _ = member;
    }

    /// Notes the random numbers that a member's store drew at its creation and at its last start. Not a stable API.
    #[doc(hidden)]
    fn set_store(&mut self, member: MemberId, store: u32, start: u32) {
        let _ = (member, store, start);
    }

    /// Whether a large message to this member is still in flight. Meanwhile the leader does not ask it whether
    /// the chunks of a snapshot have arrived. The default is `false`.
    fn is_sending(&self, to: MemberId) -> bool {
        let _ = to;
        false
    }

    /// Returns a member to which messages were lost, so that the leader probes before it sends more entries.
    fn poll_unreachable(&mut self) -> Option<MemberId> {
        None
    }

    /// The address at which peers reach this member. The group replicates it.
    fn advertised_address(&self) -> Option<String> {
        None
    }

    /// Notes the replicated address of a peer: at the start, and whenever it changes.
    fn set_address(&mut self, member: MemberId, address: String) {
        let _ = (member, address);
    }

    /// Notes which peer leads; `None` if this member does, or none is known.
    fn set_leader(&mut self, leader: Option<MemberId>) {
        let _ = leader;
    }

    /// Notes that a member was removed, so it need not be redialled. It is called repeatedly, and messages to that
    /// member still follow, in case it does not know.
    fn disconnect(&mut self, member: MemberId) {
        let _ = member;
    }

    /// Notes which peers the group has or has removed. Any other ID, such as one from before a recovery, need not be
    /// redialled until there is a message for it. It is called repeatedly, while this member is in a group with a leader.
    fn set_peers(&mut self, peers: &[MemberId]) {
        let _ = peers;
    }
}
