//! A copy of the workspace, in which bugs are injected and built.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use serde_json::Value;

use super::program::{LogFile, within};
use super::schemata::{Edit, Schemata};
use crate::campaign::bank::Bug;

/// A copy of the workspace, locked against other runs.
pub(super) struct Workspace {
    /// The directory that holds the copy, its builds and all results.
    pub(super) directory: PathBuf,
    pub(super) tree: PathBuf,
    /// The original repository.
    root: PathBuf,
    /// Where cargo runs, relative to the root.
    inside: PathBuf,
    _lock: File,
}

impl Workspace {
    pub(super) fn open(original: &Path, directory: PathBuf) -> Result<Self, String> {
        let root = repository(original);
        let inside = original.strip_prefix(&root).unwrap_or(Path::new("")).to_path_buf();
        Ok(Self { _lock: lock(&directory)?, tree: directory.join("tree"), directory, root, inside })
    }

    /// Resets the copy, and applies one patch.
    pub(super) fn inject(&self, bug: &Bug) -> Result<(), String> {
        self.inject_all(&Schemata::default())?;
        self.apply(bug, &self.tree).map(drop)
    }

    /// Returns the files that a patch changes. The patch is applied in a scratch directory, so that cargo need not
    /// rebuild the copy.
    pub(super) fn edits(&self, bug: &Bug) -> Result<Vec<Edit>, String> {
        let copy = || {
            let scratch = tempfile::tempdir_in(&self.directory)?;
            let text = std::fs::read_to_string(&bug.path)?;
            let sources = text.lines().filter_map(|line| {
                line.strip_prefix("--- a/").or(line.strip_prefix("rename from "))
            });
            let is_inside =
                |name: &&Path| name.components().all(|it| matches!(it, Component::Normal(_)));
            for name in sources.map(|name| Path::new(name.trim_end())).filter(is_inside) {
                // git reports a missing file.
                let Ok(bytes) = std::fs::read(self.root.join(name)) else { continue };
                let to = scratch.path().join(name);
                std::fs::create_dir_all(to.parent().expect("it is in the directory"))?;
                std::fs::write(to, bytes)?;
            }
            Ok(scratch)
        };
        let scratch =
            copy().map_err(|error: std::io::Error| format!("cannot copy its files: {error}"))?;
        self.apply(bug, scratch.path())
    }

    fn apply(&self, bug: &Bug, tree: &Path) -> Result<Vec<Edit>, String> {
        // Without this check, a patch that only adds lines might be applied twice.
        if self.git_apply(bug, tree, &["--reverse", "--check"])?.status.success() {
            let name = bug.path.strip_prefix(&self.root).unwrap_or(&bug.path).display();
            return Err(format!(
                "the workspace already has this bug; remove it: git apply --reverse {name}"
            ));
        }
        let applied = self.git_apply(bug, tree, &[])?;
        if !applied.status.success() {
            let what = String::from_utf8_lossy(&applied.stderr);
            return Err(format!("does not apply: {}", what.trim().replace('\n', "; ")));
        }
        bug.has_landed(tree)?;
        let edit = |path: &Path| {
            let read = |root: &Path| std::fs::read_to_string(root.join(path)).unwrap_or_default();
            Edit { path: path.into(), original: read(&self.root), patched: read(tree) }
        };
        Ok(bug.files().into_iter().map(edit).collect())
    }

    /// Resets the copy, with all bugs of `schemata` in it.
    pub(super) fn inject_all(&self, schemata: &Schemata) -> Result<(), String> {
        self.copy(schemata).map_err(|error| format!("cannot copy the workspace: {error}"))
    }

    /// Runs cargo in the copy, and returns the executables that it built.
    pub(super) fn build(&self, args: &[&str]) -> Result<Vec<PathBuf>, String> {
        let mut cargo = Command::new("cargo");
        let log = self.build_log();
        cargo.args(args).args(["--message-format", "json"]);
        cargo.env("CARGO_TARGET_DIR", self.directory.join("build"));
        cargo.current_dir(self.tree.join(&self.inside));
        match within(cargo, BUILD_TIMEOUT, &log)? {
            Some(0) => Ok(self
                .messages()
                .iter()
                .filter_map(|line| Some(line["executable"].as_str()?.into()))
                .collect()),
            Some(_) => Err(format!("does not build; see {}", log.0.display())),
            None => Err(format!("the build timed out after {} s", BUILD_TIMEOUT.as_secs())),
        }
    }

    /// The bugs in whose code the last build had errors.
    pub(super) fn unviable(&self, schemata: &Schemata) -> BTreeSet<usize> {
        let messages = self.messages();
        let errors =
            messages.iter().map(|line| &line["message"]).filter(|it| it["level"] == "error");
        let spans = errors.filter_map(|error| error["spans"].as_array()).flatten();
        let bug = |span: &Value| {
            let offset = span["byte_start"].as_u64()?.try_into().ok()?;
            schemata.bug_at(Path::new(span["file_name"].as_str()?), offset)
        };
        spans.filter(|span| span["is_primary"] == true).filter_map(bug).collect()
    }

    fn build_log(&self) -> LogFile {
        LogFile(self.directory.join("build.json"))
    }

    fn messages(&self) -> Vec<Value> {
        let text = self.build_log().read().unwrap_or_default();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    fn git_apply(&self, bug: &Bug, tree: &Path, how: &[&str]) -> Result<Output, String> {
        let mut apply = Command::new("git");
        // Otherwise git would treat the copy as part of the enclosing repository.
        apply.env("GIT_CEILING_DIRECTORIES", &self.directory);
        apply.args(["apply", "--whitespace=nowarn"]).args(how).arg(&bug.path);
        apply.current_dir(tree).output().map_err(|error| format!("git: {error}"))
    }

    /// Copies the files that git does not ignore. Unchanged files keep their timestamps, so cargo rebuilds little.
    fn copy(&self, schemata: &Schemata) -> std::io::Result<()> {
        let mut list = Command::new("git");
        list.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
        let listed = list.current_dir(&self.root).output()?;
        if !listed.status.success() {
            return Err(std::io::Error::other(
                "git cannot list its files; is it a git repository?",
            ));
        }
        let names = String::from_utf8_lossy(&listed.stdout);
        let mut known = BTreeSet::new();
        for name in names.split('\0').filter(|name| !name.is_empty()) {
            let from = self.root.join(name);
            let to = self.tree.join(name);
            let Ok(bytes) = std::fs::read(&from) else { continue };
            let bytes = schemata.text(Path::new(name)).map_or(bytes, String::into_bytes);
            known.insert(to.clone());
            if std::fs::read(&to).is_ok_and(|there| there == bytes) {
                continue;
            }
            std::fs::create_dir_all(to.parent().expect("it is in the copy"))?;
            std::fs::write(&to, bytes)?;
        }
        remove_others(&self.tree, &known)
    }
}

/// Returns the root of the repository that contains `directory`, or `directory` itself outside a repository. The paths
/// in patches are relative to this root.
fn repository(directory: &Path) -> PathBuf {
    let mut git = Command::new("git");
    let git = git.args(["rev-parse", "--show-toplevel"]).current_dir(directory).output();
    let found = git.ok().filter(|output| output.status.success());
    let found = found.and_then(|output| String::from_utf8(output.stdout).ok());
    found.map_or(directory.to_path_buf(), |path| path.trim_end().into())
}

/// Creates a directory, and locks it for as long as the returned file is open.
fn lock(directory: &Path) -> Result<File, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", directory.display());
    std::fs::create_dir_all(directory).map_err(failed)?;
    let file = File::create(directory.join("lock")).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(format!(
            "{}: another run is using this directory; wait until it ends",
            directory.display()
        )),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

/// Removes the files below a directory that are not in `known`.
fn remove_others(directory: &Path, known: &BTreeSet<PathBuf>) -> std::io::Result<()> {
    for entry in directory.read_dir()? {
        let path = entry?.path();
        if path.is_dir() {
            remove_others(&path, known)?;
        } else if !known.contains(&path) {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

const BUILD_TIMEOUT: Duration = Duration::from_secs(3_600);
