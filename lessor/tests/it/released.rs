//! A store written by the release a143d00 (format 1) opens whole. Never regenerate the fixture.

use std::fs::File;
use std::sync::mpsc;

use flate2::read::GzDecoder;
use lessor::backend::{Backend, RedbBackend, Stored};
use lessor::{Digest, Item, LeaseId, LeaseRecord, LogIndex, Snapshot, Ttl};

#[test]
fn a_store_of_format_1_opens_whole() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    let mut fixture = GzDecoder::new(&include_bytes!("../fixtures/a143d00/store.redb.gz")[..]);
    std::io::copy(&mut fixture, &mut File::create(&path).unwrap()).unwrap();
    let (sender, deleted) = mpsc::channel();
    let mut store = RedbBackend::open(path).unwrap().range_deleter(move |_, delete| {
        sender.send((delete.lease, delete.items.clone())).map_err(|error| error.to_string())
    });

    let id = |id| LeaseId::new(id).unwrap();
    let checkpoint = Some(Ttl::from_millis(3_597_999));
    let expected = Stored {
        applied: LogIndex(9),
        digest: Digest::from_u64(0x85e3_324b_6e3e_4061),
        id_salt: 9_625_620_380_473_352_929,
        snapshot: Snapshot {
            leases: vec![
                LeaseRecord { id: id(-2), ttl: Ttl::from_secs(600), remaining: None },
                LeaseRecord { id: id(1), ttl: Ttl::from_secs(3_600), remaining: checkpoint },
            ],
            items: vec![("a".into(), id(1)), (Item::new(&b"lock\xff"[..]), id(-2))],
        },
    };
    assert_eq!(store.load().unwrap(), expected);
    // The range deleter had failed for one revoked lease.
    store.delete_again().unwrap();
    assert_eq!(deleted.try_iter().collect::<Vec<_>>(), [(id(3), vec!["gone".into()])]);
}
