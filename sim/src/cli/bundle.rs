//! `cargo sim bundle`: packs a failure into one file to share.

use std::fs;
use std::io::{Cursor, Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use lessor_spec::harness::shell::quote_path;
use serde::{Deserialize, Serialize};
use zip::write::SimpleFileOptions;
use zip::{ZipArchive, ZipWriter};

use crate::host::Job;
use crate::record::picture::timeline;
use crate::record::report::Report;

use super::Tool;
use super::input::{as_seed, generate_or_load};
use super::output::{BAD_INPUT, Heading, print_error};
use super::target::{Kind, Target};
use crate::model::file;
use crate::scenario::{MOST_BYTES, Script, read_text};

#[derive(Args)]
pub(crate) struct BundleArgs {
    /// A seed, or a scenario file
    #[arg(value_name = "SEED|FILE")]
    what: PathBuf,
    /// The file to write [default: the scenario's name with .zip, in the current directory]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// A bundle's metadata: the run, and the build that produced it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct About {
    schema: String,
    pub(super) name: String,
    seed: u64,
    pub(super) hash: String,
    verdict: String,
    findings: Vec<String>,
    version: String,
    /// The kind of build: `debug` with debug assertions, otherwise `release`. Empty if the bundle omits the field.
    #[serde(default)]
    build: String,
    /// The commit that was built, with `-dirty` if the tree had changes. Absent if the sources have
    /// changed since the build.
    commit: Option<String>,
    command: String,
    os: String,
    arch: String,
}

/// Replays a scenario, writes the bundle, and returns the exit code, which is 0 for any verdict.
pub(crate) fn run(tool: &Tool, args: &BundleArgs) -> u8 {
    let scenario = match generate_or_load(tool, &args.what) {
        Ok(scenario) => scenario,
        Err(code) => return code,
    };
    let named = args.output.as_deref().map(|it| Ok((it, Target::open_for(Kind::Bundle, it)?)));
    let named = match named.transpose() {
        Ok(named) => named,
        Err(code) => return code,
    };
    let (scenario, text) = with_text(tool, &args.what, scenario);
    print_error(&format!("replaying {}, seed {}", scenario.name, scenario.seed));
    let report = tool.testbed.run(&scenario, Job::Focus(&tool.testbed.run(&scenario, Job::Plain)));
    let explained = tool.testbed.run(&scenario, Job::Explain(&report));
    let about = About::of(tool, &report);
    let leaves_stdout = named.as_ref().is_none_or(|(_, target)| target.leaves_stdout());
    let written = pack(tool, &text, &report, &explained, &about).and_then(|bytes| match named {
        Some((path, target)) => target.write_bytes(&bytes).map(|()| path.to_owned()),
        None => {
            let path = format!("{}.zip", scenario.name);
            file::add(path.as_ref(), &bytes)
                .map_err(|error| format!("{path}: cannot write the result: {error}"))
        }
    });
    let path = match written {
        Ok(_) if !leaves_stdout => return 0,
        Ok(path) => path,
        Err(error) => {
            print_error(&error);
            return BAD_INPUT;
        }
    };
    super::output::print(&format!(
        "{}: {}, hash {}\n  replay it with:\n    {} replay {}\n",
        path.display(),
        Heading::of_report(&report, report.verdict()).word,
        about.hash,
        tool.called.command,
        quote_path(&path),
    ));
    0
}

/// The scenario to run, and the text to pack. Line numbers appear in the trace, so a file is copied verbatim.
fn with_text(tool: &Tool, what: &Path, scenario: Script) -> (Script, String) {
    let text = if as_seed(what).is_some() {
        None
    } else if tool.log.is_some() {
        // The file's own text names another log.
        let text = scenario.drawn().to_toml();
        let moved = Script::from_toml(format!("{}.toml", scenario.name), &text);
        return (moved.unwrap_or(scenario), text);
    } else if is_one(what) {
        read(what).ok().map(|(_, text)| text)
    } else {
        read_text(what).ok()
    };
    let text = text.unwrap_or_else(|| scenario.to_toml());
    (scenario, text)
}

impl About {
    fn of(tool: &Tool, report: &Report) -> Self {
        Self {
            schema: SCHEMA.to_owned(),
            name: report.name.clone(),
            seed: report.seed,
            hash: report.trace.hash(),
            verdict: report.verdict().word().to_owned(),
            findings: report.findings().collect(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            build: if cfg!(debug_assertions) { "debug" } else { "release" }.to_owned(),
            commit: commit(),
            command: tool.called.command.clone(),
            os: std::env::consts::OS.to_owned(),
            arch: std::env::consts::ARCH.to_owned(),
        }
    }

    /// A sentence that says whether a replay matches the bundle's run.
    pub(super) fn compare(&self, report: &Report) -> String {
        let Self { hash, version, commit, .. } = self;
        let made = match commit {
            Some(commit) => format!("with version {version} at commit {commit}"),
            None => format!("with version {version}"),
        };
        if *hash == report.trace.hash() {
            format!("the same run as in the bundle, which was made {made}")
        } else {
            format!(
                "a different run from that in the bundle, which has hash {hash} and was made {made}; use that build to see it"
            )
        }
    }
}

/// Builds the archive. The same run gives the same bytes.
fn pack(
    tool: &Tool,
    scenario: &str,
    report: &Report,
    explained: &Report,
    about: &About,
) -> Result<Vec<u8>, String> {
    let mut trace = String::new();
    for line in report.trace.lines() {
        trace.push_str(&line.to_string());
        trace.push('\n');
    }
    let about = serde_json::to_string_pretty(about).map_err(|error| error.to_string())?;
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in [
        (ABOUT, &*about),
        (SCENARIO, scenario),
        ("trace.txt", &trace),
        ("events.jsonl", explained.events.as_deref().unwrap_or_default()),
        ("timeline.html", &timeline(explained, &[tool.replay_field(SCENARIO)])),
    ] {
        archive.start_file(name, SimpleFileOptions::DEFAULT).map_err(|error| error.to_string())?;
        archive.write_all(text.as_bytes()).map_err(|error| error.to_string())?;
    }
    let bytes = archive.finish().map_err(|error| error.to_string())?;
    Ok(bytes.into_inner())
}

/// Whether the path names a bundle, judging by its extension or by the ZIP signature, since `--output` takes any name.
pub(super) fn is_one(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "zip")
        || Kind::of(path) == Some(Kind::Bundle)
}

/// Returns a bundle's metadata and the text of its scenario.
pub(super) fn read(path: &Path) -> Result<(About, String), String> {
    let wrong =
        |what: String| format!("{}: {what}; name a file written by `bundle`", path.display());
    if !fs::metadata(path).map_err(|error| wrong(error.to_string()))?.is_file() {
        return Err(wrong("it is not a regular file".to_owned()));
    }
    let file = fs::File::open(path).map_err(|error| wrong(error.to_string()))?;
    let mut archive = ZipArchive::new(file).map_err(|error| wrong(error.to_string()))?;
    let mut entry = |name: &str| {
        let missing =
            |error: &dyn std::fmt::Display| wrong(format!("{name} cannot be read: {error}"));
        let file = archive.by_name(name).map_err(|error| missing(&error))?;
        let mut text = String::new();
        let read = file.take(MOST_BYTES + 1).read_to_string(&mut text);
        if read.map_err(|error| missing(&error))? as u64 > MOST_BYTES {
            return Err(wrong(format!("{name} has more than {MOST_BYTES} bytes")));
        }
        Ok(text)
    };
    let about = entry(ABOUT)?;
    let scenario = entry(SCENARIO)?;
    let about: About = serde_json::from_str(&about)
        .map_err(|error| wrong(format!("{ABOUT} is corrupt: {error}")))?;
    if about.schema != SCHEMA {
        return Err(wrong(format!("its schema is {}, not {SCHEMA}", about.schema)));
    }
    Ok((about, scenario))
}

/// The commit that this program was built from, if its sources are still unchanged.
fn commit() -> Option<String> {
    let program = std::env::current_exe().ok()?;
    if !is_of(&program, &fs::read_to_string(program.with_extension("d")).ok()?) {
        print_error("the sources have changed since this was built, so the bundle names no commit");
        return None;
    }
    let mut git = Command::new("git");
    git.args(["-C", env!("CARGO_MANIFEST_DIR")]);
    git.args(["describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"]);
    let output = git.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

/// Whether none of a program's sources has changed since it was built. `sources` is the text of the dep-info file that
/// Cargo writes beside the program, in makefile syntax.
fn is_of(program: &Path, sources: &str) -> bool {
    let changed = |path: &str| fs::metadata(path).and_then(|file| file.modified()).ok();
    let built = program.to_str().and_then(changed);
    let sources = sources.split_once(": ").map_or("", |(_, sources)| sources.trim_end());
    // A backslash escapes a space in a path.
    let sources = sources.replace("\\ ", "\n");
    let mut sources = sources.split(' ').map(|path| path.replace('\n', " "));
    built.is_some() && sources.all(|path| changed(&path).is_some_and(|at| Some(at) <= built))
}

const SCHEMA: &str = "lessor-sim/bundle@1";
const ABOUT: &str = "about.json";
const SCENARIO: &str = "scenario.toml";

pub(crate) const BUNDLE_HELP: &str = "\
Examples:
  cargo sim bundle 17                                  writes seed-17.zip
  cargo sim bundle seed-17.toml -o x.zip
  cargo sim replay x.zip                               replays it, and says whether the run is the same

It contains about.json (hash, verdict, version, commit), scenario.toml, trace.txt, events.jsonl, timeline.html.
Exit codes: 0 written, whatever the verdict · 2 bad input, or the file cannot be written.";

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn detects_changed_sources() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, changed: u64| {
            let file = fs::File::create(directory.path().join(name)).expect("a new file");
            let changed = SystemTime::UNIX_EPOCH + Duration::from_secs(changed);
            file.set_modified(changed).expect("the time can be set");
        };
        let program = directory.path().join("program");
        let source = directory.path().join("of\\ it.rs");
        let sources = format!("{}: {}\n", program.display(), source.display());
        write("program", 20);
        assert!(!is_of(&program, &sources), "a source is gone");
        write("of it.rs", 10);
        assert!(is_of(&program, &sources));
        write("of it.rs", 30);
        assert!(!is_of(&program, &sources));
    }
}
