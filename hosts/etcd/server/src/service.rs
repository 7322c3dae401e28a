//! What all connections share, and the calls that report on this member.

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use lessor_etcd::proto::etcdserverpb::{AlarmMember, AlarmResponse, AlarmType, StatusResponse};
use lessor_etcd::{Error, Node};
use lessor_raft::{MemberState, Status};
use metrics::gauge;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tokio::sync::{Notify, Semaphore};

use crate::admission::{Admission, Class};
use crate::config::Config;

/// The version whose behaviour is matched. Clients choose paths and features by it.
pub(crate) const ETCD_VERSION: &str = "3.5.16";

pub(crate) struct Service {
    pub(crate) node: Node,
    pub(crate) admission: Admission,
    pub(crate) metrics: PrometheusHandle,
    pub(crate) tick: Duration,
    /// Has no permits; closing it wakes all connections.
    pub(crate) shutdown: Semaphore,
    store: PathBuf,
    quota: u64,
    status: Mutex<Status>,
    /// The result of the last probe.
    health: Mutex<Result<(), Error>>,
    probe_failed: Notify,
}

pub(crate) fn install_metrics() -> Result<PrometheusHandle, String> {
    let buckets =
        [0.001, 0.004, 0.016, 0.064, 0.256, 1.0, 4.0, 16.0, 64.0, 256.0, 1_024.0, 4_096.0];
    let installed = PrometheusBuilder::new()
        .set_buckets(&buckets)
        .and_then(PrometheusBuilder::install_recorder);
    installed.map_err(|error| format!("cannot record metrics: {error}"))
}

impl Service {
    pub(crate) fn new(
        config: &Config,
        node: Node,
        status: Status,
        metrics: PrometheusHandle,
    ) -> Self {
        Self {
            node,
            admission: Admission::new(config.max_streams as usize),
            metrics,
            tick: config.raft.tick,
            shutdown: Semaphore::new(0),
            store: config.raft.path.clone(),
            quota: config.node.quota,
            status: Mutex::new(status),
            health: Mutex::new(Err(Error::NoLeader)),
            probe_failed: Notify::new(),
        }
    }

    pub(crate) fn status(&self) -> Status {
        self.status.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_status(&self, status: Status) {
        self.node.set_term(status.term);
        *self.status.lock().unwrap_or_else(PoisonError::into_inner) = status;
    }

    pub(crate) fn health(&self) -> Result<(), Error> {
        *self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_health(&self, health: Result<(), Error>) {
        *self.health.lock().unwrap_or_else(PoisonError::into_inner) = health;
        if health.is_err() {
            self.probe_failed.notify_waiters();
        }
    }

    /// Returns when a stream should move to another member: this one has no leader and the client requires one, or
    /// the stream waits for a replica that lags behind a working cluster or is about to close.
    pub(crate) async fn unfit(&self, requires_leader: bool, needs_replica: bool) -> Error {
        loop {
            tokio::select! {
                biased;
                _ = self.shutdown.acquire(), if needs_replica => return Error::Stopped,
                () = self.probe_failed.notified() => match self.health() {
                    Err(Error::NoLeader) if requires_leader => return Error::NoLeader,
                    Err(error) if needs_replica && error != Error::NoLeader => return error,
                    _ => {}
                },
            }
        }
    }

    /// Closes the connections to new calls, and returns when those in flight have ended and left their queues.
    pub(crate) async fn drain(&self) {
        self.shutdown.close();
        while self.admission.calls(Class::Request) + self.admission.calls(Class::Release) > 0
            || self.node.has_waiters()
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(crate) async fn report_status(&self) -> Result<StatusResponse, Error> {
        let (status, usage) = (self.status(), self.node.usage().await?);
        let errors = [(status.leader.is_none(), Error::NoLeader), (usage.is_full, Error::NoSpace)];
        let (store, signed) =
            (self.store.clone(), |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX));
        let file =
            crate::rpc::blocking(move || store.metadata().map_or(0, |file| file.len())).await;
        Ok(StatusResponse {
            header: self.node.header(),
            version: ETCD_VERSION.to_owned(),
            db_size: signed(file),
            db_size_in_use: signed(usage.bytes),
            leader: status.leader.map_or(0, |leader| leader.0),
            raft_index: status.committed.0,
            raft_term: status.term.0,
            raft_applied_index: status.applied.0,
            errors: errors
                .iter()
                .filter(|(applies, _)| *applies)
                .map(|(_, error)| error.to_string())
                .collect(),
            is_learner: status.state == Some(MemberState::Learner),
        })
    }

    pub(crate) async fn report_alarms(&self) -> Result<AlarmResponse, Error> {
        self.node.sync().await?;
        let alarm =
            AlarmMember { member_id: self.status().member.0, alarm: AlarmType::Nospace.into() };
        let alarms = Vec::from_iter(self.node.usage().await?.is_full.then_some(alarm));
        Ok(AlarmResponse { header: self.node.header(), alarms })
    }

    pub(crate) async fn report_metrics(&self) -> String {
        // A member whose commit hangs must still report the rest.
        if let Ok(Ok(usage)) = tokio::time::timeout(Duration::from_secs(1), self.node.usage()).await
        {
            gauge!("lessor_server_keys").set(usage.keys as f64);
            gauge!("lessor_server_used_bytes").set(usage.bytes as f64);
            gauge!("lessor_server_compacted_revision").set(usage.compacted as f64);
        }
        gauge!("lessor_server_quota_bytes").set(self.quota as f64);
        gauge!("lessor_server_revision")
            .set(self.node.header().unwrap_or_default().revision as f64);
        gauge!("lessor_server_healthy").set(u8::from(self.health().is_ok()));
        gauge!("lessor_server_waiting_streams").set(self.admission.calls(Class::Waiting) as f64);
        gauge!("lessor_server_keep_alive_streams")
            .set(self.admission.calls(Class::KeepAlive) as f64);
        self.metrics.render()
    }
}
