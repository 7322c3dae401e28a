//! The log of the code under test, with virtual time and the member that wrote each line.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::ValueEnum;
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::{LevelFilter, dynamic_filter_fn};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::host::app::is_of_application;
use crate::host::task::current_member;

/// The log level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Level {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

impl From<Level> for LevelFilter {
    fn from(level: Level) -> Self {
        match level {
            Level::Error => Self::ERROR,
            Level::Warn => Self::WARN,
            Level::Info => Self::INFO,
            Level::Debug => Self::DEBUG,
            Level::Trace => Self::TRACE,
        }
    }
}

/// Starts printing the log of `lessor` and of the user's code to standard error. No `members` means all.
pub(crate) fn start(level: Level, members: &[u64], times: RangeInclusive<Duration>) {
    let members = members.to_vec();
    let is_wanted = dynamic_filter_fn(move |line, _| {
        let is_selected =
            |(at, member)| times.contains(&at) && (members.is_empty() || members.contains(&member));
        (line.target().starts_with("lessor") || is_of_application(line.target(), *line.level()))
            && (line.is_span() || origin().is_some_and(is_selected))
    });
    let lines = tracing_subscriber::fmt::layer()
        .with_timer(VirtualTime)
        .with_ansi(false)
        .with_writer(std::io::stderr);
    tracing_subscriber::registry()
        .with(lines.with_filter(is_wanted))
        .with(LevelFilter::from(level))
        .init();
}

/// The virtual time and the member of the task that is running, or 0 outside a member.
fn origin() -> Option<(Duration, u64)> {
    madsim::time::TimeHandle::try_current()
        .map(|time| (time.elapsed(), current_member().map_or(0, |member| member.0)))
}

struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, to: &mut Writer<'_>) -> fmt::Result {
        let (passed, member) = origin().unwrap_or_default();
        write!(to, "{:>6}.{:03}  member {member}", passed.as_secs(), passed.subsec_millis())
    }
}
