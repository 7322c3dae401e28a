//! The exporter of metrics that a simulated process has.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex};

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit, with_local_recorder,
};

use super::lock;
use crate::model::{Metric, Metrics};

/// Collects the metrics of one process's engine, if it exports any.
#[derive(Clone, Default)]
pub(super) struct Exporter(Arc<Mutex<Option<Metrics>>>);

impl Exporter {
    /// The current values.
    pub(super) fn shown(&self) -> Option<Metrics> {
        *lock(&self.0)
    }

    /// Runs a task with this exporter as its only metrics recorder.
    pub(super) async fn export<T>(&self, task: impl Future<Output = T>) -> T {
        let mut task = pin!(task);
        poll_fn(|cx| with_local_recorder(self, || task.as_mut().poll(cx))).await
    }

    /// Registers one of the engine's metrics. Returns `None` for any other, such as the log's.
    fn register(&self, key: &Key) -> Option<Arc<Shown>> {
        let metric = key.name().parse().ok()?;
        lock(&self.0).get_or_insert_default();
        Some(Arc::new(Shown { metric, of: self.clone() }))
    }
}

impl Recorder for Exporter {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        self.register(key).map_or_else(Counter::noop, |shown| Counter::from_arc(shown))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        self.register(key).map_or_else(Gauge::noop, |shown| Gauge::from_arc(shown))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.register(key).map_or_else(Histogram::noop, |shown| Histogram::from_arc(shown))
    }
}

/// One metric.
struct Shown {
    metric: Metric,
    of: Exporter,
}

impl Shown {
    fn change(&self, change: impl FnOnce(f64) -> f64) {
        let mut shown = lock(&self.of.0);
        let value = &mut shown.get_or_insert_default()[self.metric];
        *value = change(*value);
    }
}

impl CounterFn for Shown {
    fn increment(&self, by: u64) {
        self.change(|value| value + by as f64);
    }

    fn absolute(&self, to: u64) {
        self.change(|value| value.max(to as f64));
    }
}

impl GaugeFn for Shown {
    fn increment(&self, by: f64) {
        self.change(|value| value + by);
    }

    fn decrement(&self, by: f64) {
        self.change(|value| value - by);
    }

    fn set(&self, to: f64) {
        self.change(|_| to);
    }
}

impl HistogramFn for Shown {
    fn record(&self, what: f64) {
        self.change(|value| value + what);
    }
}
