//! Each call that reports on a member, with its check. Each method returns `None` unless it gets a response.

use http::StatusCode;
use lessor_etcd::proto::etcdserverpb::{
    AlarmRequest, HashKvRequest, Member, MemberListRequest, StatusRequest, StatusResponse,
};
use lessor_etcd::proto::health::HealthCheckRequest;
use lessor_etcd::proto::health::health_check_response::ServingStatus;
use serde_json::Value;

use crate::server::checkers::metrics::{self, Samples};
use crate::server::checkers::{cluster, maintenance};
use crate::server::connection::Connection;
use crate::server::property::Property::Monitoring;

impl Connection<'_> {
    pub(super) async fn member_list(&self, linearizable: bool) -> Option<Vec<Member>> {
        let list = self.api.member_list(MemberListRequest { linearizable });
        let (call, result) = self.call(None, list).await?;
        self.client.check(|model| cluster::member_list(model, &call, linearizable, &result));
        Some(result.ok()?.members)
    }

    pub(super) async fn status(&self) -> Option<StatusResponse> {
        let (call, result) = self.call(None, self.api.status(StatusRequest {})).await?;
        self.client.check(|model| maintenance::status(model, &call, &result));
        result.ok()
    }

    pub(super) async fn alarms(&self) -> Option<()> {
        let (call, result) = self.call(None, self.api.alarms(AlarmRequest::default())).await?;
        self.client.check(|model| maintenance::alarms(model, &call, &result));
        Some(())
    }

    pub(super) async fn hash(&self, revision: i64) -> Option<()> {
        let (call, result) = self.call(None, self.api.hash_kv(HashKvRequest { revision })).await?;
        self.client.check(|model| {
            maintenance::hash(model, call.applied..=model.applied(call.process), revision, &result)
        });
        Some(())
    }

    /// Whether the member can serve linearizable reads, according to a randomly chosen readiness endpoint.
    pub(super) async fn is_ready(&self) -> Option<bool> {
        let client = self.client;
        let call = self.begin();
        let is_ready = if client.one_in(3) {
            self.is_serving("readiness").await?
        } else {
            self.is_healthy(client.pick(&["/health", "/readyz", "/health?serializable=false"]))
                .await?
        };
        if is_ready {
            client.check(|model| maintenance::healthy(model, &call));
        }
        Some(is_ready)
    }

    /// A member is live even without a leader.
    pub(super) async fn check_liveness(&self) -> Option<()> {
        let is_live = match self.client.below(4) {
            0 => self.is_serving("").await?,
            1 => self.api.get("/livez").await? == (StatusCode::OK, "ok\n".into()),
            2 => self.is_healthy("/health?serializable=true").await?,
            _ => self.is_healthy("/readyz?verbose&exclude=linearizable_read").await?,
        };
        self.excuse_removal();
        self.client.check(|model| {
            let is_right = is_live || model.process(self.process).has_stopped;
            Monitoring.require(is_right, || "a running member is not live".to_owned())
        });
        Some(())
    }

    pub(super) async fn check_version(&self) -> Option<()> {
        let (status, text) = self.api.get("/version").await?;
        let versions: Value = serde_json::from_str(&text).unwrap_or_default();
        let is_right = status == StatusCode::OK && versions["etcdserver"] == maintenance::VERSION;
        self.client.check(|_| Monitoring.require(is_right, || format!("the version is {text}")));
        Some(())
    }

    /// The counters of calls can be checked only while the server `is_idle`.
    pub(super) async fn check_metrics(&self, is_idle: bool) -> Option<()> {
        if self.client.profile().has_metrics {
            let call = self.begin();
            let (_, text) = self.api.get("/metrics").await?;
            let samples = Samples::parse(&text);
            self.excuse_removal();
            self.client.check(|model| metrics::gauges(model, &call, &samples));
            if is_idle {
                self.client.check(|model| metrics::counters(model, self.process, &samples));
            }
        }
        Some(())
    }

    async fn is_serving(&self, service: &str) -> Option<bool> {
        let check = self.api.check_health(HealthCheckRequest { service: service.into() });
        let status = self.call(None, check).await?.1.map(|it| it.status());
        let is_right = matches!(status, Ok(ServingStatus::Serving | ServingStatus::NotServing));
        self.client
            .check(|_| Monitoring.require(is_right, || format!("{service:?} is {status:?}")));
        Some(status == Ok(ServingStatus::Serving))
    }

    /// The HTTP status and the body must agree, because probes read the status and scripts read the body.
    async fn is_healthy(&self, path: &str) -> Option<bool> {
        let (status, text) = self.api.get(path).await?;
        let body = serde_json::from_str::<Value>(&text).unwrap_or_default();
        let is_healthy = status == StatusCode::OK;
        let is_right = body["health"] == (if is_healthy { "true" } else { "false" })
            && (body["reason"] == "") == is_healthy
            && (is_healthy || status == StatusCode::SERVICE_UNAVAILABLE);
        self.client
            .check(|_| Monitoring.require(is_right, || format!("{path} gives {status}: {text}")));
        Some(is_healthy)
    }
}
