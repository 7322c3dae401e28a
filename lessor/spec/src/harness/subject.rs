//! The boundary at which canaries inject bugs.

use lessor::{Config, Entry, Instant, Member, MemberInput, Output, StateAt};

use crate::{Deviation, Specification};

/// A member under test, in a wrapper that may alter its inputs and outputs.
pub trait Subject {
    fn member(&self) -> &Member;

    /// Replaces the member by one that starts from `stored`.
    fn restart(&mut self, config: &Config, stored: &StateAt);

    fn handle_input(&mut self, now: Instant, input: MemberInput, log: &[Entry]);

    /// Takes the next output. A bug may turn it into none or several.
    fn poll_output(&mut self) -> Option<Vec<Output>>;

    /// Checks the member's state, queued outputs and timer against the specification.
    fn check(&self, specification: &mut Specification) -> Result<(), Deviation> {
        specification.handled(self.member())
    }
}
