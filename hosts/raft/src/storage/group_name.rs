//! The name of a store's group, which a backup must carry: a restored member meets its old group
//! only under that name. It outlasts the log, so it has a table of its own, whose one row is the
//! format and then the name, in postcard. The default name needs no row.

use redb::Database;

use super::disk;
use super::row::Row;
use crate::RaftError;
use crate::config::DEFAULT_GROUP;

const ROW: Row = Row { table: "raft.group", format: 1 };

pub(crate) fn load(database: &Database) -> Result<String, RaftError> {
    Ok(ROW.load(database)?.unwrap_or_else(|| DEFAULT_GROUP.to_owned()))
}

pub(crate) fn save(database: &Database, name: &str) -> Result<(), RaftError> {
    if load(database)? == name {
        return Ok(());
    }
    disk::commit(database, |write| ROW.save(write, &name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1() {
        let name: String = ROW.decode(include_bytes!("../../tests/fixtures/group-name-1")).unwrap();
        assert_eq!(name, "west 2");
    }
}
