//! `cargo sim merge`: combines the shards of a campaign.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::campaign::seeds::{Ended, MergeError, SCHEMA, Tally, generator};

use super::Tool;
use super::fuzz::show;
use super::output::{BAD_INPUT, INTERRUPTED, Target, print_error};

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
    match join(&args.files) {
        Ok(merged) => {
            let interrupted = merged.ended == Ended::Interrupted;
            if interrupted {
                print_error("a shard was interrupted, so the campaign is incomplete");
            }
            let code = if interrupted { INTERRUPTED } else { merged.verdict().code() };
            show(&on_log_of(tool, &merged), &merged, &[].into(), target, code)
        }
        Err(what) => {
            print_error(&what);
            BAD_INPUT
        }
    }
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
fn join(files: &[PathBuf]) -> Result<Tally, String> {
    let mut merged: Option<Tally> = None;
    for file in files {
        let tally = load(file).map_err(|what| format!("{}: {what}", file.display()))?;
        let Some(merged) = &mut merged else {
            merged = Some(tally);
            continue;
        };
        let of = merged.campaign.of;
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
    let all = merged.campaign.of;
    let missing = merged.missing();
    if missing.is_empty() {
        return Ok(merged);
    }
    let names: Vec<_> = missing.iter().map(ToString::to_string).collect();
    let missing = names.join(", ");
    Err(format!(
        "the campaign has {all} shards, but these are missing: {missing}; name their files too"
    ))
}

fn load(file: &Path) -> Result<Tally, String> {
    let failed = |error: std::io::Error| format!("cannot read it: {error}");
    // Reading a pipe or a device could block forever.
    if !std::fs::metadata(file).map_err(failed)?.is_file() {
        return Err("it is not a regular file".to_owned());
    }
    let text = std::fs::read(file).map_err(failed)?;
    let not_ours = |error| format!("it was not written by `fuzz --json`: {error}");
    let head: Head = serde_json::from_slice(&text).map_err(not_ours)?;
    if head.schema != SCHEMA {
        return Err(format!(
            "it has schema {}, but this version merges schema {SCHEMA}",
            head.schema
        ));
    }
    serde_json::from_slice(&text).map_err(not_ours)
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
