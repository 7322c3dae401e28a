//! The parameters of the `client` fault.

use lessor::{MemberId, Request};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use super::Span;

/// A fault of an application's process.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientFault {
    pub(crate) action: ClientAction,
    pub(crate) lasts: Span,
    /// By default the first client that reaches the window, or without a window the holder.
    pub(crate) client: Option<String>,
    pub(crate) on: Option<ClientWindow>,
    /// Only windows of the request, RPC or resource call with this name count.
    pub(crate) call: Option<String>,
    /// Only windows of the client that acquired last count.
    pub(crate) holder: Option<bool>,
    /// How many windows to skip. After an idle period, the next would always be the first of a
    /// burst.
    pub(crate) skip: Option<u32>,
    /// The member that `cut-off` separates it from; by default all.
    pub(crate) from: Option<MemberId>,
}

impl ClientFault {
    /// One that waits for no window.
    pub(crate) fn new(action: ClientAction, lasts: Span, client: Option<String>) -> Self {
        Self { action, lasts, client, on: None, call: None, holder: None, skip: None, from: None }
    }
}

#[derive(
    Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, IntoStaticStr, VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", prefix = "client-")]
pub(crate) enum ClientAction {
    Pause,
    /// The process restarts when the fault ends.
    Kill,
    /// Partitions the client from the members, but not from the resource.
    CutOff,
    /// Delays its next request or resource call in flight, or in the window `Response` that response.
    Delay,
    /// Cuts it off, and holds its next resource call until just after the first one of its successor.
    Overtake,
    /// Holds up the next task that wakes, while the process's other tasks run.
    Stall,
    /// Asks the process to stop, and kills it when the fault ends. It restarts either way.
    Stop,
    /// Cuts it off from the members and the other clients, and breaks its watches and streams.
    Disconnect,
    /// Its open connections to other machines carry nothing more, and neither end is told. New ones work.
    HalfOpen,
    /// The servers refuse its grants, attaches and claims, as at a full quota.
    Quota,
    /// Holds the bytes between it and the other clients.
    Partition,
    /// Its fallible calls fail before they reach the resource.
    FailCalls,
    /// Its fallible calls apply, and then fail.
    LoseResponses,
    /// Its fallible calls never return.
    HangCalls,
    /// Its wall clock is ahead by the fault's duration.
    ClockForward,
    /// Its wall clock is behind by the fault's duration.
    ClockBack,
}

/// A point after which a client acts on possibly stale information.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ClientWindow {
    /// It got a lock, won an election or claimed an item.
    Acquire,
    /// It found its lease or lock valid.
    Check,
    /// It is about to call the resource.
    Call,
    /// It sends a renew.
    Renew,
    /// It sends any other request.
    Request,
    /// A response or a watch's event is in flight to it.
    Response,
    /// One of its tasks is about to continue from an `await`.
    Await,
    /// It is about to make a fallible call of the resource.
    TryCall,
    /// It read its wall clock.
    Clock,
    /// It wrote to its storage.
    Write,
    /// It sends bytes to another client.
    Send,
}

impl ClientWindow {
    pub(crate) fn of(request: &Request) -> Self {
        if let Request::Renew { .. } = request { Self::Renew } else { Self::Request }
    }
}
