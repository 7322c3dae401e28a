//! Races to open the same new store: one opener wins, and the others get a lock error.

use std::fs;
use std::io::{BufRead, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Barrier;
use std::thread;

use lessor::backend::{Backend, BackendError, RedbBackend};
use lessor::{Change, Config, Instant, LeaseId, LeaseRecord, Lessor, Transaction, Ttl, Write};
use tempfile::TempDir;

#[test]
fn create_race_of_two_threads() {
    race_threads::<2>(Before::Nothing);
}

#[test]
fn create_race_of_three_threads() {
    race_threads::<3>(Before::Nothing);
}

#[test]
fn open_race_of_three_threads() {
    race_threads::<3>(Before::Store);
}

#[test]
fn create_race_of_four_processes() {
    let directory = Directory::new();
    let mut children: Vec<Racer> = (0..4).map(|_| Racer::spawn()).collect();
    let mut tally = Tally::default();
    for round in 0..ROUNDS {
        let store = directory.store(round);
        for child in &mut children {
            child.send(store.to_str().unwrap());
        }
        let verdicts: Vec<String> = children.iter_mut().map(Racer::receive).collect();
        for child in &mut children {
            // The store is inspected only after the winner has closed it.
            child.send("close");
            assert_eq!(child.receive(), "closed");
        }
        tally.note(round, &store, &verdicts);
    }
    for child in children {
        child.end();
    }
    tally.check();
}

/// The entry point of a racing process. It does nothing unless the test above has started it.
#[test]
fn child_opens_stores() {
    #[expect(clippy::disallowed_methods, reason = "marks the process as the test's child")]
    if std::env::var_os(RACER).is_none() {
        return;
    }
    let mut lines = std::io::stdin().lines();
    while let Some(Ok(store)) = lines.next() {
        let opened = RedbBackend::open(&store).and_then(grant);
        answer(&verdict(&opened));
        let closed = lines.next();
        drop(opened);
        if closed.is_some() {
            answer("closed");
        }
    }
}

/// In each round all threads open the store at once, and those that succeed grant a lease.
#[expect(clippy::disallowed_methods, reason = "races threads, and demands the same of all orders")]
fn race_threads<const N: usize>(before: Before) {
    let directory = Directory::new();
    let barrier = Barrier::new(N);
    let mut tally = Tally::default();
    for round in 0..ROUNDS {
        let store = directory.store(round);
        if before == Before::Store {
            drop(RedbBackend::open(&store).unwrap());
        }
        let race = || {
            barrier.wait();
            let opened = RedbBackend::open(&store).and_then(grant);
            let verdict = verdict(&opened);
            // The winner holds the store until all have tried.
            barrier.wait();
            verdict
        };
        let verdicts: Vec<String> = thread::scope(|scope| {
            let threads = [(); N].map(|()| scope.spawn(race));
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        tally.note(round, &store, &verdicts);
    }
    tally.check();
}

/// What exists when the race begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Before {
    Nothing,
    Store,
}

/// The results of all rounds. Violations are counted, so that a failure shows their frequency.
#[derive(Default)]
struct Tally {
    wrong: Vec<String>,
}

impl Tally {
    fn note(&mut self, round: usize, store: &Path, verdicts: &[String]) {
        let won = verdicts.iter().filter(|verdict| *verdict == WON).count();
        let locked = verdicts.iter().filter(|verdict| *verdict == LOCKED).count();
        if won != 1 || won + locked != verdicts.len() {
            self.wrong.push(format!("round {round}: {verdicts:?}"));
        }
        let found = RedbBackend::open(store).unwrap().load().unwrap();
        if won > 0 && found.snapshot.leases != [record()] {
            self.wrong.push(format!("round {round}: the acknowledged grant is gone"));
        }
        // Any other file is left over from an incomplete creation.
        let directory = store.parent().unwrap();
        let names: Vec<_> =
            fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
        if names != [store] {
            self.wrong.push(format!("round {round}: {names:?}"));
        }
    }

    #[track_caller]
    fn check(&self) {
        let wrong = self.wrong.len();
        assert!(wrong == 0, "{wrong} wrong in {ROUNDS} rounds: {:#?}", self.wrong);
    }
}

fn grant(mut backend: RedbBackend) -> Result<RedbBackend, BackendError> {
    let stored = backend.load()?;
    let mut lessor = Lessor::new(&Config::default());
    lessor.recover(Instant::ZERO, &stored.snapshot).unwrap();
    lessor
        .apply(Instant::ZERO, lessor::Command::Grant { id: record().id, ttl: record().ttl })
        .unwrap();
    backend.commit(Transaction {
        after: stored.applied,
        applied: stored.applied.next(),
        digest: lessor.digest(),
        reset: false,
        changes: vec![Change::Write(Write::PutLease(record()))],
    })?;
    Ok(backend)
}

fn record() -> LeaseRecord {
    LeaseRecord { id: LeaseId::new(7).unwrap(), ttl: Ttl::from_secs(60), remaining: None }
}

fn verdict(opened: &Result<RedbBackend, BackendError>) -> String {
    match opened {
        Ok(_) => WON.into(),
        Err(BackendError::Locked { .. }) => LOCKED.into(),
        Err(error) => error.to_string(),
    }
}

/// Sends a line to the parent. It starts with a newline, because the test runner omits one.
fn answer(what: &str) {
    let mut out = std::io::stdout().lock();
    out.write_all(format!("\n{MARK}{what}\n").as_bytes()).unwrap();
    out.flush().unwrap();
}

/// A process that races.
struct Racer {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Racer {
    fn spawn() -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "store::creation::child_opens_stores", "--nocapture"])
            .env(RACER, "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let input = child.stdin.take().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Self { child, input, output }
    }

    fn send(&mut self, line: &str) {
        writeln!(self.input, "{line}").unwrap();
    }

    fn receive(&mut self) -> String {
        let mut line = String::new();
        loop {
            line.clear();
            assert!(self.output.read_line(&mut line).unwrap() > 0, "the child has gone");
            if let Some(what) = line.trim_end().strip_prefix(MARK) {
                return what.to_owned();
            }
        }
    }

    fn end(self) {
        let Self { mut child, input, .. } = self;
        drop(input);
        assert!(child.wait().unwrap().success());
    }
}

/// A fresh directory for each round, on tmpfs if available: a creation fsyncs several times, which would dominate the
/// test without changing the races.
struct Directory(TempDir);

impl Directory {
    fn new() -> Self {
        let memory = Path::new("/dev/shm");
        let directory =
            if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
        Self(directory.unwrap())
    }

    fn store(&self, round: usize) -> PathBuf {
        let directory = self.0.path().join(round.to_string());
        fs::create_dir(&directory).unwrap();
        directory.join("leases.redb")
    }
}

const ROUNDS: usize = 1_000;
const WON: &str = "won";
const LOCKED: &str = "locked";
/// Marks the child's lines in the test runner's output.
const MARK: &str = "racer: ";
/// The environment variable that makes the binary the child of this test.
const RACER: &str = "LESSOR_TEST_CREATION_RACER";
