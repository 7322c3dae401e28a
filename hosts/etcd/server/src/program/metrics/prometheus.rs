//! `/metrics`. Where a metric means the same as one of etcd, it has that name too, for etcd's alerts and dashboards.

use std::time::Duration;

use lessor_etcd::{Node, Usage};
use metrics::{counter, gauge, with_local_recorder};

use super::recorder::{GRANTED, LEASES, Metrics};
use crate::admission::class::Class;
use crate::service::{ETCD_VERSION, Service};

/// Each entry has our metric's name, etcd's name for it, and etcd's name for the label `peer`.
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

pub(crate) async fn render(service: &Service, metrics: &Metrics) -> String {
    let node = service.engine().node.clone();
    // A member whose disk hangs must still report the rest.
    let sizes = async { Some((node.usage().await.ok()?, service.file_bytes().await)) };
    let sizes = tokio::time::timeout(Duration::from_secs(1), sizes).await.ok().flatten();
    with_local_recorder(&*metrics.recorder(), || set_gauges(service, &node, sizes));
    let text = metrics.render();
    [aliases(&text), service.process.machine.process_metrics(), text].concat()
}

fn set_gauges(service: &Service, node: &Node, sizes: Option<(Usage, u64)>) {
    if let Some((usage, file_bytes)) = sizes {
        gauge!("lessor_server_keys").set(usage.keys as f64);
        gauge!("lessor_server_used_bytes").set(usage.bytes as f64);
        gauge!("lessor_server_compacted_revision").set(usage.compacted as f64);
        // etcd's alerts compare this gauge with the quota, which here counts memory. The gauge must reach the quota
        // when writes are refused.
        let needed = if usage.is_full { service.config.node.quota } else { usage.needed_quota };
        gauge!("etcd_mvcc_db_total_size_in_bytes")
            .set(needed.max(usage.bytes).max(file_bytes) as f64);
        gauge!(LEASES).set(usage.leases as f64);
        counter!(GRANTED).absolute(usage.granted);
    }
    counter!("lessor_server_dropped_log_lines_total")
        .absolute(service.process.machine.dropped_log_lines());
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
