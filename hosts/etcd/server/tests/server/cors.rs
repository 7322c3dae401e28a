//! Requests that a browser sends for a web page.

use test_support::ports::free_address;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::cluster::put;
use crate::process::{Server, eventually, within};

const PAGE: &str = "https://admin.example.com";

/// A request in HTTP/1.1.
struct Call {
    path: &'static str,
    content_type: &'static str,
    body: &'static [u8],
}

/// Both requests delete every key.
const JSON: Call = Call {
    path: "/v3/kv/deleterange",
    content_type: "text/plain",
    body: br#"{"key": "AA==", "range_end": "AA=="}"#,
};
const GRPC: Call = Call {
    path: "/etcdserverpb.KV/DeleteRange",
    content_type: "application/grpc",
    body: b"\0\0\0\0\x06\x0a\x01\0\x12\x01\0",
};

impl Call {
    /// Returns the response with its headers.
    async fn send(&self, address: &str, method: &str, origin: Option<&str>) -> String {
        let Self { path, content_type, body } = self;
        let origin = origin.map(|origin| format!("origin: {origin}\r\n")).unwrap_or_default();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n{origin}\
            content-type: {content_type}\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
        let mut response = Vec::new();
        // The server may close the connection before it has read the body.
        let _ = within(stream.read_to_end(&mut response)).await;
        String::from_utf8_lossy(&response).into_owned()
    }
}

fn is_refused(response: &str) -> bool {
    response.contains(" 403 ") && response.contains("--cors")
}

#[tokio::test]
async fn foreign_origin_is_refused() {
    for flags in [
        "",
        "--enable-grpc-gateway=false",
        "--cors https://other.example.com,https://admin.example.com:80,http://admin.example.com:443",
    ] {
        let server = Server::start(flags).await;
        put(&server, "a", "", 0).await;
        for origin in [PAGE, "null", &format!("http://{}", server.address)] {
            for call in [GRPC, JSON] {
                let response = call.send(&server.address, "POST", Some(origin)).await;
                assert!(is_refused(&response), "{response}");
            }
        }
        assert_eq!(server.client.count("a").await, 1);
    }
}

#[tokio::test]
async fn every_listener_and_route_is_guarded() {
    let [http, metrics] = [(); 2].map(|()| free_address());
    let flags =
        format!("--listen-client-http-urls http://{http} --listen-metrics-urls http://{metrics}");
    let server = Server::start(&flags).await;
    for address in [&server.address, &http, &metrics] {
        for path in ["/version", "/livez", "/health", "/readyz", "/metrics"] {
            let call = Call { path, body: b"", ..JSON };
            let response = call.send(address, "GET", Some(PAGE)).await;
            assert!(is_refused(&response), "{path}: {response}");
            eventually(async || call.send(address, "GET", None).await.contains(" 200 ")).await;
        }
        assert!(is_refused(&GRPC.send(address, "POST", Some(PAGE)).await));
    }
}

#[tokio::test]
async fn request_without_origin_is_served() {
    let server = Server::start("").await;
    for call in [GRPC, JSON] {
        put(&server, "a", "", 0).await;
        eventually(async || {
            call.send(&server.address, "POST", None).await;
            server.client.count("a").await == 0
        })
        .await;
    }
}

#[tokio::test]
async fn listed_origin_is_served() {
    for (listed, origin) in [
        ("http://localhost:3000,https://Admin.example.com/", PAGE),
        ("*", PAGE),
        // A browser omits the default port.
        ("https://admin.example.com:443", PAGE),
        ("http://[::1]:80/", "http://[::1]"),
        ("https://admin.example.com:8443", "https://admin.example.com:8443"),
    ] {
        let server = Server::start(&format!("--cors {listed}")).await;
        let allowed = format!("access-control-allow-origin: {origin}\r\n");
        for call in [JSON, GRPC] {
            put(&server, "a", "", 0).await;
            for (method, keys) in [("OPTIONS", 1), ("POST", 0)] {
                eventually(async || {
                    let response = call.send(&server.address, method, Some(origin)).await;
                    assert!(response.contains(&allowed), "{listed}: {response}");
                    response.contains(" 200 ") && server.client.count("a").await == keys
                })
                .await;
            }
        }
    }
}
