//! The series that every call updates, so that it looks up none.

use std::sync::{Arc, OnceLock};

use metrics::{Counter, Gauge, Histogram, Recorder};

/// Empty in a server that exports no metrics.
#[derive(Clone, Default)]
pub(crate) struct Statistics(pub(crate) Option<Arc<Series>>);

pub(crate) struct Series {
    pub(crate) recorder: Arc<dyn Recorder + Send + Sync>,
    /// In the order of the table of methods.
    pub(crate) methods: Vec<MethodSeries>,
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
    pub(crate) pending: Gauge,
    pub(crate) failed: Counter,
}

pub(crate) struct MethodSeries {
    pub(crate) started: Counter,
    pub(crate) succeeded: Counter,
    /// Only for methods that were called, since it has many buckets.
    pub(crate) duration: OnceLock<Histogram>,
}
