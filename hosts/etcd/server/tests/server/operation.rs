//! What supervisors, probes and generic gRPC clients expect.

use std::os::unix::net::UnixDatagram;

use lessor_etcd::proto::etcdserverpb::{PutRequest, PutResponse};
use lessor_etcd::proto::health::{HealthCheckRequest, HealthCheckResponse};
use lessor_etcd::proto::v3lockpb::{LockRequest, LockResponse};
use test_support::ports::free_address;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::Channel;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use crate::cluster::three;
use crate::process::{Server, eventually, served, within};

#[tokio::test]
async fn systemd_readiness_notification() {
    let mut server = Server::new(
        "http",
        &format!("--listen-peer-urls http://{} --data-dir a/b", free_address()),
    );
    let path = server.directory.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_nonblocking(true).unwrap();
    server.variables.push(("NOTIFY_SOCKET".into(), path.to_str().unwrap().into()));
    server.spawn();
    eventually(async || {
        let mut message = [0; 7];
        socket.recv(&mut message).is_ok() && message == *b"READY=1"
    })
    .await;
    assert_eq!(server.client.count("a").await, 0);
}

#[tokio::test]
async fn gzip_health_and_credentials() {
    let server = Server::start("").await;
    let channel =
        Channel::from_shared(format!("http://{}", server.address)).unwrap().connect_lazy();
    let put = async |bytes| {
        let mut grpc = Grpc::new(channel.clone()).send_compressed(Gzip).accept_compressed(Gzip);
        grpc.ready().await.unwrap();
        let put = Request::new(PutRequest {
            key: "a".into(),
            value: vec![0; bytes],
            ..Default::default()
        });
        let codec = ProstCodec::<_, PutResponse>::default();
        grpc.unary(put, "/etcdserverpb.KV/Put".parse().unwrap(), codec).await
    };
    assert_eq!(
        served(async || put(1_000).await).await.unwrap().metadata().get("grpc-encoding").unwrap(),
        "gzip"
    );
    assert_eq!(put(9 << 20).await.unwrap_err().code(), Code::ResourceExhausted);

    let check = async |service: &str| {
        let request = HealthCheckRequest { service: service.into() };
        let checked =
            server.client.call::<_, HealthCheckResponse>("grpc.health.v1.Health/Check", request);
        checked.await.map(|it| it.status).map_err(|status| status.code())
    };
    assert_eq!([check("").await, check("other").await], [Ok(1), Err(Code::NotFound)]);
    eventually(async || check("readiness").await == Ok(1)).await;

    let (_, error) = server.post("auth/authenticate", r#"{"name":"a","password":"b"}"#).await;
    assert_eq!(
        (&error["code"], &error["message"]),
        (&9.into(), &"etcdserver: authentication is not enabled".into())
    );
    assert!(server.post("auth/user/add", "{}").await.1.to_string().contains("--trusted-ca-file"));
}

#[tokio::test]
async fn waiter_leaves_at_deadline() {
    let server = Server::start("").await;
    let lock = LockRequest { name: "l".into(), lease: 0 };
    server.client.call::<_, LockResponse>("v3lockpb.Lock/Lock", lock).await.unwrap();
    // Through the gateway, because a gRPC client would cancel the call itself.
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    let request = "POST /v3/lock/lock HTTP/1.0\r\ngrpc-timeout: 300m\r\ncontent-length: 15\r\n\r\n{\"name\":\"bA==\"}";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    within(tokio::io::AsyncReadExt::read_to_string(&mut stream, &mut response)).await.unwrap();
    assert!(response.contains(r#""code":4"#), "{response}");
    eventually(async || server.client.count("l/").await == 1).await;
}

#[tokio::test]
async fn waiter_with_a_chunked_body_leaves_at_disconnect() {
    let server = Server::start("").await;
    let lock = LockRequest { name: "l".into(), lease: 0 };
    server.client.call::<_, LockResponse>("v3lockpb.Lock/Lock", lock).await.unwrap();
    let lease = server.client.grant(86_400).await.unwrap();
    let object = format!(r#"{{"name":"bA==","lease":"{lease}"}}"#);
    // Two more chunks follow the object.
    let request = format!(
        "POST /v3/lock/lock HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n\
         {:x}\r\n{object}\r\n1\r\n \r\n1\r\n\n\r\n0\r\n\r\n",
        object.len()
    );
    let key = format!("l/{lease:x}");
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    eventually(async || server.client.count(&key).await == 1).await;
    drop(stream);
    eventually(async || server.client.count(&key).await == 0).await;
}

#[tokio::test]
async fn invalid_authority_is_logged() {
    let server = Server::start("").await;
    let authority = b"127.0.0.1:1,127.0.0.1:2";
    // HPACK: POST, http and / from the static table, and the authority as a literal.
    let headers =
        [&[0x83, 0x86, 0x84, 0x01, u8::try_from(authority.len()).unwrap()][..], authority].concat();
    let frame = [0, 0, u8::try_from(headers.len()).unwrap(), 1, 5, 0, 0, 0, 1];
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    stream
        .write_all(
            &[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &settings, &frame, &headers].concat(),
        )
        .await
        .unwrap();
    assert!(server.logged("grpc.default_authority").await.contains("127.0.0.1:1,127.0.0.1:2"));
}

#[tokio::test]
async fn metrics_match_etcd() {
    let (servers, _) = three("").await;
    let server = &servers[0];
    server.client.put("a", "", 7).await.unwrap_err();
    let expected = [
        "etcd_server_has_leader 1",
        "etcd_server_is_leader ",
        "etcd_server_leader_changes_seen_total ",
        "etcd_server_proposals_committed_total ",
        "etcd_server_proposals_failed_total ",
        "etcd_server_proposals_pending ",
        "etcd_server_quota_backend_bytes 1073741824",
        "etcd_mvcc_db_total_size_in_bytes ",
        "etcd_mvcc_db_total_size_in_use_in_bytes ",
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=",
        "etcd_disk_backend_commit_duration_seconds_bucket{le=",
        "etcd_network_peer_sent_bytes_total{To=\"2\"}",
        "etcd_network_peer_sent_failures_total{To=",
        "etcd_network_peer_received_bytes_total{From=",
        "etcd_network_client_grpc_received_bytes_total 5",
        "grpc_server_started_total{grpc_service=\"etcdserverpb.Watch\",grpc_method=\"Watch\",grpc_type=\"bidi_stream\"} 0",
        "grpc_server_handling_seconds_count{grpc_service=\"etcdserverpb.KV\",grpc_method=\"Put\",grpc_type=\"unary\"} 1",
        "process_resident_memory_bytes ",
        "process_cpu_seconds_total ",
        "etcd_debugging_lease_granted_total 0",
        "etcd_debugging_lease_ttl_total_count 0",
        "lessor_leases 0",
    ];
    eventually(async || {
        let text = server.http("GET /metrics", "").await.1;
        let missing = Vec::from_iter(
            expected.iter().filter(|it| !text.lines().any(|line| line.starts_with(*it))),
        );
        eprintln!("missing: {missing:?}");
        let has_code = |code| text.contains(&format!("grpc_code=\"{code}\"}} 1"));
        missing.is_empty() && (has_code("NotFound") || has_code("Unavailable"))
    })
    .await;
}
