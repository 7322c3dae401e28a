//! Follows the tasks of a tokio runtime: which of them are alive, and whether one has panicked.
//!
//! tokio catches a task's panic, and reports it only to the task's `JoinHandle`. But it polls each task within a span of
//! `tracing`, and that span is exited during the unwinding exactly if the panic leaves the task.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::Location;
use std::sync::{Arc, Mutex};

use tokio::runtime::Builder;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber};
use tracing_core::span::Current;

use crate::host::{lock, panics};
use crate::record::report::Panic;
use crate::record::source_path::portable;

thread_local! {
    /// The panic that has left a task on this thread.
    static ESCAPED: RefCell<Option<Panic>> = const { RefCell::new(None) };
    /// Whether the task that is being polled has a span. A program can compile `tracing` without that level.
    static HAS_SPAN: Cell<bool> = const { Cell::new(false) };
    /// The spans that were entered during an unwinding, which only drops their tasks.
    static DROPPED: Cell<u32> = const { Cell::new(0) };
}

#[derive(Default)]
pub(super) struct Tasks {
    /// Where each live task was spawned.
    alive: Mutex<BTreeMap<tokio::task::Id, &'static Location<'static>>>,
    panic: Mutex<Option<Panic>>,
}

impl Tasks {
    /// Follows the tasks of this runtime. `before_poll` is called before each poll of one.
    pub(super) fn follow(
        runtime: &mut Builder,
        before_poll: impl Fn() + Send + Sync + 'static,
    ) -> Arc<Self> {
        let tasks = Arc::<Self>::default();
        let spawning = tasks.clone();
        let ending = tasks.clone();
        // `UnhandledPanic::ShutdownRuntime` would abort the test if the other tasks' destructors wake each other.
        runtime
            .on_task_spawn(move |task| {
                lock(&spawning.alive).insert(task.id(), task.spawned_at());
            })
            .on_before_task_poll(move |_| {
                panics::take_new();
                HAS_SPAN.set(false);
                before_poll();
            })
            .on_task_terminate(move |task| {
                lock(&ending.alive).remove(&task.id());
                // Without a span, a panic in the task's last poll counts, even if the task has caught it.
                let has_span = HAS_SPAN.take();
                ending.record(ESCAPED.take().or(panics::take_new().filter(|_| !has_span)));
            });
        tasks
    }

    /// Runs one turn of the runtime on this thread.
    pub(super) fn during<T>(&self, turn: impl FnOnce() -> T) -> T {
        // The destructors of a killed process may have panicked.
        ESCAPED.take();
        let output = turn();
        // The tasks of a `LocalSet` end without the runtime's hook.
        self.record(ESCAPED.take());
        output
    }

    /// Returns the first panic that has ended a task since the last call.
    pub(super) fn take_panic(&self) -> Option<Panic> {
        lock(&self.panic).take()
    }

    /// Unwinds with that panic, if there is one.
    pub(super) fn resume_panic(&self) {
        if let Some(panic) = self.take_panic() {
            panics::resume(panic);
        }
    }

    /// Where one of the live tasks was spawned, except those that only serve a connection.
    pub(super) fn any_of_application(&self) -> Option<String> {
        let alive = lock(&self.alive);
        let places = alive.values().map(|at| format!("{}:{}", portable(at.file()), at.line()));
        places.filter(|place| !TRANSPORTS.iter().any(|it| place.starts_with(it))).min()
    }

    fn record(&self, panic: Option<Panic>) {
        let mut first = lock(&self.panic);
        *first = first.take().or(panic);
    }
}

/// The starts of the source paths of the crates whose tasks serve connections.
const TRANSPORTS: [&str; 8] =
    ["h2-", "hyper-", "tokio-", "tonic-", "tower-", "lessor-raft", "hosts/raft/", "raft/src/"];

/// A subscriber that observes the spans of tokio's tasks, and hides them from the inner subscriber.
pub(super) struct WithTaskSpans<S>(pub(super) S);

/// The ID of every task's span.
const TASK: Id = Id::from_non_zero_u64(std::num::NonZeroU64::MAX);

fn is_task(metadata: &Metadata<'_>) -> bool {
    metadata.name() == "runtime.spawn" && metadata.target().starts_with("tokio::task")
}

impl<S: Subscriber> Subscriber for WithTaskSpans<S> {
    fn enter(&self, span: &Id) {
        if *span != TASK {
            return self.0.enter(span);
        }
        HAS_SPAN.set(true);
        DROPPED.set(DROPPED.get() + u32::from(std::thread::panicking()));
    }

    fn exit(&self, span: &Id) {
        if *span != TASK {
            self.0.exit(span);
        } else if DROPPED.get() > 0 {
            DROPPED.set(DROPPED.get() - 1);
        } else if std::thread::panicking() {
            ESCAPED.set(Some(panics::last()));
        }
    }

    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_task(metadata) { Interest::sometimes() } else { self.0.register_callsite(metadata) }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        is_task(metadata) || self.0.enabled(metadata)
    }

    fn new_span(&self, attributes: &Attributes<'_>) -> Id {
        if is_task(attributes.metadata()) { TASK } else { self.0.new_span(attributes) }
    }

    fn clone_span(&self, span: &Id) -> Id {
        if *span == TASK { TASK } else { self.0.clone_span(span) }
    }

    fn try_close(&self, span: Id) -> bool {
        span != TASK && self.0.try_close(span)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.0.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.0.record_follows_from(span, follows);
    }

    fn event(&self, event: &Event<'_>) {
        self.0.event(event);
    }

    fn current_span(&self) -> Current {
        self.0.current_span()
    }
}
