//! `cargo sim merge`: combines the shards of a campaign.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::campaign::files::{FIRST_SCHEMA, FileCampaign, SCHEMA as FILES_SCHEMA};
use crate::campaign::seeds::{Ended, MergeError, SCHEMA, Tally, generator};
use crate::host::HostError;

use super::Tool;
use super::fuzz::{Failures, files, show};
use super::output::{BAD_INPUT, INTERRUPTED, print_error};
use super::target::Target;

#[derive(Args)]
pub(crate) struct MergeArgs {
    /// The files written by `fuzz --json`, one per shard
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Writes the merged result as JSON to a file, or to standard output (`-`) instead of the summary
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
}

/// Merges the results of shards, and returns the whole campaign's exit code.
pub(crate) fn run(tool: &Tool, args: &MergeArgs) -> u8 {
    let target = match Target::open(args.json.as_deref()) {
        Ok(target) => target,
        Err(code) => return code,
    };
    let shown = join(&args.files).and_then(|mut merged| {
        let interrupted = merged.tallies().iter().any(|tally| tally.ended == Ended::Interrupted);
        if interrupted {
            print_error("a shard was interrupted, so the campaign is incomplete");
        }
        match merged {
            Results::Generated(merged) => {
                let code = if interrupted { INTERRUPTED } else { merged.verdict().code() };
                Ok(show(&Failures::new(&on_log_of(tool, &merged), None), &merged, target, code))
            }
            Results::Files(merged) => {
                show_files(tool, &merged, target).map_err(|error| error.to_string())
            }
        }
    });
    shown.unwrap_or_else(|what| {
        print_error(&what);
        BAD_INPUT
    })
}

/// What `fuzz --json` writes.
enum Results {
    Generated(Box<Tally>),
    Files(FileCampaign),
}

impl Results {
    fn merge(&mut self, other: Self) -> Result<(), MergeError> {
        match (self, other) {
            (Self::Generated(own), Self::Generated(other)) => own.merge(*other),
            (Self::Files(own), Self::Files(other)) => own.merge(other),
            _ => Err(MergeError::OtherCampaign("only one of them ran scenario files".to_owned())),
        }
    }

    fn tallies(&mut self) -> Vec<&mut Tally> {
        match self {
            Self::Generated(tally) => vec![tally],
            Self::Files(campaign) => {
                campaign.files.iter_mut().map(|file| &mut file.tally).collect()
            }
        }
    }

    fn shards(&mut self) -> u64 {
        self.tallies().first().map_or(1, |tally| tally.campaign.of)
    }
}

fn show_files(tool: &Tool, campaign: &FileCampaign, target: Target) -> Result<u8, HostError> {
    let mut scripts = Vec::new();
    for file in &campaign.files {
        let script = file.script(&tool.testbed)?;
        tool.testbed.validate(&script)?;
        scripts.push(script);
    }
    let failures = Vec::from_iter(scripts.iter().map(|script| Failures::new(tool, Some(script))));
    Ok(files::show(tool, campaign, &failures, target))
}

/// Returns a tool that uses the campaign's `--log`, so that traces and reproduce commands match the campaign's seeds.
fn on_log_of(tool: &Tool, tally: &Tally) -> Tool {
    let given = || tool.testbed.clone();
    let others = tool.testbed.log_names().into_iter().filter_map(|log| given().with_log(&log).ok());
    let matches = |testbed: &_| generator(testbed) == tally.campaign.generator;
    let testbed = std::iter::once(given()).chain(others).find(matches).unwrap_or_else(given);
    Tool { verbose: tool.verbose, ..Tool::of(testbed) }
}

/// Merges these files, or explains why they are not one complete campaign.
fn join(files: &[PathBuf]) -> Result<Results, String> {
    let mut merged: Option<Results> = None;
    for file in files {
        let tally = load(file).map_err(|what| format!("{}: {what}", file.display()))?;
        let Some(merged) = &mut merged else {
            merged = Some(tally);
            continue;
        };
        let of = merged.shards();
        merged.merge(tally).map_err(|error| {
            let what = match error {
                MergeError::OtherCampaign(what) => {
                    format!("not from the same campaign as {}: {what}", files[0].display())
                }
                MergeError::ShardTwice(shard) => {
                    format!("shard {shard} of {of} is also in another file; name each shard once")
                }
                MergeError::SeedTwice(seed) => {
                    format!("seed {seed} is also in another file; name each shard once")
                }
            };
            format!("{}: {what}", file.display())
        })?;
    }
    let mut merged = merged.ok_or("no file is named")?;
    let all = merged.shards();
    let missing = BTreeSet::from_iter(merged.tallies().into_iter().flat_map(Tally::missing));
    if missing.is_empty() {
        return Ok(merged);
    }
    let names: Vec<_> = missing.iter().map(ToString::to_string).collect();
    let missing = names.join(", ");
    Err(format!(
        "the campaign has {all} shards, but these are missing: {missing}; name their files too"
    ))
}

fn load(file: &Path) -> Result<Results, String> {
    let failed = |error: std::io::Error| format!("cannot read it: {error}");
    // Reading a pipe or a device could block forever.
    if !std::fs::metadata(file).map_err(failed)?.is_file() {
        return Err("it is not a regular file".to_owned());
    }
    let not_ours = |error| format!("it was not written by `fuzz --json`: {error}");
    // A stream stops at the first byte that is not JSON, however large the file is.
    let stream = std::io::BufReader::new(std::fs::File::open(file).map_err(failed)?);
    let head: Head = serde_json::from_reader(stream).map_err(not_ours)?;
    let text = std::fs::read(file).map_err(failed)?;
    match head.schema {
        SCHEMA => serde_json::from_slice(&text).map(Results::Generated).map_err(not_ours),
        FIRST_SCHEMA..=FILES_SCHEMA => {
            serde_json::from_slice(&text).map(Results::Files).map_err(not_ours)
        }
        other => Err(format!(
            "it has schema {other}, but this version merges schemas {SCHEMA} to {FILES_SCHEMA}"
        )),
    }
}

/// The fields that all schema versions share.
#[derive(serde::Deserialize)]
struct Head {
    schema: u64,
}

pub(crate) const MERGE_HELP: &str = "\
Examples:
  cargo sim merge 1.json 2.json 3.json 4.json
  cargo sim merge shards/*.json --json whole.json

Name every shard of the campaign once. All must have the same first seed, number of seeds, version and generator.
Exit codes: that of the whole campaign, 130 if a shard was interrupted; see `cargo sim --help`.";
