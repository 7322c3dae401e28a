//! What a run has found out about an application's clients, besides its verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::LeaseId;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// Whether the run has reached its final checks. If not, `warnings` is empty.
    pub(crate) is_complete: bool,
    pub(crate) warnings: Vec<Warning>,
    /// How often a client has exited with each error.
    pub(crate) errors: BTreeMap<String, u64>,
    /// The clients whose own code has opened a connection.
    pub(crate) connected: BTreeSet<String>,
    /// The clients that have opened none since their last start.
    pub(crate) unconnected: BTreeSet<String>,
    /// How the processes of each client have ended.
    pub(crate) lives: BTreeMap<String, Life>,
}

/// The processes of one client.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Life {
    pub(crate) last_start: Duration,
    pub(crate) failures: u64,
    pub(crate) last_error: String,
    /// The longest time from a start to a failure.
    pub(crate) longest_failed: Duration,
    /// When the last process returned `Ok`.
    pub(crate) returned_at: Option<Duration>,
    /// Where a task was spawned that has ended with that return.
    pub(crate) abandoned_task: Option<String>,
    /// When a renew first found a lease gone that no client had revoked.
    pub(crate) expired: Option<(Duration, LeaseId)>,
}

/// The kind of the warning about a client that loses a lease because it does not renew it.
pub const UNRENEWED_LEASE: &str = "unrenewed-lease";

/// A warning that a running client is stuck at the end of a run. Detecting that needs no invariant.
#[derive(Clone, Serialize, Deserialize)]
pub struct Warning {
    /// The name of the check.
    pub kind: String,
    /// The client's name.
    pub client: String,
    /// What the client does, as the rest of a sentence after its name.
    pub text: String,
    /// When the event happened that the warning is about.
    pub at: Duration,
    /// What follows from the warning.
    pub severity: Severity,
}

/// What follows from a [`Warning`], the gravest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// It fails a test that denies warnings.
    Deniable,
    /// A correct program can look the same, so it fails only a test that denies all warnings.
    Uncertain,
    /// The client cannot be judged, which the test's last line says.
    Unjudged,
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { kind, client, text, .. } = self;
        write!(f, "client {client:?} {text} ({kind})")
    }
}
