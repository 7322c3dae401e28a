//! The API of custom faults: the events that they observe and the actions that they can take.

use std::time::Duration;

use lessor::{MemberId, Request};

use crate::env::active_faults::Link;
use crate::env::packet::Packet;
use crate::generate::draw::Draw;
use crate::judge::Event;
use crate::scenario::{Edit, Fault, Instruction, Script};

/// A custom fault of one member. Register it with [`Testbed::with_fault`](crate::host::Testbed::with_fault);
/// docs/simulate/testbed.md has an example.
///
/// Its serde fields are the parameters of its `inject` step, and must not be named `fault`, `member` or `for`. The
/// fault is active for the step's `for`, at most until the scenario's `[ending]` or its 10,000th action. It must be
/// deterministic.
pub trait Injector: Send + 'static {
    /// Picks parameters for a generated scenario, or `None` to leave the fault out. The testbed picks the member
    /// and the times. By default, only scenario files use the fault.
    fn generate(_rng: &mut Rng, _scenario: &Script) -> Option<Self>
    where
        Self: Sized,
    {
        None
    }

    /// Checks the parameters against the scenario, before it runs.
    ///
    /// # Errors
    ///
    /// Returns a description of the problem, which is shown to the user with the step's location.
    fn validate(&self, _scenario: &Script) -> Result<(), String> {
        Ok(())
    }

    /// Called when the fault starts, and after each [`Context::wake_after`].
    fn on_wake(&mut self, _context: &mut Context) {}

    /// Called with every event of every member.
    fn on_event(&mut self, _context: &mut Context, _event: &Event<'_>) {}

    /// May drop, delay or duplicate a log message between any two members, by changing `link`.
    fn on_message(&mut self, _context: &mut Context, _packet: &Packet, _link: &mut Link) {}
}

/// An [`Injector`]'s view of the run. Its actions run at the current virtual time, after the callback.
#[derive(Debug)]
pub struct Context {
    pub(crate) now: Duration,
    pub(crate) member: MemberId,
    pub(crate) members: u8,
    /// Whether the events include the members' inputs and outputs.
    pub(crate) has_tap: bool,
    pub(crate) actions: Vec<Instruction>,
    pub(crate) effect: Option<(MemberId, Effect)>,
    pub(crate) wake_after: Option<Duration>,
}

/// An effect of a built-in injector on a member, which no primitive fault provides.
#[derive(Debug)]
pub(crate) enum Effect {
    EditStore(Edit),
    /// The modelled log delivers its next entries as a snapshot.
    SendSnapshot,
}

impl Context {
    /// Virtual time since the start of the run.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.now
    }

    /// The member that the step names.
    #[must_use]
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// Injects a built-in fault, which the checkers know how to allow for. Ignores `join`, and any fault that a
    /// step of this scenario could not have.
    pub fn inject(&mut self, fault: Fault) {
        self.actions.push(Instruction::Fault(fault));
    }

    /// Sends a client request to the member. Ignores host commands unless the scenario has some, and grants and
    /// renews of a lease that a keep-alive guard holds.
    pub fn request(&mut self, request: Request) {
        self.request_at(Some(self.member), request);
    }

    /// Sends a client request to `member`, or to the leader if that is `None`.
    pub(super) fn request_at(&mut self, member: Option<MemberId>, request: Request) {
        self.actions.push(Instruction::request(member, request));
    }

    /// Calls [`Injector::on_wake`] after `delay`, or after 1 ms if `delay` is shorter.
    pub fn wake_after(&mut self, delay: Duration) {
        self.wake_after = Some(delay.max(Duration::from_millis(1)));
    }
}

/// A fault's own random stream, so that registering the fault changes nothing else that a seed generates.
pub struct Rng(pub(super) Draw);

impl Rng {
    /// Returns true with a probability of `percent` in 100.
    pub fn chance(&mut self, percent: u32) -> bool {
        self.0.chance(percent)
    }

    /// Returns a random number below `end`, or 0 if `end` is 0.
    pub fn below(&mut self, end: u32) -> u32 {
        self.0.below(end)
    }

    /// Returns a random duration from `min` to `max` milliseconds, roughly log-uniform.
    pub fn millis(&mut self, min: u32, max: u32) -> Duration {
        self.0.span_ms(min, max)
    }
}
