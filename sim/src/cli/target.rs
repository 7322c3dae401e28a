//! The destination of a result. It is checked before the work starts, and keeps its old contents until there is a result.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use super::output::{BAD_INPUT, print, print_error};
use crate::model::file;
use crate::scenario::{Script, has_scenario_name};

#[derive(Debug)]
pub(crate) enum Target {
    /// Only the text is printed.
    Nowhere,
    /// Standard output, in place of the text.
    Stdout,
    /// A pipe or a device, which a rename would replace.
    Stream(PathBuf, File),
    File(PathBuf),
}

/// The kinds of files that the commands read and write.
#[derive(Clone, Copy, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Kind {
    Scenario,
    Bundle,
    Recording,
    /// JSON or HTML.
    Report,
}

impl Kind {
    /// Tells the kind of an existing file by its start, since `--output` takes any name.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let mut start = Vec::new();
        File::open(path.is_file().then_some(path)?).ok()?.take(16).read_to_end(&mut start).ok()?;
        match &start[..] {
            [] => None,
            [b'P', b'K', 3, 4, ..] => Some(Self::Bundle),
            b"lessor recording" => Some(Self::Recording),
            [b'{' | b'<', ..] => Some(Self::Report),
            _ => (has_scenario_name(path) || Script::from_file(path).is_ok())
                .then_some(Self::Scenario),
        }
    }
}

impl Target {
    /// Checks the destination that the user has named for a report.
    pub(crate) fn open(named: Option<&Path>) -> Result<Self, u8> {
        named.map_or(Ok(Self::Nowhere), |path| Self::open_for(Kind::Report, path))
    }

    /// Checks the destinations of one command's reports, which must be different files.
    pub(crate) fn open_all<const N: usize>(named: [Option<&Path>; N]) -> Result<[Self; N], u8> {
        let targets: Vec<_> = named.into_iter().map(Self::open).collect::<Result<_, _>>()?;
        let mut files = BTreeSet::new();
        for target in &targets {
            if let Self::File(path) = target
                && !files.insert(resolved(path))
            {
                let path = path.display();
                print_error(&format!("{path}: two options name this file; give each its own"));
                return Err(BAD_INPUT);
            }
        }
        Ok(targets.try_into().expect("each name has given one"))
    }

    /// Checks a destination that the user has named, and creates its directory.
    pub(crate) fn open_for(kind: Kind, path: &Path) -> Result<Self, u8> {
        if ["-", "/dev/stdout", "/dev/fd/1"].iter().any(|it| path == Path::new(it)) {
            return Ok(Self::Stdout);
        }
        let opened = match Kind::of(path) {
            Some(old) if old != kind && old != Kind::Report => Err(format!(
                "it is a {old}, and would be replaced by a {kind}; give the option the name of a new file"
            )),
            _ => Self::open_path(path).map_err(|error| format!("cannot write to it: {error}")),
        };
        opened.map_err(|why| {
            print_error(&format!("{}: {why}", path.display()));
            BAD_INPUT
        })
    }

    fn open_path(path: &Path) -> io::Result<Self> {
        if !path.exists() {
            return file::temporary_beside(path).map(|_| Self::File(path.to_owned()));
        }
        let file = OpenOptions::new().append(true).open(path)?;
        // A shell may have redirected these to a regular file.
        let is_descriptor = ["/dev/stderr", "/dev/fd"].iter().any(|it| path.starts_with(it));
        if is_descriptor || !path.is_file() {
            return Ok(Self::Stream(path.to_owned(), file));
        }
        Ok(Self::File(path.to_owned()))
    }

    /// Whether standard output is free for the human-readable text.
    pub(crate) fn leaves_stdout(&self) -> bool {
        !matches!(self, Self::Stdout)
    }

    /// Writes JSON, and returns the exit code: the run's, or 2 if the run succeeded but the write failed.
    pub(crate) fn write_json(self, code: u8, document: &serde_json::Value) -> u8 {
        if let Self::Nowhere = self { code } else { self.write(code, &format!("{document:#}\n")) }
    }

    /// Writes text, as [`write_json`](Self::write_json). Prints it if the file cannot be written.
    pub(crate) fn write(self, code: u8, text: &str) -> u8 {
        if let Self::Stdout = self {
            print(text);
            return code;
        }
        let Err(error) = self.write_bytes(text.as_bytes()) else { return code };
        print_error(&format!("{error}; printing it instead"));
        print(text);
        if code == 0 { BAD_INPUT } else { code }
    }

    pub(crate) fn write_bytes(self, bytes: &[u8]) -> Result<(), String> {
        let (written, path) = match self {
            Self::Nowhere => return Ok(()),
            Self::Stdout => (io::stdout().write_all(bytes), "-".into()),
            Self::Stream(path, mut file) => (file.write_all(bytes), path),
            Self::File(path) => (file::replace(&path, bytes), path),
        };
        written.map_err(|error| format!("{}: cannot write the result: {error}", path.display()))
    }
}

/// The path without links, of a file whose directory exists.
fn resolved(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let of_new = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    path.canonicalize().ok().or_else(of_new)
}
