//! A store that keeps each state in a new file, and that file's name in `CURRENT`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use lessor_test::HostError;
use test_support::standby::Store;

/// Unless `IS_SAFE`, `CURRENT` may be durable before the name that it has.
pub(crate) struct Current<const IS_SAFE: bool> {
    directory: PathBuf,
    number: u64,
}

impl<const IS_SAFE: bool> Current<IS_SAFE> {
    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        let mut file = File::create(self.directory.join(name))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.directory)?.sync_all()
    }
}

impl<const IS_SAFE: bool> Store for Current<IS_SAFE> {
    fn open(directory: &Path, _: u8) -> Result<Self, HostError> {
        Ok(Self { directory: directory.to_owned(), number: 0 })
    }

    fn load(&mut self) -> Result<Option<String>, HostError> {
        self.sync()?;
        self.number = match fs::read_to_string(self.directory.join("CURRENT")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text?.parse()?,
        };
        Ok(Some(fs::read_to_string(self.directory.join(self.number.to_string()))?))
    }

    fn save(&mut self, state: &str) -> Result<(), HostError> {
        self.number += 1;
        self.write(&self.number.to_string(), state)?;
        if IS_SAFE {
            self.sync()?;
        }
        self.write("new", &self.number.to_string())?;
        fs::rename(self.directory.join("new"), self.directory.join("CURRENT"))?;
        Ok(self.sync()?)
    }
}
