//! Stores that releases left behind, as after `kill -9`, still serve.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use flate2::read::GzDecoder;
use lessor::backend::{Backend as _, RedbBackend};
use lessor::{Item, LogIndex, Request, Response};
use redb::{ReadableDatabase as _, TableDefinition};
use serde::Deserialize;

use crate::group::{Group, lease};
use crate::values::{Values, put};

/// Unpacks a store, with its journal if it has one.
fn unpack(fixture: &str, to: &Path) {
    let open = |suffix| File::open(format!("tests/fixtures/{fixture}.{suffix}.gz"));
    let copy = |from, to: &Path| {
        std::io::copy(&mut GzDecoder::new(from), &mut File::create(to).unwrap()).unwrap()
    };
    copy(open("redb").unwrap(), to);
    if let Ok(journal) = open("redb.journal") {
        copy(journal, &to.with_added_extension("journal"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn released_cluster_replays_log() {
    let mut group = Group::prepare(3);
    for member in 1..=3 {
        unpack(&format!("a143d00/member-{member}"), &group.store(member));
        let mut config = group.config(member);
        config.store = |store| store.host_tables(Values);
        group.open_as(member, config).await.unwrap();
    }
    // The command that wrote `key` is only in the logs.
    let (_, items) = group.submit(Request::Items { id: lease(1), after: None, limit: 9 }).await;
    assert_eq!(items, Response::Items(Some(vec!["a".into(), "key".into()])));
    let (_, previous) = group.submit(put("key", "value")).await;
    assert!(matches!(previous, Response::Host { reply, .. } if reply == b"value"));
    group.submit(Request::Renew { id: lease(-2) }).await;
}

#[test]
fn restore_released_stores_and_backups() {
    let prepare = |store: RedbBackend| store.host_tables(Values);
    for (name, has_last) in [
        ("e71565a/member-1", true),
        ("e71565a/member-3", false),
        ("e71565a/member-4", true),
        ("e71565a/backup", false),
        ("3478caa/member-1", true),
        ("3478caa/member-2", true),
        ("3478caa/backup", false),
        ("3c44aca/member-1", true),
        ("3c44aca/member-2", true),
        ("3c44aca/backup", false),
        ("5fea8c3/member-1", true),
        ("5fea8c3/member-2", true),
        ("5fea8c3/backup", false),
        ("5fea8c3/restored", true),
        ("d512dda/member-1", true),
        ("d512dda/member-2", true),
        ("d512dda/backup", false),
        ("d512dda/restored", true),
        ("c090396/member-1", true),
        ("c090396/member-2", true),
        ("c090396/backup", false),
        ("c090396/restored", true),
        ("9d770a2/member-1", true),
        ("9d770a2/member-2", true),
        ("9d770a2/backup", false),
        ("9d770a2/restored", true),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let [source, path] = ["source", "store"].map(|name| directory.path().join(name));
        unpack(name, &source);
        lessor_raft::restore(source, &path, LogIndex(1_000), prepare).unwrap();
        let mut store = prepare(RedbBackend::open(path).unwrap());
        let mut snapshot = store.load().unwrap().snapshot;
        assert!(snapshot.leases.pop().unwrap().is_announcement(), "{name}");
        let leases = Vec::from_iter(snapshot.leases.iter().map(|lease| lease.id));
        assert_eq!(leases, [-2, 1, 6_849_699_114_789_888_053].map(lease), "{name}");
        let mut items = vec![("a".into(), lease(1)), (Item::new(&b"lock\xff"[..]), lease(-2))];
        if has_last {
            items.insert(1, ("last".into(), lease(1)));
        }
        assert_eq!(snapshot.items, items, "{name}");
        let rows = b"\x03\0\0\0\0\0\0\0key\x05\0\0\0\0\0\0\0value";
        assert_eq!(store.host_state().unwrap(), rows, "{name}");
    }
}

/// A restore reads the released lineage, and adds the stores of the group that it leaves.
#[test]
fn restore_extends_released_lineage() {
    let of_5fea8c3 = [2_832_546_879, 3_160_097_237, 3_233_667_226];
    let of_d512dda = [261_080_046, 1_709_060_172, 2_529_724_615];
    let of_c090396 = [1_593_190_089, 3_134_397_569, 3_758_361_612];
    let of_9d770a2 = [617_143_660, 2_847_479_795, 4_063_977_590];
    for (name, founders, founded_at, own_store) in [
        ("5fea8c3/backup", of_5fea8c3, 16, None),
        ("5fea8c3/restored", of_5fea8c3, 500, Some(3_308_485_225)),
        ("d512dda/backup", of_d512dda, 16, None),
        ("d512dda/restored", of_d512dda, 500, Some(807_599_250)),
        ("c090396/backup", of_c090396, 16, None),
        ("c090396/restored", of_c090396, 500, Some(3_958_712_644)),
        ("9d770a2/backup", of_9d770a2, 16, None),
        ("9d770a2/restored", of_9d770a2, 500, Some(2_306_488_674)),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let [source, path] = ["source", "store"].map(|name| directory.path().join(name));
        unpack(name, &source);
        lessor_raft::restore(&source, &path, LogIndex(1_000), |store| store.host_tables(Values))
            .unwrap();
        let mut expected = Lineage { ancestors: founders.into(), founded_at, parent: None };
        assert_eq!(Lineage::read(&source), expected, "{name}");
        expected.ancestors.extend(own_store);
        expected.founded_at = 1_000;
        assert_eq!(Lineage::read(&path), expected, "{name}");
    }
}

/// The layout of lineage 1, which no public API shows.
#[derive(PartialEq, Debug, Deserialize)]
struct Lineage {
    ancestors: BTreeSet<u32>,
    founded_at: u64,
    parent: Option<u64>,
}

impl Lineage {
    fn read(store: &Path) -> Self {
        let database = RedbBackend::open(store).unwrap().synced_by_host().database();
        let read = database.begin_read().unwrap();
        let table = read.open_table(TableDefinition::<(), &[u8]>::new("raft.lineage")).unwrap();
        let row = table.get(()).unwrap().unwrap();
        let (format, lineage): (u8, Self) = postcard::from_bytes(row.value()).unwrap();
        assert_eq!(format, 1);
        lineage
    }
}
