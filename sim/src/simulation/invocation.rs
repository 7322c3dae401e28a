//! A simulation's options from the test harness and the environment.
#![expect(clippy::disallowed_methods, reason = "read once, outside the replays")]

use std::env;
use std::io::ErrorKind;
use std::num::NonZeroU16;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lessor_spec::harness::seeds::{self, SEEDS, SHRINK, cargo_arguments, only_seed};
use lessor_spec::harness::shell::quote_path;

use crate::cargo_config::{self, DEBUG_BUILD};
use crate::record::breakpoint::Breakpoint;

pub(super) struct Invocation {
    /// The scenario files to replay before the seeds.
    pub(super) files: Vec<PathBuf>,
    pub(super) seeds: Range<u64>,
    /// After this much real time no further seed starts.
    pub(super) time: Option<Duration>,
    /// Whether the environment selects a single seed, as a printed replay command does. That seed need not reach what
    /// the test requires of only some seeds.
    pub(super) replays_seed: bool,
    /// Whether the environment names the only file.
    pub(super) replays_file: bool,
    pub(super) threads: Option<u16>,
    pub(super) shrink_time: Duration,
    /// Where to stop in a debugger, in the only seed or else in the file.
    pub(super) breakpoint: Option<Breakpoint>,
    pub(super) regressions: PathBuf,
    pub(super) timelines: PathBuf,
    /// The test's name, taken from the thread that libtest names after it.
    pub(super) test: Option<String>,
    package_root: PathBuf,
}

impl Invocation {
    pub(super) fn read(
        seeds: Range<u64>,
        time: Option<Duration>,
        mut threads: Option<u16>,
        regressions: Option<PathBuf>,
        shrink_time: Duration,
    ) -> Result<Self, String> {
        let test = std::thread::current().name().filter(|name| *name != "main").map(str::to_owned);
        let name = test
            .as_deref()
            .unwrap_or("main")
            .replace(|c: char| !c.is_alphanumeric() && c != '_', "-");
        let package_root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
        let regressions = package_root
            .join(regressions.unwrap_or_else(|| Path::new("sim-regressions").join(&name)));
        let chosen = seeds::chosen_seeds()?;
        let replays_seed = chosen.as_ref().is_some_and(|it| it.end.saturating_sub(it.start) == 1);
        let time = time.filter(|_| chosen.is_none());
        let mut seeds = chosen.unwrap_or(seeds.start..time.map_or(seeds.end, |_| u64::MAX));
        if let Ok(text) = env::var(THREADS) {
            let invalid = |_| format!("{THREADS} is {text:?}; use a number from 1 to 65535");
            threads = Some(text.parse::<NonZeroU16>().map_err(invalid)?.get());
        }
        if threads == Some(0) {
            return Err("a simulation has 0 threads; use at least 1".to_owned());
        }
        let shrink_time = match env::var(SHRINK) {
            Ok(text) => Duration::from_secs(
                text.parse()
                    .map_err(|_| format!("{SHRINK} is {text:?}; use a number of seconds"))?,
            ),
            Err(_) => shrink_time,
        };
        let replays_file = env::var_os(REPLAY).is_some();
        let files = match env::var_os(REPLAY) {
            Some(file) => {
                seeds = 0..0;
                vec![package_root.join(file)]
            }
            None => scenario_files(&regressions)
                .map_err(|error| format!("{}: {error}", regressions.display()))?,
        };
        if files.is_empty() && seeds.is_empty() {
            return Err(format!(
                "the seeds {seeds:?} are empty and no failure is saved; use at least one seed"
            ));
        }
        let parse =
            |text: String| text.parse().map_err(|why| format!("{BREAK} is {text:?}; {why}"));
        let breakpoint = env::var(BREAK).ok().map(parse).transpose()?;
        if breakpoint.is_some() && !replays_file && seeds.end - seeds.start != 1 {
            return Err(format!(
                "{BREAK} needs a single run; set {REPLAY} to a file, or {SEEDS} to one seed, such as 17..18"
            ));
        }
        let timelines =
            profile_directory().unwrap_or_else(env::temp_dir).join("sim-timelines").join(name);
        Ok(Self {
            files,
            seeds,
            time,
            replays_seed,
            replays_file,
            threads,
            shrink_time,
            breakpoint,
            regressions,
            timelines,
            test,
            package_root,
        })
    }

    pub(super) fn replay_commands(&self, file: &Path) -> String {
        let file = quote_path(file.strip_prefix(&self.package_root).unwrap_or(file));
        self.commands(&format!("{REPLAY}={file}"))
    }

    pub(super) fn seed_commands(&self, seed: u64) -> String {
        self.commands(&only_seed(seed))
    }

    pub(super) fn seed_command(&self, seed: u64) -> String {
        format!("{} {}", only_seed(seed), self.test_command(&arguments()))
    }

    /// The commands that rerun this test with a variable. The first repeats the profile, flags and package selection,
    /// since any others would cause a rebuild. The second is for the edits that follow.
    fn commands(&self, variable: &str) -> String {
        let arguments = arguments();
        let packages = cargo_config::user_packages(&self.package_root);
        let debug = if packages.is_empty() {
            let is_defined = cargo_config::defines(&self.package_root, "profile", DEBUG_BUILD);
            for_debug_build(arguments.clone(), is_defined)
        } else {
            for_debugging_packages(arguments.clone(), &packages)
        };
        format!(
            "{variable} {}\ndebug:    {variable} {}\n          \
             This build is ready within seconds of an edit. Prefix {BREAK}=violation to stop in gdb.",
            self.test_command(&arguments),
            self.test_command(&debug),
        )
    }

    fn test_command(&self, arguments: &[String]) -> String {
        seeds::test_command(arguments, self.test.as_deref())
    }
}

fn arguments() -> Vec<String> {
    cargo_arguments().unwrap_or_else(guess_arguments)
}

/// Makes cargo's arguments build these packages unoptimised and with debug information. The profile stays, so that cargo
/// reuses the other crates.
fn for_debugging_packages(mut arguments: Vec<String>, packages: &[String]) -> Vec<String> {
    let (profile, _) = split_profile(arguments.clone());
    for package in packages {
        configure(&mut arguments, &format!("profile.{profile}.package.{package}"), &DEBUG_SETTINGS);
    }
    arguments
}

/// Replaces the profile in cargo's arguments by the debug build's, which they then define unless the configuration does.
fn for_debug_build(arguments: Vec<String>, is_defined: bool) -> Vec<String> {
    let (_, mut arguments) = split_profile(arguments);
    arguments.extend(["--profile", DEBUG_BUILD].map(str::to_owned));
    if !is_defined {
        let table = format!("profile.{DEBUG_BUILD}");
        configure(&mut arguments, &table, &["inherits=\"dev\""]);
        configure(&mut arguments, &table, &DEBUG_SETTINGS);
    }
    arguments
}

/// Returns the profile that cargo's arguments select, and the other arguments.
fn split_profile(arguments: Vec<String>) -> (String, Vec<String>) {
    // The profile `test` inherits from it.
    let mut profile = "dev".to_owned();
    let mut others = Vec::new();
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        if argument == "--profile" {
            profile = arguments.next().unwrap_or(profile);
        } else if let Some(name) = argument.strip_prefix("--profile=") {
            name.clone_into(&mut profile);
        } else if matches!(&*argument, "--release" | "-r") {
            "release".clone_into(&mut profile);
        } else {
            others.push(argument);
        }
    }
    (profile, others)
}

/// Adds the settings that cargo's arguments lack. A debug command that fails thus prints itself.
fn configure(arguments: &mut Vec<String>, table: &str, settings: &[&str]) {
    for setting in settings {
        let setting = format!("{table}.{setting}");
        if !arguments.contains(&setting) {
            arguments.extend(["--config".to_owned(), setting]);
        }
    }
}

fn profile_directory() -> Option<PathBuf> {
    profile_directory_of(&env::current_exe().ok()?).map(Path::to_owned)
}

/// Returns `target/<profile>`. Cargo puts a test program below it, in `build/<package>/<hash>/out` or in `deps`.
fn profile_directory_of(program: &Path) -> Option<&Path> {
    let ancestor = |level, name| program.ancestors().nth(level).filter(|it| it.ends_with(name));
    ancestor(1, "deps").or_else(|| ancestor(4, "build"))?.parent()
}

fn guess_arguments() -> Vec<String> {
    let directory = profile_directory().unwrap_or_default();
    let profile = directory.file_name().and_then(|name| name.to_str()).filter(|it| *it != "debug");
    let profile = profile.map(|name| ["--profile".to_owned(), name.to_owned()]);
    let package = env::var("CARGO_PKG_NAME").ok().map(|name| ["-p".to_owned(), name]);
    // The alias sets this variable, and `cargo test` would skip the simulations.
    let command = if env::var_os("LESSOR_SIM_TEST").is_some() { "sim-test" } else { "test" };
    [command.to_owned()].into_iter().chain(profile.into_iter().chain(package).flatten()).collect()
}

fn scenario_files(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files: Vec<_> = match directory.read_dir() {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?,
    };
    files.retain(|path| crate::scenario::has_scenario_name(path));
    files.sort();
    Ok(files)
}

const DEBUG_SETTINGS: [&str; 2] = ["opt-level=0", "debug=true"];
const THREADS: &str = "LESSOR_SIM_THREADS";
const BREAK: &str = "LESSOR_SIM_BREAK";
const REPLAY: &str = "LESSOR_SIM_REPLAY";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_directory_in_both_layouts() {
        for program in ["/build/target/sim/deps/it-1", "/build/target/sim/build/app/1/out/it-1"] {
            assert_eq!(profile_directory_of(program.as_ref()), Some("/build/target/sim".as_ref()));
        }
        assert_eq!(profile_directory_of("/usr/local/bin/it".as_ref()), None);
    }

    #[test]
    fn debugging_a_package_keeps_the_profile() {
        let convert = |line: &str| {
            let arguments = line.split(' ').map(str::to_owned).collect();
            for_debugging_packages(arguments, &["app".to_owned()]).join(" ")
        };
        for (line, profile) in [
            ("sim-test", "dev"),
            ("test -r", "release"),
            ("test --profile x -p app", "x"),
            ("test --profile=x", "x"),
        ] {
            let option = format!("--config profile.{profile}.package.app");
            let expected = format!("{line} {option}.opt-level=0 {option}.debug=true");
            assert_eq!(convert(line), expected);
            assert_eq!(convert(&expected), expected);
        }
    }

    #[test]
    fn debug_build_replaces_the_profile() {
        let convert = |line: &str, is_defined| {
            for_debug_build(line.split(' ').map(str::to_owned).collect(), is_defined).join(" ")
        };
        for line in
            ["test -p a", "test --release -p a", "test --profile x -p a", "test -p a --profile=x"]
        {
            assert_eq!(convert(line, true), "test -p a --profile sim-debug");
        }
        let defining = convert("sim-test", false);
        assert!(defining.ends_with("--config profile.sim-debug.debug=true"), "{defining}");
        assert_eq!(convert(&defining, false).len(), defining.len());
    }
}
