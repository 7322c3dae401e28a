//! Tells the simulator of a call's messages, for its trace and for the faults that wait for one.

use std::error::Error;
use std::sync::{Arc, Mutex};

use bytes::{Buf as _, Bytes, BytesMut};
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt as _;
use lessor::LogIndex;
use lessor_sim::server::Observation;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::describe;

pub(crate) type Observer = Arc<dyn Fn(&Observation<'_>) + Send + Sync>;

/// Where a call is observed.
#[derive(Clone, Copy)]
pub(crate) enum Side {
    Client,
    Server,
}

pub(crate) async fn observed<E: Error + 'static, F: Future<Output = Result<Response<Body>, E>>>(
    observer: Observer,
    member: &str,
    side: Side,
    request: Request<Body>,
    send: impl FnOnce(Request<Body>) -> F,
) -> Result<Response<Body>, E> {
    let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
    let call = Arc::new(Call {
        observer,
        method,
        member: member.to_owned(),
        side,
        subject: Mutex::default(),
    });
    let request = request.map(|body| tap(body, &call, Call::handle_request));
    let response = send(request).await.inspect_err(|error| call.fail(error))?;
    call.handle_status(response.headers());
    let failing = call.clone();
    let note_error = move |status: Status| {
        failing.fail(&status);
        status
    };
    Ok(response.map(|body| Body::new(tap(body, &call, Call::handle_response).map_err(note_error))))
}

struct Call {
    observer: Observer,
    method: String,
    member: String,
    side: Side,
    /// What the last request was about.
    subject: Mutex<describe::Subject>,
}

impl Call {
    fn handle_request(&self, message: &[u8]) {
        let subject = describe::request(&self.method, message);
        let is_shown = subject.may_write;
        *self.subject.lock().expect("no holder panics") = subject;
        if is_shown {
            self.note(match self.side {
                Side::Client => "sent",
                Side::Server => "received",
            });
        }
        (self.observer)(&match self.method.as_str() {
            method @ "LeaseKeepAlive" => Observation::Renew(method),
            method => Observation::Request(method),
        });
    }

    fn handle_response(&self, message: &[u8]) {
        let (text, token) = describe::response(&self.method, message);
        self.note(&text);
        (self.observer)(&Observation::Response(&self.method));
        if let Some(token) = token {
            let name = self.subject.lock().expect("no holder panics").name.clone();
            (self.observer)(&Observation::Acquired(name.into(), LogIndex(token.unsigned_abs())));
        }
    }

    fn handle_status(&self, headers: &HeaderMap) {
        if let Some(status) =
            Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)
        {
            self.note(&format!("{:?}: {}", status.code(), status.message()));
        }
    }

    /// Only the innermost error says what has happened.
    fn fail(&self, error: &(dyn Error + 'static)) {
        let cause =
            std::iter::successors(Some(error), |error| (*error).source()).last().unwrap_or(error);
        self.note(&format!("breaks: {cause}"));
    }

    fn note(&self, outcome: &str) {
        let Self { method, member, .. } = self;
        let subject = self.subject.lock().expect("no holder panics").text.clone();
        let space = if subject.is_empty() { "" } else { " " };
        (self.observer)(&Observation::Call(&format!(
            "{method}{space}{subject} at {member}: {outcome}"
        )));
    }
}

/// Passes each message of a body to `handle`. A message is a byte for compression, a length and the protobuf.
fn tap(body: Body, call: &Arc<Call>, handle: fn(&Call, &[u8])) -> Body {
    let (call, mut buffer) = (call.clone(), BytesMut::new());
    Body::new(body.map_frame(move |frame| {
        frame.trailers_ref().inspect(|trailers| call.handle_status(trailers));
        buffer.extend_from_slice(frame.data_ref().map_or(&[], Bytes::as_ref));
        while let Some(([_, length @ ..], rest)) = buffer.split_first_chunk::<5>()
            && let Some(message) = rest.get(..u32::from_be_bytes(*length) as usize)
        {
            handle(&call, message);
            let length = 5 + message.len();
            buffer.advance(length);
        }
        frame
    }))
}
