//! Converts the mutants of cargo-mutants to patches for a bug bank.

use serde::Deserialize;

use super::bank::Head;
use crate::generate::draw::Draw;

/// A mutant, as `cargo mutants --list --json --diff` describes it.
#[derive(Deserialize)]
struct Mutant {
    file: String,
    function: Option<Function>,
    diff: String,
}

#[derive(Deserialize)]
struct Function {
    function_name: String,
}

/// Samples up to `most` mutants evenly from a JSON list, and returns each one's file name and
/// patch.
///
/// # Errors
///
/// A message if the list is invalid.
pub(crate) fn patches(list: &str, most: usize) -> Result<Vec<(String, String)>, String> {
    let mutants = parse(list)?;
    let every = mutants.len().div_ceil(most.max(1)).max(1);
    // Start in the middle of each stride, so that samples of different sizes differ.
    let drawn = mutants.iter().enumerate().skip(every / 2).step_by(every);
    drawn.map(|(number, mutant)| mutant.patch(number, true)).collect()
}

/// Like [`patches`], but draws the mutants at random, and numbers them in the order drawn.
pub(crate) fn sample(list: &str, most: usize, seed: u64) -> Result<Vec<(String, String)>, String> {
    let mut mutants = parse(list)?;
    let mut draw = Draw::stream(seed, "mutants");
    let next = |number| {
        let left = u32::try_from(mutants.len()).ok().filter(|left| *left > 0)?;
        Some(mutants.swap_remove(draw.below(left) as usize).patch(number, false))
    };
    (0..most).map_while(next).collect()
}

fn parse(list: &str) -> Result<Vec<Mutant>, String> {
    serde_json::from_str(list)
        .map_err(|error| format!("cannot read the list of cargo mutants: {error}"))
}

impl Mutant {
    fn patch(&self, number: usize, names_site: bool) -> Result<(String, String), String> {
        let Self { file, function, diff } = self;
        let function = function.as_ref().map_or("", |function| &function.function_name);
        let site = function.rsplit("::").next().unwrap_or_default().to_owned();
        let hunks = diff.find("@@ ").map(|start| &diff[start..]);
        let hunks = hunks.ok_or_else(|| format!("the mutant {number} of {file} has no diff"))?;
        // The `+++` line describes the mutation.
        let what = diff.lines().find_map(|line| line.strip_prefix("+++ ")).unwrap_or(function);
        let name = format!("{number:04}-{site}.patch");
        let title = what.to_owned();
        let origin = "cargo-mutants".to_owned();
        let head = Head {
            title,
            origin,
            breaks: Vec::new(),
            sites: Vec::from_iter(names_site.then_some(site)),
        };
        let head = toml::to_string(&head).map_err(|error| error.to_string())?;
        let diff = format!("diff --git a/{file} b/{file}\n--- a/{file}\n+++ b/{file}\n{hunks}");
        Ok((name, format!("{head}\n{diff}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::bank::Bug;

    const MUTANT: &str = r#"{"package": "a", "file": "a/src/b.rs", "function": {"function_name": "B::keep"},
        "diff": "--- a/src/b.rs\n+++ replace B::keep with ()\n@@ -1,3 +1,3 @@\n fn keep() {\n-    remember();\n+    ()\n }\n"}"#;

    #[test]
    fn mutant_patches_its_function() {
        let list = format!("[{MUTANT}, {MUTANT}, {MUTANT}, {MUTANT}]");
        let patches = patches(&list, 2).expect("the list is right");
        let names: Vec<_> = patches.iter().map(|(name, _)| &**name).collect();
        assert_eq!(names, ["0001-keep.patch", "0003-keep.patch"]);
        let directory = tempfile::tempdir().expect("there is room");
        let path = directory.path().join(names[0]);
        std::fs::write(&path, &patches[0].1).expect("there is room");
        let bug = Bug::load(&path).expect("it is a bug");
        assert_eq!(bug.head.title, "replace B::keep with ()");
        std::fs::create_dir_all(directory.path().join("a/src")).expect("there is room");
        let landed = |code| {
            std::fs::write(directory.path().join("a/src/b.rs"), code)
                .expect("the directory exists");
            bug.has_landed(directory.path())
        };
        assert_eq!(landed("fn keep() {\n    ()\n}\n"), Ok(()));
        assert!(landed("fn keep() {\n    remember();\n}\n").is_err());
    }

    #[test]
    fn sample_follows_its_seed() {
        let of = |file| MUTANT.replace("b.rs", &format!("{file}.rs"));
        let list = format!("[{}]", Vec::from_iter((0..20).map(of)).join(","));
        let files = |most, seed| {
            let diffs = sample(&list, most, seed).unwrap().into_iter().map(|(_, patch)| patch);
            Vec::from_iter(diffs)
        };
        assert_eq!(files(5, 1), files(9, 1)[..5]);
        assert_ne!(files(5, 1), files(5, 2));
        assert_eq!(std::collections::BTreeSet::from_iter(files(30, 1)).len(), 20);
    }

    #[test]
    fn invalid_mutant_list() {
        assert!(patches("error: no such command", 2).is_err());
        assert!(patches(r#"[{"file": "a.rs", "function": null, "diff": ""}]"#, 2).is_err());
    }
}
