//! Puts a client's `tracing` events and `log` records into the trace.

use std::cell::RefCell;
use std::fmt::{Debug, Write as _};
use std::sync::LazyLock;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::registry::{LookupSpan, Scope};

use super::process::Process;

thread_local! {
    /// The process whose task is being polled.
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
}

/// There are two dispatchers, because with a single one `tracing` disables a call site permanently if another thread
/// reaches it first.
static DISPATCHERS: LazyLock<[Dispatch; 2]> = LazyLock::new(|| [(); 2].map(|()| new_dispatcher()));

fn new_dispatcher() -> Dispatch {
    let subscriber = tracing_subscriber::registry().with(ToTrace);
    #[cfg(tokio_unstable)]
    let subscriber = super::tasks::WithTaskSpans(subscriber);
    subscriber.into()
}

/// Which lines a test wants. Without a filter it gets all of `tracing`, and none of `log`.
#[derive(Clone, Default)]
pub(crate) struct LogFilter(Option<Targets>);

impl LogFilter {
    /// Parses a filter, and installs the logger. That cannot be the default: `log` has one logger for the whole
    /// program, so a test that installs its own afterwards would panic.
    pub(crate) fn install(directives: &str) -> Result<Self, String> {
        static IS_INSTALLED: LazyLock<bool> = LazyLock::new(|| {
            log::set_logger(&ToTrace).map(|()| log::set_max_level(log::LevelFilter::Trace)).is_ok()
        });
        let targets = directives.parse().map_err(|error| {
            format!("the log filter {directives:?} is invalid: {error}; use one like \"info,my_crate=debug\"")
        })?;
        if !*IS_INSTALLED {
            return Err("`log_filter` cannot capture `log`, because the test program has installed another logger; \
                        remove that call, such as `env_logger::init`".to_owned());
        }
        Ok(Self(Some(targets)))
    }
}

pub(super) fn capture<T>(process: &Process, poll: impl FnOnce() -> T) -> T {
    CURRENT.set(Some(process.clone()));
    let output = dispatch(poll);
    CURRENT.take();
    output
}

/// Runs `work` under the simulator's dispatcher. A span must be closed under the dispatcher that has opened it.
pub(super) fn dispatch<T>(work: impl FnOnce() -> T) -> T {
    tracing::dispatcher::with_default(&DISPATCHERS[0], work)
}

pub(crate) fn is_of_application(target: &str, level: Level) -> bool {
    match target.split("::").next() {
        Some("madsim" | "lessor" | "lessor_raft") => false,
        // tokio's instrumentation, for its console.
        Some("runtime" | "tokio") if level == Level::TRACE => false,
        // Transports log every frame.
        Some("h2" | "hyper" | "hyper_util" | "mio" | "tokio_util" | "tonic" | "tower") => {
            level <= Level::INFO
        }
        _ => true,
    }
}

/// Whether to log this for an operator's hosts, where lessor's own crates are the application.
fn is_of_host(target: &str, level: Level) -> bool {
    target.starts_with("lessor") && level <= Level::WARN
}

fn has_hosts() -> bool {
    let has_hosts = |current: &RefCell<Option<Process>>| {
        current.borrow().as_ref().is_some_and(|process| process.options.has_hosts)
    };
    CURRENT.try_with(has_hosts) == Ok(true)
}

/// Whether a line passes the test's filter; `None` if the test has no filter.
fn passes_filter(target: &str, level: Level) -> Option<bool> {
    let passes = |current: &RefCell<Option<Process>>| {
        Some(current.borrow().as_ref()?.options.log_filter.0.as_ref()?.would_enable(target, &level))
    };
    CURRENT.try_with(passes).ok()?
}

fn write(text: &str) {
    if let Some(process) = CURRENT.with_borrow(Clone::clone) {
        process.note("log", text);
    }
}

/// The fields of a span or an event, as text.
#[derive(Default)]
struct Fields(String);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let space = if self.0.is_empty() { "" } else { " " };
        let _ = match field.name() {
            "message" => write!(self.0, "{space}{value:?}"),
            name => write!(self.0, "{space}{name}={value:?}"),
        };
    }
}

struct ToTrace;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for ToTrace {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        let is_wanted = is_of_application(metadata.target(), *metadata.level())
            || is_of_host(metadata.target(), *metadata.level());
        if is_wanted { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        let target = metadata.target();
        let level = *metadata.level();
        let is_wanted =
            is_of_application(target, level) || is_of_host(target, level) && has_hosts();
        is_wanted && passes_filter(target, level) != Some(false)
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        context.span(id).inspect(|span| span.extensions_mut().insert(fields));
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<Fields>()
        {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut text = String::new();
        let mut fields = Fields::default();
        for span in context.event_scope(event).into_iter().flat_map(Scope::from_root) {
            let _ = match span.extensions().get::<Fields>().filter(|it| !it.0.is_empty()) {
                Some(Fields(fields)) => write!(text, "{}{{{fields}}}: ", span.name()),
                None => write!(text, "{}: ", span.name()),
            };
        }
        event.record(&mut fields);
        write(&(text + &fields.0));
    }
}

impl log::Log for ToTrace {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        let level = match metadata.level() {
            log::Level::Error => Level::ERROR,
            log::Level::Warn => Level::WARN,
            log::Level::Info => Level::INFO,
            log::Level::Debug => Level::DEBUG,
            log::Level::Trace => Level::TRACE,
        };
        passes_filter(metadata.target(), level) == Some(true)
            && is_of_application(metadata.target(), level)
    }

    fn log(&self, record: &log::Record<'_>) {
        if log::Log::enabled(self, record.metadata()) {
            write(&record.args().to_string());
        }
    }

    fn flush(&self) {}
}
