//! The stores that releases wrote (format 1) open with their whole content. Never regenerate the fixtures.

use std::fs::File;
use std::sync::mpsc;

use flate2::read::GzDecoder;
use lessor::backend::{Backend, RedbBackend, Stored};
use lessor::{Digest, Item, LeaseId, LeaseRecord, LogIndex, Snapshot, Ttl};

fn id(id: i64) -> LeaseId {
    LeaseId::new(id).unwrap()
}

/// In each fixture, the range deleter had failed for one revoked lease.
fn assert_opens_whole(fixture: &[u8], expected: &Stored) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    std::io::copy(&mut GzDecoder::new(fixture), &mut File::create(&path).unwrap()).unwrap();
    let (sender, deleted) = mpsc::channel();
    let mut store = RedbBackend::open(path).unwrap().range_deleter(move |_, delete| {
        sender.send((delete.lease, delete.items.clone())).map_err(|error| error.to_string())
    });
    assert_eq!(store.load().unwrap(), *expected);
    store.delete_again().unwrap();
    assert_eq!(deleted.try_iter().collect::<Vec<_>>(), [(id(3), vec!["gone".into()])]);
}

#[test]
fn open_format_1_store() {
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
    assert_opens_whole(include_bytes!("../../fixtures/a143d00/store.redb.gz"), &expected);
}

#[test]
fn open_e71565a_store() {
    let lease = |number, ttl, remaining: Option<u64>| LeaseRecord {
        id: id(number),
        ttl,
        remaining: remaining.map(Ttl::from_millis),
    };
    let expected = Stored {
        applied: LogIndex(14),
        digest: Digest::from_u64(0xda34_facb_fbb0_310b),
        id_salt: 18_067_971_876_732_221_545,
        snapshot: Snapshot {
            leases: vec![
                lease(-2, Ttl::from_secs(600), None),
                lease(1, Ttl::from_secs(3_600), Some(3_598_119)),
                lease(6_849_699_114_789_888_053, Ttl::MAX, Some(8_999_999_997_997)),
            ],
            items: vec![("a".into(), id(1)), (Item::new(&b"lock\xff"[..]), id(-2))],
        },
    };
    assert_opens_whole(include_bytes!("../../fixtures/e71565a/store.redb.gz"), &expected);
}

#[test]
fn open_3478caa_store() {
    let lease = |number, ttl, remaining: Option<u64>| LeaseRecord {
        id: id(number),
        ttl,
        remaining: remaining.map(Ttl::from_secs),
    };
    let expected = Stored {
        applied: LogIndex(13),
        digest: Digest::from_u64(0xbcf8_adaf_48b3_1329),
        id_salt: 11_269_640_097_926_532_926,
        snapshot: Snapshot {
            leases: vec![
                lease(-2, Ttl::from_secs(600), None),
                lease(1, Ttl::from_secs(3_600), Some(3_598)),
                lease(6_849_699_114_789_888_053, Ttl::MAX, Some(8_999_999_998)),
            ],
            items: vec![("a".into(), id(1)), (Item::new(&b"lock\xff"[..]), id(-2))],
        },
    };
    assert_opens_whole(include_bytes!("../../fixtures/3478caa/store.redb.gz"), &expected);
}

#[test]
fn open_3c44aca_store() {
    let remaining = [597_997, 3_597_999, 8_999_999_998_000];
    let expected = checkpointed(0x7af3_bd91_2b21_522c, 8_080_422_361_056_868_556, remaining);
    assert_opens_whole(include_bytes!("../../fixtures/3c44aca/store.redb.gz"), &expected);
}

#[test]
fn open_5fea8c3_store() {
    let remaining = [597_999, 3_597_999, 8_999_999_997_999];
    let expected = checkpointed(0x55e6_14ef_c237_669b, 2_169_062_812_330_059_964, remaining);
    assert_opens_whole(include_bytes!("../../fixtures/5fea8c3/store.redb.gz"), &expected);
}

#[test]
fn open_d512dda_store() {
    let remaining = [597_997, 3_597_999, 8_999_999_997_999];
    let expected = checkpointed(0x7aff_79a1_4b90_a429, 18_014_619_398_123_753_043, remaining);
    assert_opens_whole(include_bytes!("../../fixtures/d512dda/store.redb.gz"), &expected);
}

#[test]
fn open_c090396_store() {
    let remaining = [597_999, 3_597_999, 8_999_999_998_000];
    let expected = checkpointed(0x55da_58df_a1c8_149e, 16_592_895_324_891_631_109, remaining);
    assert_opens_whole(include_bytes!("../../fixtures/c090396/store.redb.gz"), &expected);
}

#[test]
fn open_9d770a2_store() {
    let remaining = [598_000, 3_598_000, 8_999_999_998_000];
    let expected = checkpointed(0x0382_25de_a3f8_2ae3, 13_449_080_591_280_451_035, remaining);
    assert_opens_whole(include_bytes!("../../fixtures/9d770a2/store.redb.gz"), &expected);
}

/// A store with one checkpoint of each lease. `remaining` is in milliseconds, in the order of the lease IDs.
fn checkpointed(digest: u64, id_salt: u64, remaining: [u64; 3]) -> Stored {
    let lease = |number, ttl, remaining| LeaseRecord {
        id: id(number),
        ttl,
        remaining: Some(Ttl::from_millis(remaining)),
    };
    Stored {
        applied: LogIndex(12),
        digest: Digest::from_u64(digest),
        id_salt,
        snapshot: Snapshot {
            leases: vec![
                lease(-2, Ttl::from_secs(600), remaining[0]),
                lease(1, Ttl::from_secs(3_600), remaining[1]),
                lease(6_849_699_114_789_888_053, Ttl::MAX, remaining[2]),
            ],
            items: vec![("a".into(), id(1)), (Item::new(&b"lock\xff"[..]), id(-2))],
        },
    }
}
