//! A client whose requests are not valid gRPC or JSON, are too large, or name no method. Each must get its own error.

use futures_util::stream;
use http::Request;
use lessor_etcd::Error;
use lessor_server::internal::knobs::{MAX_STREAMED_BYTES, MESSAGE_OVERHEAD_BYTES};
use serde_json::Value;
use tonic::{Code, Status};

use crate::server::client::Client;
use crate::server::connection::Connection;
use crate::server::front::{Route, body, error_of, frame, http_status, is_shed};
use crate::server::program::{CLIENT_PORT, METRICS_PORT};
use crate::server::property::Property::Protocol;

const RANGE: &str = "etcdserverpb.KV/Range";
const WATCH: &str = "etcdserverpb.Watch/Watch";

pub(super) async fn run(client: &Client) {
    client
        .repeat_until_audit(async || {
            let connection = Connection::any(client).await;
            for _ in 0..4 {
                if client.one_in(2) {
                    grpc(&connection).await
                } else {
                    json(&connection).await
                };
                client.pause(800).await;
            }
        })
        .await;
}

async fn grpc(connection: &Connection<'_>) -> Option<()> {
    use Code::{InvalidArgument, ResourceExhausted, Unimplemented};
    let limit = connection.api.server.settings.limits.request_bytes + MESSAGE_OVERHEAD_BYTES.get();
    // The server checks the announced length before the message arrives.
    let announce = |len: usize| [&[0][..], &u32::try_from(len).unwrap().to_be_bytes()].concat();
    let (path, bytes, code, text) = connection.client.pick(&[
        (RANGE, Vec::new(), InvalidArgument, "no message"),
        (RANGE, frame(&[0xff]), InvalidArgument, "decode"),
        (WATCH, frame(&[0xff]), InvalidArgument, "decode"),
        ("etcdserverpb.Lease/LeaseKeepAlive", frame(&[0xff]), InvalidArgument, "decode"),
        (RANGE, announce(limit), Code::Internal, "Unexpected EOF"),
        (RANGE, announce(limit + 1), ResourceExhausted, "larger than max"),
        (WATCH, announce(MAX_STREAMED_BYTES.get() + 1), ResourceExhausted, "larger than max"),
        ("etcdserverpb.Auth/UserAdd", Vec::new(), Unimplemented, "--trusted-ca-file"),
        ("etcdserverpb.Cluster/MemberPromote", Vec::new(), Unimplemented, "by itself"),
        ("etcdserverpb.KV/Other", Vec::new(), Unimplemented, "lists the methods"),
    ]);
    let status = connection.api.status_of(path, bytes).await?;
    check(connection, path, &status, (code, text));
    Some(())
}

async fn json(connection: &Connection<'_>) -> Option<()> {
    use Code::{InvalidArgument, NotFound, Unimplemented};
    let client = connection.client;
    let (verb, path, sent, mut expected) = client.pick(&[
        ("POST", "/v3/kv/range", r#"{"key":"YQ==""#, (InvalidArgument, "cut off")),
        ("POST", "/v3/kv/range", "[]", (InvalidArgument, "expected a JSON object")),
        ("POST", "/v3/kv/range", r#"{"limit":"many"}"#, (InvalidArgument, "invalid request")),
        ("POST", "/v3/watch", "}", (InvalidArgument, "expected a JSON object")),
        ("POST", "/v3/auth/enable", "", (Unimplemented, "--trusted-ca-file")),
        ("POST", "/v2/keys", "", (NotFound, "below /v3/")),
        ("GET", "/v3/kv/range", "", (Unimplemented, "use POST")),
    ]);
    let route = client.pick(&[
        Route::Http2,
        Route::Http2,
        Route::Http1(CLIENT_PORT),
        Route::Http1(METRICS_PORT),
    ]);
    if route == Route::Http1(METRICS_PORT) {
        expected = (NotFound, "this listener has /health");
    } else if !connection.api.server.flags.serves_json {
        expected = (NotFound, "--enable-grpc-gateway");
    }
    let request = Request::builder().method(verb).uri(format!("http://member{path}"));
    let request = request.body(body(stream::iter([sent.into()]))).unwrap();
    let (http, text) = connection.api.fetch(request, route).await?;
    let error: Value = serde_json::from_slice(&text).unwrap_or_default();
    let code = Code::from_i32(error["code"].as_i64().unwrap_or(0).try_into().unwrap());
    check(connection, path, &Status::new(code, error["message"].as_str().unwrap_or("")), expected);
    let is_right = http == if expected.1 == "use POST" { 405 } else { http_status(code) };
    client.check(|_| Protocol.require(is_right, || format!("{error} has the HTTP status {http}")));
    Some(())
}

/// The server may also refuse a call, or end a stream, before it reads the request.
fn check(connection: &Connection<'_>, path: &str, status: &Status, (code, text): (Code, &str)) {
    let is_early =
        is_shed(status) || matches!(error_of(status), Some(Error::Stopped | Error::Lagging));
    let is_right = is_early || status.code() == code && status.message().contains(text);
    connection.client.check(|_| {
        Protocol
            .require(is_right, || format!("{path}: expected {code:?} with {text:?}, got {status}"))
    });
}
