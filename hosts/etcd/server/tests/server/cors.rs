//! Requests that a browser sends for a web page.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::cluster::put;
use crate::process::{Server, eventually, within};

const PAGE: &str = "https://admin.example.com";

/// Asks to delete every key, and returns the response with its headers.
async fn delete_all(server: &Server, method: &str, origin: &str) -> String {
    let body = r#"{"key": "AA==", "range_end": "AA=="}"#;
    let request = format!(
        "{method} /v3/kv/deleterange HTTP/1.0\r\norigin: {origin}\r\ncontent-type: text/plain\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    // The server may close the connection before it has read the body.
    let _ = within(stream.read_to_string(&mut response)).await;
    response
}

#[tokio::test]
async fn foreign_origin_is_refused() {
    for flags in ["", "--cors https://other.example.com"] {
        let server = Server::start(flags).await;
        put(&server, "a", "", 0).await;
        for origin in [PAGE, "null", &format!("http://{}", server.address)] {
            let response = delete_all(&server, "POST", origin).await;
            assert!(response.contains(" 403 ") && response.contains("--cors"), "{response}");
        }
        assert_eq!(server.client.count("a").await, 1);
    }
}

#[tokio::test]
async fn listed_origin_is_served() {
    for flags in ["--cors http://localhost:3000,https://Admin.example.com/", "--cors *"] {
        let server = Server::start(flags).await;
        put(&server, "a", "", 0).await;
        for (method, keys) in [("OPTIONS", 1), ("POST", 0)] {
            let allowed = format!("access-control-allow-origin: {PAGE}");
            let is_served =
                |response: &str| response.contains(" 200 ") && response.contains(&allowed);
            eventually(async || is_served(&delete_all(&server, method, PAGE).await)).await;
            assert_eq!(server.client.count("a").await, keys);
        }
    }
}
