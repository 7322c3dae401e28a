//! What a defragmentation leaves intact.

use lessor_etcd::proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
};
use lessor_etcd::proto::v3electionpb::{CampaignRequest, LeaderRequest, LeaderResponse};
use lessor_etcd::proto::v3lockpb::LockRequest;
use test_support::timing::assert_timely;
use tonic::Status;

use crate::cluster::{put, three};
use crate::process::{Server, eventually, served, within};
use crate::protocol::{prefix, watch};

async fn defragment(server: &Server) {
    eventually(async || {
        let (status, body) = server.post("maintenance/defragment", "{}").await;
        assert!(status == 200 || body.to_string().contains("calls in flight"), "{body}");
        status == 200
    })
    .await;
}

/// Keeps one stream or waiting call of each kind open at the first member, while all members defragment in turn.
async fn stream_through_defrag(servers: &[Server]) -> Result<(), Status> {
    let client = &servers[0].client;
    let holder = client.grant(86_400).await?;
    let waiter = client.grant(86_400).await?;
    let acquire = async |lease| {
        let lock = LockRequest { name: "q-lock".into(), lease };
        let campaign = CampaignRequest { name: "q-election".into(), lease, value: Vec::new() };
        tokio::try_join!(
            client.call::<_, ()>("v3lockpb.Lock/Lock", lock),
            client.call::<_, ()>("v3electionpb.Election/Campaign", campaign)
        )
    };
    acquire(holder).await?;
    let (_watches, mut events) = watch(client, prefix("a")).await?;
    let election = LeaderRequest { name: "q-election".into() };
    let (_, mut leaders) =
        client.stream::<_, LeaderResponse>("v3electionpb.Election/Observe", election).await?;
    assert_eq!(leaders.message().await?.unwrap().kv.unwrap().lease, holder);
    let renew = LeaseKeepAliveRequest { id: waiter };
    let (renews, mut renewed) = client
        .stream::<_, LeaseKeepAliveResponse>("etcdserverpb.Lease/LeaseKeepAlive", renew)
        .await?;
    let keep_alive = async {
        loop {
            assert!(renewed.message().await?.unwrap().ttl > 0);
            let _ = renews.send(renew);
        }
    };
    let operate = async {
        eventually(async || client.count("q").await == 4).await;
        for (server, version) in servers.iter().zip(1..) {
            defragment(server).await;
            server.client.put("a", "", 0).await?;
            assert_eq!(
                events.message().await?.unwrap().events.remove(0).kv.unwrap().version,
                version
            );
        }
        client
            .call::<_, ()>("etcdserverpb.Lease/LeaseRevoke", LeaseRevokeRequest { id: holder })
            .await?;
        assert_eq!(leaders.message().await?.unwrap().kv.unwrap().lease, waiter);
        Ok(())
    };
    tokio::select! {
        biased;
        done = async { tokio::try_join!(acquire(waiter), operate) } => done.map(drop),
        failed = keep_alive => failed,
    }
}

#[tokio::test]
async fn streams_and_waiters_survive() {
    for servers in
        [vec![Server::start("--enable-admin-api").await], three("--enable-admin-api").await.0]
    {
        let result = within(stream_through_defrag(&servers)).await;
        assert_timely(result.is_ok(), format_args!("{} members: {result:?}", servers.len()));
    }
}

#[tokio::test]
async fn purged_store_survives_kill() {
    let mut server = Server::start("--enable-admin-api").await;
    for key in ["a", "a", "ab"] {
        put(&server, key, "", 0).await;
    }
    eventually(async || server.post("kv/deleterange", r#"{"key":"YQ=="}"#).await.0 == 200).await;
    let revision = served(async || server.client.put("ab", "", 0).await)
        .await
        .unwrap()
        .header
        .unwrap()
        .revision;
    server.post("kv/compaction", &format!(r#"{{"revision":{revision}}}"#)).await;
    defragment(&server).await;
    put(&server, "ac", "", 0).await;
    server.signal("KILL").await;
    server.spawn().ready().await;
    assert_eq!(server.client.count("a").await, 2);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn key_space_is_not_copied() {
    const KEYS: u64 = 128;
    let server = Server::start("--enable-admin-api").await;
    for key in 0..KEYS {
        put(&server, &format!("a{key}"), &"x".repeat(1_000_000), 0).await;
    }
    let peak_mib = || {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", server.process_id())).unwrap();
        let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
        kib.unwrap().parse::<u64>().unwrap() >> 10
    };
    let before = peak_mib();
    defragment(&server).await;
    assert!(peak_mib() < before + KEYS, "from {before} MiB to {}", peak_mib());
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn full_disk_leaves_member_serving() {
    use tokio::process::Command;

    use crate::process::on_small_disk;

    let mut server = Server::start("--enable-admin-api").await;
    // The copy has holes in place of zeros, so a compaction needs room to move pages there.
    let copy = "cp -r --sparse=always ../default.lessor .";
    let Some(command) = on_small_disk(server.directory.path(), copy).await else { return };
    for (prefix, byte) in [("a", "\0"), ("b", "x")] {
        for key in 0..80 {
            put(&server, &format!("{prefix}{key}"), &byte.repeat(1_000_000), 0).await;
        }
    }
    server.signal("TERM").await;
    server.spawn_with(command).ready().await;
    let zeros = r#"{"key":"YQ==","range_end":"Yg=="}"#;
    eventually(async || server.post("kv/deleterange", zeros).await.0 == 200).await;
    put(&server, "c", "", 0).await;

    let disk = format!("/proc/{}/cwd", server.process_id());
    for (free_mib, cause) in [(40, "cannot defragment"), (12, "cannot reserve 32 MiB")] {
        let fill = format!("fallocate -l $(($(stat -fc '%a * %S' .) - ({free_mib} << 20))) filler");
        let filled = Command::new("sh").args(["-c", &fill]).current_dir(&disk).status().await;
        assert!(filled.unwrap().success());
        let (_, error) = server.post("maintenance/defragment", "{}").await;
        let written = server.client.put("c", "", 0).await;
        assert_timely(written.is_ok(), format_args!("after {error}: {written:?}"));
        assert_timely(error.to_string().contains(cause), error);
        std::fs::remove_file(format!("{disk}/filler")).unwrap();
    }
    defragment(&server).await;
    assert_eq!(server.client.count("b").await, 80);
}
