//! What the suite cannot check: other processes, other connections, and kills.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use lessor::backend::{Backend as _, BackendError};
use rusqlite::Connection;
use sqlite_store::SqliteStore;

struct Engine {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Engine {
    fn start(path: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sqlite-store"));
        let mut process = command.arg(path).stdout(Stdio::piped()).spawn().unwrap();
        Self { lines: BufReader::new(process.stdout.take().unwrap()).lines(), process }
    }

    fn next_line(&mut self) -> String {
        self.lines.next().expect("the engine has ended").unwrap()
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.process.kill().and(self.process.wait()).unwrap();
    }
}

/// These cases share one test, because a child process that another thread starts briefly holds a copy of each lock.
#[test]
fn store_works_among_processes() {
    let directory = tempfile::tempdir().unwrap();
    second_process_is_refused(&directory.path().join("locked.sqlite"));
    other_connection_may_write(&directory.path().join("shared.sqlite"));
    kills_lose_nothing(&directory.path().join("killed.sqlite"));
}

fn second_process_is_refused(path: &Path) {
    let mut engine = Engine::start(path);
    engine.next_line();
    let link = path.with_extension("link");
    std::os::unix::fs::symlink(path, &link).unwrap();
    for path in [path, &link] {
        assert!(matches!(SqliteStore::open(path), Err(BackendError::Locked { .. })));
    }
    drop(engine);
    SqliteStore::open(path).unwrap();
}

fn other_connection_may_write(path: &Path) {
    let mut engine = Engine::start(path);
    engine.next_line();
    let other = Connection::open(path).unwrap();
    other.busy_timeout(Duration::from_secs(600)).unwrap();
    other.execute("CREATE TABLE other (number)", []).unwrap();
    for _ in 0..200 {
        other.execute("INSERT INTO other VALUES (1)", []).unwrap();
        engine.next_line();
    }
    assert!(engine.process.try_wait().unwrap().is_none());
}

fn kills_lose_nothing(path: &Path) {
    let mut acknowledged = BTreeMap::new();
    for round in 0..100 {
        let mut engine = Engine::start(path);
        // Some kills come while the engine opens the store, and the others at any step of a commit.
        let mut lines = Vec::from_iter((0..round % 5).map(|_| engine.next_line()));
        std::thread::sleep(Duration::from_micros(round * 97));
        engine.process.kill().unwrap();
        lines.extend(engine.lines.by_ref().map(Result::unwrap));
        drop(engine);
        for (outcome, id) in lines.iter().filter_map(|line| line.split_once(' ')) {
            assert_eq!(
                acknowledged.insert(id.to_owned(), outcome == "kept"),
                None,
                "an ID repeats"
            );
        }

        let mut store = SqliteStore::open(path).unwrap();
        let stored = store.load().unwrap().snapshot;
        let leases = BTreeSet::from_iter(stored.leases.iter().map(|lease| lease.id.to_string()));
        for (id, is_kept) in &acknowledged {
            let has_value = store.get(id.as_bytes()).unwrap().is_some();
            assert_eq!(
                [leases.contains(id), has_value],
                [*is_kept; 2],
                "lease {id} in round {round}"
            );
        }
        let count = Connection::open(path).unwrap().query_row(
            "SELECT count(*) FROM app_values",
            [],
            |row| row.get(0),
        );
        assert_eq!(
            count,
            Ok(i64::try_from(stored.items.len()).unwrap()),
            "a commit is torn in round {round}"
        );
    }
    assert!(acknowledged.len() >= 200);
}
