//! Reports a member's inputs and outputs to the world.

use lessor::driver::Observer;
use lessor::{Config, Instant, Member, MemberId, MemberInput, Output};

use super::Shared;
use super::metrics::Exporter;
use crate::world::World;

/// Reports a member's inputs and outputs to the testbed.
///
/// A host calls [`before`](Observer::before) and [`after`](Observer::after) around each [`Member::handle_input`],
/// [`output`](Observer::output) before it executes an output, and [`idle`](Observer::idle) when no output is left. The
/// properties of a member's internals are checked only through these calls.
///
/// A host should also call [`opened`](Observer::opened) at each start. Otherwise the testbed takes the member's starting
/// state from the testbed's store, or infers it from the first input.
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
            // The testbed's log wakes the main task at its own calls.
            if world.is_log_tapped() && world.needs_host() {
                self.shared.changed.notify_one();
            }
        }
    }
}

impl Observer for Tap {
    fn opened(&mut self, clock: Instant, _: &Config, member: &Member) {
        self.show(|world| world.member_opened(self.member, clock, member));
    }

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
