//! Turns a panic of the host into an error that names its place.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use crate::HostError;

thread_local! {
    /// `Some` while the host runs on this thread, with the place of its last panic.
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Shrinking repeats a panic a hundred times, so it is not printed.
pub(super) fn caught_quietly<T>(
    work: impl FnOnce() -> Result<T, HostError>,
) -> Result<T, HostError> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let place = info.location().map(|at| format!(", at {at}")).unwrap_or_default();
            let keep =
                |kept: &RefCell<Option<String>>| kept.borrow_mut().as_mut().map(|it| *it = place);
            if PLACE.try_with(keep).ok().flatten().is_none() {
                print(info);
            }
        }));
    });
    let outer = PLACE.replace(Some(String::new()));
    let result = panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
        Err(format!("panicked: {}", text.unwrap_or("no message")).into())
    });
    let place = PLACE.replace(outer).unwrap_or_default();
    result.map_err(|error| format!("{error}{place}").into())
}
