//! The parameters of the `client` fault.
#![expect(missing_docs, reason = "docs/reference/scenarios.md describes each")]

use lessor::{MemberId, Request};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use super::Span;

/// A fault of an application's process.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ClientFault {
    pub action: ClientAction,
    pub lasts: Span,
    /// The client that the fault hits. By default it is the first to reach the window or, without a window, the client
    /// that acquired last.
    pub client: Option<String>,
    pub on: Option<ClientWindow>,
    /// Only windows of the request, RPC or resource call with this name count.
    pub call: Option<String>,
    /// Only windows of the client that acquired last count.
    pub holder: Option<bool>,
    /// How many windows to skip. After an idle period, the next would always be the first of a
    /// burst.
    pub skip: Option<u32>,
    /// The member from which `cut-off` separates the client; by default all members.
    pub from: Option<MemberId>,
}

impl ClientFault {
    /// Creates a fault that waits for no window.
    #[must_use]
    pub fn new(action: ClientAction, lasts: Span, client: Option<String>) -> Self {
        Self { action, lasts, client, on: None, call: None, holder: None, skip: None, from: None }
    }
}

#[derive(
    Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, IntoStaticStr, VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", prefix = "client-")]
#[non_exhaustive]
pub enum ClientAction {
    Pause,
    /// The process restarts when the fault ends.
    Kill,
    /// Partitions the client from the members, but not from the resource.
    CutOff,
    /// Delays the client's next request or resource call in flight. In the window `Response`, delays that response.
    Delay,
    /// Cuts the client off, and holds its next resource call until just after its successor's first call.
    Overtake,
    /// Holds up the next task that wakes, while the process's other tasks run.
    Stall,
    /// Asks the process to stop, and kills it when the fault ends. The process restarts either way.
    Stop,
    /// Cuts the client off from the members and the other clients, and breaks its watches and streams.
    Disconnect,
    /// The client's open connections to other machines go silent, and neither end is notified. New connections work.
    HalfOpen,
    /// The servers reject the client's grants, attaches and claims, as if its quota were exhausted.
    Quota,
    /// Holds back the bytes between the client and the other clients.
    Partition,
    /// The client's fallible calls fail before they reach the resource.
    FailCalls,
    /// The client's fallible calls take effect, and then return an error.
    LoseResponses,
    /// The client's fallible calls never return.
    HangCalls,
    /// The client's wall clock is ahead by the fault's duration.
    ClockForward,
    /// The client's wall clock is behind by the fault's duration.
    ClockBack,
}

/// What a client must use for some faults to change anything.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Exposure {
    OtherClients,
    OldConnection,
    Quota,
    FallibleCalls,
    WallClock,
}

impl ClientAction {
    /// `None` for a fault that hits any running client.
    pub(crate) fn exposure(self) -> Option<Exposure> {
        match self {
            Self::Pause
            | Self::Kill
            | Self::CutOff
            | Self::Delay
            | Self::Overtake
            | Self::Stall
            | Self::Stop
            | Self::Disconnect => None,
            Self::Partition => Some(Exposure::OtherClients),
            Self::HalfOpen => Some(Exposure::OldConnection),
            Self::Quota => Some(Exposure::Quota),
            Self::FailCalls | Self::LoseResponses | Self::HangCalls => {
                Some(Exposure::FallibleCalls)
            }
            Self::ClockForward | Self::ClockBack => Some(Exposure::WallClock),
        }
    }
}

impl Exposure {
    /// Why the fault had no effect.
    pub(crate) fn lack(self) -> &'static str {
        match self {
            Self::OtherClients => {
                "the client exchanged nothing with other clients; `cut-off` separates it from the members"
            }
            Self::OldConnection => {
                "the client used no connection from before; it has one to a member only on raft"
            }
            Self::Quota => "the client sent no grant, attach or claim meanwhile",
            Self::FallibleCalls => "the client made no `try_call` meanwhile",
            Self::WallClock => "the client did not call `system_time` meanwhile",
        }
    }
}

/// A point after which a client acts on possibly stale information.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ClientWindow {
    /// The client got a lock, won an election or claimed an item.
    Acquire,
    /// The client found its lease or lock valid.
    Check,
    /// The client is about to call the resource.
    Call,
    /// The client sends a renew.
    Renew,
    /// The client sends any other request.
    Request,
    /// A response or a watch event is in flight to the client.
    Response,
    /// One of the client's tasks is about to continue from an `await`.
    Await,
    /// The client is about to make a fallible call to the resource.
    TryCall,
    /// The client read its wall clock.
    Clock,
    /// The client wrote to its storage.
    Write,
    /// The client sends bytes to another client.
    Send,
}

impl ClientWindow {
    pub(crate) fn of(request: &Request) -> Self {
        if let Request::Renew { .. } = request { Self::Renew } else { Self::Request }
    }
}
