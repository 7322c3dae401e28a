//! The parameters of the `recipe` step.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::operation::Workload;
use super::{Script, Span};

/// The names of the built-in clients.
pub(crate) const CLIENTS: [&str; 3] = ["app-1", "app-2", "app-3"];
/// The TTL of a built-in client's session, until an operation gives another.
pub(crate) const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// One operation of a built-in client. Each default is the simplest case, so the shrinker can drop any parameter.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Recipe {
    pub(crate) op: Op,
    /// The built-in client that runs the operation; by default the first.
    pub(crate) client: Option<String>,
    /// The name of the lock or election, or the watched key or prefix.
    pub(crate) name: Option<String>,
    /// Pads or truncates the name.
    pub(crate) name_bytes: Option<u16>,
    /// Pads or truncates a candidate's value.
    pub(crate) value_bytes: Option<u16>,
    /// The TTL of the session that the operation opens, if any, and of the process's later ones.
    pub(crate) ttl: Option<Span>,
    /// Cancels the call after this time.
    pub(crate) cancel: Option<Span>,
    /// Cancels the call once it and its background tasks have woken this many times.
    pub(crate) cancel_at: Option<u16>,
    /// How long to hold, observe or watch, at most until the faults end.
    pub(crate) hold: Option<Span>,
    pub(crate) release: Option<Release>,
    /// Cancels and repeats each `recv` after this time, which doubles until an event arrives.
    pub(crate) interrupt: Option<Span>,
    /// Whether a candidate observes its election, and leads until it has both read and observed itself as the leader.
    pub(crate) observe: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Op {
    #[default]
    Lock,
    TryLock,
    Campaign,
    Leader,
    Observe,
    Watch,
    WatchPrefix,
    /// Opens a session, and drops the previous one.
    Open,
    Close,
    /// Detaches the tickets of the client's session, as another caller could.
    Evict,
    /// Stops the client's handle. The process exits once all its calls have returned.
    Stop,
}

/// How a holder releases its lock or leadership.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Release {
    /// Calls `unlock` or `resign`.
    #[default]
    Unlock,
    /// Calls `unlock` or `resign`, and cancels the call after its first poll.
    Cancel,
    Drop,
    /// Closes the session, and waits for `lost`.
    Close,
    /// Revokes the session's lease through the handle, and waits for `lost`.
    Revoke,
    /// Detaches the session's tickets through the handle, and waits for `lost`.
    Evict,
}

impl Recipe {
    /// The client's position in [`CLIENTS`].
    pub(crate) fn client(&self) -> Option<usize> {
        self.client.as_ref().map_or(Some(0), |name| CLIENTS.iter().position(|it| it == name))
    }

    pub(crate) fn name(&self) -> Vec<u8> {
        let default = if self.op == Op::WatchPrefix { "" } else { "x" };
        resized(self.name.as_deref().unwrap_or(default), self.name_bytes)
    }
}

pub(crate) fn resized(text: &str, len: Option<u16>) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    bytes.resize(len.map_or(text.len(), usize::from), b'.');
    bytes
}

impl Workload {
    /// Whether the built-in clients wait for a watch in this operation.
    pub(crate) fn watches(&self) -> bool {
        let Self::Recipe(recipe) = self else { return *self == Self::Recipes {} };
        !matches!(recipe.op, Op::Open | Op::Close | Op::Stop | Op::TryLock)
    }
}

impl Script {
    /// When the built-in clients stop holding, observing and watching.
    pub(crate) fn recipes_end(&self) -> Duration {
        self.ending.as_ref().map_or(self.duration, |ending| ending.at)
    }

    /// Whether a step gives the built-in clients something to do.
    pub(crate) fn has_recipes(&self) -> bool {
        let mut workloads = self.steps.iter().filter_map(|step| step.action.workload());
        workloads.any(|it| matches!(it, Workload::Recipe(_) | Workload::Recipes {}))
    }
}
