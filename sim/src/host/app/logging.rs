//! Puts a client's `tracing` events into the trace.

use std::cell::RefCell;
use std::fmt::Debug;
use std::sync::LazyLock;

use tracing::field::Field;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::host::Shared;

thread_local! {
    /// The client whose task is being polled.
    static CURRENT: RefCell<Option<(Shared, usize)>> = const { RefCell::new(None) };
}

/// With a single dispatcher, `tracing` disables a call site for good if another thread reaches it first.
static DISPATCHERS: LazyLock<[Dispatch; 2]> =
    LazyLock::new(|| [(); 2].map(|()| tracing_subscriber::registry().with(ToTrace).into()));

pub(super) fn capture<T>(shared: &Shared, client: usize, poll: impl FnOnce() -> T) -> T {
    CURRENT.set(Some((shared.clone(), client)));
    let output = tracing::dispatcher::with_default(&DISPATCHERS[0], poll);
    CURRENT.take();
    output
}

struct ToTrace;

impl<S: Subscriber> Layer<S> for ToTrace {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        let package = metadata.target().split("::").next();
        // Transports log every frame.
        let is_transport = matches!(
            package,
            Some("h2" | "hyper" | "hyper_util" | "tokio_util" | "tonic" | "tower")
        );
        metadata.is_event()
            && !matches!(package, Some("madsim" | "lessor" | "lessor_raft"))
            && (!is_transport || *metadata.level() <= Level::INFO)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut words = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            words.push(if field.name() == "message" {
                format!("{value:?}")
            } else {
                format!("{field}={value:?}")
            });
        });
        if let Some((shared, client)) = CURRENT.with_borrow(Clone::clone) {
            shared.world().client_note(client, "log", &words.join(" "));
        }
    }
}
