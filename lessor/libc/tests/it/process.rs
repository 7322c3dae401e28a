//! A directory shares its process with other tests, and with their children and limits.
#![expect(clippy::disallowed_methods, reason = "threads and children are what is tested")]

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, thread};

use lessor_test::Directory;

use crate::calls::text;
use crate::losses::sync;

#[test]
fn sync_counts_only_for_its_own_test() {
    let write = || {
        let directory = Directory::new().unwrap();
        fs::write(directory.path().join("state"), "data").unwrap();
        directory
    };
    let [own, other] = [write(), thread::spawn(write).join().unwrap()];
    rustix::fs::sync();
    let is_durable = [own, other].map(|directory| {
        directory.cut_power(0);
        directory.restart().unwrap().is_empty()
    });
    assert_eq!(is_durable, [true, false]);
}

#[test]
fn forked_child_waits_for_no_lock() {
    let directory = Directory::new().unwrap();
    let path = text(&directory.path().join("child"));
    let is_done = AtomicBool::new(false);
    let statuses = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                fs::write(directory.path().join("busy"), "data").unwrap();
            }
        });
        // SAFETY: the child makes only calls that are safe after a fork.
        let fork = || unsafe {
            let child = libc::fork();
            if child == 0 {
                libc::alarm(60);
                libc::_exit((libc::open(path.as_ptr(), libc::O_CREAT, 0o644) < 0).into());
            }
            let mut status = 0;
            libc::waitpid(child, &raw mut status, 0);
            status
        };
        let failure = (0..100).map(|_| fork()).find(|status| *status != 0);
        is_done.store(true, Ordering::Relaxed);
        failure
    });
    assert_eq!(statuses, None);
}

#[test]
fn read_only_directory_keeps_its_mode() {
    let directory = Directory::new().unwrap();
    let inner = directory.path().join("inner");
    fs::create_dir(&inner).unwrap();
    fs::write(inner.join("state"), "data").unwrap();
    fs::set_permissions(&inner, Permissions::from_mode(0o500)).unwrap();
    directory.cut_power(1);
    directory.restart().unwrap();
    assert_eq!(inner.metadata().unwrap().mode() & 0o777, 0o500);
    drop(directory);
    assert!(!inner.exists());
}

/// It runs alone in a child, with few descriptors and 300 MB of memory.
#[test]
fn model_needs_few_resources_and_reports_their_lack() {
    const NAME: &str = "process::model_needs_few_resources_and_reports_their_lack";
    if env::var(NAME).is_err() {
        let script = format!("ulimit -n 32 -d 300000; exec env {NAME}=1 \"$0\" --exact {NAME}");
        let output =
            Command::new("bash").args(["-c", &script]).arg(env::current_exe().unwrap()).output();
        let output = output.unwrap();
        return assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
    }
    let directory = Directory::new().unwrap();
    let root = directory.path();
    let replace = |name: &str, write: &dyn Fn(&File)| {
        let file = File::create(root.join("new")).unwrap();
        write(&file);
        file.sync_all().unwrap();
        fs::rename(root.join("new"), root.join(name)).unwrap();
        sync(&root);
    };
    (0..1_200).for_each(|number| {
        replace(&number.to_string(), &|file| file.write_all_at(b"7", 0).unwrap())
    });
    (0..400)
        .for_each(|_| replace("large", &|file| file.write_all_at(&vec![7; 1 << 20], 0).unwrap()));
    replace("sparse", &|file| file.write_all_at(b"7", 4 << 30).unwrap());
    directory.cut_power(0);
    assert_eq!(directory.restart().unwrap(), []);
    assert_eq!(fs::read_dir(&root).unwrap().count(), 1_202);
    assert!(root.join("sparse").metadata().unwrap().blocks() < 1_000);

    let handles = Vec::from_iter(std::iter::from_fn(|| File::open(root.join("0")).ok()));
    handles[0].sync_all().unwrap();
    drop(handles);
    assert!(directory.restart().unwrap_err().to_string().contains("cannot follow the directory"));
}
