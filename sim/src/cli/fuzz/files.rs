//! `cargo sim fuzz FILE|DIR`: a campaign over the seeds of each scenario file.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use super::summary::{details, ending, heading};
use super::{Failures, FuzzArgs, NO_SEED, answers, describe, page, search};
use crate::campaign::files::{FileCampaign, FileTally, SCHEMA, Skipped};
use crate::campaign::seeds::{Ended, Plan};
use crate::campaign::seeds::{Outcome, Tally};
use crate::cli::Tool;
use crate::cli::input::{find, load};
use crate::cli::interrupt::Interrupt;
use crate::cli::output::{INTERRUPTED, NOTHING_RAN, count, print, print_error};
use crate::cli::progress::Progress;
use crate::cli::target::Target;
use crate::record::report::Report;
use crate::scenario::{PartName, Script};

/// Runs the campaign, and returns the exit code.
pub(super) fn run(
    tool: &Tool,
    args: &FuzzArgs,
    mut plan: Plan,
    json: Target,
    html: Target,
) -> Result<u8, u8> {
    let (mut campaign, scripts) = prepare(tool, &args.paths)?;
    if scripts.is_empty() {
        print_error(&format!("no file can run on this log\n{}", skipped(&campaign).trim_end()));
        return Err(NOTHING_RAN);
    }
    let interrupt = Interrupt::listen("cancelling the seeds in progress");
    print_error(&format!("{}: {}", count(scripts.len(), "file", "files"), describe(&plan)));
    let files = u32::try_from(scripts.len()).unwrap_or(u32::MAX);
    plan.time = plan.time.map(|time| time / files);
    let total = plan.seeds.map(|seeds| seeds.div_ceil(plan.shard.1).saturating_mul(files.into()));
    let progress = Progress::begin("seeds", total, &interrupt);
    let failures = Vec::from_iter(scripts.iter().map(|script| Failures::new(tool, Some(script))));
    for ((file, script), failures) in campaign.files.iter_mut().zip(&scripts).zip(&failures) {
        let counts = Mutex::new(&mut *file);
        let each = |report: &Report| {
            counts.lock().unwrap_or_else(PoisonError::into_inner).count(
                script,
                report.seed,
                &report.trace.fulfilment.results(),
            );
        };
        file.tally = search(&plan, failures, &interrupt, &progress, &each);
        file.summarise();
    }
    drop(progress);
    let code = show(tool, &campaign, &failures, json);
    Ok(args
        .html
        .as_ref()
        .map_or(code, |path| html.write(code, &render(tool, &campaign, &failures, path))))
}

/// Loads the files, and moves each to the selected log or skips it. Reports every invalid file.
fn prepare(tool: &Tool, paths: &[PathBuf]) -> Result<(FileCampaign, Vec<Script>), u8> {
    let paths = find(paths)?;
    let loaded = Vec::from_iter(paths.iter().map(|path| load(tool, path)));
    let mut campaign = FileCampaign { schema: SCHEMA, files: Vec::new(), skipped: Vec::new() };
    let mut scripts = Vec::new();
    let mut names = BTreeSet::new();
    for (path, original) in paths.iter().zip(loaded) {
        let original = original?;
        let file = path.display().to_string();
        let own = &original.log_name;
        match original.moved_to(tool.log.as_ref().unwrap_or(own)) {
            Err(why) => campaign
                .skipped
                .push(Skipped { file, reason: format!("needs the log {own}: {why}") }),
            Ok(mut script) => {
                if script.log_name != *own && *own == PartName::MODELLED && !script.may_miss {
                    for note in script.notes_on_move(&file) {
                        print_error(&format!("note: {note}"));
                    }
                }
                while !names.insert(script.name.clone()) {
                    script.name = format!("{}-{}", script.name, names.len() + 1);
                }
                campaign.files.push(FileTally::new(file, &script, tool.testbed.notes(&script)));
                scripts.push(script);
            }
        }
    }
    Ok((campaign, scripts))
}

/// Saves the failures, writes the JSON and prints the summary. Returns the exit code.
pub(crate) fn show(
    tool: &Tool,
    campaign: &FileCampaign,
    failures: &[Failures<'_>],
    json: Target,
) -> u8 {
    let total = campaign.total();
    let code = if total.ended == Ended::Interrupted {
        INTERRUPTED
    } else if total.seeds.is_empty() {
        print_error(NO_SEED);
        NOTHING_RAN
    } else {
        campaign.verdict().code()
    };
    let mut text = details(tool, &total);
    let mut described = String::new();
    for (file, failures) in campaign.files.iter().zip(failures) {
        failures.save_shortest(&file.tally);
        if file.tally.seeds.is_empty() && total.ended == Ended::Interrupted {
            continue;
        }
        described += &failures.describe(&file.tally);
        let _ = match campaign.files.len() {
            1 => writeln!(text, "{}:", title(file)),
            _ => writeln!(text, "{}: {}", heading(tool, file.verdict(), &file.tally), title(file)),
        };
        text += &answers::text(file, failures, tool.verbose || campaign.files.len() == 1);
        text.extend(unasked(&file.tally));
    }
    let prints = json.leaves_stdout() && !total.seeds.is_empty();
    let code = json.write_json(code, &serde_json::to_value(campaign).expect("its keys are text"));
    if prints {
        let ending = ending(tool, campaign.verdict(), &total, &campaign.asked());
        let ending = format!("{}{}\n", ending.trim_end(), missed(campaign));
        let gap = if described.is_empty() { "" } else { "\n" };
        print(&format!("{text}{gap}{described}{}{ending}", skipped(campaign)));
    }
    code
}

fn render(tool: &Tool, campaign: &FileCampaign, failures: &[Failures<'_>], path: &Path) -> String {
    let mut sections = String::new();
    for (file, failures) in campaign.files.iter().zip(failures) {
        let title = format!("{}: {}", heading(tool, file.verdict(), &file.tally).word, title(file));
        sections += &answers::html(&title, file, failures);
        sections.extend(unasked(&file.tally).map(|it| page::section("Vacuous seeds", &it)));
        sections += &page::failures(failures, &file.tally, path);
    }
    if !campaign.skipped.is_empty() {
        sections += &page::section("Skipped", &skipped(campaign));
    }
    // Most marks and faults belong to generated scenarios, so a file is not expected to reach them.
    let total = campaign.total();
    let statistics = page::statistics(tool, &total);
    let _ = writeln!(
        sections,
        "<details><summary>Coverage of the engine</summary>\n{statistics}</details>"
    );
    page::render(tool, campaign.verdict(), &total, &campaign.asked(), &sections)
}

/// A clause that names the expectation that was missed most often, if the campaign has one file.
fn missed(campaign: &FileCampaign) -> String {
    let [file] = &campaign.files[..] else { return String::new() };
    let missed = file.expectations.iter().filter(|it| !it.missed.is_empty());
    let most = missed.rev().max_by_key(|it| it.missed.len());
    most.map(|it| format!("; {} was missed in {}", it.text, it.missed.len())).unwrap_or_default()
}

/// Says why some seeds have not asked the file's question.
fn unasked(tally: &Tally) -> Option<String> {
    let Outcome { seed, findings, .. } = tally.unasked().next()?;
    let some = tally.unasked().count();
    let all = tally.seeds.len();
    Some(format!("  vacuous in {some} of {all}, such as seed {seed}: {}\n", findings.first()?))
}

fn skipped(campaign: &FileCampaign) -> String {
    campaign
        .skipped
        .iter()
        .map(|Skipped { file, reason }| format!("skipped: {file} {reason}\n"))
        .collect()
}

fn title(file: &FileTally) -> String {
    format!("{} on {}, {}", file.file, file.log, count(file.tally.seeds.len(), "seed", "seeds"))
}
