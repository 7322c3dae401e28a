//! grpc-go's policy on pings, with etcd's defaults. It reads the frame headers of an HTTP/2 connection.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::Instant;

use super::Connection;
use crate::frame::{ACK, DATA, END_STREAM, Frame, GOAWAY, HEADERS, PING, PREFACE, RST_STREAM};

/// The default of etcd's `--grpc-keepalive-min-time`.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
const MIN_INTERVAL_WITHOUT_STREAM: Duration = Duration::from_secs(2 * 3_600);
const MAX_STRIKES: u32 = 2;

const ENHANCE_YOUR_CALM: u32 = 11;

/// Relays a client's connection, and enforces the ping policy on it. Returns the stream for the server.
pub(super) fn police(client: DuplexStream, connection: Connection) -> DuplexStream {
    let (near, server) = tokio::io::duplex(64 << 10);
    tokio::spawn(async move {
        // An I/O error closes both streams.
        if let Ok(Verdict::TooManyPings) = relay(client, near).await {
            connection.note(
                "pings more often than every 5 s, or without a stream, get GOAWAY `too_many_pings`",
            );
        }
    });
    server
}

enum Verdict {
    Closed,
    TooManyPings,
}

#[derive(Default)]
struct Policy {
    streams: BTreeSet<u32>,
    last_stream: u32,
    last_ping: Option<Instant>,
    strikes: u32,
    /// Whether the server has sent headers or data since the last ping.
    has_responded: bool,
}

impl Policy {
    /// Returns whether the connection may go on.
    fn handle_request(&mut self, now: Instant, frame @ Frame { kind, stream, .. }: &Frame) -> bool {
        match *kind {
            HEADERS if *stream > self.last_stream => {
                self.last_stream = *stream;
                self.streams.insert(*stream);
            }
            RST_STREAM => _ = self.streams.remove(stream),
            PING if !frame.has(ACK) => {
                let least = if self.streams.is_empty() {
                    MIN_INTERVAL_WITHOUT_STREAM
                } else {
                    MIN_INTERVAL
                };
                let is_early = self.last_ping.replace(now).is_some_and(|last| now < last + least);
                let has_responded = std::mem::take(&mut self.has_responded);
                self.strikes = if has_responded { 0 } else { self.strikes + u32::from(is_early) };
            }
            _ => {}
        }
        self.strikes <= MAX_STRIKES
    }

    fn handle_response(&mut self, frame @ Frame { kind, stream, .. }: &Frame) {
        let is_content = matches!(*kind, DATA | HEADERS);
        self.has_responded |= is_content;
        if *kind == RST_STREAM || is_content && frame.has(END_STREAM) {
            self.streams.remove(stream);
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the runtime's clock is simulated")]
async fn relay(client: DuplexStream, server: DuplexStream) -> io::Result<Verdict> {
    let [(mut from_client, mut to_client), (mut from_server, mut to_server)] =
        [client, server].map(tokio::io::split);
    let policy = std::sync::Mutex::new(Policy::default());
    let policy = || policy.lock().expect("no holder panics");
    let mut first = [0; PREFACE.len()];
    from_client.read_exact(&mut first).await?;
    to_server.write_all(&first).await?;
    if first != PREFACE {
        let mut client = from_client.unsplit(to_client);
        let mut server = from_server.unsplit(to_server);
        return tokio::io::copy_bidirectional(&mut client, &mut server)
            .await
            .map(|_| Verdict::Closed);
    }
    let requests = async {
        let mut bytes = BytesMut::new();
        while from_client.read_buf(&mut bytes).await? > 0 {
            while let Some(frame) = Frame::take(&mut bytes) {
                if !policy().handle_request(Instant::now(), &frame) {
                    return Ok(Verdict::TooManyPings);
                }
                to_server.write_all(&frame.bytes).await?;
            }
        }
        io::Result::Ok(Verdict::Closed)
    };
    let responses = async {
        let mut bytes = BytesMut::new();
        while from_server.read_buf(&mut bytes).await? > 0 {
            while let Some(frame) = Frame::take(&mut bytes) {
                policy().handle_response(&frame);
                to_client.write_all(&frame.bytes).await?;
            }
        }
        io::Result::Ok(Verdict::Closed)
    };
    let verdict = tokio::select! {
        biased;
        verdict = responses => verdict?,
        verdict = requests => verdict?,
    };
    if let Verdict::TooManyPings = verdict {
        let last_stream = policy().last_stream;
        let payload =
            [&last_stream.to_be_bytes()[..], &ENHANCE_YOUR_CALM.to_be_bytes(), b"too_many_pings"]
                .concat();
        let length = u8::try_from(payload.len()).expect("it is short");
        to_client
            .write_all(&[&[0, 0, length, GOAWAY, 0, 0, 0, 0, 0], &payload[..]].concat())
            .await?;
    }
    Ok(verdict)
}
