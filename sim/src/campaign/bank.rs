//! The bug bank: known bugs as small patches that reintroduce them, and how often a campaign finds
//! each.
//!
//! A bug is a file in `scenarios/bugs` with a TOML header and a unified diff. A patch must apply
//! where it was meant to: each hunk's result must occur exactly once, in a function that the header
//! names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::judge;

/// A bug of the bank.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Bug {
    /// The stem of the bug's file name: a number and a name.
    pub name: String,
    /// The header of the bug's file.
    pub head: Head,
    /// The path of the bug's file.
    pub path: PathBuf,
    hunks: Vec<Hunk>,
}

/// The header of a bug's file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Head {
    /// What goes wrong, as a sentence.
    pub title: String,
    /// The discussion thread that reported the bug, or how it was found.
    pub origin: String,
    /// The properties that the bug violates.
    pub breaks: Vec<String>,
    /// The functions and structs that the patch changes. If the list is empty, the patch's position is not verified.
    #[serde(default)]
    pub sites: Vec<String>,
}

/// The result of one hunk.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Hunk {
    file: PathBuf,
    /// The lines after patching, and the number of context lines before the first change.
    lines: Vec<String>,
    before: usize,
}

impl Bug {
    /// Reads a bug.
    ///
    /// # Errors
    ///
    /// A message if the file is unreadable or invalid.
    pub(crate) fn load(path: &Path) -> Result<Self, String> {
        let bug = Self::read(path)?;
        match bug.head.breaks.iter().find(|id| judge::registry().title_of(id).is_none()) {
            Some(id) => Err(format!("the head is wrong: no property is named {id}")),
            None => Ok(bug),
        }
    }

    /// Reads a bug without validating its property IDs, which may belong to any simulation.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let text =
            std::fs::read_to_string(path).map_err(|error| format!("cannot read it: {error}"))?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let (head, diff) = text
            .split_once("\ndiff --git ")
            .ok_or("there is no `diff --git` after the head; make the patch with git diff")?;
        let head: Head =
            toml::from_str(head).map_err(|error| format!("the head is wrong: {error}"))?;
        let hunks = hunks(diff);
        if hunks.is_empty() {
            return Err("the patch changes nothing".to_owned());
        }
        Ok(Self { name, head, path: path.to_path_buf(), hunks })
    }

    /// Reads all bugs in a directory, sorted by name.
    ///
    /// # Errors
    ///
    /// A message that names the invalid file and the problem.
    pub(crate) fn load_all(
        directory: &Path,
        load: fn(&Path) -> Result<Self, String>,
    ) -> Result<Vec<Self>, String> {
        let entries =
            directory.read_dir().map_err(|error| format!("{}: {error}", directory.display()))?;
        let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|ending| ending == "patch"));
        paths.sort();
        let load =
            |path: &PathBuf| load(path).map_err(|what| format!("{}: {what}", path.display()));
        paths.iter().map(load).collect()
    }

    /// The files that the patch changes.
    pub(crate) fn files(&self) -> BTreeSet<&Path> {
        self.hunks.iter().map(|hunk| &*hunk.file).collect()
    }

    /// The regression test that the header's `origin` names, as in "the test `name`".
    pub(crate) fn regression_test(&self) -> Option<&str> {
        self.head.origin.split_once("the test `")?.1.split('`').next()
    }

    /// Verifies that the patch, which was applied in `directory`, changed the intended functions.
    ///
    /// # Errors
    ///
    /// A message that names the misplaced hunk.
    pub(crate) fn has_landed(&self, directory: &Path) -> Result<(), String> {
        for hunk in self.hunks.iter().filter(|_| !self.head.sites.is_empty()) {
            let file = hunk.file.display();
            let text = std::fs::read_to_string(directory.join(&hunk.file));
            let text = text.map_err(|error| format!("{file}: cannot read it: {error}"))?;
            let lines: Vec<_> = text.lines().collect();
            let windows = lines.windows(hunk.lines.len()).enumerate();
            let mut positions = windows.filter(|(_, window)| *window == hunk.lines);
            let (Some((position, _)), None) = (positions.next(), positions.next()) else {
                return Err(format!("{file}: the result of a hunk must occur exactly once"));
            };
            let function = function_at(&lines, position + hunk.before);
            if !function.is_some_and(|name| self.head.sites.iter().any(|site| site == name)) {
                let function = function.unwrap_or("no function");
                let sites = self.head.sites.join(", ");
                return Err(format!("{file}: a hunk lands in {function}, not in {sites}"));
            }
        }
        Ok(())
    }
}

fn hunks(diff: &str) -> Vec<Hunk> {
    let mut file = PathBuf::new();
    let mut hunks = Vec::<Hunk>::new();
    let mut inside = false;
    let mut changed = false;
    for line in diff.lines() {
        if let Some(name) = line.strip_prefix("+++ b/") {
            file = name.into();
            inside = false;
        } else if line.starts_with("@@ ") {
            hunks.push(Hunk { file: file.clone(), lines: Vec::new(), before: 0 });
            inside = true;
            changed = false;
        } else if line.starts_with("diff --git ") {
            inside = false;
        } else if let (true, Some(hunk)) = (inside, hunks.last_mut()) {
            changed |= line.starts_with(['+', '-']);
            if !line.starts_with('-') {
                hunk.before += usize::from(!changed);
                hunk.lines.push(line.get(1..).unwrap_or_default().to_owned());
            }
        }
    }
    hunks
}

/// The name of the last function or structure that starts before a line.
fn function_at<'a>(lines: &[&'a str], position: usize) -> Option<&'a str> {
    let name = |line: &&'a str| {
        let words = ["pub ", "pub(crate) ", "pub(super) ", "const ", "async "];
        let line = words
            .iter()
            .fold(line.trim_start(), |line, word| line.strip_prefix(word).unwrap_or(line));
        let name = line.strip_prefix("fn ").or_else(|| line.strip_prefix("struct "))?;
        name.split(|c: char| !c.is_alphanumeric() && c != '_').next()
    };
    lines[..=position.min(lines.len() - 1)].iter().rev().find_map(name)
}

/// How often a campaign and the tests detected a bug.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Figures {
    /// The number of seeds that were replayed to their end.
    pub seeds: u64,
    /// The number of seeds that failed.
    pub hits: u64,
    /// The number of clean seeds whose trace the bug changed: it was triggered, but no checker
    /// reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unjudged: Option<u64>,
    /// The total CPU time of the replays, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub core_ms: Option<u64>,
    /// The number of failures by fingerprint.
    pub by: BTreeMap<String, u64>,
    /// The number of steps and client groups in the shrunk scenario, if there is one.
    pub steps: Option<u64>,
    /// The number of failed tests of `lessor` by kind; `None` if they were not run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tests: Option<BTreeMap<String, u64>>,
}

impl Figures {
    /// The 95 % Wilson score interval of the share of seeds that find the bug. Both ends are from 0
    /// to 1.
    #[must_use]
    pub(crate) fn interval(&self) -> (f64, f64) {
        let n = self.seeds.max(1) as f64;
        let z = Z;
        let p = self.hits as f64 / n;
        let scale = 1.0 / (1.0 + z * z / n);
        let centre = (p + z * z / (2.0 * n)) * scale;
        let half = z * scale * (p * (1.0 - p) / n + z * z / (4.0 * n * n)).sqrt();
        ((centre - half).max(0.0), (centre + half).min(1.0))
    }

    /// The properties that detected the bug in the campaign. A panic counts as S15.
    #[cfg(test)]
    pub(crate) fn properties(&self) -> BTreeSet<&str> {
        self.by.keys().map(|by| super::property_of(by)).collect()
    }

    /// Whether the campaign, or else a test, found the bug.
    #[must_use]
    pub(crate) fn is_found(&self) -> bool {
        self.hits > 0 || self.tests.as_ref().is_some_and(|tests| !tests.is_empty())
    }

    /// The lowest detection rate that is not a regression against these figures: a third of the interval's lower bound.
    fn least(&self) -> f64 {
        self.interval().0 / 3.0
    }

    /// Whether further seeds are unlikely to show a regression against `before`.
    #[must_use]
    pub(crate) fn is_enough_after(&self, before: &Self) -> bool {
        before.hits > 0 && self.hits > 0 && self.interval().0 >= before.least()
    }

    /// Checks for a regression beyond random variation.
    ///
    /// # Errors
    ///
    /// A description of the regression.
    pub(crate) fn is_no_worse_than(&self, before: &Self) -> Result<(), String> {
        let found = self.hits as f64 / self.seeds.max(1) as f64;
        let least = before.least();
        if before.hits > 0 && self.hits == 0 {
            return Err(format!(
                "the campaign missed it in {} seeds; before, {} of {} found it",
                self.seeds, before.hits, before.seeds
            ));
        }
        if before.hits > 0 && found < least {
            return Err(format!(
                "the campaign found it in {} of {} seeds, less than {:.2} %, a third of the earlier lower bound",
                self.hits,
                self.seeds,
                100.0 * least
            ));
        }
        let by_tests = |tests: &BTreeMap<String, u64>| !tests.is_empty();
        if before.tests.as_ref().is_some_and(by_tests) && !self.tests.as_ref().is_none_or(by_tests)
        {
            return Err("no test finds it any more".to_owned());
        }
        Ok(())
    }
}

/// A table row: hits, interval, seeds and CPU seconds to detection, undetected seeds, and steps.
impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (low, high) = self.interval();
        let hits = format!("{}/{}", self.hits, self.seeds);
        let share = if self.hits > 0 {
            format!("{:.1}–{:.1} %", 100.0 * low, 100.0 * high)
        } else {
            format!("p < {:.4}", (3.0 / self.seeds.max(1) as f64).min(1.0))
        };
        let seeds = match self.hits {
            0 => "-".to_owned(),
            hits => format!("{:.1}", self.seeds as f64 / hits as f64),
        };
        let or_none = |count: Option<String>| count.unwrap_or_else(|| "-".to_owned());
        let time = self.core_ms.filter(|_| self.hits > 0);
        let time = or_none(time.map(|ms| format!("{:.1}", ms as f64 / 1e3 / self.hits as f64)));
        let unjudged = or_none(self.unjudged.map(|count| count.to_string()));
        let steps = or_none(self.steps.map(|steps| steps.to_string()));
        write!(f, "{hits:>9}  {share:>13}  {seeds:>6}  {time:>6}  {unjudged:>8}  {steps:>5}")
    }
}

/// The stored measurements of all bugs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Baseline {
    /// The version of this format, 1.
    pub schema: u64,
    /// The figures, by bug name.
    pub bugs: BTreeMap<String, Figures>,
}

impl Default for Baseline {
    fn default() -> Self {
        Self { schema: 1, bugs: BTreeMap::new() }
    }
}

/// The quantile of the normal distribution for a confidence of 95 %.
const Z: f64 = 1.96;

#[cfg(test)]
mod tests {
    use super::*;

    const PATCH: &str = "\
title = \"it forgets\"
origin = \"etcd #1\"
breaks = [\"S1\"]
sites = [\"forget\"]

diff --git a/a.rs b/a.rs
--- a/a.rs
+++ b/a.rs
@@ -2,3 +2,3 @@ fn keep() {
 fn forget() {
-    remember();
+    forget();
 }
";

    fn bug(directory: &Path, text: &str) -> Result<Bug, String> {
        let path = directory.join("01-it-forgets.patch");
        std::fs::write(&path, text).expect("the directory exists");
        Bug::load(&path)
    }

    fn figures(hits: u64, seeds: u64) -> Figures {
        Figures { seeds, hits, ..Figures::default() }
    }

    #[test]
    fn patch_matches_named_function() {
        let directory = tempfile::tempdir().expect("there is room");
        let landed = |text: &str, code: &str| {
            std::fs::write(directory.path().join("a.rs"), code).expect("the directory exists");
            bug(directory.path(), text).expect("it is well-formed").has_landed(directory.path())
        };
        let right = "fn keep() {}\nfn forget() {\n    forget();\n}\n";
        assert_eq!(landed(PATCH, right), Ok(()));
        assert!(landed(PATCH, "fn forget() {\n    remember();\n}\n").is_err());
        assert!(landed(PATCH, &right.repeat(2)).is_err());
        assert!(landed(&PATCH.replace("[\"forget\"]", "[\"keep\"]"), right).is_err());
    }

    #[test]
    fn invalid_bug_file() {
        let directory = tempfile::tempdir().expect("there is room");
        for (text, wrong) in [
            ("title = \"a\"\n", "no `diff --git`"),
            (&PATCH.replace("origin", "source"), "the head is wrong"),
            (&PATCH.replace("S1", "S99"), "no property is named S99"),
            (&PATCH.replace("@@", "##"), "changes nothing"),
        ] {
            let refused = bug(directory.path(), text).expect_err("it is no bug");
            assert!(refused.contains(wrong), "{refused}");
        }
    }

    /// The expected values are precomputed from Wilson's formula.
    #[test]
    fn wilson_interval() {
        let close = |(low, high): (f64, f64), (l, h): (f64, f64)| {
            assert!((low - l).abs() < 1e-4 && (high - h).abs() < 1e-4, "{low} {high}");
        };
        close(figures(0, 2_000).interval(), (0.0, 0.0019));
        close(figures(10, 100).interval(), (0.0552, 0.1744));
        close(figures(100, 100).interval(), (0.9630, 1.0));
    }

    #[test]
    fn canary_regression_is_detected() {
        let before = figures(300, 2_000);
        assert_eq!(figures(290, 2_000).is_no_worse_than(&before), Ok(()));
        assert_eq!(figures(100, 2_000).is_no_worse_than(&before), Ok(()));
        assert!(figures(80, 2_000).is_no_worse_than(&before).is_err());
        assert!(figures(11, 100).is_enough_after(&before));
        assert!(!figures(8, 100).is_enough_after(&before), "it may be chance");
        assert!(!figures(0, 2_000).is_enough_after(&figures(0, 2_000)));
        assert!(figures(0, 20).is_no_worse_than(&before).is_err());
        let tests = |count| Figures {
            tests: Some((0..count).map(|kind| (format!("{kind}"), 1)).collect()),
            ..figures(0, 2_000)
        };
        assert_eq!(tests(1).is_no_worse_than(&tests(2)), Ok(()));
        assert!(tests(0).is_no_worse_than(&tests(1)).is_err());
        assert_eq!(figures(300, 2_000).is_no_worse_than(&before), Ok(()), "without the tests");
        let both = |count| Figures { hits: 300, ..tests(count) };
        assert_eq!(before.is_no_worse_than(&both(1)), Ok(()), "the tests were not run");
        assert!(both(0).is_no_worse_than(&both(1)).is_err(), "though the campaign still finds it");
    }
}
