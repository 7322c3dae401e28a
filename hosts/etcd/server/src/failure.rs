//! Why the server exits.

use std::path::Path;

use lessor_raft::internal::{Advice, Diagnosis, Reader};

/// Why the server exits.
#[derive(Clone, Debug)]
pub struct Failure {
    pub(crate) code: u8,
    /// The program's last message.
    pub message: String,
    /// The steps of a recovery that the message advises.
    pub advice: Vec<Advice>,
}

impl Failure {
    pub(crate) fn new(diagnosis: &Diagnosis, store: &Path) -> Self {
        Self { advice: diagnosis.advice(), ..diagnosis.render(Reader::Server(store)).into() }
    }

    /// A failure that the flags cause, so that a restart with the same flags would not help.
    pub(crate) fn flags(failure: impl Into<Self>) -> Self {
        Self { code: 2, ..failure.into() }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { code: 1, message, advice: Vec::new() }
    }
}
