//! The data directory and the backup of each release, and a store of format 2, open with their whole content.

use std::fs::File;
use std::path::Path;

use flate2::read::GzDecoder;
use lessor::LogIndex;
use lessor_etcd::proto::etcdserverpb::{
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    RangeRequest, RangeResponse, WatchCreateRequest,
};
use lessor_etcd::proto::mvccpb::KeyValue;
use test_support::ports::free_address;
use tonic::{Code, Status};

use crate::client::Client;
use crate::process::{Server, served};
use crate::protocol::{next, prefix, watch};

/// The first ID of a member with the default name.
const FIRST_ID: u64 = 3_814_588_639;

#[tokio::test]
async fn open_killed_e71565a_server() {
    open_killed_server("e71565a", &["lessor.redb"], 3_730_135_679_887_991_513, FIRST_ID).await;
}

#[tokio::test]
async fn open_killed_3478caa_server() {
    let files = ["lessor.redb", "lessor.redb.journal"];
    open_killed_server("3478caa", &files, 15_410_813_345_577_068_994, FIRST_ID).await;
}

#[tokio::test]
async fn open_killed_3c44aca_server() {
    let files = ["cluster-token", "lessor.redb", "lessor.redb.journal"];
    let server = open_killed_server("3c44aca", &files, 15_793_716_773_606_288_963, FIRST_ID).await;
    // A server that had fallen back to the default token would have removed the file.
    let token = std::fs::read_to_string(server.directory.path().join("cluster-token")).unwrap();
    assert_eq!(token, "1 west\n");
}

#[tokio::test]
async fn open_killed_5fea8c3_server() {
    open_killed_replacement("5fea8c3", 7_415_609_263_116_423_578, 5_299_636_133_152_853_093).await;
}

#[tokio::test]
async fn open_killed_d512dda_server() {
    open_killed_replacement("d512dda", 10_031_917_619_862_900_523, 4_733_591_481_726_416_673).await;
}

#[tokio::test]
async fn open_killed_c090396_server() {
    open_killed_replacement("c090396", 16_055_187_961_937_231_366, 7_290_128_714_595_514_711).await;
}

#[tokio::test]
async fn open_killed_9d770a2_server() {
    open_killed_replacement("9d770a2", 17_900_838_571_485_466_989, 8_444_362_102_763_830_050).await;
}

/// The member is a replacement, so its ID comes from the `member-id` file and not from its name.
async fn open_killed_replacement(release: &str, cluster_id: u64, member_id: u64) {
    let files = ["cluster-token", "lessor.redb", "lessor.redb.journal", "member-id"];
    let server = open_killed_server(release, &files, cluster_id, member_id).await;
    let read = |name| std::fs::read_to_string(server.directory.path().join(name)).unwrap();
    assert_eq!(read("cluster-token"), "1 west\n");
    assert_eq!(read("member-id"), format!("1 {member_id} default\n"));
}

async fn open_killed_server(
    release: &str,
    files: &[&str],
    cluster_id: u64,
    member_id: u64,
) -> Server {
    let mut server = server();
    for file in files {
        unpack(&format!("{release}/data/{file}.gz"), &server.directory.path().join(file));
    }
    server.spawn().ready().await;
    let header = server.client.status().await.header.unwrap();
    assert_eq!((header.cluster_id, header.member_id), (cluster_id, member_id));
    assert_history(&server.client, 10).await;
    assert_leases(&server.client, &[b"a", b"c\xff"], &[b"l/7"]).await;
    // By now the data directory has the current formats.
    server.signal("KILL").await;
    server.spawn().ready().await;
    assert_history(&server.client, 10).await;
    server
}

#[tokio::test]
async fn restore_released_backups() {
    for release in ["e71565a", "3478caa", "3c44aca", "5fea8c3", "d512dda", "c090396", "9d770a2"] {
        let mut server = server();
        let [backup, store] =
            ["backup", "lessor.redb"].map(|name| server.directory.path().join(name));
        unpack(&format!("{release}/backup.redb.gz"), &backup);
        lessor_raft::restore(backup, store, LogIndex(1 << 40), |store| store).unwrap();
        server.arguments.push("--keep-revision".to_owned());
        server.spawn().ready().await;
        assert_history(&server.client, 8).await;
        assert_leases(&server.client, &[b"c\xff"], &[b"b", b"l/7"]).await;
    }
}

/// The fixture put `a` under lease 7, put and deleted `gone`, put `b`, and was compacted automatically at 5. It then put
/// `c`, deleted `b` and `c` together, and was killed.
#[tokio::test]
async fn open_format_2_store() {
    let mut server = server();
    unpack("store-2.redb.gz", &server.directory.path().join("lessor.redb"));
    server.spawn().ready().await;
    let hash = server.post("maintenance/hashkv", "{}").await.1;
    assert_eq!((&hash["hash"], &hash["compact_revision"]), (&1_145_312_363.into(), &"5".into()));
    let keys = async |revision| {
        let found = range(&server.client, revision).await.unwrap().kvs.into_iter();
        Vec::from_iter(found.map(|it| (it.key[0], it.lease)))
    };
    assert_eq!(
        (keys(6).await, keys(7).await),
        (vec![(b'a', 7), (b'b', 0), (b'c', 0)], vec![(b'a', 7)])
    );
    for (key, expected) in [("gone", (0, 5)), ("c", (2, 0))] {
        let request = WatchCreateRequest { start_revision: 3, ..prefix(key) };
        let (_requests, mut responses) = watch(&server.client, request).await.unwrap();
        let response = next(&mut responses).await;
        assert_eq!((response.events.len(), response.compact_revision), expected);
    }
}

fn server() -> Server {
    Server::new("http", &format!("--listen-peer-urls http://{} --data-dir .", free_address()))
}

pub(crate) fn unpack(fixture: &str, to: &Path) {
    let fixture = File::open(Path::new("tests/fixtures").join(fixture)).unwrap();
    std::io::copy(&mut GzDecoder::new(fixture), &mut File::create(to).unwrap()).unwrap();
}

/// The changes from the compaction up to a revision. A deletion has version 0.
fn history(last: i64) -> Vec<KeyValue> {
    let change = |mod_revision, key: &[u8], value: &[u8], create_revision, version, lease| {
        let key = key.to_vec();
        let value = value.to_vec();
        KeyValue { key, create_revision, mod_revision, version, value, lease }
    };
    let all = [
        change(3, b"a", b"2", 2, 2, 0),
        change(4, b"b", b"3", 4, 1, 7),
        change(5, b"c\xff", b"\0", 5, 1, -8),
        change(5, b"d", b"", 5, 1, 9),
        change(6, b"a", b"", 0, 0, 0),
        change(7, b"d", b"", 0, 0, 0),
        change(8, b"l/7", b"", 8, 1, 7),
        change(9, b"a", b"4", 9, 1, -8),
        change(10, b"b", b"5", 4, 2, 0),
    ];
    all.into_iter().filter(|change| change.mod_revision <= last).collect()
}

/// Checks the keys at every revision, and the events of a watch.
async fn assert_history(client: &Client, last: i64) {
    assert_eq!(range(client, 0).await.unwrap().header.unwrap().revision, last);
    assert_eq!(range(client, 2).await.unwrap_err().code(), Code::OutOfRange);
    for revision in 3..=last {
        let mut expected = history(revision);
        expected.sort_by_key(|change| (change.key.clone(), -change.mod_revision));
        expected.dedup_by_key(|change| change.key.clone());
        expected.retain(|change| change.version > 0);
        assert_eq!(range(client, revision).await.unwrap().kvs, expected, "revision {revision}");
    }
    let all = WatchCreateRequest {
        key: vec![0],
        range_end: vec![0],
        start_revision: 3,
        ..<_>::default()
    };
    let (_requests, mut responses) = watch(client, all).await.unwrap();
    let mut changes = Vec::new();
    while changes.last().is_none_or(|change: &KeyValue| change.mod_revision < last) {
        changes.extend(next(&mut responses).await.events.into_iter().filter_map(|event| event.kv));
    }
    assert_eq!(changes, history(last));
}

async fn range(client: &Client, revision: i64) -> Result<RangeResponse, Status> {
    let all = RangeRequest { key: vec![0], range_end: vec![0], revision, ..<_>::default() };
    served(async || client.call("etcdserverpb.KV/Range", all.clone()).await).await
}

/// Checks the TTLs, and the keys of the leases -8 and 7.
async fn assert_leases(client: &Client, of_minus_8: &[&[u8]], of_7: &[&[u8]]) {
    let list = async || client.call("etcdserverpb.Lease/LeaseLeases", LeaseLeasesRequest {}).await;
    let listed: LeaseLeasesResponse = served(list).await.unwrap();
    let mut ids = Vec::from_iter(listed.leases.iter().map(|lease| lease.id));
    ids.sort_unstable();
    assert_eq!(ids, [-8, 7]);
    for (id, ttl, keys) in [(-8, 90_000, of_minus_8), (7, 86_400, of_7)] {
        let request = LeaseTimeToLiveRequest { id, keys: true };
        let read = async || client.call("etcdserverpb.Lease/LeaseTimeToLive", request).await;
        let lease: LeaseTimeToLiveResponse = served(read).await.unwrap();
        assert_eq!(lease.granted_ttl, ttl);
        assert_eq!(lease.keys, keys);
    }
}
