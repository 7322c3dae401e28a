//! The calls that report on this member, or work on its store.

use std::time::Duration;

use futures_util::{Stream, TryStreamExt as _, stream};
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::alarm_request::AlarmAction;
use lessor_etcd::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, AuthStatusRequest, AuthStatusResponse,
    AuthenticateRequest, AuthenticateResponse, DefragmentRequest, DefragmentResponse,
    SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
};
use lessor_etcd::proto::health::health_check_response::ServingStatus;
use lessor_etcd::proto::health::{HealthCheckRequest, HealthCheckResponse};
use lessor_raft::{MemberState, Wait};
use tokio::sync::oneshot;
use tonic::Status;

use super::handler::Context;
use crate::service::ETCD_VERSION;
use crate::status::status;

const HEALTH_INTERVAL: Duration = Duration::from_millis(500);
const SPLIT_BRAIN: &str =
    "split brain: a recovered cluster and its old one both serve; stop one of them";

impl Context {
    pub(super) async fn status(&self, _: StatusRequest) -> Result<StatusResponse, Status> {
        let usage = self.engine.node.usage().await.map_err(status)?;
        let stats = self.engine.group.stats().await.map_err(|_| status(Error::Stopped))?;
        let status = self.engine.group.status().await.map_err(|_| status(Error::Stopped))?;
        let errors = [(status.leader.is_none(), Error::NoLeader), (usage.is_full, Error::NoSpace)];
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        Ok(StatusResponse {
            header: self.engine.node.header(),
            version: ETCD_VERSION.to_owned(),
            db_size: signed(self.service.file_bytes().await),
            db_size_in_use: signed(usage.bytes),
            leader: status.leader.map_or(0, |leader| leader.0),
            raft_index: status.committed.0,
            raft_term: status.term.0,
            raft_applied_index: status.applied.0,
            errors: errors
                .iter()
                .filter(|(applies, _)| *applies)
                .map(|(_, error)| error.to_string())
                .chain(status.wait.as_ref().map(Wait::to_string))
                .chain(stats.is_split.then(|| SPLIT_BRAIN.to_owned()))
                .collect(),
            is_learner: status.state == MemberState::Learner,
        })
    }

    pub(super) async fn alarm(&self, request: AlarmRequest) -> Result<AlarmResponse, Status> {
        if request.action != i32::from(AlarmAction::Get) {
            return Err(Status::unimplemented(
                "lessor-server does not implement changes of alarms; NOSPACE ends by itself when keys are deleted",
            ));
        }
        let node = &self.engine.node;
        node.sync().await.map_err(status)?;
        let alarm =
            AlarmMember { member_id: self.service.config.own.id, alarm: AlarmType::Nospace.into() };
        let alarms = Vec::from_iter(node.usage().await.map_err(status)?.is_full.then_some(alarm));
        Ok(AlarmResponse { header: node.header(), alarms })
    }

    pub(super) async fn defragment(
        &self,
        _: DefragmentRequest,
    ) -> Result<DefragmentResponse, Status> {
        self.require_admin()?;
        let (reply, result) = oneshot::channel();
        let _ = self
            .service
            .process
            .defragmentations
            .as_ref()
            .map(move |requests| requests.send(reply));
        result.await.map_err(|_| status(Error::Stopped))?.map_err(Status::internal)?;
        Ok(DefragmentResponse { header: self.service.engine().node.header() })
    }

    /// Streams a verified backup, and then its SHA-256, which etcd's client requires.
    pub(super) async fn snapshot(
        &self,
        _: SnapshotRequest,
    ) -> Result<impl Stream<Item = Result<SnapshotResponse, Status>> + use<>, Status> {
        self.require_admin()?;
        let failed =
            |error: std::io::Error| Status::internal(format!("cannot take a snapshot: {error}"));
        let _gate = self.service.gate.read().await;
        // A defragmentation may have replaced the engine meanwhile.
        let engine = self.service.engine();
        let roster = engine.group.roster().await.map_err(|_| status(Error::Stopped))?;
        // Without a leader, the backup is refused unless the whole log is applied.
        if roster.leader.is_some() {
            engine.node.sync().await.map_err(status)?;
        }
        let backups = engine.backups.as_ref().filter(|_| roster.get(roster.member).is_some());
        let backups = backups
            .ok_or_else(|| Status::unavailable("this member has not joined its cluster yet"))?;
        let extensions = self.service.process.extensions.as_ref().expect("a flag has allowed this");
        let chunks = extensions.snapshot(self.service.clone(), backups).await.map_err(failed)?;
        let header = self.engine.node.header();
        Ok(chunks.map_ok(move |chunk| SnapshotResponse { header, ..chunk }).map_err(failed))
    }

    pub(super) async fn auth_status(
        &self,
        _: AuthStatusRequest,
    ) -> Result<AuthStatusResponse, Status> {
        Ok(AuthStatusResponse {
            header: self.engine.node.header(),
            enabled: false,
            auth_revision: 1,
        })
    }

    /// Always fails, with the error after which a client with credentials continues without them.
    pub(super) async fn authenticate(
        &self,
        _: AuthenticateRequest,
    ) -> Result<AuthenticateResponse, Status> {
        Err(Status::failed_precondition("etcdserver: authentication is not enabled"))
    }

    pub(super) async fn check_health(
        &self,
        request: HealthCheckRequest,
    ) -> Result<HealthCheckResponse, Status> {
        let status = self.serving_status(&request);
        if status == ServingStatus::ServiceUnknown {
            return Err(Status::not_found("unknown service; ask for \"\" or \"readiness\""));
        }
        Ok(HealthCheckResponse { status: status.into() })
    }

    pub(super) async fn watch_health(
        &self,
        request: HealthCheckRequest,
    ) -> Result<impl Stream<Item = Result<HealthCheckResponse, Status>> + use<>, Status> {
        Ok(stream::unfold((self.clone(), request, None), |(context, request, last)| async move {
            while last == Some(context.serving_status(&request)) {
                tokio::time::sleep(HEALTH_INTERVAL).await;
            }
            let status = context.serving_status(&request);
            Some((
                Ok(HealthCheckResponse { status: status.into() }),
                (context, request, Some(status)),
            ))
        }))
    }

    /// As in etcd, the server as a whole is serving even without a leader.
    fn serving_status(&self, request: &HealthCheckRequest) -> ServingStatus {
        match (&*request.service, self.service.health()) {
            ("", Err(Error::Stopped)) | ("readiness", Err(_)) => ServingStatus::NotServing,
            ("" | "readiness", _) => ServingStatus::Serving,
            _ => ServingStatus::ServiceUnknown,
        }
    }
}
