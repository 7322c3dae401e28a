//! `/metrics`. Where a metric means the same as one of etcd, it has that name too, for etcd's alerts and dashboards.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use lessor_etcd::{Node, Usage};
use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    counter, gauge, with_local_recorder,
};
use metrics_exporter_prometheus::{
    Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder,
};

use crate::class::Class;
use crate::rpc::Statistics;
use crate::service::{ETCD_VERSION, Service};

/// Ours, etcd's, and the label that etcd has for `peer`.
const ALIASES: &[(&str, &str, &str)] = &[
    ("lessor_backend_flush_duration_seconds", "etcd_disk_backend_commit_duration_seconds", ""),
    ("lessor_is_primary", "etcd_server_is_leader", ""),
    ("lessor_lease_expired_total", "etcd_debugging_server_lease_expired_total", ""),
    ("lessor_lease_granted_total", "etcd_debugging_lease_granted_total", ""),
    ("lessor_lease_renewed_total", "etcd_debugging_lease_renewed_total", ""),
    ("lessor_lease_revoked_total", "etcd_debugging_lease_revoked_total", ""),
    ("lessor_lease_ttl_seconds", "etcd_debugging_lease_ttl_total", ""),
    ("lessor_raft_applied", "etcd_server_proposals_applied_total", ""),
    ("lessor_raft_committed", "etcd_server_proposals_committed_total", ""),
    ("lessor_raft_has_leader", "etcd_server_has_leader", ""),
    ("lessor_raft_leader_changes_total", "etcd_server_leader_changes_seen_total", ""),
    ("lessor_raft_received_bytes_total", "etcd_network_peer_received_bytes_total", "From"),
    ("lessor_raft_save_duration_seconds", "etcd_disk_wal_fsync_duration_seconds", ""),
    ("lessor_raft_send_failures_total", "etcd_network_peer_sent_failures_total", "To"),
    ("lessor_raft_sent_bytes_total", "etcd_network_peer_sent_bytes_total", "To"),
    ("lessor_server_compacted_revision", "etcd_debugging_mvcc_compact_revision", ""),
    ("lessor_server_keys", "etcd_debugging_mvcc_keys_total", ""),
    ("lessor_server_quota_bytes", "etcd_server_quota_backend_bytes", ""),
    ("lessor_server_revision", "etcd_debugging_mvcc_current_revision", ""),
    ("lessor_server_used_bytes", "etcd_mvcc_db_total_size_in_use_in_bytes", ""),
];
const LEASES: &str = "lessor_leases";
const GRANTED: &str = "lessor_lease_granted_total";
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

    /// Also collects what the rest of the process records, such as the engine.
    pub(crate) fn install(self) -> Result<Self, String> {
        metrics::set_global_recorder(self.recorder.clone())
            .map_err(|error| format!("cannot record metrics: {error}"))?;
        Ok(self)
    }

    pub(crate) fn of_calls(&self) -> Statistics {
        Statistics::register(self.recorder.clone())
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

pub(crate) async fn render(service: &Service) -> String {
    let Some(Metrics { recorder, handle }) = &service.process.metrics else { return String::new() };
    let node = service.engine().node.clone();
    // A member whose disk hangs must still report the rest.
    let sizes = async { Some((node.usage().await.ok()?, service.file_bytes().await)) };
    let sizes = tokio::time::timeout(Duration::from_secs(1), sizes).await.ok().flatten();
    with_local_recorder(&**recorder, || set_gauges(service, &node, sizes));
    let text = handle.render();
    [aliases(&text), service.process.is_real.then(process).unwrap_or_default(), text].concat()
}

fn set_gauges(service: &Service, node: &Node, sizes: Option<(Usage, u64)>) {
    if let Some((usage, file_bytes)) = sizes {
        gauge!("lessor_server_keys").set(usage.keys as f64);
        gauge!("lessor_server_used_bytes").set(usage.bytes as f64);
        gauge!("lessor_server_compacted_revision").set(usage.compacted as f64);
        // etcd's alerts compare it with the quota, which here counts memory. It must reach the quota as writes are refused.
        let needed = if usage.is_full { service.config.node.quota } else { usage.needed_quota };
        gauge!("etcd_mvcc_db_total_size_in_bytes")
            .set(needed.max(usage.bytes).max(file_bytes) as f64);
        gauge!(LEASES).set(usage.leases as f64);
        counter!(GRANTED).absolute(usage.granted);
    }
    gauge!("lessor_server_quota_bytes").set(service.config.node.quota as f64);
    gauge!("lessor_server_revision").set(node.header().unwrap_or_default().revision as f64);
    gauge!("lessor_server_healthy").set(u8::from(service.health().is_ok()));
    gauge!("lessor_server_waiting_streams").set(service.admission.calls(Class::Waiting) as f64);
    gauge!("lessor_server_keep_alive_streams")
        .set(service.admission.calls(Class::KeepAlive) as f64);
    gauge!("etcd_server_id", "server_id" => format!("{:x}", service.config.own.id)).set(1);
    gauge!("etcd_server_version", "server_version" => ETCD_VERSION).set(1);
}

/// Copies the lines of each metric that etcd has too.
fn aliases(text: &str) -> String {
    let mut copies = String::new();
    for line in text.lines() {
        let sample = line.trim_start_matches("# TYPE ").trim_start_matches("# HELP ");
        let name = sample.split([' ', '{']).next().unwrap_or_default();
        let is_of = |ours: &str| {
            name.strip_prefix(ours)
                .is_some_and(|rest| ["", "_bucket", "_sum", "_count"].contains(&rest))
        };
        if let Some((ours, theirs, peer)) = ALIASES.iter().find(|(ours, ..)| is_of(ours)) {
            copies += &line.replacen(ours, theirs, 1).replacen("{peer=", &format!("{{{peer}="), 1);
            copies.push('\n');
        }
    }
    copies
}

/// Written here, because `metrics` has no counter of fractions.
fn process() -> String {
    let (process, mut text) = (metrics_process::collector::collect(), String::new());
    let whole = |value: Option<u64>| value.map(|value| value as f64);
    for (name, kind, value) in [
        ("cpu_seconds_total", "counter", process.cpu_seconds_total),
        ("open_fds", "gauge", whole(process.open_fds)),
        ("max_fds", "gauge", whole(process.max_fds)),
        ("resident_memory_bytes", "gauge", whole(process.resident_memory_bytes)),
        ("virtual_memory_bytes", "gauge", whole(process.virtual_memory_bytes)),
        ("start_time_seconds", "gauge", whole(process.start_time_seconds)),
    ] {
        if let Some(value) = value {
            writeln!(text, "# TYPE process_{name} {kind}\nprocess_{name} {value}")
                .expect("a string grows");
        }
    }
    text
}

/// The engine counts the lease that serves read indexes. So its two counts of leases are taken from the key space
/// instead, and the longest TTL is left out.
struct WithoutHiddenLease(PrometheusRecorder);

struct Ttls(Histogram);

fn is_replaced(key: &Key, metadata: &Metadata<'_>) -> bool {
    [LEASES, GRANTED].contains(&key.name()) && metadata.target() != module_path!()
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
