//! Measures the driver on redb, with the bare disk and bare redb as baselines.
//!
//! `cargo bench -p lessor --all-features --bench driver`, with the name of a part at the end to run only that.
//! Its files are in the target directory. Disk speed varies, so the compared runs alternate and medians are reported.
#![expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]

use std::error::Error;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant as Clock};

use lessor::backend::{Backend, BackendError, RedbBackend, Stored};
use lessor::driver::{Driver, FlightRecorder, Handle, LocalLog, TokioRuntime};
use lessor::{Config, Instant, LeaseId, Lessor, Transaction};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use self::store::{fill, temp_dir};

mod ids;
mod store;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> Outcome {
    let parts: [(_, fn() -> Outcome); 5] = [
        ("disk", disk),
        ("grants", grants),
        ("renews", renews),
        ("recorded", recorded),
        ("recovery", recovery),
    ];
    // Cargo adds an option of its own.
    let only = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    for (name, part) in parts {
        if only.as_ref().is_none_or(|only| only == name) {
            part()?;
        }
    }
    Ok(())
}

/// Measures the disk's fsync rate.
fn disk() -> Outcome {
    let directory = temp_dir()?;
    let mut file = File::create(directory.path().join("plain"))?;
    let syncs = rate(|| {
        file.write_all(&[7; 4096])?;
        Ok(file.sync_data().map(|()| 1)?)
    })?;
    println!("a write of 4 KiB and its fsync, in a loop: {syncs:.0} a second");
    Ok(())
}

/// Measures durable grants.
fn grants() -> Outcome {
    println!(
        "\n{:>8}  {:>31}  {:>41}  {:>15}",
        "", "redb alone, grants/s", "through the handle", "handle / redb"
    );
    println!(
        "{:>8}  {:>15} {:>15}  {:>10} {:>6} {:>7} {:>7} {:>7}  {:>7} {:>7}",
        "callers",
        "default",
        "two phases",
        "grants/s",
        "batch",
        "p50 ms",
        "p99 ms",
        "max ms",
        "default",
        "two ph."
    );
    for callers in [1, 16, 256, 4096] {
        let mut single = Vec::new();
        let mut double = Vec::new();
        let mut through = Vec::new();
        for _ in 0..ROUNDS {
            single.push(raw_grants(callers, false)?);
            double.push(raw_grants(callers, true)?);
            through.push(runtime(2)?.block_on(durable_grants(callers))?);
        }
        through.sort_by(|a, b| a.rate.total_cmp(&b.rate));
        let single = median(single);
        let double = median(double);
        let Durable { rate, batch, mut latencies } = through.swap_remove(ROUNDS / 2);
        latencies.sort_unstable();
        let at = |share: usize| latencies[(latencies.len() - 1) * share / 1000].as_secs_f64() * 1e3;
        println!(
            "{callers:>8}  {single:>15.0} {double:>15.0}  {rate:>10.0} {batch:>6.1} {:>7.2} {:>7.2} {:>7.2}  {:>6.0}% {:>6.0}%",
            at(500),
            at(990),
            at(1000),
            100.0 * rate / single,
            100.0 * rate / double,
        );
    }
    Ok(())
}

/// Commits `batch` grant-sized rows at a time. Their IDs ascend, like those that a member picks.
fn raw_grants(batch: u64, two_phases: bool) -> Outcome<f64> {
    let directory = temp_dir()?;
    let database = Database::create(directory.path().join("raw.redb"))?;
    let mut number = 0;
    rate(|| {
        let mut write = database.begin_write()?;
        write.set_two_phase_commit(two_phases);
        let mut table = write.open_table(ROWS)?;
        for _ in 0..batch {
            number += 1;
            table.insert(number, (60_000, u64::MAX))?;
        }
        drop(table);
        write.commit()?;
        Ok(batch)
    })
}

struct Durable {
    rate: f64,
    batch: f64,
    latencies: Vec<Duration>,
}

/// Each caller sends its next grant on receiving a response.
async fn durable_grants(callers: u64) -> Outcome<Durable> {
    let directory = temp_dir()?;
    let commits = Arc::new(AtomicU64::new(0));
    let backend = RedbBackend::open(directory.path().join("leases.redb"))?;
    let leases = open(Counting { backend, commits: commits.clone() }, None).await?;
    let start = Clock::now();
    let work = move |leases: Handle| async move {
        let mut latencies = Vec::new();
        while start.elapsed() < ROUND {
            let sent = Clock::now();
            leases.grant(None, Duration::from_secs(60)).await.expect("it is the primary");
            latencies.push(sent.elapsed());
        }
        latencies
    };
    let tasks: Vec<_> = (0..callers).map(|_| tokio::spawn(work(leases.clone()))).collect();
    let mut latencies = Vec::new();
    for task in tasks {
        latencies.extend(task.await?);
    }
    let grants = latencies.len() as f64;
    let rate = grants / start.elapsed().as_secs_f64();
    leases.stop().await?;
    Ok(Durable { rate, batch: grants / commits.load(Ordering::Relaxed) as f64, latencies })
}

/// Renews through the handle, which touch no disk.
fn renews() -> Outcome {
    println!(
        "\n{:>8}  {:>24} {:>24}",
        "tasks", "renews/s on one thread", "renews/s on two threads"
    );
    for tasks in [1, 2, 16, 256] {
        let mut cells = Vec::new();
        for threads in [1, 2] {
            let mut rounds = Vec::new();
            for _ in 0..ROUNDS {
                rounds.push(runtime(threads)?.block_on(renew_rate(tasks))?);
            }
            cells.push(median(rounds));
        }
        println!("{tasks:>8}  {:>24.0} {:>24.0}", cells[0], cells[1]);
    }
    Ok(())
}

/// Compares renews with and without a flight recorder, in short alternating runs.
fn recorded() -> Outcome {
    println!(
        "\n{:>8}  {:>34} {:>34}",
        "tasks", "recorded, on one thread", "recorded, on two threads"
    );
    for tasks in [1, 16, 256] {
        print!("{tasks:>8}");
        for threads in [1, 2] {
            let (plain, recorded, share) = runtime(threads)?.block_on(both_rates(tasks))?;
            print!("  {recorded:>10.0} of {plain:>10.0}, {:>5.1} %", share * 100.0);
        }
        println!();
    }
    Ok(())
}

/// Renews a second without a recorder and with one, and the median of their ratios.
async fn both_rates(tasks: u64) -> Outcome<(f64, f64, f64)> {
    let directory = temp_dir()?;
    let recorder = FlightRecorder::create(directory.path().join("flight"))?;
    let plain = RedbBackend::open(directory.path().join("plain.redb"))?;
    let plain = Renewers::new(open(plain, None).await?, tasks).await?;
    let recorded = RedbBackend::open(directory.path().join("recorded.redb"))?;
    let recorded = Renewers::new(open(recorded, Some(recorder)).await?, tasks).await?;
    let mut without = Vec::new();
    let mut with = Vec::new();
    let mut shares = Vec::new();
    for _ in 0..TURNS {
        without.push(plain.rate(TURN).await?);
        with.push(recorded.rate(TURN).await?);
        shares.push(with[with.len() - 1] / without[without.len() - 1]);
    }
    plain.leases.stop().await?;
    recorded.leases.stop().await?;
    Ok((median(without), median(with), median(shares)))
}

async fn renew_rate(tasks: u64) -> Outcome<f64> {
    let directory = temp_dir()?;
    let backend = RedbBackend::open(directory.path().join("leases.redb"))?;
    let renewers = Renewers::new(open(backend, None).await?, tasks).await?;
    let rate = renewers.rate(ROUND).await?;
    renewers.leases.stop().await?;
    Ok(rate)
}

/// One lease for each renewing task.
struct Renewers {
    leases: Handle,
    ids: Vec<LeaseId>,
}

impl Renewers {
    async fn new(leases: Handle, tasks: u64) -> Outcome<Self> {
        let mut ids = Vec::new();
        for _ in 0..tasks {
            ids.push(leases.grant(None, Duration::from_secs(60)).await?.id);
        }
        Ok(Self { leases, ids })
    }

    /// Renews for `time`, and returns the renews per second.
    async fn rate(&self, time: Duration) -> Outcome<f64> {
        let start = Clock::now();
        let renew = |id| {
            let leases = self.leases.clone();
            tokio::spawn(async move {
                let mut renews = 0_u64;
                while start.elapsed() < time {
                    for _ in 0..100 {
                        leases.renew(id).await.expect("the lease exists");
                    }
                    renews += 100;
                }
                renews
            })
        };
        let tasks: Vec<_> = self.ids.iter().copied().map(renew).collect();
        let mut renews = 0;
        for task in tasks {
            renews += task.await?;
        }
        Ok(renews as f64 / start.elapsed().as_secs_f64())
    }
}

/// Times the recovery of a million leases, with a bare scan of the same rows as the baseline.
fn recovery() -> Outcome {
    let directory = temp_dir()?;
    let path = directory.path().join("leases.redb");
    fill(&path, LEASES)?;
    let mut scans = Vec::new();
    let mut opens = Vec::new();
    let mut loads = Vec::new();
    let mut recovers = Vec::new();
    let mut sums = Vec::new();
    let mut held = 0;
    for _ in 0..ROUNDS {
        scans.push(timed(|| scan(&path))?.0);
        let (open, mut backend) = timed(|| Ok(RedbBackend::open(&path)?))?;
        opens.push(open);
        let (first_load, stored) = timed(|| Ok(backend.load()?))?;
        loads.push(timed(|| Ok(backend.load()?))?.0);
        let before = resident();
        let (recover, lessor) = timed(|| {
            let mut lessor = Lessor::new(&Config::default());
            lessor.recover(Instant::ZERO, &stored.snapshot)?;
            Ok(lessor)
        })?;
        recovers.push(recover);
        sums.push(open + first_load + recover);
        held = resident().saturating_sub(before);
        assert_eq!(lessor.digest(), stored.digest);
    }
    let scan = median(scans);
    println!("\nof {LEASES} leases in {} MiB of redb:", path.metadata()?.len() >> 20);
    for (what, times) in [
        ("a bare scan of the table, with its opening", vec![scan]),
        ("open: every page verified, every row read", opens),
        ("recover: the state from what was read", recovers),
        ("open, load and recover", sums),
        ("a second load", loads),
    ] {
        let time = median(times);
        println!("{what:48} {time:>7.3} s  {:>5.2} scans", time / scan);
    }
    println!("the recovered state holds {} MiB", held >> 20);
    Ok(())
}

fn scan(path: &Path) -> Outcome<u64> {
    let database = Database::open(path)?;
    let mut sum = 0;
    for row in database.begin_read()?.open_table(ROWS)?.iter()? {
        let (key, value) = row?;
        sum ^= key.value().cast_unsigned() ^ value.value().0;
    }
    Ok(std::hint::black_box(sum))
}

/// Counts the commits of a store.
struct Counting {
    backend: RedbBackend,
    commits: Arc<AtomicU64>,
}

impl Backend for Counting {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.backend.load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.commits.fetch_add(1, Ordering::Relaxed);
        self.backend.commit(transaction)
    }
}

async fn open(backend: impl Backend, recorder: Option<FlightRecorder>) -> Outcome<Handle> {
    let config = Config::default().with_queue(8192.try_into()?);
    let (handle, driver) =
        Driver::open(&config, TokioRuntime::new(), backend, LocalLog::new()).await?;
    let driver = match recorder {
        Some(recorder) => driver.observe(recorder),
        None => driver,
    };
    drop(tokio::spawn(driver.run()));
    Ok(handle)
}

fn runtime(threads: usize) -> Outcome<tokio::runtime::Runtime> {
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    Ok(builder.worker_threads(threads).enable_time().build()?)
}

/// Repeats `work`, which returns its number of operations, and returns the operations per second.
fn rate(mut work: impl FnMut() -> Outcome<u64>) -> Outcome<f64> {
    let start = Clock::now();
    let mut done = 0;
    while start.elapsed() < ROUND {
        done += work()?;
    }
    Ok(done as f64 / start.elapsed().as_secs_f64())
}

fn timed<T>(work: impl FnOnce() -> Outcome<T>) -> Outcome<(f64, T)> {
    let start = Clock::now();
    let value = work()?;
    Ok((start.elapsed().as_secs_f64(), value))
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

/// The resident set size in bytes, or 0 without procfs.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|kib| kib.trim().trim_end_matches(" kB").parse::<u64>().ok()).unwrap_or(0) << 10
}

/// The store's table of leases.
const ROWS: TableDefinition<i64, (u64, u64)> = TableDefinition::new("lessor.leases");
const LEASES: u64 = 1_000_000;
const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_secs(1);
/// The turns are many and short, so that both engines see the same background load.
const TURNS: usize = 101;
const TURN: Duration = Duration::from_millis(20);
