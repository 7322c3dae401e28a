//! Reports a member's inputs and outputs to the world.

use lessor::driver::Observer;
use lessor::{Instant, Member, MemberId, MemberInput, Output};

use super::Shared;
use super::metrics::Exporter;
use crate::world::World;

/// Reports a member's inputs and outputs to the testbed.
///
/// A host calls [`before`](Observer::before) and [`after`](Observer::after) around each [`Member::handle_input`],
/// [`output`](Observer::output) before it executes an output, and [`idle`](Observer::idle) when no output is left. The
/// properties of a member's internals are checked only through these calls.
pub struct Tap {
    pub(super) shared: Shared,
    pub(super) member: MemberId,
    pub(super) process: u64,
    pub(super) exporter: Exporter,
}

impl Tap {
    /// Calls `show`, unless the member has restarted. A killed process may get one more turn, which must not count for
    /// the new process.
    fn show(&self, show: impl FnOnce(&mut World)) {
        let mut world = self.shared.world();
        if world.process_number(self.member) == self.process {
            show(&mut world);
        }
    }
}

impl Observer for Tap {
    fn before(&mut self, clock: Instant, input: &MemberInput) {
        self.show(|world| world.before_input(self.member, clock, input));
    }

    fn after(&mut self, clock: Instant, member: &Member) {
        self.show(|world| world.after_input(self.member, clock, member));
    }

    fn output(&mut self, output: &Output) {
        self.show(|world| world.output(self.member, output));
    }

    fn idle(&mut self) {
        self.show(|world| world.idle(self.member, self.exporter.shown().as_ref()));
    }
}
