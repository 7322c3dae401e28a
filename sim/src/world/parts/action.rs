//! The actions that the host executes for the world.

use std::time::Duration;

use lessor::driver::LogEvent;
use lessor::{Item, LeaseId, MemberId, Request, RequestError, Response};

use crate::scenario::operation::Rebuild;

#[derive(Debug)]
pub(crate) enum HostAction {
    Client(ClientTask),
    /// Start this member's process.
    Boot(MemberId),
    /// End this member's process at once.
    Kill(MemberId),
    /// Drop this member's driver, or abort it through its handle. Its process keeps running.
    Abort {
        member: MemberId,
        by_handle: bool,
    },
    /// Close this member's log, which its engine notices.
    EndLog(MemberId),
    /// Open this member's store a second time, while the process with this number runs.
    OpenAgain(MemberId, u64),
    /// Subscribe to this member's expired batches, and stall while the fault of `step` lasts.
    Subscribe {
        member: MemberId,
        step: usize,
        /// Whether to drop the stream afterwards, instead of reading it.
        leaves: bool,
    },
    /// Watch an item at this member until the run ends, for the audit's probe of this number.
    Watch {
        number: usize,
        member: MemberId,
        item: Item,
    },
    /// Add a member to the group or remove it, and report the completion.
    ChangeGroup {
        member: MemberId,
        joins: bool,
        after: Duration,
    },
    /// Prepare a store from which the cluster can be rebuilt.
    Rebuild {
        member: MemberId,
        how: Rebuild,
    },
    SendOversized(MemberId),
    /// Check recovery from a crash image of each disk.
    Reopen,
    /// Check recovery from the images that were taken at this member's fsyncs.
    ReopenImages(MemberId),
    MakeMistakes(MemberId),
    /// Stop this member's driver, gracefully.
    Stop(MemberId),
    /// Pause this member's process.
    Pause(MemberId),
    /// Resume this member's process.
    Resume(MemberId),
    /// Recompute all timers, because a clock has stepped ahead or changed its rate.
    RearmTimers,
    /// Deliver an event of the modelled log.
    Deliver(MemberId, LogEvent),
    /// Deliver a datagram from the first member's log to the second's.
    Receive(MemberId, MemberId, Vec<u8>),
    /// Cancel this call, and drop the guard that it created.
    Cancel(u64),
    /// Send a request to a member, and report the response.
    Call {
        call: u64,
        member: MemberId,
        request: Request,
    },
    /// Start a keep-alive guard. Report whether it has started, and when it loses its lease.
    KeepAlive {
        call: u64,
        member: MemberId,
        lease: LeaseId,
        client: usize,
    },
}

/// An action on an application's clients.
#[derive(Debug)]
pub(crate) enum ClientTask {
    Start(usize),
    Kill(usize),
    /// Asks the process to stop.
    Stop(usize),
    /// Calls the process's SIGTERM handler, if it has installed one.
    Sigterm(usize),
    Pause(usize),
    Resume(usize),
    /// Breaks the client's watches and streams.
    Disconnect(usize),
    /// Starts the server for remote clients in the member's process of this number.
    Serve(MemberId, u64),
    /// Makes the members' servers compact their history.
    Compact,
    /// A built-in client has a new operation.
    Operate(usize),
    /// Ends the client's watches, because it now uses another member.
    Reconnect(usize),
    /// Lets the client's held calls reach the resource.
    ReleaseCalls(usize),
    Respond(u64, Result<Response, RequestError>),
    RejectOverQuota(u64),
    /// Checks what must hold at the end.
    Finish,
}
