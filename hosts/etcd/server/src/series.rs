//! The metric series that every call updates. They are cached here, so that a call need not look them up.

use std::sync::{Arc, OnceLock};

use metrics::{Counter, Gauge, Histogram, Recorder};

/// The server's series, or `None` if it exports no metrics.
#[derive(Clone, Default)]
pub(crate) struct Statistics(pub(crate) Option<Arc<Series>>);

pub(crate) struct Series {
    pub(crate) recorder: Arc<dyn Recorder + Send + Sync>,
    /// The series of each method, in the order of `METHODS`.
    pub(crate) methods: Vec<MethodSeries>,
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
    pub(crate) pending: Gauge,
    pub(crate) failed: Counter,
}

pub(crate) struct MethodSeries {
    pub(crate) started: Counter,
    pub(crate) succeeded: Counter,
    /// Registered only once the method is called, since a histogram has many buckets.
    pub(crate) duration: OnceLock<Histogram>,
}
