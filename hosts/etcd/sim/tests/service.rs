//! The server's gRPC service under the simulator, through a plain tonic client, which needs no `protoc`.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor_etcd::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, MemberListRequest, MemberListResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, StatusRequest, StatusResponse,
};
use lessor_etcd_sim::{Channel, simulation};
use prost::Message;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::client::Grpc;

const SECOND: Duration = Duration::from_secs(1);

async fn call<Q, R>(channel: &Channel, method: &str, request: Q) -> Result<R, Status>
where
    Q: Message + 'static,
    R: Message + Default + 'static,
{
    let (mut grpc, path) =
        (Grpc::new(channel.clone()), format!("/etcdserverpb.{method}").parse().unwrap());
    let call = grpc.unary(tonic::Request::new(request), path, tonic_prost::ProstCodec::default());
    Ok(timeout(2 * SECOND, call).await.map_err(|_| Status::deadline_exceeded(""))??.into_inner())
}

#[derive(Default, Debug)]
struct Register {
    /// The highest revision of an acknowledged write.
    written: i64,
    has_stale_read: bool,
    served_at: BTreeMap<String, Duration>,
    members: usize,
}

#[test]
fn reads_see_acknowledged_writes() {
    let directory = tempfile::tempdir().unwrap();
    simulation(Register::default)
        .clients(["a", "b"], async |client| {
            let channel = Channel::new(&client, |endpoint| endpoint);
            let _: StatusResponse = call(&channel, "Maintenance/Status", StatusRequest {}).await?;
            loop {
                let put = PutRequest { key: "k".into(), ..Default::default() };
                let revision =
                    call::<_, PutResponse>(&channel, "KV/Put", put).await?.header.unwrap().revision;
                client.state(|state| state.written = state.written.max(revision));
                sleep(SECOND).await;
                let (least, get) = (
                    client.state(|it| it.written),
                    RangeRequest { key: "k".into(), ..Default::default() },
                );
                let read: RangeResponse = call(&channel, "KV/Range", get).await?;
                let list: MemberListResponse =
                    call(&channel, "Cluster/MemberList", MemberListRequest::default()).await?;
                client.state(|state| {
                    state.has_stale_read |= read.kvs[0].mod_revision < least;
                    state.served_at.insert(client.name().to_owned(), client.elapsed());
                    state.members =
                        list.members.iter().filter(|it| !it.client_ur_ls.is_empty()).count();
                });
            }
        })
        .invariant("no stale read", |state| !state.has_stale_read)
        .finally_with("all are served again", |state, run| {
            state.members == 3
                && state.served_at.values().filter(|at| **at > run.faults_end()).count() == 2
        })
        .seeds(0..6)
        .regressions(directory.path())
        .run();
}

#[test]
fn failure_shows_rpcs_as_text() {
    let directory = tempfile::tempdir().unwrap();
    let failure = simulation(|| false)
        .client("a", async |client| {
            let channel = Channel::new(&client, |endpoint| endpoint);
            let granted: LeaseGrantResponse =
                call(&channel, "Lease/LeaseGrant", LeaseGrantRequest { ttl: 9, id: 7 }).await?;
            let put = |lease| PutRequest { key: "a\n<b>".into(), lease, ..Default::default() };
            let _: PutResponse = call(&channel, "KV/Put", put(granted.id)).await?;
            call::<_, PutResponse>(&channel, "KV/Put", put(8)).await.unwrap_err();
            client.state(|is_done| *is_done = true);
            Ok(())
        })
        .invariant("never done", |is_done| !is_done)
        .members(1)
        .duration(9 * SECOND)
        .regressions(directory.path())
        .try_run()
        .unwrap_err();
    let text = failure.to_string();
    for line in [
        "LeaseGrant TTL 9 at member-1: lease 7, TTL 9",
        "Put a\\n<b> with lease 7 at member-1: revision 2",
        "with lease 8 at member-1: NotFound: etcdserver: requested lease not found",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
}

#[test]
fn plain_simulation_names_the_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let simulation = lessor_etcd_sim::Simulation::new(|| ()).client("a", async |client| {
        Channel::new(&client, |endpoint| endpoint);
        Ok(())
    });
    let text = simulation.regressions(directory.path()).try_run().unwrap_err().to_string();
    assert!(text.contains("lessor_etcd_sim::simulation"), "{text}");
}
