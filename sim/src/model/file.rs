//! The one way in which the simulator writes a file: a reader sees the old contents or the new ones, never a part,
//! wherever a rename is allowed.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// Creates or replaces a file, and creates its directory.
pub(crate) fn replace(path: &Path, contents: &[u8]) -> io::Result<()> {
    use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
    rename_over(path, contents).or_else(|error| {
        // The file is a mount point, or its directory is read-only.
        let is_pinned =
            matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | ResourceBusy);
        if is_pinned && path.is_file() { fs::write(path, contents) } else { Err(error) }
    })
}

fn rename_over(path: &Path, contents: &[u8]) -> io::Result<()> {
    // A symbolic link keeps pointing to the result.
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let mut file = temporary_beside(&path)?;
    file.write_all(contents)?;
    file.as_file().sync_all()?;
    if let Ok(old) = path.metadata() {
        file.as_file().set_permissions(old.permissions())?;
    }
    Ok(file.persist(path).map(drop)?)
}

/// Writes a file whose name the user has not chosen, and returns its path, which is [`free`].
pub(crate) fn add(path: &Path, contents: &[u8]) -> io::Result<PathBuf> {
    let path = free(path, contents);
    replace(&path, contents).map(|()| path)
}

/// The path for these contents. If another file has that name, it gets a number, as in `name-2.zip`.
pub(crate) fn free(path: &Path, contents: &[u8]) -> PathBuf {
    let stem = path.file_stem().unwrap_or_default().display();
    let extension = path.extension().unwrap_or_default().display();
    first_free(|suffix| path.with_file_name(format!("{stem}{suffix}.{extension}")), contents)
}

/// The first path that does not exist or has these contents. `path` gets the suffixes "", "-2", "-3" and so on.
pub(crate) fn first_free(path: impl Fn(&str) -> PathBuf, contents: &[u8]) -> PathBuf {
    let is_free = |path: &PathBuf| match path.symlink_metadata() {
        Ok(file) => {
            file.is_file()
                && file.len() == contents.len() as u64
                && fs::read(path).is_ok_and(|it| it == contents)
        }
        Err(_) => true,
    };
    let numbered = (2..u32::MAX).map(|number| path(&format!("-{number}")));
    std::iter::once(path("")).chain(numbered).find(is_free).expect("a directory has fewer files")
}

/// Creates the directory of `path`, and in it a file that is removed when it is dropped.
pub(crate) fn temporary_beside(path: &Path) -> io::Result<NamedTempFile> {
    let path = std::path::absolute(path)?;
    let directory = path.parent().unwrap_or(&path);
    fs::create_dir_all(directory)?;
    // The umask applies, as to any new file.
    tempfile::Builder::new().permissions(Permissions::from_mode(0o666)).tempfile_in(directory)
}
