//! The server's gRPC service under the simulator, through a plain tonic client, which needs no `protoc`.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor_etcd::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, MemberListRequest, MemberListResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, StatusRequest, StatusResponse,
};
use lessor_etcd_sim::{Channel, simulation};
use prost::Message;
use test_support::printed::ran_with_warnings_captured;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::client::Grpc;

const SECOND: Duration = Duration::from_secs(1);

async fn call<Q, R>(channel: &Channel, method: &str, request: Q) -> Result<R, Status>
where
    Q: Message + 'static,
    R: Message + Default + 'static,
{
    let mut grpc = Grpc::new(channel.clone());
    let path = format!("/etcdserverpb.{method}").parse().unwrap();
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
                let least = client.state(|it| it.written);
                let get = RangeRequest { key: "k".into(), ..Default::default() };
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
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let failure = simulation(|| false)
        .client("a", async |client| {
            let channel = Channel::new(&client, |endpoint| endpoint);
            let granted: LeaseGrantResponse =
                call(&channel, "Lease/LeaseGrant", LeaseGrantRequest { ttl: 9, id: 7 }).await?;
            let put = |lease| PutRequest { key: "a\n<b>".into(), lease, ..Default::default() };
            let _: PutResponse = call(&channel, "KV/Put", put(granted.id)).await?;
            call::<_, PutResponse>(&channel, "KV/Put", put(8)).await.unwrap_err();
            let key = format!("{}17", "/a/long/prefix/".repeat(9)).into();
            let _: RangeResponse =
                call(&channel, "KV/Range", RangeRequest { key, ..Default::default() }).await?;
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
        "etcd applies revision 2: put a\\n<b> with lease 7",
        "Range /a/long/prefix//a/lo…/prefix//a/long/prefix//a/long/prefix/17 at member-1: no key",
        "with lease 8 at member-1: fails with NotFound: etcdserver: requested lease not found",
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

/// Replays steps, each with its second, while a client reads from one member at 4, 7, 10 and 13 s.
#[track_caller]
fn assert_reads(member: u8, steps: &[(u8, &str)], expected: &'static str) {
    let directory = tempfile::tempdir().unwrap();
    let mut text = "schema = 2\nmembers = 3\nduration = '16s'\nforwards = true\n\
                    store = 'application'\n[log]\nname = 'raft'\n"
        .to_owned();
    text.extend(steps.iter().map(|(at, step)| format!("[[step]]\nat = '{at}s'\n{step}\n")));
    std::fs::write(directory.path().join("steps.toml"), text).unwrap();
    simulation(Vec::new)
        .client("a", async move |client| {
            let channel =
                Channel::new(&client, |_| format!("http://member-{member}:2379").parse().unwrap());
            for at in [4, 7, 10, 13] {
                sleep(at * SECOND - client.elapsed()).await;
                let get =
                    RangeRequest { key: vec![1; 10_000], serializable: true, ..Default::default() };
                let outcome = match call::<_, RangeResponse>(&channel, "KV/Range", get).await {
                    Ok(_) => "ok",
                    Err(status) if status.code() == tonic::Code::DeadlineExceeded => "timeout",
                    Err(_) => "error",
                };
                client.state(|outcomes| outcomes.push(outcome));
            }
            Ok(())
        })
        .finally(expected, move |outcomes| outcomes.join(" ") == expected)
        .seeds(0..0)
        .regressions(directory.path())
        .run();
}

const CRASH: &str = "crash = { member = 1 }";
const RESTART: &str = "restart = { member = 1 }";

#[test]
fn connect_hangs_without_power() {
    assert_reads(1, &[(3, CRASH), (9, RESTART)], "timeout timeout ok ok");
    assert_reads(1, &[(3, "kill = { member = 1 }"), (9, RESTART)], "error error ok ok");
}

#[test]
fn power_loss_leaves_connection_half_open() {
    assert_reads(1, &[(5, CRASH), (11, RESTART)], "ok timeout error ok");
    assert_reads(1, &[(5, CRASH), (6, RESTART)], "ok error ok ok");
}

#[test]
fn member_faults_reach_grpc() {
    for (at, fault, expected) in [
        (5, "'reset'", "ok error ok ok"),
        (3, "'refuse', for = '2s'", "error ok ok ok"),
        (5, "'throttle', bytes_per_second = 2000, for = '5s'", "ok timeout ok ok"),
    ] {
        assert_reads(1, &[(at, &format!("inject = {{ member = 1, fault = {fault} }}"))], expected);
    }
}

#[test]
fn client_faults_reach_grpc() {
    for (member, action, expected) in [
        (2, "'cut-off', from = 2", "ok timeout ok ok"),
        (1, "'cut-off', from = 2", "ok ok ok ok"),
        (1, "'disconnect'", "ok error ok ok"),
        (1, "'half-open'", "ok timeout timeout timeout"),
    ] {
        let step = format!(
            "inject = {{ member = 1, fault = 'client', lasts = '4.5s', action = {action} }}"
        );
        assert_reads(member, &[(5, &step)], expected);
    }
}

#[test]
fn connect_to_unknown_member() {
    assert_reads(9, &[], "error error error error");
}
