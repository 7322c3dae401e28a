//! The selected bugs and their baseline.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::args::BugsArgs;
use super::simulation::Simulation;
use super::workspace::Workspace;
use crate::campaign::bank::{Baseline, Bug, Figures};
use crate::campaign::mutants;
use crate::cli::output::{BAD_INPUT, NOTHING_RAN};

const BUGS: &str = "scenarios/bugs";
pub(super) const BASELINE: &str = "baseline.json";

/// The bugs, and the workspace copy to inject them into.
pub(super) struct Bank {
    /// All of the directory. They are built together, so that another selection needs no new build.
    pub(super) all: Vec<Bug>,
    /// The selected ones.
    pub(super) bugs: Vec<Bug>,
    pub(super) workspace: Workspace,
    /// The directory of the patches.
    patches: PathBuf,
}

impl Bank {
    pub(super) fn open(args: &BugsArgs) -> Result<Self, (String, u8)> {
        let names = &args.names;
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
        let mut patches = workspace.join(args.folder.as_deref().unwrap_or(Path::new(BUGS)));
        if let Some(most) = args.mutants {
            patches = workspace.join(MUTANTS);
            write_mutants(workspace, &patches, most, args).map_err(|what| (what, BAD_INPUT))?;
        }
        let load = if args.simulation == [Simulation::Campaign] { Bug::load } else { Bug::read };
        let all = Bug::load_all_with(&patches, load).map_err(|what| (what, BAD_INPUT))?;
        let mut bugs = all.clone();
        if let Some(name) = names.iter().find(|name| !bugs.iter().any(|bug| is_named(bug, name))) {
            let directory = args.folder.as_deref().unwrap_or(Path::new(BUGS)).display();
            return Err((format!("no bug in {directory} matches {name}"), NOTHING_RAN));
        }
        bugs.retain(|bug| names.is_empty() || names.iter().any(|name| is_named(bug, name)));
        let (shard, shards) = args.shard;
        let mut numbers = (1..=shards).cycle();
        bugs.retain(|_| numbers.next() == Some(shard));
        // A separate directory, so that `just check` does not block a measurement.
        let directory = if args.check { "target/sim/bugs-check" } else { "target/sim/bugs" };
        let workspace = Workspace::open(workspace, workspace.join(directory));
        Ok(Self { all, bugs, patches, workspace: workspace.map_err(|what| (what, BAD_INPUT))? })
    }

    pub(super) fn baseline(&self) -> Result<Baseline, String> {
        let path = self.patches.join(BASELINE);
        let text = std::fs::read(path).map_err(|error| format!("{BASELINE}: {error}"))?;
        serde_json::from_slice(&text).map_err(|error| format!("{BASELINE}: {error}"))
    }

    pub(super) fn bless(&self, measured: &BTreeMap<String, Figures>) -> Result<(), String> {
        let path = self.patches.join(BASELINE);
        let mut baseline = if path.exists() { self.baseline()? } else { Baseline::default() };
        baseline.bugs.extend(measured.clone());
        let mut text =
            serde_json::to_string_pretty(&baseline).map_err(|error| error.to_string())?;
        text.push('\n');
        std::fs::write(&path, text).map_err(|error| format!("{BASELINE}: {error}"))
    }
}

/// Writes the patches of up to `most` mutants, and for a random sample enough to replace those that do not build.
fn write_mutants(
    workspace: &Path,
    directory: &Path,
    most: usize,
    args: &BugsArgs,
) -> Result<(), String> {
    let mut list = Command::new("cargo");
    list.args(["mutants", "--list", "--json", "--diff", "--no-config"]);
    for package in BTreeSet::from_iter(args.simulation.iter().flat_map(|it| it.packages())) {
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

/// Matches a bug's number, or a prefix of its name.
fn is_named(bug: &Bug, name: &str) -> bool {
    let number = bug.name.split('-').next().unwrap_or_default();
    let is_number = name.parse::<u32>().is_ok_and(|named| number.parse() == Ok(named));
    is_number || (name.len() > number.len() && bug.name.starts_with(name))
}

/// The directory for the mutants' patches.
const MUTANTS: &str = "target/sim/mutants";

/// The files of flags, TLS and real I/O, which no simulation runs.
const UNSIMULATED: [&str; 4] = [
    "lessor/src/{entropy,backend/redb/system,driver/open,driver/pinned,driver/suspend}.rs",
    "hosts/raft/src/{remote/listener,storage/files,transport/pem,transport/platform,transport/port,transport/tls}.rs",
    "hosts/etcd/server/src/{certificate,config,lifecycle,listener,logging,main,peer_access,program,tls,tls_reload}.rs",
    "hosts/etcd/server/src/flags/**",
];
