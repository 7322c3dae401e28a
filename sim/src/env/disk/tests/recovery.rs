//! redb's locking and crash recovery on this disk.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use redb::{Database, DatabaseError, Durability, ReadableDatabase, StorageError};
use redb::{ReadableTable, TableDefinition, TableError};

use crate::env::disk::{FaultyDisk, Fuse, FuseAt, PowerCut};
use crate::scenario::Unsynced;

const ALL: [Unsynced; 3] = [Unsynced::Keep, Unsynced::Drop, Unsynced::Tear];

#[test]
fn lock_held_until_kill() {
    let disk = FaultyDisk::new();
    let first = open(&disk).unwrap();
    assert!(matches!(open(&disk), Err(DatabaseError::DatabaseAlreadyOpen)));
    disk.kill_process();
    let second = open(&disk).unwrap();
    drop(first);
    assert!(matches!(open(&disk), Err(DatabaseError::DatabaseAlreadyOpen)));
    drop(second);
    open(&disk).unwrap();
}

#[test]
fn redb_survives_power_cuts() {
    let mut sum = Stats::default();
    for seed in 0..300 {
        let stats = crash_redb(seed, false).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        assert_eq!(crash_redb(seed, false), Ok(stats), "seed {seed} gave another run");
        sum += stats;
    }
    println!("{sum:#?}");
    assert!(sum.cuts > 1_000 && sum.lossy_cuts > 400 && sum.torn > 500, "{sum:?}");
    assert!(sum.in_flight_lost > 300 && sum.in_flight_kept > 100, "{sum:?}");
    assert!(sum.cut_opens > 50 && sum.kills > 300 && sum.aborted_creations > 0, "{sum:?}");
}

#[test]
fn ignored_fsync_is_detected() {
    let caught = |seed| {
        let run = catch_unwind(AssertUnwindSafe(|| crash_redb(seed, true)));
        !matches!(run, Ok(Ok(_)))
    };
    let caught = (0..300).filter(|seed| caught(*seed)).count();
    println!("{caught} of 300 seeds");
    assert!(caught > 240, "{caught} of 300 seeds");
}

/// Rows are written in pairs, to check atomicity.
const PAIRS: TableDefinition<u64, &[u8]> = TableDefinition::new("pairs");

fn open(disk: &FaultyDisk) -> Result<Database, DatabaseError> {
    Database::builder().create_with_backend(disk.mount())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Stats {
    commits: u64,
    cuts: u64,
    lossy_cuts: u64,
    unsynced: u64,
    kept: u64,
    dropped: u64,
    torn: u64,
    in_flight_kept: u64,
    in_flight_lost: u64,
    cut_opens: u64,
    kills: u64,
    /// Databases whose creation was interrupted; redb never opens them again.
    aborted_creations: u64,
}

/// Boots a machine several times, ending each run by a power cut or a kill. Checks the database
/// at every boot.
fn crash_redb(seed: u64, ignores_fsync: bool) -> Result<Stats, String> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut stats = Stats::default();
    let disk = FaultyDisk::new();
    if ignores_fsync {
        open(&disk).map_err(|error| error.to_string())?;
        disk.ignore_fsync();
    }
    let mut acknowledged = 0;
    let mut in_flight = false;
    let mut created = ignores_fsync;
    for boot in 0..6 {
        let last = boot == 5;
        if last {
            disk.remove_fuse();
        } else {
            disk.set_fuse(sample_fuse(&mut rng));
        }
        match open(&disk) {
            Ok(mut database) => {
                created = true;
                match pairs(&database) {
                    Ok(found) => {
                        let complete = acknowledged + u64::from(in_flight);
                        if found != acknowledged && found != complete {
                            return Err(format!("{found} pairs, {acknowledged} acknowledged"));
                        }
                        stats.in_flight_kept += found - acknowledged;
                        stats.in_flight_lost += complete - found;
                        acknowledged = found;
                        in_flight = false;
                    }
                    Err(_) if disk.power_is_off() => {}
                    Err(error) => return Err(error),
                }
                for _ in 0..if last { 0 } else { 1 + rng.next_u64() % 30 } {
                    if disk.power_is_off() {
                        break;
                    }
                    let two_phase = rng.next_u64().is_multiple_of(4);
                    match commit(&database, acknowledged, two_phase) {
                        Ok(()) => acknowledged += 1,
                        Err(_) if disk.power_is_off() => in_flight = true,
                        Err(error) => return Err(error.to_string()),
                    }
                }
                if last && !database.check_integrity().map_err(|error| error.to_string())? {
                    return Err("redb had to repair a database that it had opened".to_owned());
                }
                if !disk.power_is_off() {
                    disk.kill_process();
                    stats.kills += 1;
                }
            }
            Err(_) if disk.power_is_off() => stats.cut_opens += 1,
            Err(DatabaseError::Storage(StorageError::Io(error)))
                if !created && error.kind() == io::ErrorKind::InvalidData =>
            {
                stats.aborted_creations += 1;
                break;
            }
            Err(error) => return Err(error.to_string()),
        }
        if rng.next_u64().is_multiple_of(2) {
            disk.cut_power(ALL[boot % 3], rng.next_u64());
        }
        if disk.power_is_off() {
            stats.count(disk.last_cut().unwrap());
            disk.power_on();
        }
    }
    stats.commits = acknowledged;
    Ok(stats)
}

fn sample_fuse(rng: &mut ChaCha8Rng) -> Fuse {
    let at = match rng.next_u64() % 4 {
        0 => FuseAt::Sync(1 + rng.next_u64() % 30),
        1 => FuseAt::AfterSync(1 + rng.next_u64() % 30),
        _ => FuseAt::Operation(1 + rng.next_u64() % 200),
    };
    Fuse { at, unsynced: Unsynced::Tear, seed: rng.next_u64() }
}

/// Every fifth pair is large enough for pages of its own.
fn value(pair: u64) -> Vec<u8> {
    let len = if pair.is_multiple_of(5) { 6_000 } else { 60 };
    (pair..pair + len).map(|i| i.to_le_bytes()[0]).collect()
}

fn commit(database: &Database, pair: u64, two_phase: bool) -> Result<(), redb::Error> {
    let mut transaction = database.begin_write()?;
    transaction.set_durability(Durability::Immediate)?;
    transaction.set_two_phase_commit(two_phase);
    {
        let mut table = transaction.open_table(PAIRS)?;
        table.insert(2 * pair, value(pair).as_slice())?;
        table.insert(2 * pair + 1, value(pair).as_slice())?;
    }
    transaction.commit()?;
    Ok(())
}

/// Counts the pairs, checking that they are complete and consecutive.
fn pairs(database: &Database) -> Result<u64, String> {
    let transaction = database.begin_read().map_err(|error| error.to_string())?;
    let table = match transaction.open_table(PAIRS) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(0),
        table => table.map_err(|error| error.to_string())?,
    };
    let mut rows = 0;
    for row in table.iter().map_err(|error| error.to_string())? {
        let (key, found) = row.map_err(|error| error.to_string())?;
        if key.value() != rows || found.value() != value(rows / 2) {
            return Err(format!("row {} where {rows} belongs, or a wrong value", key.value()));
        }
        rows += 1;
    }
    if rows.is_multiple_of(2) { Ok(rows / 2) } else { Err("half a pair".to_owned()) }
}

impl Stats {
    fn count(&mut self, cut: PowerCut) {
        self.cuts += 1;
        self.lossy_cuts += u64::from(cut.lossy);
        self.unsynced += cut.unsynced;
        self.kept += cut.kept;
        self.dropped += cut.dropped;
        self.torn += cut.torn;
    }
}

impl std::ops::AddAssign for Stats {
    fn add_assign(&mut self, other: Self) {
        self.commits += other.commits;
        self.cuts += other.cuts;
        self.lossy_cuts += other.lossy_cuts;
        self.unsynced += other.unsynced;
        self.kept += other.kept;
        self.dropped += other.dropped;
        self.torn += other.torn;
        self.in_flight_kept += other.in_flight_kept;
        self.in_flight_lost += other.in_flight_lost;
        self.cut_opens += other.cut_opens;
        self.kills += other.kills;
        self.aborted_creations += other.aborted_creations;
    }
}
