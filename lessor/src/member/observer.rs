//! An observer of a member's inputs and outputs.

use core::task::Waker;

use crate::{Config, Instant, Member, MemberInput, Output};

/// Sees every input and output of a member, for instance to record them.
pub trait Observer: Send {
    /// Called once, before all others, when an engine was opened with these settings. By default
    /// this does nothing.
    fn opened(&mut self, now: Instant, config: &Config, member: &Member) {
        let _ = (now, config, member);
    }

    /// Called before an input is handled.
    fn before(&mut self, now: Instant, input: &MemberInput);

    /// Called after an input was handled, before its outputs are taken.
    fn after(&mut self, now: Instant, member: &Member);

    /// Called before an output is executed. It results from the preceding input, so it has no time of its own.
    fn output(&mut self, output: &Output);

    /// Called when all inputs are handled, before the engine looks for more. By default this does nothing.
    fn idle(&mut self) {}

    /// Called when the engine waits for input. When `waker` is woken, this is called again. By default this does
    /// nothing.
    fn waits(&mut self, waker: &Waker) {
        let _ = waker;
    }
}
