//! The text of the fuzzer's steps and failures. Sentences name a message, and leave out most of its options. The values
//! that a rule compares are shown with all their fields.

use std::fmt::Debug;

use lessor::Request;
use lessor_etcd::internal::describe;
use lessor_etcd::internal::store::Command;
use lessor_etcd::internal::store::command::Kind;
use prost::Message;
use test_support::etcd::text::shorten;

/// How many characters of a key or value are shown.
const STRING_CHARS: usize = 24;
/// How many words are shown on each side of a difference.
const CONTEXT_WORDS: usize = 14;

pub(super) fn request(method: &str, message: &impl Message) -> String {
    format!("{method} {}", describe::request(method, &message.encode_to_vec()).text)
}

pub(super) fn response(method: &str, message: &impl Message) -> String {
    describe::response(method, &message.encode_to_vec())
}

pub(super) fn command(kind: &Kind) -> String {
    match kind {
        Kind::Txn(txn) => request("Txn", txn),
        Kind::Put(put) => request("Put", put),
        Kind::Compact(compact) => request("Compact", compact),
        Kind::Publish(publish) => format!("Publish {}", fields(&publish.member)),
        Kind::Membership(membership) => fields(membership),
    }
}

/// A request of a node to its engine.
pub(super) fn engine_request(request: &Request) -> String {
    if let Request::Host(host) = request {
        command(&Command::decode(&*host.payload).unwrap().kind.unwrap())
    } else if let Request::GrantOnce { .. } = request {
        "ReadIndex".to_owned()
    } else {
        request.to_string()
    }
}

/// The fields of a value that differ from their default.
pub(super) fn fields(value: &impl Debug) -> String {
    let text = shorten(&format!("{value:?}")).replace("\\\\", "\\x5c").replace("\\\"", "\\x22");
    let parts = text.split('"').enumerate().map(|(position, part)| {
        if position % 2 == 1 && part.len() > STRING_CHARS {
            format!("{}… {} characters", &part[..STRING_CHARS], part.len())
        } else {
            part.to_owned()
        }
    });
    Vec::from_iter(parts).join("\"").replace("r#type ", "")
}

/// `ACTUAL; expected EXPECTED`, each cut down to the words around the first difference.
pub(super) fn contrast(actual: &str, expected: &str) -> String {
    let pairs = actual.split(' ').zip(expected.split(' '));
    let start = pairs.take_while(|(one, other)| one == other).count().saturating_sub(CONTEXT_WORDS);
    let excerpt = |text: &str| {
        let mut words = text.split(' ').skip(start);
        let mut shown = Vec::from_iter((start > 0).then_some("…"));
        shown.extend(words.by_ref().take(2 * CONTEXT_WORDS));
        shown.extend(words.next().map(|_| "…"));
        shown.join(" ")
    };
    format!("{}; expected {}", excerpt(actual), excerpt(expected))
}

pub(super) fn difference<T: Debug>(actual: &T, expected: &T) -> String {
    contrast(&fields(actual), &fields(expected))
}
