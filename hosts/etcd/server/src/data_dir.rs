//! The data directory, and the small files beside the store. Its methods block.

use std::io::{self, Read as _};
use std::path::PathBuf;
use std::sync::Arc;

use lessor_raft::internal::{Advice, Diagnosis, FileSystem};

use crate::Failure;

pub(crate) const STORE: &str = "lessor.redb";
pub(crate) const JOURNAL: &str = "lessor.redb.journal";
/// A marker file that exists from a successful start with `--force-new-cluster` until a start without it.
pub(crate) const FORCED: &str = "forced";
/// A marker file that exists from a joining member's first start until it is healthy, so that no restart makes it
/// bootstrap a cluster.
pub(crate) const JOINING: &str = "joining";
/// A marker file that exists after the member has exited as removed or superseded. It tells a service manager not to
/// restart the member; the server never reads it.
pub(crate) const REMOVED: &str = "removed";
/// The file with the cluster token. Format 1 is `1`, a space, the token and a newline. Without the file, the store has the token.
const TOKEN: &str = "cluster-token";
const DEFAULT_TOKEN: &str = "leases";
/// The name prefix of the temporary directories in which snapshots are made.
pub(crate) const SNAPSHOT_PREFIX: &str = "snapshot-in-progress-";

#[derive(Clone)]
pub(crate) struct DataDir {
    pub(crate) files: Arc<dyn FileSystem>,
    pub(crate) path: PathBuf,
}

impl DataDir {
    pub(crate) fn has(&self, name: &str) -> Result<bool, String> {
        let path = self.path.join(name);
        match self.files.exists(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
            found => found.map_err(|error| {
                format!(
                    "cannot look for {}: {error}; check the disk and --data-dir",
                    path.display()
                )
            }),
        }
    }

    pub(crate) fn read(&self, name: &str) -> Result<Option<String>, String> {
        let path = self.path.join(name);
        let mut bytes = Vec::new();
        match self.files.read(&path).and_then(|mut file| file.read_to_end(&mut bytes)) {
            Ok(_) => Ok(Some(String::from_utf8_lossy(&bytes).into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(format!("cannot read {}: {error}", path.display())),
        }
    }

    /// Replaces or removes a file, atomically and durably.
    pub(crate) fn set(&self, name: &str, text: Option<&str>) -> Result<(), String> {
        let path = self.path.join(name);
        let change = || {
            if let Some(text) = text {
                let new = path.with_added_extension("new");
                let file = self.files.create(&new, None)?.content;
                file.set_len(0)?;
                file.write(0, text.as_bytes())?;
                file.sync_data()?;
                self.files.rename(&new, &path)?;
            } else if self.files.exists(&path)? {
                self.files.remove(&path)?;
            } else {
                return Ok(());
            }
            self.files.sync_directory(&self.path)
        };
        change()
            .map_err(|error| format!("cannot write {}: {error}; check the disk", path.display()))
    }

    /// Returns the saved cluster token, for a start without `--initial-cluster-token`.
    pub(crate) fn token(&self) -> Result<Option<String>, Failure> {
        let stored = if self.has(STORE)? { self.read(TOKEN)? } else { None };
        let Some(stored) = stored else { return Ok(None) };
        parse_token(&stored).map(|token| Some(token.to_owned())).ok_or_else(|| {
            let diagnosis = Diagnosis::new("expected `1 TOKEN`").in_file(&self.path.join(TOKEN));
            Failure::new(&diagnosis.advise(Advice::SetToken), &self.path.join(STORE))
        })
    }

    pub(crate) fn save_token(&self, token: &str) -> Result<(), String> {
        if self.has_token(Some(token))? {
            Ok(())
        } else {
            self.set(TOKEN, Some(&format!("1 {token}\n")))
        }
    }

    /// Whether the file has this token, or the default one.
    pub(crate) fn has_token(&self, token: Option<&str>) -> Result<bool, String> {
        Ok(self.read(TOKEN)?.as_deref().and_then(parse_token) == token.or(Some(DEFAULT_TOKEN)))
    }

    /// Removes the snapshot directories that a crash has left behind, which only take space.
    pub(crate) fn remove_unfinished_snapshots(&self) {
        for entry in self.path.read_dir().into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(SNAPSHOT_PREFIX) {
                let _ = std::fs::remove_dir_all(entry.path());
            }
        }
    }
}

fn parse_token(text: &str) -> Option<&str> {
    text.strip_prefix("1 ")?.strip_suffix('\n')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_of_format_1() {
        assert_eq!(parse_token(include_str!("../tests/fixtures/cluster-token-1")), Some("west 2"));
        assert_eq!(parse_token("2 west\n"), None);
    }
}
