//! The stored format, and the error for each kind of damage.

use std::time::Duration;

use lessor::epoch::EpochLessor;
use lessor::{Config, Instant, LeaseId, OpenError, Standalone, Start, Ttl};

use super::{Table, commit};

const NOW: Instant = Instant::ZERO;

fn open(table: &Table) -> Result<Standalone, OpenError> {
    Standalone::open(&Config::default(), table, Start::new(0, 0))
}

fn fixture() -> Table {
    let rows = serde_json::from_str::<Vec<_>>(include_str!("../../fixtures/rows-1.json"));
    Table::from_iter(rows.unwrap())
}

/// Two leases, one with a checkpoint and an item, 5 s after a restore.
#[test]
fn format_1() {
    let mut table = Table::new();
    let mut leases = open(&table).unwrap();
    let id = leases.grant(NOW, LeaseId::new(-7), Ttl::from_secs(1_000)).unwrap().id;
    leases.attach(NOW, id, ["service/web"]).unwrap();
    let now = Instant::from_secs(300);
    leases.handle_timeout(now);
    leases.grant(now, LeaseId::new(8), Ttl::from_secs(10)).unwrap();
    commit(&mut table, &leases.take_changes());
    let start = Start::new(1_800_000_000_000_000, 0).after_restore();
    let mut leases = Standalone::open(&Config::default(), &table, start).unwrap();
    [0, 5].into_iter().for_each(|secs| leases.handle_timeout(Instant::from_secs(secs)));
    commit(&mut table, &leases.take_changes());
    assert_eq!(table, fixture());

    let opened = open(&fixture()).unwrap();
    assert_eq!(opened.lessor().snapshot(), leases.lessor().snapshot());
    assert_eq!(opened.lessor().recovery_wait(), Some(Duration::from_secs(57)));
}

#[test]
fn errors_name_the_damage() {
    let error = |key: &str, value: Option<&[u8]>| {
        let mut table = fixture();
        table.remove(key.as_bytes());
        table.extend(value.map(|value| (key.into(), value.into())));
        open(&table).unwrap_err()
    };
    assert_eq!(error("job/1", Some(b"x")), OpenError::Foreign("job/1".into()));
    assert_eq!(error("lessor/item/service/web", None), OpenError::Mismatch);
    assert_eq!(error("lessor/format", Some(&[2])), OpenError::Newer(2));
    // To the core, this row would announce a recovery, which the digest does not cover.
    let announcement = [1_000, 1_u64 << 49].map(u64::to_be_bytes).concat();
    let key = "lessor/lease/12345678";
    assert_eq!(error(key, Some(&announcement)), OpenError::Corrupt(key.into()));
    for key in ["lessor/header", "lessor/format"] {
        assert_eq!(error(key, None), OpenError::Missing(key.into()));
        assert_eq!(error(key, Some(&[])), OpenError::Corrupt(key.into()));
    }
    let newer = [("lessor/a new kind", [1]), ("lessor/format", [2])];
    let opened = Standalone::open(&Config::default(), newer, Start::new(0, 0));
    assert_eq!(opened.unwrap_err(), OpenError::Newer(2));
}

#[test]
fn store_without_leases_misses_its_header() {
    let mut table = Table::new();
    commit(&mut table, &open(&Table::new()).unwrap().take_changes());
    open(&table).unwrap();
    table.remove(&b"lessor/header"[..]);
    assert_eq!(open(&table).unwrap_err(), OpenError::Missing("lessor/header".into()));
}

#[test]
fn rows_have_one_owner() {
    let mut replicated = EpochLessor::<()>::new(&Config::default(), Duration::from_secs(1), 0);
    assert_eq!(replicated.load(NOW, fixture()), Err(OpenError::OtherOwner));
    let mut table = Table::new();
    replicated.load(NOW, &table).unwrap();
    commit(&mut table, &replicated.take_changes());
    replicated.load(NOW, &table).unwrap();
    assert_eq!(open(&table).unwrap_err(), OpenError::OtherOwner);
}

#[test]
fn each_start_draws_its_numbers() {
    let [first, second] = [(); 2].map(|()| {
        Standalone::new(&Config::default(), Start::now()).grant(NOW, None, Ttl::MIN).unwrap()
    });
    // The tokens are the microseconds since 1970.
    assert!(first.id.get().abs_diff(second.id.get()) > 1_000 && first.index.0 > 1 << 50);
}
