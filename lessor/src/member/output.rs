//! Tasks of a member's host, as data.

use crate::{Confirmation, ExpiredBatch, Proposal, RequestError, Response, Ticket, Transaction};

/// Something that the host must do, in order. It may execute a commit concurrently with later outputs.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
pub enum Output {
    /// Pass this proposal to the log. It may be lost, but must not be committed in another term.
    Propose(Proposal),
    /// Start a ReadIndex round to confirm that this member still leads.
    Confirm(Confirmation),
    /// Ask the log to make this member the leader.
    Campaign,
    /// Tell the log that this member steps down.
    Resign,
    /// Make this transaction durable, then call [`Member::handle_persisted`](crate::Member::handle_persisted). Until
    /// then the member emits no other commit, and no response that depends on this one. If the commit fails, drop the
    /// member and do nothing more.
    Commit(Transaction),
    /// This renew waits for the revoke of its lease, which may take long, and is answered afterwards. Release any
    /// permit that it holds.
    Waits(Ticket),
    /// Answer a request.
    Answer {
        /// The ticket of the request.
        ticket: Ticket,
        /// The response.
        answer: Result<Response, RequestError>,
    },
    /// Publish the expired leases to subscribers. The member revokes them itself.
    Expired(ExpiredBatch),
}
