//! How a seeded test learns its seeds, reports its result to a program, and names its replay command.
#![expect(clippy::disallowed_methods, reason = "the environment is read outside the runs")]

use std::env;
use std::fs::File;
use std::io::Write as _;
use std::ops::Range;
use std::path::Path;

use super::shell::quote;

/// The seeds to run: a count, or a range such as `100..200`.
pub const SEEDS: &str = "LESSOR_SIM_SEEDS";
/// The seconds for shrinking a failure.
pub const SHRINK: &str = "LESSOR_SIM_SHRINK";
/// The file to which each search appends its [`Record`].
pub const RESULTS: &str = "LESSOR_SIM_RESULTS";

/// How a search over seeds has ended. It is one line of tab-separated fields, for `cargo sim bugs` and `.ci/release`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    Clean {
        seeds: u64,
    },
    Warned {
        seeds: u64,
    },
    /// Written before the failure is shrunk. `id` and `title` name the violated property, and are empty for a panic.
    Failed {
        seed: u64,
        id: String,
        title: String,
        finding: String,
    },
    Hung {
        seed: u64,
    },
}

impl Record {
    /// Appends the record to the file that the environment names, if any.
    pub fn write(&self) -> Result<(), String> {
        let Some(path) = env::var_os(RESULTS) else { return Ok(()) };
        let file = File::options().append(true).create(true).open(&path);
        file.and_then(|mut file| file.write_all(self.to_line().as_bytes()))
            .map_err(|error| format!("{RESULTS}: cannot write {}: {error}", path.display()))
    }

    /// The records of a file, without a last line that is still being written.
    pub fn parse_all(text: &str) -> Vec<Self> {
        text.split_inclusive('\n').filter_map(Self::parse).collect()
    }

    fn to_line(&self) -> String {
        match self {
            Self::Clean { seeds } => format!("clean\t{seeds}\n"),
            Self::Warned { seeds } => format!("warned\t{seeds}\n"),
            Self::Failed { seed, id, title, finding } => {
                let texts = [id, title, finding].map(|text| text.replace(['\t', '\n'], " "));
                format!("failed\t{seed}\t{}\n", texts.join("\t"))
            }
            Self::Hung { seed } => format!("hung\t{seed}\n"),
        }
    }

    fn parse(line: &str) -> Option<Self> {
        Some(match Vec::from_iter(line.strip_suffix('\n')?.split('\t'))[..] {
            ["clean", seeds] => Self::Clean { seeds: seeds.parse().ok()? },
            ["warned", seeds] => Self::Warned { seeds: seeds.parse().ok()? },
            ["failed", seed, id, title, finding] => Self::Failed {
                seed: seed.parse().ok()?,
                id: id.into(),
                title: title.into(),
                finding: finding.into(),
            },
            ["hung", seed] => Self::Hung { seed: seed.parse().ok()? },
            _ => return None,
        })
    }
}

/// The seeds that the environment selects, if it does.
pub fn chosen_seeds() -> Result<Option<Range<u64>>, String> {
    let Ok(text) = env::var(SEEDS) else { return Ok(None) };
    let (start, end) = text.split_once("..").unwrap_or(("0", &text));
    match (start.parse(), end.parse()) {
        (Ok(start), Ok(end)) if start <= end => Ok(Some(start..end)),
        _ => Err(format!("{SEEDS} is {text:?}; use a count, or a range such as 100..200")),
    }
}

/// The assignment that selects one seed.
pub fn only_seed(seed: u64) -> String {
    format!("{SEEDS}={seed}..{}", seed.saturating_add(1))
}

/// Returns cargo's arguments before `--`, if cargo started this program and Linux's `/proc` shows them. The first may
/// be an alias.
pub fn cargo_arguments() -> Option<Vec<String>> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim();
    let line = std::fs::read_to_string(format!("/proc/{parent}/cmdline")).ok()?;
    let mut words = line.split_terminator('\0');
    Path::new(words.next()?).ends_with("cargo").then_some(())?;
    Some(words.take_while(|word| *word != "--").map(str::to_owned).collect())
}

/// The command that runs a test with these arguments of cargo, and with the current `RUSTFLAGS`.
pub fn test_command(arguments: &[String], test: Option<&str>) -> String {
    let flags =
        env::var("RUSTFLAGS").map_or(String::new(), |it| format!("RUSTFLAGS={} ", quote(&it)));
    let arguments = Vec::from_iter(arguments.iter().map(|it| quote(it))).join(" ");
    let test = test.map_or(String::new(), |test| format!(" -- --exact {}", quote(test)));
    format!("{flags}cargo {arguments}{test}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip() {
        let failed = |finding: &str| Record::Failed {
            seed: 7,
            id: "A3".into(),
            title: String::new(),
            finding: finding.into(),
        };
        let records = |finding| {
            [
                Record::Clean { seeds: 2 },
                Record::Warned { seeds: 3 },
                failed(finding),
                Record::Hung { seed: 9 },
            ]
        };
        let text = records("a\nclean\t1").map(|it| it.to_line()).concat() + "hung\t1";
        assert_eq!(Record::parse_all(&text), records("a clean 1"));
    }
}
