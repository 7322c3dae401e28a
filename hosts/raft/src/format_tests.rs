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

use crate::codec::{self, to_postcard};
use crate::identity::Stores;
use crate::storage::disk as store;
use crate::storage::files::SystemFiles;
use crate::storage::journal_file::BesideStore;
use crate::transport::handshake::Hello;
use crate::transport::rpc::{Call, Reply};
use crate::{Status, peer};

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
pub(crate) fn frames(name: &str) -> Vec<(String, Vec<u8>, String)> {
    let frame = |line: &str| {
        let [kind, hex, meaning] = line.splitn(3, ' ').collect::<Vec<_>>().try_into().unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (kind.into(), (0..hex.len()).step_by(2).map(byte).collect(), meaning.into())
    };
    fs::read_to_string(fixture(name)).unwrap().lines().map(frame).collect()
}

#[test]
fn logs_of_format_1_load_whole() {
    let mut text = String::new();
    for member in 1..=3 {
        let (_file, mut backend) = open(&format!("a143d00/member-{member}.redb.gz"));
        let saved = store::load(&backend.database(), None).unwrap().unwrap();
        let stores = postcard::to_stdvec(&saved.stores).unwrap();
        let voters = &saved.voters;
        let meta =
            (saved.member, saved.base, &saved.hard_state, voters.at, &voters.members, stores);
        writeln!(text, "{:?}\n{meta:?}", backend.load().unwrap()).unwrap();
        let events = peer::unapplied(saved, LogIndex(1)).unwrap();
        let [LogEvent::Committed(entries)] = &events[..] else { panic!("{events:?}") };
        entries.iter().for_each(|entry| writeln!(text, "{entry:?}").unwrap());
    }
    assert_eq!(text, fs::read_to_string(fixture("a143d00/members.txt")).unwrap());
}

#[test]
fn a_snapshot_that_format_1_saved_but_did_not_apply_loads_whole() {
    let (_file, backend) = open("a143d00/joining.redb.gz");
    let saved = store::load(&backend.database(), None).unwrap().unwrap();
    let events = peer::unapplied(saved, LogIndex(0)).unwrap();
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
    let error = store::load(&backend.database(), None).err().unwrap();
    assert!(error.to_string().contains("format 99"), "{error}");
}

#[test]
fn protocol_8_keeps_its_bytes_and_their_meaning() {
    for (kind, bytes, expected) in
        ["protocol-8.txt", "protocol-8-waits.txt"].into_iter().flat_map(frames)
    {
        let again =
            if kind == "hello" { transcode_hello(&bytes) } else { transcode(&kind, &bytes) };
        assert_eq!(again, Some((bytes, expected)));
    }
}

#[test]
fn messages_of_older_protocols_are_outdated() {
    let stores = Stores::default();
    let of_protocol = |protocol| codec::encode_parts(&stores, &[protocol, 0], None);
    // Protocol 4 has no header.
    for bytes in [to_postcard(&stores), of_protocol(5), of_protocol(7)] {
        assert!(codec::decode(&bytes).is_none() && codec::is_outdated(&bytes), "{bytes:02x?}");
    }
    for bytes in [8, 9].map(of_protocol) {
        assert!(codec::decode(&bytes).is_some() && !codec::is_outdated(&bytes), "{bytes:02x?}");
    }
}

#[test]
fn the_stores_of_e71565a_load_whole() {
    let mut text = String::new();
    for name in ["member-1", "member-3", "member-4", "backup"] {
        let (_file, mut backend) = open(&format!("e71565a/{name}.redb.gz"));
        writeln!(text, "# {name}\n{:?}", backend.load().unwrap()).unwrap();
        let Some(saved) = store::load(&backend.database(), None).unwrap() else { continue };
        for entry in &saved.entries {
            writeln!(text, "{:?}", codec::decode_entry(entry).unwrap()).unwrap();
        }
        text += &describe(saved);
    }
    assert_eq!(text, fs::read_to_string(fixture("e71565a/stores.txt")).unwrap());
}

#[test]
fn a_log_of_format_2_loads_whole() {
    let (_file, backend) = open("log-2.redb.gz");
    let saved = store::load(&backend.database(), None).unwrap().unwrap();
    assert_eq!(describe(saved), fs::read_to_string(fixture("log-2.txt")).unwrap());
}

/// The files of a member that crashed. Its last two entries are only in the journal, and the second spans two blocks.
#[test]
fn a_log_of_format_3_loads_whole() {
    let (file, backend) = open("log-3.redb.gz");
    let path =
        tempfile::TempPath::try_from_path(file.path().with_added_extension("journal")).unwrap();
    let mut packed = GzDecoder::new(File::open(fixture("log-3.redb.journal.gz")).unwrap());
    std::io::copy(&mut packed, &mut File::create(&path).unwrap()).unwrap();
    let journal = BesideStore::new(std::sync::Arc::new(SystemFiles), file.path(), None);
    let mut saved = store::load(&backend.database(), Some(&journal)).unwrap().unwrap();
    assert_eq!(saved.entries.pop().unwrap().data, vec![7; 5_000]);
    assert_eq!(describe(saved), fs::read_to_string(fixture("log-3.txt")).unwrap());
}

fn describe(saved: store::Saved) -> String {
    let addresses: Vec<_> = saved.entries.iter().map(codec::decode_address).collect();
    let store::Saved {
        member,
        refused,
        base,
        entries,
        hard_state,
        voters,
        stores,
        directory,
        installing,
        ..
    } = saved;
    format!(
        "{member} {refused:?} {base:?} {hard_state:?}\n{voters:?}\n{stores:?}\n{directory:?}\n{installing:?}\n{entries:?}\n{addresses:?}\n"
    )
}

/// As [`transcode`], for a hello that one of the members 1 to 4 accepts.
fn transcode_hello(bytes: &[u8]) -> Option<(Vec<u8>, String)> {
    let accept = |own| Hello::of_member("leases", MemberId(own), "").check(bytes).ok();
    (1..=4)
        .find_map(accept)
        .map(|hello| (hello.encode(), format!("{hello:?}").replace(", callee: None", "")))
}

/// Decodes a frame, and returns its re-encoded bytes and its meaning.
#[expect(clippy::wildcard_enum_match_arm, reason = "the fixture has its own words for some")]
pub(crate) fn transcode(kind: &str, bytes: &[u8]) -> Option<(Vec<u8>, String)> {
    Some(match kind {
        "call" => {
            let (id, call) = Call::decode(bytes)?;
            let meaning = match &call {
                Call::Request(request) => format!("{request:?}"),
                call => format!("{call:?}").to_lowercase(),
            };
            (call.encode(id), meaning)
        }
        "reply" => {
            let (id, reply) = Reply::decode(bytes)?;
            let bytes = reply.encode(id);
            let meaning = match reply {
                Reply::Response(response) => format!("{response:?}"),
                Reply::Status(status) => serde_json::to_string(&status.map(Status::from)).unwrap(),
                reply => format!("{reply:?}"),
            };
            (bytes, meaning)
        }
        _ => {
            let codec::Envelope { stores, control, card, claim, message } = codec::decode(bytes)?;
            let mut header = to_postcard(&(codec::PROTOCOL, &control));
            header.extend(card.iter().flat_map(to_postcard));
            header.extend(claim.iter().flat_map(to_postcard));
            let bytes = codec::encode_parts(&stores, &header, message.as_ref());
            let control = control.map(|control| format!("{control:?}")).unwrap_or_default();
            let card = card.map(|card| format!("{card:?}")).unwrap_or_default();
            let claim = claim.map(|claim| format!("{claim:?}")).unwrap_or_default();
            let meaning = format!(
                "{} {control}{card}{claim}{:?}",
                serde_json::to_string(&stores).unwrap(),
                message.unwrap_or_default()
            );
            (bytes, meaning.trim_end().to_owned())
        }
    })
}
