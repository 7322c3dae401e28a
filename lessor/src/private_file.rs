//! Files that hold keys and lease IDs.

use std::fs::File;
use std::io;
use std::path::Path;

/// Creates a file that only its owner can read and write. It fails if the path exists.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.read(true).write(true).create_new(true).open(path)
}
