//! Compiles many bugs into one program (mutant schemata), since a build takes longer than most campaigns.
//!
//! Each patched function body becomes a `match` on the environment variable [`SWITCH`]. Functions are found by
//! rustfmt's layout. A patch that changes anything but function bodies needs a build of its own.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The environment variable that holds the number of the active bug.
pub(super) const SWITCH: &str = "LESSOR_SIM_BUG";

/// Source files with alternative function bodies.
#[derive(Default)]
pub(super) struct Schemata(BTreeMap<PathBuf, Source>);

/// A file before and after a patch.
pub(super) struct Edit {
    pub(super) path: PathBuf,
    pub(super) original: String,
    pub(super) patched: String,
}

struct Source {
    parts: Vec<String>,
    /// The patched function bodies, keyed by part index and bug number.
    variants: BTreeMap<(usize, usize), String>,
}

impl Schemata {
    /// Adds a bug. Returns false, and adds nothing, if the bug needs a build of its own.
    pub(super) fn add(&mut self, bug: usize, edits: &[Edit]) -> bool {
        let split: Vec<_> = edits
            .iter()
            .map(|edit| (&edit.path, split(&edit.original), split(&edit.patched)))
            .collect();
        if split.iter().any(|(_, old, new)| old.iter().step_by(2).ne(new.iter().step_by(2))) {
            return false;
        }
        for (path, parts, patched) in split {
            let source =
                self.0.entry(path.clone()).or_insert(Source { parts, variants: BTreeMap::new() });
            for (part, body) in patched.into_iter().enumerate() {
                if body != source.parts[part] {
                    source.variants.insert((part, bug), body);
                }
            }
        }
        true
    }

    pub(super) fn remove(&mut self, bug: usize) {
        for source in self.0.values_mut() {
            source.variants.retain(|(_, of), _| *of != bug);
        }
    }

    /// Returns a file's text with all its alternative bodies, or `None` if no bug changes the file.
    pub(super) fn text(&self, path: &Path) -> Option<String> {
        Some(self.0.get(path)?.render().0)
    }

    /// Returns the bug whose code is at a byte offset of the generated text. The path may lack leading directories.
    pub(super) fn bug_at(&self, path: &Path, offset: usize) -> Option<usize> {
        let (_, source) =
            self.0.iter().find(|(known, _)| known.ends_with(path) || path.ends_with(known))?;
        source
            .render()
            .1
            .into_iter()
            .find_map(|(range, bug)| range.contains(&offset).then_some(bug))
    }
}

impl Source {
    fn render(&self) -> (String, Vec<(Range<usize>, usize)>) {
        let mut text = String::new();
        let mut ranges = Vec::new();
        for (part, original) in self.parts.iter().enumerate() {
            let mut variants = self.variants.range((part, 0)..(part + 1, 0)).peekable();
            if variants.peek().is_none() {
                text.push_str(original);
                continue;
            }
            let _ = writeln!(
                text,
                "extern crate std as real_std; \
                 static BUG: real_std::sync::OnceLock<Option<usize>> = real_std::sync::OnceLock::new(); \
                 match *BUG.get_or_init(|| real_std::env::var({SWITCH:?}).ok()?.parse().ok()) {{"
            );
            for ((_, bug), body) in variants {
                let start = text.len();
                let _ = writeln!(text, "Some({bug}) => {{\n{body}}}");
                ranges.push((start..text.len(), *bug));
            }
            let _ = writeln!(text, "_ => {{\n{original}}}}}");
        }
        (text, ranges)
    }
}

/// Cuts a file into parts, of which every second one is a function body that may hold a `match`.
fn split(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut lines = text.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        let code = line.trim_start();
        let mut words =
            code.split(' ').skip_while(|word| word.starts_with("pub") || *word == "async");
        let is_function = words.next() == Some("fn");
        let mut head = line.to_owned();
        while is_function
            && !head.trim_end().ends_with(['{', '}', ';'])
            && let Some(next) = lines.next()
        {
            head.push_str(next);
        }
        parts.last_mut().expect("it starts with one").push_str(&head);
        // The arms of a `match` cannot return different opaque types.
        let is_opaque =
            head.rsplit_once(") ->").is_some_and(|(_, result)| result.contains("impl "));
        if is_function && head.trim_end().ends_with('{') && !is_opaque {
            let close = format!("{}}}", &line[..line.len() - code.len()]);
            let body = std::iter::from_fn(|| lines.next_if(|line| line.trim_end() != close));
            parts.extend([body.collect(), String::new()]);
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const CODE: &str = "const BASE: u8 = 1;\nfn value(\n    step: u8,\n) -> u8 {\n    BASE + step\n}\n\
                        fn main() {\n    print!(\"{}\", value(3));\n}\n";

    #[test]
    fn switch_selects_bug() {
        let mut schemata = Schemata::default();
        let path = Path::new("main.rs");
        let mut add = |bug, from, to| {
            schemata.add(
                bug,
                &[Edit {
                    path: path.into(),
                    original: CODE.into(),
                    patched: CODE.replace(from, to),
                }],
            )
        };
        assert!(add(1, "+", "*") && add(2, "(3)", "(7)") && add(3, "+", "+ unknown +"));
        assert!(!add(4, "= 1", "= 2"), "a constant is no function body");
        let error = schemata.text(path).unwrap().find("unknown").unwrap();
        assert_eq!(schemata.bug_at(path, error), Some(3));
        schemata.remove(3);

        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(path), schemata.text(path).unwrap()).unwrap();
        assert!(
            Command::new("rustc").arg(path).current_dir(&directory).status().unwrap().success()
        );
        for (bug, expected) in [("", b"4"), ("1", b"3"), ("2", b"8")] {
            let output = Command::new(directory.path().join("main")).env(SWITCH, bug).output();
            assert_eq!(output.unwrap().stdout, expected, "bug {bug}");
        }
    }
}
