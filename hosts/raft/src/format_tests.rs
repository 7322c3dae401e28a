//! Pins the stored and wire formats to bytes that a release wrote, and to what that release read from them.
//!
//! Never regenerate a fixture. A changed encoding gets a new version number and a fixture of its own.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use lessor::backend::{Backend, RedbBackend};
use lessor::driver::LogEvent;
use lessor::{LogIndex, MemberId};
use protobuf::Message as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::questions::{Question, Reply};
use crate::stores::Stores;
use crate::tcp::Hello;
use crate::{peer, store};

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)
}

fn open(name: &str) -> (tempfile::NamedTempFile, RedbBackend) {
    let mut copy = tempfile::NamedTempFile::new().unwrap();
    std::io::copy(&mut GzDecoder::new(File::open(fixture(name)).unwrap()), &mut copy).unwrap();
    let backend = RedbBackend::open(copy.path()).unwrap().synced_by_host();
    (copy, backend)
}

/// Each line of a wire fixture is a kind, the bytes in hex, and their meaning.
fn frames(name: &str) -> Vec<(String, Vec<u8>, String)> {
    let frame = |line: &str| {
        let [kind, hex, meaning] = line.splitn(3, ' ').collect::<Vec<_>>().try_into().unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (kind.into(), (0..hex.len()).step_by(2).map(byte).collect(), meaning.into())
    };
    fs::read_to_string(fixture(name)).unwrap().lines().map(frame).collect()
}

fn round_trip<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> T {
    let value = postcard::from_bytes(bytes).unwrap();
    assert_eq!(postcard::to_stdvec(&value).unwrap(), bytes);
    value
}

#[test]
fn logs_of_format_1_load_whole() {
    let mut text = String::new();
    for member in 1..=3 {
        let (_file, mut backend) = open(&format!("a143d00/member-{member}.redb.gz"));
        let saved = store::load(&backend.database()).unwrap().unwrap();
        let stores = postcard::to_stdvec(&saved.stores).unwrap();
        let voters = &saved.voters;
        let meta =
            (saved.member, saved.base, &saved.hard_state, voters.at, &voters.members, stores);
        writeln!(text, "{:?}\n{meta:?}", backend.load().unwrap()).unwrap();
        let events = peer::rest(saved, LogIndex(1)).unwrap();
        let [LogEvent::Committed(entries)] = &events[..] else { panic!("{events:?}") };
        entries.iter().for_each(|entry| writeln!(text, "{entry:?}").unwrap());
    }
    assert_eq!(text, fs::read_to_string(fixture("a143d00/members.txt")).unwrap());
}

#[test]
fn a_snapshot_that_format_1_saved_but_did_not_apply_loads_whole() {
    let (_file, backend) = open("a143d00/joining.redb.gz");
    let saved = store::load(&backend.database()).unwrap().unwrap();
    let events = peer::rest(saved, LogIndex(0)).unwrap();
    let [LogEvent::Installed(state)] = &events[..] else { panic!("{events:?}") };
    assert_eq!((state.applied, &state.host[..]), (LogIndex(4), &b"host"[..]));
    assert_eq!(
        format!("{:?}", state.snapshot),
        "Snapshot { leases: [LeaseRecord { id: -7, ttl: 60s, remaining: Some(9s) }], items: [(a, -7)] }"
    );
}

#[test]
fn a_log_of_a_newer_format_is_refused() {
    let (_file, backend) = open("a143d00/member-1.redb.gz");
    let write = backend.database().begin_write().unwrap();
    write
        .open_table(RedbBackend::LOG)
        .unwrap()
        .insert("format", &99_u64.to_le_bytes()[..])
        .unwrap();
    write.commit().unwrap();
    let error = store::load(&backend.database()).err().unwrap();
    assert!(error.to_string().contains("format 99"), "{error}");
}

#[test]
fn protocol_4_keeps_its_bytes_and_their_meaning() {
    for (kind, bytes, expected) in frames("a143d00/wire.txt") {
        let meaning = match kind.as_str() {
            "hello" => {
                let hello = Hello::of_nobody("leases", MemberId(2));
                assert_eq!(postcard::to_stdvec(&hello).unwrap(), bytes);
                continue;
            }
            "call" => match round_trip::<(u64, Question)>(&bytes).1 {
                Question::Request(request) => format!("{request:?}"),
                Question::Status => "status".to_owned(),
                Question::GivenUp => "cancel".to_owned(),
            },
            "reply" => match round_trip::<(u64, Reply)>(&bytes).1 {
                Reply::Answer(answer) => format!("{answer:?}"),
                Reply::Status(status) => serde_json::to_string(&status).unwrap(),
            },
            _ => {
                let (stores, rest): (Stores, _) = postcard::take_from_bytes(&bytes).unwrap();
                let message = raft::eraftpb::Message::parse_from_bytes(rest).unwrap();
                let mut again = postcard::to_stdvec(&stores).unwrap();
                message.write_to_vec(&mut again).unwrap();
                assert_eq!(again, bytes);
                format!("{} {message:?}", serde_json::to_string(&stores).unwrap())
            }
        };
        assert_eq!(meaning.trim_end(), expected);
    }
}
