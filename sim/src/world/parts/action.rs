//! What the world wants done.

use std::time::Duration;

use lessor::driver::LogEvent;
use lessor::{Item, LeaseId, MemberId, Request, RequestError, Response};

use crate::fault::Rebuild;

/// What the world wants done.
#[derive(Debug)]
pub(crate) enum HostAction {
    Client(ClientTask),
    /// Start this member's process.
    Boot(MemberId),
    /// End this member's process at once.
    Kill(MemberId),
    /// Drop this member's driver, or end it by its handle, and nothing else of its process.
    Abort {
        member: MemberId,
        by_handle: bool,
    },
    /// End this member's log, which tells its engine so.
    EndLog(MemberId),
    /// Open this member's store once more, beside the process with this number.
    OpenAgain(MemberId, u64),
    /// Open the stream of this member's expired batches, read nothing while the fault of a step lasts, and
    /// then drop it or read on.
    Subscribe {
        member: MemberId,
        /// Which step.
        step: usize,
        /// Whether to drop it.
        leaves: bool,
    },
    /// Watch an item at this member until the run ends, for the audit's probe of this number.
    Watch {
        number: usize,
        member: MemberId,
        item: Item,
    },
    /// Have the leader add a member to the group, or remove it, and tell when that is done.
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
    MakeMistakes(MemberId),
    /// Stop this member's driver, gracefully.
    Stop(MemberId),
    /// Pause this member's process.
    Pause(MemberId),
    /// Let it go on.
    Resume(MemberId),
    /// Recompute all timers, because the rate of a clock has changed.
    RearmTimers,
    /// Hand this to the member's log.
    Deliver(MemberId, LogEvent),
    /// Hand these bytes of the first member's log to that of the second.
    Receive(MemberId, MemberId, Vec<u8>),
    /// Wait no more for the answer to the call of this number, and drop the guard that came of it.
    GiveUp(u64),
    /// Ask a member, and tell the answer under this number.
    Call {
        call: u64,
        member: MemberId,
        request: Request,
    },
    /// Have a member's handle keep a lease alive, and tell under this number that the guard lives, why it does
    /// not, and when it has lost its lease.
    KeepAlive {
        call: u64,
        member: MemberId,
        lease: LeaseId,
        lessee: usize,
    },
}

/// What the world wants done to the clients of an application.
#[derive(Debug)]
pub(crate) enum ClientTask {
    Start(usize),
    Kill(usize),
    /// A built-in client has a new operation.
    Operate(usize),
    /// Ends the client's watches, because it now uses another member.
    Reconnect(usize),
    /// Lets the client's held calls reach the resource.
    ReleaseCalls(usize),
    Respond(u64, Result<Response, RequestError>),
    /// Checks what must hold at the end.
    Finish,
}
