//! The stores, as their users would write them.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use heed::types::Bytes;
use redb::{ReadableDatabase as _, ReadableTableMetadata as _};

use crate::Opened;

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

pub(crate) fn replaced(directory: &Path, syncs_file: bool, syncs_directory: bool) -> Opened {
    let directory = directory.to_owned();
    let counter = fs::read_to_string(directory.join("state")).map_or(Ok(0), |text| text.parse())?;
    let commit = move |next: u64| {
        fs::write(directory.join("new"), next.to_string())?;
        if syncs_file {
            sync(&directory.join("new"))?;
        }
        fs::rename(directory.join("new"), directory.join("state"))?;
        if syncs_directory {
            sync(&directory)?;
        }
        Ok(())
    };
    Ok((counter, Box::new(commit)))
}

pub(crate) fn in_place(directory: &Path) -> Opened {
    let path = directory.join("state");
    if !path.exists() {
        fs::write(&path, "0")?;
        sync(&path)?;
        sync(directory)?;
    }
    let counter = fs::read_to_string(&path)?.parse()?;
    let commit = move |next: u64| {
        let mut file = File::create(&path)?;
        file.write_all(next.to_string().as_bytes())?;
        Ok(file.sync_all()?)
    };
    Ok((counter, Box::new(commit)))
}

/// The counter is also the number of rows, which shows a transaction that has happened in part.
pub(crate) fn sqlite(directory: &Path, journal: &str, synchronous: &str) -> Opened {
    let database = rusqlite::Connection::open(directory.join("db"))?;
    database.execute_batch(&format!(
        "PRAGMA synchronous = {synchronous}; PRAGMA journal_mode = {journal};
        BEGIN; CREATE TABLE IF NOT EXISTS rows(pad); CREATE TABLE IF NOT EXISTS meta(id PRIMARY KEY, counter); COMMIT"
    ))?;
    let query = "SELECT (SELECT count(*) FROM rows), coalesce((SELECT counter FROM meta), 0)";
    let (rows, counter): (u32, u32) = database.query_row(query, [], |row| row.try_into())?;
    if rows != counter {
        return Err(format!("there are {rows} rows, but the counter is {counter}").into());
    }
    let commit = move |next| {
        let writes = format!(
            "INSERT INTO rows VALUES(printf('%300d', 1)); REPLACE INTO meta VALUES(1, {next})"
        );
        Ok(database.execute_batch(&format!("BEGIN; {writes}; COMMIT"))?)
    };
    Ok((counter.into(), Box::new(commit)))
}

pub(crate) fn redb(directory: &Path, durability: redb::Durability) -> Opened {
    const ROWS: redb::TableDefinition<u64, ()> = redb::TableDefinition::new("rows");
    let database = redb::Database::create(directory.join("db"))?;
    sync(directory)?;
    let counter = database.begin_read()?.open_table(ROWS).map_or(Ok(0), |rows| rows.len())?;
    let commit = move |next| {
        let mut write = database.begin_write()?;
        write.set_durability(durability)?;
        write.open_table(ROWS)?.insert(next, ())?;
        Ok(write.commit()?)
    };
    Ok((counter, Box::new(commit)))
}

pub(crate) fn fjall(directory: &Path, mode: fjall::PersistMode, syncs_keyspaces: bool) -> Opened {
    let database = fjall::Database::builder(directory).open()?;
    let rows = database.keyspace("rows", Default::default)?;
    if syncs_keyspaces {
        sync(&directory.join("keyspaces"))?;
    }
    let counter = rows.len()? as u64;
    let commit = move |next: u64| {
        rows.insert(next.to_be_bytes(), "x")?;
        Ok(database.persist(mode)?)
    };
    Ok((counter, Box::new(commit)))
}

pub(crate) fn lmdb(directory: &Path, flags: heed::EnvFlags) -> Opened {
    // SAFETY: nothing else changes the files while they are mapped.
    let environment =
        unsafe { heed::EnvOpenOptions::new().map_size(1 << 20).flags(flags).open(directory)? };
    let mut write = environment.write_txn()?;
    let rows = environment.create_database::<Bytes, Bytes>(&mut write, None)?;
    let counter = rows.len(&write)?;
    write.commit()?;
    // LMDB syncs neither its new file nor the directory.
    environment.force_sync()?;
    sync(directory)?;
    let commit = move |next: u64| {
        let mut write = environment.write_txn()?;
        rows.put(&mut write, &next.to_be_bytes(), &[7; 300])?;
        Ok(write.commit()?)
    };
    Ok((counter, Box::new(commit)))
}
