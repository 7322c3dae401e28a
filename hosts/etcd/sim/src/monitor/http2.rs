//! Decodes the bytes at a client's end of a connection into the steps of its gRPC calls.

use std::collections::BTreeMap;

use bytes::{Buf as _, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue};
use lessor_sim::internal::server::{ConnectionEnd, Decoder};
use tonic::{Code, Status};

use super::calls::Calls;
use crate::frame::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, Frame, GOAWAY, HEADERS, PREFACE, RST_STREAM,
};
use crate::grpc::take_message;

pub(super) struct Http2Decoder {
    calls: Calls,
    state: State,
    requests: Direction,
    responses: Direction,
}

#[derive(PartialEq, Eq)]
enum State {
    AwaitingPreface,
    Frames,
    /// The connection uses another protocol, such as the JSON gateway's.
    Unknown,
}

#[derive(Default)]
struct Direction {
    bytes: BytesMut,
    hpack: httlib_hpack::Decoder<'static>,
    /// The start of a header block, and whether it ends its stream.
    block: Option<(Vec<u8>, bool)>,
    /// The incomplete message of each stream.
    bodies: BTreeMap<u32, BytesMut>,
}

/// What a frame completes.
enum Step {
    /// The header fields, and whether they end the stream.
    Headers(Vec<(Vec<u8>, Vec<u8>, u8)>, bool),
    /// The gRPC messages, each with whether it is compressed.
    Messages(Vec<(bool, bytes::Bytes)>),
    Reset,
    GoAway(String),
    Nothing,
}

impl Http2Decoder {
    pub(super) fn new(calls: Calls) -> Self {
        Self {
            calls,
            state: State::AwaitingPreface,
            requests: Direction::default(),
            responses: Direction::default(),
        }
    }

    fn forget(&mut self, stream: u32) {
        self.requests.bodies.remove(&stream);
        self.responses.bodies.remove(&stream);
    }
}

impl Decoder for Http2Decoder {
    fn handle_sent(&mut self, bytes: &[u8]) {
        if self.state == State::Unknown {
            return;
        }
        self.requests.bytes.extend_from_slice(bytes);
        if self.state == State::AwaitingPreface && self.requests.bytes.len() >= PREFACE.len() {
            self.state = if self.requests.bytes.starts_with(PREFACE) {
                State::Frames
            } else {
                State::Unknown
            };
            self.requests.bytes.advance(PREFACE.len());
        }
        while self.state == State::Frames
            && let Some((stream, step)) = self.requests.next()
        {
            match step {
                Step::Headers(fields, _) => {
                    if let Some((_, path, _)) = fields.iter().find(|(name, ..)| name == b":path") {
                        self.calls.handle_start(stream, &String::from_utf8_lossy(path));
                    }
                }
                Step::Messages(all) => {
                    for (is_compressed, message) in all {
                        self.calls.handle_request(stream, (!is_compressed).then_some(&message));
                    }
                }
                Step::Reset => {
                    self.forget(stream);
                    self.calls.handle_cancel(stream);
                }
                Step::GoAway(_) | Step::Nothing => {}
            }
        }
    }

    fn handle_received(&mut self, bytes: &[u8]) {
        if self.state == State::Unknown {
            return;
        }
        self.responses.bytes.extend_from_slice(bytes);
        while let Some((stream, step)) = self.responses.next() {
            match step {
                Step::Headers(fields, true) => {
                    self.forget(stream);
                    self.calls.handle_status(stream, &status(fields));
                }
                Step::Messages(all) => {
                    for (is_compressed, message) in all {
                        self.calls.handle_response(stream, (!is_compressed).then_some(&message));
                    }
                }
                Step::Reset => {
                    self.forget(stream);
                    self.calls.handle_break(stream, "the member has reset the stream");
                }
                Step::GoAway(reason) => self.calls.handle_go_away(&reason),
                Step::Headers(_, false) | Step::Nothing => {}
            }
        }
    }

    fn handle_end(&mut self, end: ConnectionEnd) {
        self.calls.handle_end(end);
    }
}

impl Direction {
    fn next(&mut self) -> Option<(u32, Step)> {
        let frame = Frame::take(&mut self.bytes)?;
        let step = match frame.kind {
            DATA => {
                let body = self.bodies.entry(frame.stream).or_default();
                body.extend_from_slice(frame.payload());
                Step::Messages(std::iter::from_fn(|| take_message(body)).collect())
            }
            HEADERS | CONTINUATION => self.add_to_block(&frame),
            RST_STREAM => Step::Reset,
            // The reason follows the last stream and the code.
            GOAWAY => Step::GoAway(
                frame.payload().get(8..).unwrap_or_default().escape_ascii().to_string(),
            ),
            _ => Step::Nothing,
        };
        Some((frame.stream, step))
    }

    fn add_to_block(&mut self, frame: &Frame) -> Step {
        let (block, _) = self.block.get_or_insert_with(|| (Vec::new(), frame.has(END_STREAM)));
        block.extend_from_slice(frame.payload());
        let Some((mut block, is_last)) = self.block.take_if(|_| frame.has(END_HEADERS)) else {
            return Step::Nothing;
        };
        let mut fields = Vec::new();
        // The receiver refuses a malformed block, and ends the connection.
        let _ = self.hpack.decode(&mut block, &mut fields);
        Step::Headers(fields, is_last)
    }
}

fn status(fields: Vec<(Vec<u8>, Vec<u8>, u8)>) -> Status {
    let header =
        |(name, value, _)| HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
    let headers = HeaderMap::from_iter(fields.into_iter().filter_map(header));
    Status::from_header_map(&headers)
        .unwrap_or_else(|| Status::new(Code::Unknown, "no gRPC status"))
}
