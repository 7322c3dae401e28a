//! Each way to make data durable counts, and its nearest neighbour does not.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{IoSlice, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::process::Command;

use lessor_test::Directory;
use nix::fcntl::OFlag;

fn sync(path: &Path) {
    File::open(path).unwrap().sync_all().unwrap();
}

/// What a cut leaves of an empty, durable file that `write` gets the path of, and the losses.
fn after_cut(seed: u64, write: impl FnOnce(&Path)) -> (Option<Vec<u8>>, Vec<String>) {
    let directory = Directory::new().unwrap();
    let path = directory.path().join("state");
    File::create(&path).unwrap().sync_all().unwrap();
    sync(&directory.path());
    write(&path);
    directory.cut_power(seed);
    let losses = directory.restart().unwrap();
    (fs::read(path).ok(), losses.iter().map(ToString::to_string).collect())
}

#[track_caller]
fn assert_durable(is_durable: bool, write: impl FnOnce(&Path)) {
    let (left, losses) = after_cut(0, write);
    assert_eq!(left.unwrap(), if is_durable { &b"data"[..] } else { b"" });
    assert_eq!(losses.is_empty(), is_durable, "{losses:?}");
}

fn open(path: &Path, flags: OFlag) -> File {
    OpenOptions::new().write(true).custom_flags(flags.bits()).open(path).unwrap()
}

#[test]
fn synchronous_writes_are_durable() {
    let synchronous =
        [OFlag::O_SYNC, OFlag::O_DSYNC, OFlag::O_DSYNC | OFlag::O_APPEND].map(|it| (it, true));
    for (flags, is_durable) in
        synchronous.into_iter().chain([(OFlag::O_APPEND, false), (OFlag::empty(), false)])
    {
        let halves = [IoSlice::new(b"da"), IoSlice::new(b"ta")];
        assert_durable(is_durable, |path| open(path, flags).write_all(b"data").unwrap());
        assert_durable(is_durable, |path| open(path, flags).write_all_at(b"data", 0).unwrap());
        assert_durable(is_durable, |path| {
            assert_eq!(open(path, flags).write_vectored(&halves).unwrap(), 4);
        });
        assert_durable(is_durable, |path| {
            assert_eq!(nix::sys::uio::pwritev(open(path, flags), &halves, 0), Ok(4));
        });
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the thread is what is tested")]
fn each_sync_counts() {
    type Sync = fn(&Path);
    let syncs: [(Sync, bool); 6] = [
        (sync, true),
        (|path| open(path, OFlag::empty()).sync_data().unwrap(), true),
        (|path| nix::unistd::syncfs(File::open(path.parent().unwrap()).unwrap()).unwrap(), true),
        (|path| std::thread::scope(|scope| drop(scope.spawn(|| sync(path)))), true),
        (|path| sync(path.parent().unwrap()), false),
        // Another program's fsync is as invisible as a raw system call.
        (|path| assert!(Command::new("sync").arg(path).status().unwrap().success()), false),
    ];
    for (sync, is_durable) in syncs {
        assert_durable(is_durable, |path| {
            fs::write(path, "data").unwrap();
            sync(path);
        });
    }
}

#[test]
fn rename_needs_its_directory_and_is_atomic() {
    let replace = |path: &Path| {
        fs::write(path.with_file_name("new"), "data").unwrap();
        sync(&path.with_file_name("new"));
        fs::rename(path.with_file_name("new"), path).unwrap();
    };
    let (_, losses) = after_cut(0, replace);
    assert_eq!(losses[1], "`new` was renamed to `state`, and its directory was not synced");
    let left = BTreeSet::from_iter((0..40).map(|seed| after_cut(seed, replace).0));
    assert_eq!(left, [Some(Vec::new()), Some(b"data".to_vec())].into());
    assert_durable(true, |path| {
        replace(path);
        sync(path.parent().unwrap());
    });
}

#[test]
fn deletion_needs_its_directory() {
    let (left, losses) = after_cut(0, |path| fs::remove_file(path).unwrap());
    assert_eq!(
        (left, &*losses[0]),
        (Some(Vec::new()), "`state` was deleted, and its directory was not synced")
    );
    assert_eq!(after_cut(1, |path| fs::remove_file(path).unwrap()), (None, Vec::new()));
}

#[test]
fn sectors_tear_by_the_seed() {
    let cut = |seed| after_cut(seed, |path| fs::write(path, [7; 2_048]).unwrap()).0.unwrap();
    let mut is_torn = false;
    for seed in 0..100 {
        let left = cut(seed);
        assert_eq!(left, cut(seed));
        assert!(left.chunks(512).all(|sector| sector == [0; 512] || sector == [7; 512]));
        is_torn |= left.starts_with(&[0]) && left.ends_with(&[7]);
    }
    assert!(is_torn);
}

#[test]
fn append_often_ends_at_a_sector() {
    let left = (2..42).map(|seed| after_cut(seed, |path| fs::write(path, [7; 600]).unwrap()).0);
    let count = left.filter(|left| left.as_deref() == Some(&[7; 512])).count();
    assert!(count >= 15, "{count} of 40");
}

#[test]
fn resize_is_atomic() {
    for seed in 0..40 {
        let (left, _) = after_cut(seed, |path| {
            let file = open(path, OFlag::empty());
            file.set_len(600).unwrap();
            file.write_all_at(&[7; 600], 0).unwrap();
        });
        assert!([0, 600].contains(&left.unwrap().len()), "seed {seed}");
    }
}

#[test]
fn fuse_counts_operations() {
    for (operations, is_durable) in [(1, false), (2, true)] {
        let directory = Directory::new().unwrap();
        let path = directory.path().join("state");
        let mut file = File::create(&path).unwrap();
        sync(&directory.path());
        directory.cut_power_after(operations, 0);
        file.write_all(b"data").unwrap();
        file.sync_all().unwrap();
        assert_eq!(directory.is_running(), is_durable);
        file.write_all(b"more").unwrap();
        file.sync_all().unwrap();
        directory.restart().unwrap();
        // A handle of the old process reaches nothing.
        file.write_all(b"late").unwrap();
        assert_eq!(fs::read(path).unwrap(), if is_durable { &b"data"[..] } else { b"" });
    }
}

#[test]
fn kill_keeps_the_page_cache() {
    let directory = Directory::new().unwrap();
    let path = directory.path().join("state");
    fs::write(&path, "data").unwrap();
    directory.kill();
    assert!(fs::write(&path, "destructor").is_err());
    assert_eq!(directory.restart().unwrap(), []);
    assert_eq!(fs::read(&path).unwrap(), b"data");
    directory.cut_power(0);
    assert_ne!(directory.restart().unwrap(), []);
}

#[test]
fn other_files_are_untouched() {
    let [failed, other] = [(); 2].map(|()| Directory::new().unwrap());
    let outside = tempfile::tempdir().unwrap();
    failed.kill();
    for path in [other.path(), outside.path().to_owned()].map(|it| it.join("state")) {
        fs::write(&path, "data").unwrap();
        sync(&path);
        assert_eq!(fs::read(path).unwrap(), b"data");
    }
}

/// Any test of the same program may spawn a child, which has a copy of each descriptor for a moment.
#[test]
fn lock_ends_with_the_last_descriptor_of_this_process() {
    let directory = Directory::new().unwrap();
    let open = || File::create(directory.path().join("lock")).unwrap();
    let holder = open();
    holder.try_lock().unwrap();
    let duplicate = holder.try_clone().unwrap();
    let mut child =
        Command::new("sleep").arg("600").stdout(holder.try_clone().unwrap()).spawn().unwrap();
    drop(holder);
    let is_kept = open().try_lock().is_err();
    drop(duplicate);
    let is_released = open().try_lock().is_ok();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(is_kept && is_released, "{is_kept}, {is_released}");
}

/// `just release` also runs this test in a static program.
#[test]
fn cut_loses_data_unless_libc_is_static() {
    let is_static = cfg!(target_feature = "crt-static");
    assert_eq!(Directory::new().unwrap().can_cut_power(), !is_static);
    let (content, losses) = after_cut(0, |path| fs::write(path, "7").unwrap());
    assert_eq!(content.unwrap() == b"7", is_static);
    assert_eq!(losses.is_empty(), is_static);
}
