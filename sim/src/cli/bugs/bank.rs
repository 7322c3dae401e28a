//! The selected bugs and their baseline.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::args::BugsArgs;
use super::simulation::{MANIFEST, Manifest, Simulation};
use super::workspace::Workspace;
use crate::campaign::bank::{Baseline, Bug, Figures};
use crate::campaign::mutants;
use crate::cli::output::{BAD_INPUT, NOTHING_RAN};

const BUGS: &str = "scenarios/bugs";
pub(super) const BASELINE: &str = "baseline.json";

const DEFAULT_SEEDS: u64 = 2_000;

/// A directory of patches, and how its bugs are looked for.
pub(super) struct Bank {
    /// The prefix of the bank's bug names in a run of several banks, such as `raft/`.
    pub(super) prefix: String,
    /// All bugs of the directory, by their numbers in the run. They are built together, so that another selection needs
    /// no new build.
    pub(super) all: BTreeMap<usize, Bug>,
    /// The selected bugs.
    pub(super) bugs: Vec<Bug>,
    pub(super) simulations: Vec<Simulation>,
    /// The `--log` arguments.
    pub(super) log: Vec<String>,
    pub(super) seeds: u64,
    /// The directory of the patches.
    patches: PathBuf,
}

/// Opens the banks of a run, and the workspace copy to inject their bugs into. The error is a message and an exit code.
pub(super) fn open(
    args: &BugsArgs,
    log: &[String],
) -> Result<(Vec<Bank>, Workspace), (String, u8)> {
    let bad_input = |what| (what, BAD_INPUT);
    let here = std::env::current_dir().unwrap_or_default();
    let workspace = match &args.folder {
        Some(_) => Some(&*here),
        None => here.ancestors().find(|directory| directory.join(BUGS).is_dir()),
    };
    let workspace = workspace.ok_or_else(|| {
        let what = format!(
            "no directory {BUGS} here or in a parent directory; run this in the workspace, or name one with --folder"
        );
        (what, NOTHING_RAN)
    })?;
    let folder = args.folder.as_deref().unwrap_or(Path::new(BUGS));
    let banks = load_all(workspace, folder, args, log).map_err(bad_input)?;
    let is_known = |name: &&String| {
        banks.iter().any(|bank| bank.all.values().any(|bug| is_named(&bank.prefix, bug, name)))
    };
    if let Some(name) = args.names.iter().find(|name| !is_known(name)) {
        return Err((format!("no bug in {} matches {name}", folder.display()), NOTHING_RAN));
    }
    // A separate directory, so that `just check` does not block a measurement.
    let directory = if args.check { "target/sim/bugs-check" } else { "target/sim/bugs" };
    Ok((banks, Workspace::open(workspace, workspace.join(directory)).map_err(bad_input)?))
}

fn load_all(
    workspace: &Path,
    folder: &Path,
    args: &BugsArgs,
    log: &[String],
) -> Result<Vec<Bank>, String> {
    let named = args.simulation.iter().map(|name| find_simulation(&workspace.join(BUGS), name));
    let named: Vec<Simulation> = named.collect::<Result<_, _>>()?;
    let root = workspace.join(if args.mutants.is_some() { Path::new(MUTANTS) } else { folder });
    if let Some(most) = args.mutants {
        write_mutants(workspace, &root, most, args, &named)?;
    }
    let nested = if args.all { nested_banks(&root) } else { Vec::new() };
    let mut numbers = 0..;
    let (shard, shards) = args.shard;
    let mut turns = (1..=shards).cycle();
    let mut banks = Vec::new();
    for prefix in [String::new()].into_iter().chain(nested) {
        let patches = root.join(&prefix);
        let manifest = Manifest::load(&patches)?;
        let own = manifest.test.map_or(Simulation::Campaign, Simulation::Test);
        let simulations = if named.is_empty() { vec![own] } else { named.clone() };
        let load = if simulations == [Simulation::Campaign] { Bug::load } else { Bug::read };
        let mut bugs = Bug::load_all(&patches, load)?;
        let all = numbers.by_ref().zip(bugs.clone()).collect();
        bugs.retain(|bug| {
            args.names.is_empty() || args.names.iter().any(|name| is_named(&prefix, bug, name))
        });
        bugs.retain(|_| turns.next() == Some(shard));
        let log = match manifest.log {
            Some(name) if log.is_empty() => vec!["--log".to_owned(), name],
            _ => log.to_vec(),
        };
        let seeds = args.seeds.or(manifest.seeds).unwrap_or(DEFAULT_SEEDS);
        banks.push(Bank { prefix, all, bugs, simulations, log, seeds, patches });
    }
    Ok(banks)
}

/// The prefix of each subdirectory with a manifest.
fn nested_banks(root: &Path) -> Vec<String> {
    let entries = root.read_dir().into_iter().flatten().flatten();
    let banks = entries.filter(|entry| entry.path().join(MANIFEST).is_file());
    let mut prefixes =
        Vec::from_iter(banks.map(|entry| format!("{}/", entry.file_name().display())));
    prefixes.sort();
    prefixes
}

fn find_simulation(root: &Path, name: &str) -> Result<Simulation, String> {
    let mut known = vec![Simulation::Campaign];
    for prefix in nested_banks(root) {
        known.extend(Manifest::load(&root.join(prefix))?.test.map(Simulation::Test));
    }
    known.iter().find(|it| it.name() == name).cloned().ok_or_else(|| {
        let names = Vec::from_iter(known.iter().map(Simulation::name)).join(", ");
        format!("no bank has the simulation {name:?}; use one of: {names}")
    })
}

impl Bank {
    /// Whether a bank that runs only test simulations detected the bug, but by none of the properties in the bug's
    /// header.
    pub(super) fn is_misjudged(&self, bug: &Bug, figures: &Figures) -> bool {
        let breaks = &bug.head.breaks;
        !self.simulations.contains(&Simulation::Campaign)
            && figures.hits > 0
            && !breaks.is_empty()
            && !breaks.iter().any(|property| figures.by.contains_key(property))
    }

    pub(super) fn baseline(&self) -> Result<Baseline, String> {
        let path = self.patches.join(BASELINE);
        let text =
            std::fs::read(path).map_err(|error| format!("{}{BASELINE}: {error}", self.prefix))?;
        serde_json::from_slice(&text).map_err(|error| format!("{}{BASELINE}: {error}", self.prefix))
    }

    pub(super) fn bless(&self, measured: &BTreeMap<String, Figures>) -> Result<(), String> {
        let path = self.patches.join(BASELINE);
        let mut baseline = if path.exists() { self.baseline()? } else { Baseline::default() };
        baseline.bugs.extend(measured.clone());
        let mut text =
            serde_json::to_string_pretty(&baseline).map_err(|error| error.to_string())?;
        text.push('\n');
        crate::model::file::replace(&path, text.as_bytes())
            .map_err(|error| format!("{}{BASELINE}: {error}", self.prefix))
    }
}

/// Writes the patches of up to `most` mutants. A random sample gets twice as many, to replace mutants that do not
/// build.
fn write_mutants(
    workspace: &Path,
    directory: &Path,
    most: usize,
    args: &BugsArgs,
    simulations: &[Simulation],
) -> Result<(), String> {
    let mut list = Command::new("cargo");
    list.args(["mutants", "--list", "--json", "--diff", "--no-config"]);
    let simulated =
        simulations.iter().chain([&Simulation::Campaign]).flat_map(Simulation::packages);
    let mut packages = BTreeSet::from_iter(simulated.copied());
    if let Some(name) = args.only_crate.as_deref() {
        if !packages.contains(name) {
            let names = Vec::from_iter(packages).join(", ");
            return Err(format!(
                "--crate is {name:?}, but the simulations run only these: {names}"
            ));
        }
        packages.retain(|package| *package == name);
    }
    for package in packages {
        list.args(["--package", package]);
    }
    for files in UNSIMULATED {
        list.args(["--exclude", files]);
    }
    let listed = list.current_dir(workspace).output().map_err(|error| format!("cargo: {error}"))?;
    if !listed.status.success() {
        return Err(format!(
            "cargo-mutants cannot list its mutants; is it installed? `cargo install --locked cargo-mutants`: {}",
            String::from_utf8_lossy(&listed.stderr).trim()
        ));
    }
    let listed = String::from_utf8_lossy(&listed.stdout);
    let patches = match args.sample {
        Some(seed) => mutants::sample(&listed, most.saturating_mul(2), seed)?,
        None => mutants::patches(&listed, most)?,
    };
    let failed = |error: std::io::Error| format!("{}: {error}", directory.display());
    if directory.exists() {
        std::fs::remove_dir_all(directory).map_err(failed)?;
    }
    std::fs::create_dir_all(directory).map_err(failed)?;
    patches
        .iter()
        .try_for_each(|(name, text)| std::fs::write(directory.join(name), text))
        .map_err(failed)
}

/// Whether `name` selects the bug: the bank's prefix, followed by the bug's number or the beginning of its name. The
/// prefix alone selects all bugs of the bank.
fn is_named(prefix: &str, bug: &Bug, name: &str) -> bool {
    let Some(name) = name.strip_prefix(prefix) else { return false };
    let number = bug.name.split('-').next().unwrap_or_default();
    let is_number = name.parse::<u32>().is_ok_and(|named| number.parse() == Ok(named));
    is_number
        || (name.is_empty() && !prefix.is_empty())
        || (name.len() > number.len() && bug.name.starts_with(name))
}

/// The directory for the mutants' patches.
const MUTANTS: &str = "target/sim/mutants";

/// The source files that handle flags, TLS and real I/O, which no simulation runs.
const UNSIMULATED: [&str; 5] = [
    "lessor/src/{entropy,backend/redb/system,driver/open,driver/pinned,driver/suspend}.rs",
    "hosts/raft/src/{remote/listener,storage/files,transport/pem,transport/platform,transport/port,transport/tls}.rs",
    "hosts/etcd/server/src/{config,lifecycle,machine,main,url}.rs",
    "hosts/etcd/server/src/program/{config,listener,log_queue,logging,mod,real_machine}.rs",
    "hosts/etcd/server/src/program/{flags,tls}/**",
];
