//! How long a member has waited for lock holders. It has a table of its own, whose one row is the format and then the
//! milliseconds, in postcard. A member that need not wait has no row.

use std::time::Duration;

use redb::{Database, WriteTransaction};

use super::row::Row;
use crate::RaftError;

const ROW: Row = Row { table: "raft.waited", format: 1 };

pub(crate) fn load(database: &Database) -> Result<Option<Duration>, RaftError> {
    Ok(ROW.load(database)?.map(Duration::from_millis))
}

pub(super) fn save(write: &WriteTransaction, waited: Option<Duration>) -> Result<(), redb::Error> {
    match waited {
        Some(waited) => ROW.save(write, &u64::try_from(waited.as_millis()).unwrap_or(u64::MAX)),
        None => ROW.delete(write),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1() {
        let millis: u64 = ROW.decode(include_bytes!("../../tests/fixtures/waited-1")).unwrap();
        assert_eq!(millis, 45_000);
    }
}
