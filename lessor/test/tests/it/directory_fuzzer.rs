//! Changes the files and names of two directories, and checks each power cut against the rules of fsync(2).

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

use lessor_test::Directory;
use nix::fcntl::OFlag;
use test_support::fuzz::{Case, Fuzzer, when};

const FUZZER: Fuzzer = Fuzzer {
    seeds: 100,
    steps: 60,
    situations: &["a name between its states", "a torn file", "a rename to the other directory"],
};
/// The first two are in one directory, and the others in a second.
const NAMES: [&str; 4] = ["a", "b", "sub/a", "sub/b"];
const SECTOR: usize = 512;
/// The greatest length of a file.
const SECTORS: usize = 3;

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let mut model = Model::new();
        while let Some(step) = case.next(|offers| {
            for (name, states) in model.names.iter().enumerate() {
                let exists = current(states).is_some();
                offers.add(when(!exists, 3), Step::Create(name));
                offers.add(when(exists, 4), Step::Write(name));
                offers.optional(when(exists, 2), Step::WriteSynchronously(name));
                offers.optional(when(exists, 1), Step::Truncate(name));
                offers.optional(when(exists, 2), Step::Extend(name));
                offers.add(when(exists, 3), Step::Rename(name));
                offers.optional(when(exists, 1), Step::Delete(name));
                offers.add(when(exists, 1), Step::SyncFile(name));
                offers.add(1, Step::SyncDirectoryOf(name));
            }
            offers.add(4, Step::Cut);
        }) {
            model.take(case, step);
        }
    });
}

/// Each number is a position in [`NAMES`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Create(usize),
    Write(usize),
    WriteSynchronously(usize),
    Truncate(usize),
    Extend(usize),
    Rename(usize),
    Delete(usize),
    SyncFile(usize),
    SyncDirectoryOf(usize),
    Cut,
}

struct Model {
    directory: Directory,
    files: Vec<Content>,
    /// The files that each name has had since the last fsync of its directory.
    names: [Vec<Option<usize>>; 4],
    /// Whether a rename has changed both directories, so that the fsync of one may save names of the other.
    are_directories_tied: bool,
    last_byte: u8,
}

/// The byte that fills each sector of a file.
#[derive(Default)]
struct Content {
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// Whether the file was emptied since its length was last synced.
    is_truncated: bool,
    /// The lengths since then. An append passes through each sector, but a resize is atomic.
    lengths: Vec<usize>,
}

impl Model {
    fn new() -> Self {
        let directory = Directory::new().unwrap();
        fs::create_dir(directory.path().join("sub")).unwrap();
        File::open(directory.path()).unwrap().sync_all().unwrap();
        let names = NAMES.map(|_| vec![None]);
        Self { directory, files: Vec::new(), names, are_directories_tied: false, last_byte: 0 }
    }

    fn take(&mut self, case: &Case<Step>, step: Step) {
        case.say(|| format!("{step:?}"));
        match step {
            Step::Create(name) => {
                File::create(self.path(name)).unwrap();
                self.names[name].push(Some(self.files.len()));
                self.files.push(Content::default());
            }
            Step::Write(name) => self.write(case, name, OFlag::empty()),
            Step::WriteSynchronously(name) => self.write(case, name, OFlag::O_DSYNC),
            Step::Truncate(name) => {
                File::create(self.path(name)).unwrap();
                self.content(name).resize(0);
                self.content(name).is_truncated = true;
            }
            Step::Extend(name) => {
                // A write that fails has appended nothing.
                let read_only = File::open(self.path(name)).unwrap();
                read_only.write_all_at(&[1; SECTORS * SECTOR], 0).unwrap_err();
                let file = File::options().write(true).open(self.path(name)).unwrap();
                file.set_len((SECTORS * SECTOR) as u64).unwrap();
                self.content(name).resize(SECTORS);
            }
            Step::Rename(from) => {
                let to = from ^ case.pick(&[1, 1, 2]);
                case.say(|| format!("to {to}"));
                fs::rename(self.path(from), self.path(to)).unwrap();
                let file = current(&self.names[from]);
                self.names[from].push(None);
                self.names[to].push(file);
                self.are_directories_tied |= from / 2 != to / 2;
            }
            Step::Delete(name) => {
                fs::remove_file(self.path(name)).unwrap();
                self.names[name].push(None);
            }
            Step::SyncFile(name) => {
                File::open(self.path(name)).unwrap().sync_all().unwrap();
                let content = self.content(name);
                *content = Content::synced(content.cached.clone());
            }
            Step::SyncDirectoryOf(name) => {
                File::open(self.path(name).parent().unwrap()).unwrap().sync_all().unwrap();
                for name in [name, name ^ 1] {
                    self.names[name] = vec![current(&self.names[name])];
                }
            }
            Step::Cut => self.cut(case, case.pick(&[0, 1, case.bits(), case.bits()])),
        }
    }

    fn write(&mut self, case: &Case<Step>, name: usize, flags: OFlag) {
        let sector = case.index(SECTORS);
        self.last_byte += 1;
        let byte = self.last_byte;
        case.say(|| format!("{byte} to sector {sector}"));
        let file = File::options().write(true).custom_flags(flags.bits()).open(self.path(name));
        file.unwrap().write_all_at(&[byte; SECTOR], (sector * SECTOR) as u64).unwrap();
        let Content { cached, durable, is_truncated, lengths } = self.content(name);
        lengths.extend(cached.len()..=sector + 1);
        cached.resize(cached.len().max(sector + 1), 0);
        cached[sector] = byte;
        if flags == OFlag::O_DSYNC {
            if std::mem::take(is_truncated) {
                durable.clear();
            }
            durable.resize(cached.len(), 0);
            durable[sector] = byte;
            lengths.clear();
        }
    }

    fn cut(&mut self, case: &Case<Step>, seed: u64) {
        case.say(|| format!("with the seed {seed}"));
        case.reach("a rename to the other directory", self.are_directories_tied);
        self.directory.cut_power(seed);
        self.directory.restart().unwrap();
        let found = [0, 1, 2, 3].map(|name| self.read(name));
        for ((name, states), found) in NAMES.iter().zip(&self.names).zip(&found) {
            let allowed = match seed {
                0 if !self.are_directories_tied => &states[..1],
                1 => &states[states.len() - 1..],
                _ => states,
            };
            let fits = |state: &Option<usize>| match (state, found) {
                (Some(file), Some(sectors)) => self.files[*file].may_become(sectors, seed),
                (state, found) => state.is_none() && found.is_none(),
            };
            assert!(
                allowed.iter().any(fits),
                "expected {name} to be one of the files {allowed:?}, got {found:?}"
            );
            case.reach("a name between its states", !fits(&states[0]) && !fits(&current(states)));
            let is_whole =
                |it: &Content| [&it.cached, &it.durable].map(Some).contains(&found.as_ref());
            case.reach("a torn file", found.is_some() && !self.files.iter().any(is_whole));
        }
        self.are_directories_tied = false;
        self.files.clear();
        for (name, sectors) in found.into_iter().enumerate() {
            self.names[name] = vec![sectors.is_some().then_some(self.files.len())];
            self.files.extend(sectors.map(Content::synced));
        }
    }

    fn read(&self, name: usize) -> Option<Vec<u8>> {
        let bytes = fs::read(self.path(name)).ok()?;
        let links = self.path(name).metadata().unwrap().nlink();
        assert_eq!(links, 1, "a rename has left {} with a second name", NAMES[name]);
        assert!(bytes.chunks(SECTOR).all(|it| it == [it[0]; SECTOR]), "a sector is torn");
        Some(bytes.into_iter().step_by(SECTOR).collect())
    }

    fn path(&self, name: usize) -> PathBuf {
        self.directory.path().join(NAMES[name])
    }

    fn content(&mut self, name: usize) -> &mut Content {
        &mut self.files[current(&self.names[name]).unwrap()]
    }
}

impl Content {
    fn synced(sectors: Vec<u8>) -> Self {
        Self { cached: sectors.clone(), durable: sectors, ..Self::default() }
    }

    fn resize(&mut self, sectors: usize) {
        self.cached.resize(sectors, 0);
        self.lengths.push(sectors);
    }

    fn may_become(&self, found: &[u8], seed: u64) -> bool {
        let Self { cached, durable, is_truncated, lengths } = self;
        let is_between = |old: &[u8]| {
            let is_old_or_new = |(sector, byte)| {
                byte == old.get(sector).unwrap_or(&0) || Some(byte) == cached.get(sector)
            };
            (found.len() == old.len() || lengths.contains(&found.len()))
                && found.iter().enumerate().all(is_old_or_new)
        };
        match seed {
            0 => found == durable,
            1 => found == cached,
            _ => is_between(durable) || *is_truncated && is_between(&[]),
        }
    }
}

fn current(states: &[Option<usize>]) -> Option<usize> {
    states[states.len() - 1]
}
