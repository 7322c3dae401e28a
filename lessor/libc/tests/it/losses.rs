//! What a cut can leave after each sequence of calls, and after its nearest safe or unsafe neighbour.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use lessor_test::Directory;
use rustix::fs::{CWD, RenameFlags};

use crate::calls::{relative, text, write_mapped};

pub(crate) fn sync(path: impl AsRef<Path>) {
    File::open(path).unwrap().sync_all().unwrap();
}

fn save(path: impl AsRef<Path>, text: &str) {
    fs::write(&path, text).unwrap();
    sync(path);
}

/// Each text that a cut can leave in the file `state`, which durably has "old data" before `work`.
/// The directory `staging` exists too.
fn outcomes(work: impl Fn(&Path)) -> Vec<String> {
    let outcome = |seed| {
        let directory = Directory::new().unwrap();
        let root = directory.path();
        fs::create_dir(root.join("staging")).unwrap();
        save(root.join("state"), "old data");
        sync(&root);
        work(&root);
        directory.cut_power(seed);
        directory.restart().unwrap();
        fs::read_to_string(root.join("state")).unwrap_or("no file".into())
    };
    BTreeSet::from_iter((0..60).map(outcome)).into_iter().collect()
}

#[test]
fn relative_paths_count() {
    for deletes_first in [false, true] {
        let found = outcomes(|root| {
            let root = relative(root);
            save(root.join("new"), "new");
            if deletes_first {
                fs::remove_file(root.join("state")).unwrap();
            }
            fs::rename(root.join("new"), root.join("state")).unwrap();
        });
        assert_eq!(found.contains(&"no file".into()), deletes_first, "{found:?}");
    }
}

#[test]
fn rename_needs_the_new_directory() {
    for (synced, expected) in [("staging", &["new", "old data"][..]), ("", &["new"])] {
        let found = outcomes(|root| {
            save(root.join("staging/new"), "new");
            fs::rename(root.join("staging/new"), root.join("state")).unwrap();
            sync(root.join(synced));
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn durable_file_has_one_of_its_names() {
    for seed in 0..60 {
        let directory = Directory::new().unwrap();
        let [root, from, to] = ["", "job", "done/job"].map(|name| directory.path().join(name));
        save(&from, "data");
        sync(&root);
        fs::create_dir(root.join("done")).unwrap();
        fs::rename(&from, &to).unwrap();
        directory.cut_power(seed);
        directory.restart().unwrap();
        assert_ne!(from.exists(), to.exists(), "{seed}");
    }
}

#[test]
fn exchange_is_old_or_new() {
    for seed in 0..30 {
        for inner in ["", "/state"] {
            let directory = Directory::new().unwrap();
            let [live, next] = ["live", "next"].map(|name| directory.path().join(name));
            let file = |path: &Path| format!("{}{inner}", path.display());
            for (path, text) in [(&live, "old"), (&next, "new")] {
                fs::create_dir_all(Path::new(&file(path)).parent().unwrap()).unwrap();
                fs::write(file(path), text).unwrap();
            }
            rustix::fs::syncfs(File::open(&live).unwrap()).unwrap();
            rustix::fs::renameat_with(CWD, &live, CWD, &next, RenameFlags::EXCHANGE).unwrap();
            directory.cut_power(seed);
            let is_lost = !directory.restart().unwrap().is_empty();
            let found = [&live, &next].map(|path| fs::read_to_string(file(path)).unwrap());
            assert_eq!(found, if is_lost { ["old", "new"] } else { ["new", "old"] });
            assert!(seed > 1 || is_lost == (seed == 0));
        }
    }
}

#[test]
fn rewrite_in_place_can_leave_an_empty_file() {
    let rewrite = |flags| {
        outcomes(|root| {
            let file = File::options().write(true).custom_flags(flags).open(root.join("state"));
            file.unwrap().write_all(b"new").unwrap();
        })
    };
    assert!(rewrite(libc::O_TRUNC).contains(&String::new()));
    assert_eq!(rewrite(0), ["new data", "old data"]);
    assert_eq!(rewrite(libc::O_TRUNC | libc::O_SYNC), ["new"]);
}

#[test]
fn file_from_outside_is_durable() {
    let outside = tempfile::tempdir().unwrap();
    let found = outcomes(|root| {
        save(outside.path().join("new"), "new");
        fs::rename(outside.path().join("new"), root.join("state")).unwrap();
        sync(root);
    });
    assert_eq!(found, ["new"]);
}

#[test]
fn failed_sync_does_not_count() {
    for (flags, is_valid) in [(libc::O_PATH, false), (0, true)] {
        let found = outcomes(|root| {
            fs::remove_file(root.join("state")).unwrap();
            let handle = File::options().read(true).custom_flags(flags).open(root).unwrap();
            assert_eq!(handle.sync_all().is_ok(), is_valid);
        });
        assert_eq!(found.len() == 1, is_valid);
    }
    for offset in [0, 1] {
        let found = outcomes(|root| {
            let file = File::options().read(true).write(true).open(root.join("state")).unwrap();
            assert_eq!(write_mapped(&file, b'O', offset, libc::MS_SYNC).is_ok(), offset == 0);
        });
        assert_eq!(found, ["Old data", "old data"][..=offset]);
    }
}

#[test]
fn descriptor_that_was_outside_is_seen() {
    let found = outcomes(|root| {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"outside").unwrap();
        let inside =
            File::options().write(true).custom_flags(libc::O_DSYNC).open(root.join("state"));
        // SAFETY: both descriptors are open.
        unsafe {
            libc::dup3(inside.as_ref().unwrap().as_raw_fd(), file.as_raw_fd(), libc::O_CLOEXEC)
        };
        file.write_all(b"new").unwrap();
    });
    assert_eq!(found, ["new data"]);
}

/// An fsync reads only part of a large file, and lists no large directory.
#[test]
fn unseen_changes_are_durable_at_any_size() {
    for (files, len) in [(0, 10_000), (100, 1 << 20)] {
        let directory = Directory::new().unwrap();
        let [root, path] = ["", "state"].map(|name| directory.path().join(name));
        (0..files).for_each(|number| save(root.join(number.to_string()), ""));
        let flags = libc::O_CREAT | libc::O_RDWR | libc::O_CLOEXEC;
        // SAFETY: the path is a C string, and the new descriptor gets one owner.
        let file = unsafe {
            File::from_raw_fd(libc::syscall(
                libc::SYS_openat,
                libc::AT_FDCWD,
                text(&path).as_ptr(),
                flags,
                0o644,
            ) as _)
        };
        sync(&root);
        file.write_all_at(b"seen", len).unwrap();
        write_mapped(&file, 7, 0, libc::MS_ASYNC).unwrap();
        file.sync_all().unwrap();
        let synced = fs::read(&path).unwrap();
        match files {
            0 => file.set_len(0).unwrap(),
            _ => file.write_all_at(b"unsynced", 1).unwrap(),
        }
        directory.cut_power(0);
        assert_eq!(directory.restart().unwrap().len(), 1);
        assert!(fs::read(&path).unwrap() == synced);
    }
}

#[test]
fn random_names_decide_nothing() {
    let cut = |seed| {
        let directory = Directory::new().unwrap();
        let root = directory.path();
        let mut named = tempfile::Builder::new();
        let files = [tempfile::Builder::new(), named.prefix("state-").clone()].map(|builder| {
            let mut file = builder.tempfile_in(&root).unwrap();
            file.write_all(&[7; 2_000]).unwrap();
            file
        });
        let inner = tempfile::tempdir_in(&root).unwrap();
        fs::write(inner.path().join("fixed-name"), [7; 2_000]).unwrap();
        let text = directory.stable(&files[1].path().display().to_string());
        directory.cut_power(seed);
        format!("{text} {:?}", directory.restart().unwrap())
    };
    (0..20).for_each(|seed| assert_eq!(cut(seed), cut(seed)));
    assert!(
        cut(0).starts_with("DIRECTORY/TEMPORARY-2") && cut(0).contains("`TEMPORARY-3/fixed-name`")
    );
}
