//! Replays a real engine's recording.
#![expect(clippy::disallowed_methods, reason = "real time passes around the replay")]

use std::fs;
use std::path::Path;
use std::time::Instant;

use lessor::driver::FlightRecorder;

use crate::campaign::batch::Replayed;
use crate::host::{Options, replay_recording};
use crate::world::Recording;

use super::interrupt::Interrupt;
use super::output::{BAD_INPUT, print_error};
use super::progress::Progress;
use super::replay::{ReplayArgs, Targets, check_members, closer, focus};
use super::target::Kind;

/// Whether the path names a recording: a directory, or a single `.rec` file.
pub(super) fn is_one(path: &Path) -> bool {
    path.is_dir() || path.extension().is_some_and(|extension| extension == "rec")
}

/// Replays a recording, and returns the exit code.
pub(super) fn run(args: &ReplayArgs) -> Result<u8, u8> {
    reject_scenario_options(args)?;
    check_members(args, 1)?;
    let targets = Targets::open(args)?;
    let path = args.what.display();
    let refused = |what: String| {
        print_error(&what);
        BAD_INPUT
    };
    let recording = load(&args.what).map_err(refused)?;
    print_error(&format!("replaying the recording {path}"));
    let running = Interrupt::default();
    running.begin(0, path.to_string());
    let progress = Progress::begin("replays", Some(1), &running);
    let start = Instant::now();
    let replay = |options: &Options| replay_recording(&recording, options).map_err(refused);
    let options = Options { focus: focus(args), ..Options::default() };
    let (mut report, mut summary) = replay(&options)?;
    if let Some(focus) = closer(&options, &report) {
        (report, summary) = replay(&Options { focus, ..options })?;
    }
    let events = targets.detail(args, &report, &[])?;
    let explained = events.is_some().then(|| replay(&Options { events, ..Options::default() }));
    let explained = explained.transpose()?.map(|(explained, _)| explained);
    drop(progress);
    let path = args.what.clone();
    let wall = start.elapsed();
    Ok(targets.write(
        args,
        &Replayed { path, report, differs: None, wall },
        explained.as_ref(),
        &summary,
        "",
    ))
}

/// Rejects the options that apply only to scenarios: a recording has no seed, and its end is fixed.
fn reject_scenario_options(args: &ReplayArgs) -> Result<(), u8> {
    let given = [
        ("--seed", args.seed.is_some()),
        ("--scenario", args.scenario),
        ("--break", args.breakpoint.is_some()),
        ("--until", args.until.is_some()),
        ("--tracing", args.tracing.is_some()),
    ];
    match given.iter().find(|(_, is_given)| *is_given) {
        None => Ok(()),
        Some((flag, _)) => {
            let path = args.what.display();
            print_error(&format!(
                "{flag} is for scenarios, but {path} is a recording; leave it out"
            ));
            Err(BAD_INPUT)
        }
    }
}

fn load(path: &Path) -> Result<Recording, String> {
    let named = path.display();
    let wrong = |error| format!("{named}: {error}; name a directory written by a flight recorder");
    let files = if path.is_dir() {
        FlightRecorder::files(path).map_err(wrong)?
    } else {
        vec![path.to_path_buf()]
    };
    let mut read = Vec::new();
    for file in files {
        if fs::metadata(&file).is_ok_and(|it| !it.is_file() || it.len() > 16)
            && Kind::of(&file) != Some(Kind::Recording)
        {
            return Err(format!("{} is no recording; name another one", file.display()));
        }
        match fs::read(&file) {
            Ok(bytes) => read.push((file.display().to_string(), bytes)),
            Err(error) => return Err(format!("{}: {error}", file.display())),
        }
    }
    let name = path.file_stem().unwrap_or(path.as_os_str()).to_string_lossy().into_owned();
    Recording::new(name, read)
}
