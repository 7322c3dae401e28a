//! Copies the directory, and puts the copy back.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::panics::caught_quietly;
use super::{Run, SPURIOUS_EXIT, Stop};
use crate::failure::Violation;
use crate::model::Event;
use crate::{Model, Restore};

/// The time since 1970 at the start of a run.
const UNIX_TIME: Duration = Duration::from_secs(1_800_000_000);

/// Each file's data, and `None` for each directory, which precedes its content.
pub(super) struct Backup(Vec<(PathBuf, Option<Vec<u8>>)>);

impl<M: Model> Run<'_, M> {
    /// The host is idle meanwhile, as under a snapshot of its file system.
    pub(super) fn back_up(&mut self) -> Result<(), Stop> {
        self.settle()?;
        self.wait_until(self.now)?;
        self.recorder.push(self.now, "the directory is backed up");
        self.backup =
            Some(Backup::read(&self.directory.path()).expect("the directory can be read"));
        Ok(())
    }

    /// No failure interrupts the operator. One that waits hits the start and the wait that follow.
    pub(super) fn restore(&mut self, restore: Restore) -> Result<(), Violation> {
        if self.armed.is_some() || self.backup.is_none() {
            self.attempt(|run| if run.backup.is_none() { run.back_up() } else { Ok(()) })?;
        }
        let Some(backup) = self.backup.take() else { return Ok(()) };
        self.restart("the host stops, and the backup is put back", 0..self.processes.len())?;
        let path = self.directory.path();
        backup.write(&path).expect("the directory can be written");
        self.backup = Some(backup);
        self.model.forget();
        self.model.hear(Event::Restored);
        self.is_restored = true;
        let micros = u64::try_from((UNIX_TIME + self.now).as_micros()).expect("a run is short");
        caught_quietly(|| restore(&path, &self.config, micros)).map_err(|error| {
            Violation::new(SPURIOUS_EXIT, "the restore to succeed", format!("\"{error}\""))
        })
    }
}

impl Backup {
    fn read(root: &Path) -> io::Result<Self> {
        let mut entries = Vec::new();
        let mut directories = vec![root.to_owned()];
        while let Some(directory) = directories.pop() {
            let paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
            let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
            paths.sort();
            for path in paths {
                if path.is_dir() {
                    directories.push(path.clone());
                    entries.push((path, None));
                } else if path.is_file() {
                    entries.push((path.clone(), Some(fs::read(path)?)));
                }
            }
        }
        Ok(Self(entries))
    }

    fn write(&self, root: &Path) -> io::Result<()> {
        for entry in fs::read_dir(root)? {
            let entry = entry?;
            let remove =
                if entry.file_type()?.is_dir() { fs::remove_dir_all } else { fs::remove_file };
            remove(entry.path())?;
        }
        for (path, data) in &self.0 {
            data.as_ref().map_or_else(|| fs::create_dir(path), |data| fs::write(path, data))?;
        }
        let mut paths = self.0.iter().map(|(path, _)| path.as_path()).chain([root]);
        paths.try_for_each(|path| File::open(path)?.sync_all())
    }
}
