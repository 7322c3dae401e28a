//! Counts the instructions of each hot path of the core, and its cache misses, and fails if a count differs from the
//! baseline.
//!
//! `cargo instructions`, docs/reference/measurements.md. valgrind runs this program, once for each number of leases,
//! and writes a profile whenever [`measured`] returns; nothing outside of that function is counted.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};

use self::figures::{Figures, Kind, LINES, TOLERANCE};
use self::paths::Count;

mod figures;
mod paths;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let done = match arguments[..] {
        [] => check(),
        ["--bless"] => bless(),
        ["measure", leases] => measure(leases, None, false),
        ["measure", leases, "slow-renew"] => measure(leases, None, true),
        ["measure", leases, path] => measure(leases, Some(path), false),
        _ => Err(format!("unknown arguments {arguments:?}; the only option is --bless")),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(what) => {
            eprintln!("instructions: {what}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the canary, and compares the counts with the baseline.
fn check() -> Result<(), String> {
    let text = fs::read_to_string(BASELINE).map_err(|error| format!("{BASELINE}: {error}"))?;
    let baseline = Figures::parse(&text).map_err(|what| format!("{BASELINE}: {what}"))?;
    let found = count_all()?;
    print!("{found}");
    canary(&found)?;
    let differences = baseline.differences(&found);
    for difference in &differences {
        println!("{difference}");
    }
    if differences.is_empty() {
        println!("each is within {:.0} % of the baseline", 100.0 * TOLERANCE);
        return Ok(());
    }
    let compiler = if baseline.build == found.build {
        String::new()
    } else {
        format!(" (the baseline is of {}, and this is {})", baseline.build, found.build)
    };
    Err(format!(
        "{} of these are not within {:.0} % of the baseline{compiler}; if that is intended, \
        `cargo instructions --bless` accepts them; say why in the commit",
        differences.len(),
        100.0 * TOLERANCE,
    ))
}

/// A renew that looks its lease up twice must be the only reported difference.
fn canary(found: &Figures) -> Result<(), String> {
    let mut before = found.clone();
    for row in before.rows.values_mut() {
        row.retain(|leases, _| *leases == SIZES[0]);
    }
    let mut slow = Figures::default();
    Run::start(SIZES[0], Metric::SlowRenew)?.finish(&mut slow)?;
    let differences = before.differences(&slow);
    match &differences[..] {
        [one] if one.path == "renew" && matches!(one.kind, Kind::Increased { .. }) => {
            println!("canary, a renew that looks its lease up twice: {one}");
            Ok(())
        }
        _ => Err(format!("a renew that looks its lease up twice should be found: {differences:?}")),
    }
}

fn bless() -> Result<(), String> {
    let found = count_all()?;
    canary(&found)?;
    print!("{found}");
    fs::write(BASELINE, found.to_string()).map_err(|error| format!("{BASELINE}: {error}"))
}

fn count_all() -> Result<Figures, String> {
    let mut figures = Figures { build: build()?, ..Figures::default() };
    let paths = SIZES.into_iter().map(|leases| (leases, Metric::Instructions));
    let all = paths.chain([(LEASES_FOR_LINES, Metric::Lines)]);
    let runs: Result<Vec<_>, _> = all.map(|(leases, metric)| Run::start(leases, metric)).collect();
    for run in runs? {
        run.finish(&mut figures)?;
    }
    Ok(figures)
}

fn build() -> Result<String, String> {
    if cfg!(debug_assertions) {
        return Err(
            "this is a debug build, whose figures mean nothing; run: cargo instructions".to_owned()
        );
    }
    let output = Command::new("rustc").arg("--version").output();
    let output = output.map_err(|error| format!("rustc --version: {error}"))?;
    let rustc = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    Ok(format!("{rustc}, {}-{}", std::env::consts::ARCH, std::env::consts::OS))
}

/// The metric of a run.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Metric {
    Instructions,
    /// Instructions, with the canary.
    SlowRenew,
    /// Last-level cache misses. Simulating the caches takes three times as long.
    Lines,
}

/// A run of this program under valgrind.
struct Run {
    leases: u64,
    metric: Metric,
    valgrind: Child,
    profiles: PathBuf,
}

impl Run {
    fn start(leases: u64, metric: Metric) -> Result<Self, String> {
        let program = std::env::current_exe().map_err(|error| format!("no program: {error}"))?;
        let directory = program.with_file_name(format!("instructions-{metric:?}-{leases}"));
        // A stale profile must not be read as part of this run.
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(&directory)
            .map_err(|error| format!("{}: {error}", directory.display()))?;
        let profiles = directory.join("profile");
        let valgrind = Command::new("valgrind")
            .args(["--tool=callgrind", "--quiet"])
            .args(CACHES.iter().filter(|_| metric == Metric::Lines))
            .args([format!("--toggle-collect={MEASURED}"), format!("--dump-after={MEASURED}")])
            .arg(format!("--callgrind-out-file={}", profiles.display()))
            .arg(&program)
            .args(["measure", &leases.to_string()])
            .args((metric == Metric::SlowRenew).then_some("slow-renew"))
            .env("GLIBC_TUNABLES", PORTABLE_MEMCPY)
            .stdout(Stdio::piped())
            // Valgrind reports the host's caches, which are not the simulated ones.
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| format!("valgrind: {error}; run: apt-get install valgrind"))?;
        Ok(Self { leases, metric, valgrind, profiles })
    }

    /// Waits for valgrind, and adds its counts to `figures`. The n-th profile belongs to the n-th path that the program
    /// prints.
    fn finish(self, figures: &mut Figures) -> Result<(), String> {
        let output = self.valgrind.wait_with_output().map_err(|error| error.to_string())?;
        if !output.status.success() {
            let why = String::from_utf8_lossy(&output.stderr);
            return Err(format!("valgrind with {} leases: {}\n{why}", self.leases, output.status));
        }
        for (number, line) in (1..).zip(String::from_utf8_lossy(&output.stdout).lines()) {
            let (path, operations) = line.split_once(' ').ok_or("a path has no operations")?;
            let operations: f64 = operations.parse().map_err(|_| "operations are a number")?;
            let totals = totals(&self.profiles.with_extension(number.to_string()))?;
            let count = |event| totals.get(event).copied().unwrap_or_default() / operations;
            if self.metric == Metric::Lines {
                let lines = count("DLmr") + count("DLmw");
                figures.add(&format!("{path}{LINES}"), self.leases, lines);
            } else {
                figures.add(path, self.leases, count("Ir"));
            }
        }
        Ok(())
    }
}

/// A profile's totals by event. Zeros at the end may be missing.
fn totals(profile: &Path) -> Result<BTreeMap<String, f64>, String> {
    let text =
        fs::read_to_string(profile).map_err(|error| format!("{}: {error}", profile.display()))?;
    let words = |head| {
        let line = text.lines().find_map(|line| line.strip_prefix(head));
        line.ok_or(format!("{} has no line {head}", profile.display())).map(str::split_whitespace)
    };
    let totals = words("events: ")?.zip(words("totals: ")?);
    totals
        .map(|(event, total)| {
            let total = total.parse().map_err(|_| format!("{total} is no number of {event}"))?;
            Ok((event.to_owned(), total))
        })
        .collect()
}

/// Runs all paths, and counts them all or `only` one. Prints the name of each counted path.
fn measure(leases: &str, only: Option<&str>, slow_renew: bool) -> Result<(), String> {
    let leases = leases.parse().map_err(|_| format!("{leases} is no number of leases"))?;
    paths::run(leases, slow_renew, &mut Named { only });
    Ok(())
}

struct Named<'a> {
    only: Option<&'a str>,
}

impl Count for Named<'_> {
    fn measure(&mut self, path: &'static str, operations: u64, work: &mut dyn FnMut()) {
        if self.only.is_none_or(|only| only == path) {
            measured(work);
            println!("{path} {operations}");
        } else {
            work();
        }
    }
}

/// The counted region. Valgrind needs its entry and return, so it must not be inlined or end in a tail call.
#[inline(never)]
fn measured(work: &mut dyn FnMut()) {
    work();
    std::hint::black_box(());
}

const MEASURED: &str = "lessor_instructions::measured";
const BASELINE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/baseline.txt");
const SIZES: [u64; 3] = [1_000, 100_000, 1_000_000];
/// More leases than fit in the simulated caches.
const LEASES_FOR_LINES: u64 = SIZES[1];
/// Typical caches of one core: size, associativity and line size.
const CACHES: [&str; 4] =
    ["--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=2097152,16,64"];
/// glibc picks a `memcpy` for the processor. This selects the one that every x86-64 processor has.
const PORTABLE_MEMCPY: &str = "\
    glibc.cpu.hwcaps=-AVX2,-AVX2_Usable,-AVX512F,-AVX512VL,-AVX_Fast_Unaligned_Load,-ERMS,-SSSE3:\
    glibc.cpu.x86_non_temporal_threshold=0xc0000000";
