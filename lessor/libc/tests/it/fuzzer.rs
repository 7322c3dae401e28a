//! Makes the same calls in a `Directory` and in a plain one, and compares their results and trees.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use lessor_test::Directory;
use libc::{O_APPEND, O_CREAT, O_DSYNC, O_EXCL, O_PATH, O_RDONLY, O_RDWR, O_TRUNC};
use test_support::fuzz::{Case, Fuzzer};

use crate::calls::{BY_HANDLE, BY_PATH, Call, Process};

const FUZZER: Fuzzer = Fuzzer {
    seeds: 150,
    steps: 150,
    situations: &["a failed fsync", "a large file", "an exchange", "a write by a dead process"],
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Call,
    /// A call of the last process, through a handle that it has kept.
    LateCall,
    Kill,
    CutWithoutLoss,
    SyncEachAndCut,
    SyncAllAndCut,
}

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let directory = Directory::new().unwrap();
        let plain = tempfile::tempdir().unwrap();
        let roots = [directory.path(), plain.path().join("on")];
        fs::create_dir(&roots[1]).unwrap();
        let start = || roots.each_ref().map(|root| Process::new(root));
        let [mut process, mut twin] = start();
        let [mut dead, _] = start();
        while let Some(step) = case.next(|offers| {
            offers.add(60, Step::Call);
            offers.optional(6, Step::LateCall);
            for step in
                [Step::Kill, Step::CutWithoutLoss, Step::SyncEachAndCut, Step::SyncAllAndCut]
            {
                offers.optional(1, step);
            }
        }) {
            case.say(|| format!("{step:?}"));
            match step {
                Step::Call => {
                    let call = draw(case, 0);
                    let result = process.make(&call);
                    assert_eq!(result, twin.make(&call), "the result");
                    case.reach("a failed fsync", call.kind == BY_PATH + 9 && result.is_err());
                    case.reach("an exchange", call.kind == 6 && result.is_ok());
                    continue;
                }
                Step::LateCall => {
                    let count = dead.make(&draw(case, BY_PATH));
                    case.reach("a write by a dead process", count.is_ok_and(|count| count > 0));
                    continue;
                }
                Step::Kill => directory.kill(),
                Step::CutWithoutLoss => directory.cut_power(1),
                Step::SyncEachAndCut => {
                    let files = tree(&roots[0]).into_keys().map(|path| roots[0].join(path));
                    files
                        .filter(|it| !it.is_symlink())
                        .for_each(|it| File::open(it).unwrap().sync_all().unwrap());
                    directory.cut_power(case.pick(&[0, case.bits()]));
                }
                Step::SyncAllAndCut => {
                    rustix::fs::syncfs(File::open(&roots[0]).unwrap()).unwrap();
                    directory.cut_power(case.pick(&[0, case.bits()]));
                }
            }
            for _ in 0..case.below(8) {
                let _ = process.make(&draw(case, 0));
            }
            assert_eq!(directory.restart().unwrap(), [], "the losses");
            dead = process;
            [process, twin] = start();
            compare(case, &roots);
        }
        compare(case, &roots);
    });
}

/// Draws a call whose kind is at least `first`.
fn draw(case: &Case<Step>, first: u64) -> Call {
    let flags =
        [O_CREAT, O_CREAT, O_CREAT | O_EXCL, O_CREAT | O_TRUNC, O_CREAT | O_APPEND, O_DSYNC];
    let call = Call {
        kind: first + case.below(BY_PATH + BY_HANDLE - first),
        names: [(); 2]
            .map(|()| case.pick(&["a", "a", "b", "b", "d", "d/a", "d/d", "d/d/a", "b/a"])),
        is_relative: case.one_in(3),
        handles: [(); 2].map(|()| case.index(3)),
        flags: if case.one_in(5) {
            case.pick(&[O_PATH, O_RDONLY])
        } else {
            O_RDWR | case.pick(&flags)
        },
        offset: case.pick(&[0, 100, 4_000, 9_000, 300_000]),
        data: (case.bits() as u8, case.pick(&[0, 1, 600, 5_000])),
    };
    case.say(|| format!("  {call:?}"));
    call
}

fn compare(case: &Case<Step>, roots: &[PathBuf; 2]) {
    let [found, expected] = roots.each_ref().map(|root| tree(root));
    assert_eq!(Vec::from_iter(found.keys()), Vec::from_iter(expected.keys()), "the names");
    for ((path, (attributes, bytes)), expected) in found.iter().zip(expected.values()) {
        assert_eq!(*attributes, expected.0, "the mode, links and length of {path:?}");
        assert!(*bytes == expected.1, "the content of {path:?}");
        case.reach("a large file", bytes.len() > 300_000);
    }
}

type Attributes = (u32, u64, usize);

fn tree(root: &Path) -> BTreeMap<PathBuf, (Attributes, Vec<u8>)> {
    let mut tree = BTreeMap::new();
    let mut paths = vec![root.to_owned()];
    while let Some(path) = paths.pop() {
        let metadata = path.symlink_metadata().unwrap();
        let bytes = if metadata.is_dir() {
            paths.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            Vec::new()
        } else if metadata.is_symlink() {
            fs::read_link(&path).unwrap().into_os_string().into_encoded_bytes()
        } else {
            fs::read(&path).unwrap()
        };
        let attributes = (metadata.mode(), metadata.nlink(), bytes.len());
        tree.insert(path.strip_prefix(root).unwrap().to_owned(), (attributes, bytes));
    }
    tree
}
