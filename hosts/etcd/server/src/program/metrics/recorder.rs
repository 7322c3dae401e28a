//! Collects the metrics of one server.

use std::sync::Arc;

use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use metrics_exporter_prometheus::{
    Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder,
};

pub(crate) const LEASES: &str = "lessor_leases";
pub(crate) const GRANTED: &str = "lessor_lease_granted_total";
const TTLS: &str = "lessor_lease_ttl_seconds";

/// The metrics of one server.
pub(crate) struct Metrics {
    recorder: Arc<WithoutHiddenLease>,
    handle: PrometheusHandle,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let recorder = recorder();
        Self { handle: recorder.handle(), recorder: WithoutHiddenLease(recorder).into() }
    }

    /// Installs the recorder globally, so that it also collects what the engine and the rest of the process record.
    pub(crate) fn install(self) -> Result<Self, String> {
        metrics::set_global_recorder(self.recorder.clone())
            .map_err(|error| format!("cannot record metrics: {error}"))?;
        Ok(self)
    }

    pub(crate) fn recorder(&self) -> Arc<dyn Recorder + Send + Sync> {
        self.recorder.clone()
    }

    pub(crate) fn render(&self) -> String {
        self.handle.render()
    }

    pub(crate) fn run_upkeep(&self) {
        self.handle.run_upkeep();
    }
}

fn recorder() -> PrometheusRecorder {
    let seconds = [
        0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.0, 2.0, 4.0, 8.0,
        16.0,
    ];
    let ttls = [1.0, 4.0, 16.0, 64.0, 256.0, 1_024.0, 4_096.0];
    let builder = PrometheusBuilder::new()
        .set_buckets(&seconds)
        .and_then(|builder| builder.set_buckets_for_metric(Matcher::Full(TTLS.to_owned()), &ttls));
    builder.expect("there are buckets").build_recorder()
}

/// A recorder that hides the lease for read indexes, which the engine counts. The engine's two counts of leases are
/// taken from the key space instead, and the maximum TTL is left out of the histogram.
struct WithoutHiddenLease(PrometheusRecorder);

struct Ttls(Histogram);

fn is_replaced(key: &Key, metadata: &Metadata<'_>) -> bool {
    [LEASES, GRANTED].contains(&key.name())
        && metadata.target() != concat!(env!("CARGO_CRATE_NAME"), "::program::metrics::prometheus")
}

impl Recorder for WithoutHiddenLease {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_counter(key, unit, description);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_gauge(key, unit, description);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_histogram(key, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        if is_replaced(key, metadata) {
            Counter::noop()
        } else {
            self.0.register_counter(key, metadata)
        }
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        if is_replaced(key, metadata) {
            Gauge::noop()
        } else {
            self.0.register_gauge(key, metadata)
        }
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        let histogram = self.0.register_histogram(key, metadata);
        if key.name() == TTLS { Histogram::from_arc(Arc::new(Ttls(histogram))) } else { histogram }
    }
}

impl HistogramFn for Ttls {
    fn record(&self, seconds: f64) {
        if seconds < lessor::Ttl::MAX.as_duration().as_secs_f64() {
            self.0.record(seconds);
        }
    }
}
