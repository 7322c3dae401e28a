//! Where the log goes, and what is added to it.

use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};

use tracing::field::Field;
use tracing::{Event, Level, Subscriber, warn};
use tracing_subscriber::filter::{Targets, filter_fn};
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt as _};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, fmt};

use super::log_queue::LogQueue;

/// Returns the queue of each output. Drain them before the process exits.
pub(crate) fn install(level: Level, outputs: &[String]) -> Result<Vec<LogQueue>, String> {
    let queues = outputs.iter().map(|output| open(output)).collect::<Result<Vec<_>, _>>()?;
    let writers = queues.iter().cloned().map(|queue| BoxMakeWriter::new(move || queue.clone()));
    let writer = writers.reduce(|all, next| BoxMakeWriter::new(all.and(next)));
    let text = fmt::layer()
        .with_writer(writer.expect("it has a default"))
        .with_target(false)
        .with_ansi(false);
    // The engine enters its span at every poll, which slows each request. That span only names the member, and a
    // server has just one.
    let shows_spans = level >= Level::DEBUG;
    let filter = filter_fn(move |metadata| {
        *metadata.level() <= level && (shows_spans || !metadata.is_span())
    });
    tracing_subscriber::registry()
        .with(text.with_filter(filter.with_max_level_hint(level)))
        .with(BadAuthority.with_filter(Targets::new().with_target("h2::server", Level::DEBUG)))
        .init();
    Ok(queues)
}

fn open(output: &str) -> Result<LogQueue, String> {
    Ok(match output {
        // Under systemd, standard error is the journal.
        "stderr" | "default" | "systemd/journal" => LogQueue::new(std::io::stderr()),
        "stdout" => LogQueue::new(std::io::stdout()),
        path => LogQueue::new(File::options().append(true).create(true).open(path).map_err(
            |error| {
                format!("--log-outputs: cannot open {path}: {error}; name another file, or stderr")
            },
        )?),
    })
}

/// Rate-limits a warning that clients cause in a loop: the first 16 occurrences are logged, and then every power of
/// two.
pub(crate) struct Backoff(AtomicU64);

impl Backoff {
    pub(crate) const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// The number of this occurrence, if it is to be logged.
    pub(crate) fn count(&self) -> Option<u64> {
        let count = self.0.fetch_add(1, Ordering::Relaxed) + 1;
        (count <= 16 || count.is_power_of_two()).then_some(count)
    }
}

/// Warns when h2 resets a call whose `:authority` is not a host and port. h2 does that before any handler sees the
/// call, has no setting for it, and reports it only in its debug log.
struct BadAuthority;

impl<S: Subscriber> Layer<S> for BadAuthority {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        static RESETS: Backoff = Backoff::new();
        event.record(&mut |_: &Field, message: &dyn std::fmt::Debug| {
            let cause = format!("{message:?}");
            if cause.contains("malformed authority")
                && let Some(resets) = RESETS.count()
            {
                // Log from a task, because tracing does not support an event within an event.
                tokio::spawn(async move { warn!(cause, resets, "{REMEDY}") });
            }
        });
    }
}

const REMEDY: &str = "reset a call whose :authority is not HOST:PORT; in the client, set the channel option \
    grpc.default_authority, give it one endpoint, or upgrade etcd's Go client to 3.5.1 or later";
