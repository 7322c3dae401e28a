//! Describes the panics of a replay.
//!
//! The code under test may replace the panic hook, so no verdict depends on it. A replay fails because it has unwound,
//! and the hook only adds the location.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use super::Shared;
use crate::record::report::Panic;

/// A payload can be caught and resumed later, so the locations of this many panics are kept.
const KEPT: usize = 16;

thread_local! {
    static IS_REPLAY: Cell<bool> = const { Cell::new(false) };
    /// The last panics that the hook has seen on this thread, newest first.
    static RECENT: RefCell<VecDeque<Panic>> = const { RefCell::new(VecDeque::new()) };
    /// Set by every panic that the hook sees, even one that is caught.
    static IS_NEW: Cell<bool> = const { Cell::new(false) };
}

/// Marks this thread as a replay's, whose panics go into its report instead of being printed.
pub(super) fn enter_replay() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| install(Inner::OfTestProgram));
    IS_REPLAY.set(true);
}

/// Runs `work`, and describes the panic that ends it.
pub(super) fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Panic> {
    panic::catch_unwind(AssertUnwindSafe(work)).map_err(|payload| describe(&*payload))
}

pub(super) fn describe(payload: &(dyn Any + Send)) -> Panic {
    if let Some(panic) = payload.downcast_ref::<Panic>() {
        return panic.clone();
    }
    let text = payload.downcast_ref::<String>().map(String::as_str);
    let message = text.or(payload.downcast_ref::<&str>().copied()).unwrap_or(NO_MESSAGE);
    let seen = RECENT.with_borrow(|all| all.iter().find(|it| it.message == message).cloned());
    Panic { message: with_cause(message), ..seen.unwrap_or_else(|| without_location(message)) }
}

/// Adds the cause and the remedy to the message of a panic or an error, if it follows the refusal of a thread.
pub(super) fn with_cause(message: &str) -> String {
    if !super::app::take_refused_thread() {
        return message.to_owned();
    }
    format!(
        "{message}. The simulator has refused a thread, whose timing no seed could repeat; do its work in the host's \
         loop or in `Runtime::run_blocking`, or use `Testbed::on_tokio` and tokio's tasks"
    )
}

/// Ends the run at a task's panic. If it reached madsim, that would print a line, in each run of `shrink` and `why` too.
pub(super) fn end_run(shared: &Shared, panic: Panic) {
    if panic.is_of_testbed() {
        resume(panic);
    }
    shared.world().panicked(panic);
    shared.changed.notify_one();
}

/// Continues to unwind with a panic that was caught.
pub(super) fn resume(panic: Panic) -> ! {
    panic::resume_unwind(Box::new(panic))
}

/// Returns the last panic on this thread, if there has been one since the previous call.
#[cfg(tokio_unstable)]
pub(super) fn take_new() -> Option<Panic> {
    IS_NEW.take().then(last)
}

/// Describes the panic that is unwinding on this thread, whose payload is out of reach. One that the hook has not seen
/// has most likely resumed the last.
#[cfg(tokio_unstable)]
pub(super) fn last() -> Panic {
    RECENT.with_borrow(|all| all.front().cloned()).unwrap_or_else(|| {
        without_location("a task has unwound with a payload that no panic hook has seen")
    })
}

fn without_location(message: &str) -> Panic {
    Panic { message: message.to_owned(), file: String::new(), line: 0 }
}

/// Whose hook the simulator's hook wraps.
#[derive(PartialEq, Eq)]
enum Inner {
    /// It only prints, so the panics of replays skip it.
    OfTestProgram,
    /// It has replaced the simulator's hook, and may have an effect that the program relies on, such as an exit.
    OfApplication,
}

fn install(inner: Inner) {
    let hook = panic::take_hook();
    let guard = Reinstall;
    panic::set_hook(Box::new(move |info| {
        let _owned = &guard;
        let mut seen = without_location(info.payload_as_str().unwrap_or(NO_MESSAGE));
        if let Some(location) = info.location() {
            location.file().clone_into(&mut seen.file);
            seen.line = location.line();
        }
        // The thread may be exiting.
        let _ = RECENT.try_with(|recent| {
            let mut recent = recent.borrow_mut();
            recent.push_front(seen);
            recent.truncate(KEPT);
        });
        IS_NEW.set(true);
        if inner == Inner::OfApplication || !IS_REPLAY.get() {
            hook(info);
        }
    }));
}

/// Wraps the hook that replaces the simulator's. `set_hook` drops the old hook once the new one is in place.
struct Reinstall;

impl Drop for Reinstall {
    fn drop(&mut self) {
        // A thread that is unwinding cannot change the hook.
        if !std::thread::panicking() {
            install(Inner::OfApplication);
        }
    }
}

const NO_MESSAGE: &str = "without a message";
