//! A client that monitors and administers the cluster. The simulator's own operator changes the members, so the
//! changes that this one asks for must be refused.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use lessor_etcd::proto::etcdserverpb::{
    AlarmRequest, AuthStatusRequest, AuthenticateRequest, DefragmentRequest, MemberAddRequest,
    MemberRemoveRequest, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest,
};
use lessor_etcd::proto::health::HealthCheckRequest;
use lessor_etcd::proto::health::health_check_response::ServingStatus;
use prost::Message;
use test_support::etcd::requests;
use tonic::{Code, Status};

use crate::server::checkers::{self, cluster};
use crate::server::client::Client;
use crate::server::connection::Connection;
use crate::server::front::{Method, error_of};
use crate::server::property::Property::{Membership, Monitoring, Validation};

const UNKNOWN_MEMBER: u64 = 99;

pub(super) async fn run(client: &Client) {
    client
        .repeat_until_audit(async || {
            let connection = Connection::any(client).await;
            for _ in 0..client.below(8) {
                Box::pin(act(&connection)).await;
                client.pause(500).await;
            }
        })
        .await;
}

async fn act(connection: &Connection<'_>) -> Option<()> {
    let client = connection.client;
    match client.below(24) {
        0..3 => connection.status().await.map(drop),
        3 => connection.alarms().await,
        4..6 => connection.member_list(client.one_in(2)).await.map(drop),
        6..8 => connection.is_ready().await.map(drop),
        8..10 => connection.check_liveness().await,
        10 => connection.check_version().await,
        11..13 => connection.check_metrics(false).await,
        13..15 => compare_hashes(client).await,
        15 => watch_health(connection).await,
        16 => {
            let (_, result) =
                connection.call(None, connection.api.auth_status(AuthStatusRequest {})).await?;
            let is_right = result.is_ok_and(|it| !it.enabled);
            client.check(|_| Monitoring.require(is_right, || format!("got {result:?}")));
            Some(())
        }
        // The members must settle before the audit.
        17..19 if client.until_audit() > Duration::from_secs(2) => move_leader(connection).await,
        _ => be_refused(connection).await,
    }
}

async fn compare_hashes(client: &Client) -> Option<()> {
    let revision =
        if client.one_in(4) { client.pick(&[0, -1]) } else { requests::revision(client) };
    let hash = async |member| Connection::open(client, member).await.hash(revision).await;
    let all = join_all(client.process.members().into_iter().map(hash));
    client.executor().timeout(Duration::from_millis(500), all).await.map(drop)
}

/// A health watch reports the status immediately, and then each change.
async fn watch_health(connection: &Connection<'_>) -> Option<()> {
    use ServingStatus::{NotServing, ServiceUnknown, Serving};
    let client = connection.client;
    let mut last = None;
    let (service, possible) = client.pick(&[
        ("", &[Serving, NotServing][..]),
        ("readiness", &[Serving, NotServing]),
        ("other", &[ServiceUnknown]),
    ]);
    let mut responses =
        connection.api.watch_health(&HealthCheckRequest { service: service.into() });
    loop {
        let next = client.executor().timeout(client.millis(1_200), responses.next()).await?;
        let status = next.expect("it ends with an error").ok()?.status();
        let is_right = possible.contains(&status) && last.replace(status) != Some(status);
        client.check(|_| Monitoring.require(is_right, || format!("{service:?} turns {status:?}")));
    }
}

async fn move_leader(connection: &Connection<'_>) -> Option<()> {
    let client = connection.client;
    let target_id = if client.one_in(5) { UNKNOWN_MEMBER } else { client.member().0 };
    let method =
        Method("etcdserverpb.Maintenance/MoveLeader", &["maintenance/transfer-leadership"]);
    let result: Result<MoveLeaderResponse, _> =
        call(connection, method, &MoveLeaderRequest { target_id }).await?;
    let serves_admin = connection.api.server.flags.serves_admin;
    client.check(|model| match &result {
        Ok(MoveLeaderResponse { header: Some(header) })
            if serves_admin && target_id != UNKNOWN_MEMBER =>
        {
            cluster::leader(model, header.raft_term, target_id)
        }
        _ => {
            let codes = if serves_admin {
                &[Code::FailedPrecondition, Code::Unavailable][..]
            } else {
                &[Code::PermissionDenied]
            };
            let is_right = result.as_ref().is_err_and(|it| codes.contains(&it.code()));
            Membership.require(is_right, || format!("a transfer to {target_id} got {result:?}"))
        }
    });
    Some(())
}

async fn be_refused(connection: &Connection<'_>) -> Option<()> {
    let client = connection.client;
    let serves_admin = connection.api.server.flags.serves_admin;
    let admin = |code| if serves_admin { code } else { Code::PermissionDenied };
    let add = Method("etcdserverpb.Cluster/MemberAdd", &["cluster/member/add"]);
    match client.below(7) {
        0 => {
            let urls = [
                &[][..],
                &["no url"],
                &["https://a:1"],
                &["http://0.0.0.0:1"],
                &["http://a:1", "http://b:1"],
            ];
            let peer_ur_ls = client.pick(&urls).iter().map(ToString::to_string).collect();
            let request = MemberAddRequest { peer_ur_ls, is_learner: false };
            expect(connection, add, &request, admin(Code::InvalidArgument)).await
        }
        1 => {
            let request = MemberAddRequest { peer_ur_ls: Vec::new(), is_learner: true };
            expect(connection, add, &request, admin(Code::Unimplemented)).await
        }
        2 => {
            let method = Method("etcdserverpb.Cluster/MemberRemove", &["cluster/member/remove"]);
            expect(
                connection,
                method,
                &MemberRemoveRequest { id: UNKNOWN_MEMBER },
                admin(Code::NotFound),
            )
            .await
        }
        3 => {
            let method = Method("etcdserverpb.Maintenance/Alarm", &["maintenance/alarm"]);
            let request = AlarmRequest { action: client.pick(&[1, 2]), ..AlarmRequest::default() };
            expect(connection, method, &request, Code::Unimplemented).await
        }
        4 => {
            let method = Method("etcdserverpb.Auth/Authenticate", &["auth/authenticate"]);
            expect(connection, method, &AuthenticateRequest::default(), Code::FailedPrecondition)
                .await
        }
        5 if !serves_admin => {
            let method = Method("etcdserverpb.Maintenance/Defragment", &["maintenance/defragment"]);
            expect(connection, method, &DefragmentRequest {}, Code::PermissionDenied).await;
            let method = Method("etcdserverpb.Maintenance/Snapshot", &["maintenance/snapshot"]);
            expect(connection, method, &SnapshotRequest {}, Code::PermissionDenied).await
        }
        _ => {
            let request = HealthCheckRequest { service: "other".into() };
            expect(connection, Method("grpc.health.v1.Health/Check", &[]), &request, Code::NotFound)
                .await
        }
    }
}

async fn expect(
    connection: &Connection<'_>,
    method: Method,
    request: &(impl Message + std::fmt::Debug),
    code: Code,
) -> Option<()> {
    let result = call::<()>(connection, method, request).await?;
    let is_right = result.as_ref().is_err_and(|status| status.code() == code);
    connection.client.check(|_| {
        Validation
            .require(is_right, || format!("expected {code:?}, got {result:?} for {request:?}"))
    });
    Some(())
}

/// Makes a call. Returns `None` if the member is unavailable.
async fn call<R: Message + Default + 'static>(
    connection: &Connection<'_>,
    method: Method,
    request: &impl Message,
) -> Option<Result<R, Status>> {
    let result = connection.api.call(method, request, None).next().await.expect("it responds");
    let error = result.as_ref().err().and_then(error_of);
    (!error.is_some_and(checkers::is_unavailable)).then_some(result)
}
