//! The command line of `bugs`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::cli::input::{seed, shard, time};

#[derive(Args)]
pub(crate) struct BugsArgs {
    /// Which bugs, by number or by the beginning of their names; with --all also BANK/ or BANK/NAME [default: all]
    #[arg(value_name = "NAME")]
    pub(super) names: Vec<String>,
    /// How many seeds each campaign replays [default: the bank's, or 2000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) seeds: Option<u64>,
    /// The first seed of each campaign
    #[arg(long, value_name = "SEED", default_value = "0", value_parser = seed)]
    pub(super) start: u64,
    /// Starts no new seed once a bug has taken this CPU time, such as 60s
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(super) time: Option<Duration>,
    /// First gives the fuzzers of the changed crate this time, such as 5s
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "package")]
    pub(super) fuzzers: Option<Duration>,
    /// Which simulations run: campaign, server or recovery, separated by commas. They take turns, and the first gets
    /// four times the CPU time of another [default: the one in the bank's bank.json, or campaign]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) simulation: Vec<String>,
    /// Ends a campaign once N seeds have failed, and runs tests only for bugs that it misses
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) hits: Option<u64>,
    /// How long to shrink a failure of each campaign, such as 30s; 0s to skip it
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = time)]
    pub(super) shrink: Duration,
    /// Runs only the campaigns, not the tests
    #[arg(long)]
    pub(super) no_tests: bool,
    /// The directory of the patches and their baseline [default: scenarios/bugs, here or in a
    /// parent directory]
    #[arg(long, value_name = "DIR")]
    pub(super) folder: Option<PathBuf>,
    /// Includes the banks in that directory's subdirectories, in one build
    #[arg(long, conflicts_with_all = ["mutants", "simulation"])]
    pub(super) all: bool,
    /// Injects up to N of cargo-mutants' mutants of the crates that those simulations run, instead of the known bugs
    #[arg(long, value_name = "N", conflicts_with_all = ["names", "folder", "list", "check", "gate", "bless"])]
    pub(super) mutants: Option<usize>,
    /// Draws those at random from this seed, until N of them build, instead of evenly
    #[arg(long, value_name = "SEED", requires = "mutants", value_parser = seed)]
    pub(super) sample: Option<u64>,
    /// Draws them only from this crate
    #[arg(long = "crate", value_name = "NAME", requires = "mutants")]
    pub(super) only_crate: Option<String>,
    /// Injects only every N-th of them, from the I-th on, for I from 1 to N
    #[arg(long, value_name = "I/N", default_value = "1/1", value_parser = shard)]
    pub(super) shard: (u64, u64),
    /// The package whose program replays the seeds; tests run only for lessor-sim
    #[arg(long, value_name = "NAME", default_value = OURS)]
    pub(super) package: String,
    /// Only prints the table of the baseline
    #[arg(long, conflicts_with_all = ["check", "gate", "bless", "no_tests", "json"])]
    pub(super) list: bool,
    /// Only verifies that each patch applies, and only to the functions that it names
    #[arg(long, conflicts_with_all = ["gate", "bless", "no_tests"])]
    pub(super) check: bool,
    /// Fails if a bug is missed, or found much less often than in the baseline
    #[arg(long, conflicts_with = "bless")]
    pub(super) gate: bool,
    /// Stores the figures as each bank's baseline.json
    #[arg(long)]
    pub(super) bless: bool,
    /// Writes the figures as JSON to a file, or to standard output (`-`) instead of the table
    #[arg(long, value_name = "FILE|-")]
    pub(super) json: Option<PathBuf>,
}

/// The package of the built-in simulator.
pub(super) const OURS: &str = "lessor-sim";

pub(crate) const BUGS_HELP: &str = "\
Examples:
  cargo sim bugs                                       all bugs: campaigns of 2000 seeds, and the tests
  cargo sim bugs 07 24 --seeds 500                     two of them, by their numbers
  cargo sim bugs --list                                the bugs and their baseline
  cargo sim bugs --check                               does each patch still apply?
  cargo sim bugs --all --gate --no-tests --fuzzers 5s  are the same bugs still found?
  cargo sim bugs --mutants 40 --seeds 300 --no-tests   what does a campaign alone find, of 40 mutants?
  cargo sim bugs --folder scenarios/bugs/etcd          the etcd host's bugs, under the server's model
  cargo sim bugs --shard 1/4                           a quarter of the bugs
  cargo sim bugs --folder my/bugs --package my-sim     the bugs of your own simulator

Results and shrunk scenarios are kept in target/sim/bugs. Exit codes: 0 every bug is found · 2 bad input ·
4 no such bug · 6 a bug is missed, a patch does not apply, the unchanged workspace fails, or the gate fails.";
