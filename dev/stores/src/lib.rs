//! Unchanged stores on a directory that loses power. A safe one must be clean, and an unsafe one must be found.
//!
//! Each stores a counter, and commits the next number. They need libraries that nothing else does, so they are a
//! workspace of their own.
#![cfg(test)]

use std::path::Path;

use lessor_test::{Directory, HostError};

mod stores;

/// The stored counter, and the function that commits a new one.
type Opened = Result<(u64, Box<dyn FnMut(u64) -> Result<(), HostError>>), HostError>;

const SEEDS: u64 = 100;

/// Runs four lives of a process, each of which ends in a power cut. An error includes what the cuts have lost.
fn run(seed: u64, open: &impl Fn(&Path) -> Opened) -> Result<(), String> {
    let directory = Directory::new().unwrap();
    let mut acknowledged = 0;
    let mut losses = Vec::new();
    for life in 0..4 {
        let random = (4 * seed + life).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let fates = if random.is_multiple_of(3) { 0 } else { random };
        let (stored, mut commit) =
            open(&directory.path()).map_err(|error| format!("{error}: {losses:?}"))?;
        if stored < acknowledged {
            return Err(format!(
                "{acknowledged} was acknowledged, but {stored} is stored: {losses:?}"
            ));
        }
        directory.cut_power_after((random % 29) as u32, fates);
        for next in stored + 1..=stored + 1 + random % 5 {
            commit(next).unwrap();
            if directory.is_running() {
                acknowledged = next;
            }
        }
        directory.cut_power(fates);
        drop(commit);
        losses.extend(directory.restart().unwrap().iter().map(ToString::to_string));
    }
    Ok(())
}

/// A safe store has no expected loss.
fn judge(loss: Option<&str>, open: impl Fn(&Path) -> Opened) {
    let first = (0..SEEDS).find_map(|seed| Some((seed, run(seed, &open).err()?)));
    println!("{first:?}");
    match loss {
        None => assert_eq!(first, None),
        Some(loss) => assert!(first.is_some_and(|(_, failure)| failure.contains(loss))),
    }
}

macro_rules! verdicts {
    ($($name:ident: $loss:expr, $store:ident($($argument:expr),*);)*) => {$(
        #[test]
        fn $name() {
            judge($loss, |directory| stores::$store(directory, $($argument),*));
        }
    )*};
}

verdicts! {
    fs_with_both_fsyncs: None, replaced(true, true);
    fs_without_file_fsync: Some("`state` was not synced"), replaced(false, true);
    fs_without_directory_fsync: Some("was renamed to `state`, and its directory was not synced"), replaced(true, false);
    fs_in_place: Some("empty string"), in_place();
    sqlite_wal_full: None, sqlite("WAL", "FULL");
    sqlite_wal_normal: Some("`db-wal`"), sqlite("WAL", "NORMAL");
    sqlite_delete_extra: None, sqlite("DELETE", "EXTRA");
    sqlite_delete_full: Some("`db-journal` was deleted"), sqlite("DELETE", "FULL");
    sqlite_memory: Some("`db`"), sqlite("MEMORY", "FULL");
    redb_immediate: None, redb(redb::Durability::Immediate);
    redb_none: Some("was acknowledged"), redb(redb::Durability::None);
    fjall_with_synced_keyspaces: None, fjall(fjall::PersistMode::SyncAll, true);
    fjall_without_synced_keyspaces: Some("`keyspaces/1` was created"), fjall(fjall::PersistMode::SyncAll, false);
    fjall_buffer: Some("`0.jnl` was not synced"), fjall(fjall::PersistMode::Buffer, true);
    lmdb: None, lmdb(heed::EnvFlags::empty());
    lmdb_through_its_mapping: None, lmdb(heed::EnvFlags::WRITE_MAP);
    lmdb_with_asynchronous_msync: Some("`data.mdb` was not synced"), lmdb(heed::EnvFlags::WRITE_MAP | heed::EnvFlags::MAP_ASYNC);
}
