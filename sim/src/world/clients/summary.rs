//! What a run has found out about an application's clients, besides its verdict.

use std::collections::{BTreeMap, BTreeSet};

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
    /// The clients that have returned right after their start, each with the place of a task that has ended with it.
    pub(crate) abandoned: BTreeMap<String, String>,
}

/// A warning that a running client is stuck at the end of a run. Detecting that needs no invariant.
#[derive(Clone, Serialize, Deserialize)]
pub struct Warning {
    /// The name of the check.
    pub kind: String,
    /// The client's name.
    pub client: String,
    /// What the client does, as the rest of a sentence after its name.
    pub text: String,
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { kind, client, text } = self;
        write!(f, "client {client:?} {text} ({kind})")
    }
}
