//! Concurrent creation of one store. Several engines run the steps of [`RedbBackend::open`] in a
//! simulated directory, in a random interleaving. The machine may lose power meanwhile.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use lessor::backend::{Backend, BackendError, RedbBackend};
use lessor::{
    Change, Command, Config, Instant, LeaseId, LeaseRecord, Lessor, Transaction, Ttl, Write,
};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use self::directory::Directory;
use super::disk::finish;

mod directory;

/// The outcome of a concurrent creation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Creation {
    /// How many engines had the store open at the same time.
    pub opened: usize,
    /// Descriptions of any other errors.
    pub errors: Vec<String>,
    /// Leases that were granted and then lost.
    pub lost: Vec<LeaseId>,
    /// The number of leftover temporary files.
    pub left_over: usize,
}

impl Creation {
    /// The first violation, if any. Exactly one engine must open the store, the others must find it
    /// locked, and no granted lease may be lost.
    #[must_use]
    pub fn mistake(&self) -> Option<String> {
        if let Some(error) = self.errors.first() {
            return Some(error.clone());
        }
        if let Some(lease) = self.lost.first() {
            return Some(format!(
                "lease {lease} was granted in a store that several engines created concurrently, and is lost"
            ));
        }
        if self.left_over > 0 {
            let files = self.left_over;
            return Some(format!("temporary files are left beside a new store: {files}"));
        }
        (self.opened != 1).then(|| {
            format!(
                "{} engines opened a store that they created concurrently, instead of one",
                self.opened
            )
        })
    }
}

/// Races several engines to create a store; the winner grants a lease. After a power failure, all
/// start again. Some seeds begin with a failed attempt on a full disk.
#[must_use]
pub(crate) fn create_at_once(engines: u8, power_fails: bool, seed: u64) -> Creation {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let directory = Directory::default();
    // Some seeds get the errors of a file system without hard links.
    directory.faults().link_error = match random.next_u64() % 8 {
        0 => Some(io::ErrorKind::Unsupported),
        1 => Some(io::ErrorKind::PermissionDenied),
        _ => None,
    };
    let mut creation = Creation::default();
    if random.next_u64().is_multiple_of(4) {
        directory.disk().set_full(true);
        let opened = finish(RedbBackend::open_in(&directory, Path::new(STORE), || 0)).is_ok();
        directory.disk().set_full(false);
        creation.left_over = directory.count();
        if opened {
            creation.errors.push("a store was created on a disk without room".to_owned());
        }
    }
    let mut granted = Vec::new();
    let mut leases = (1..).filter_map(LeaseId::new);
    if power_fails && random.next_u64().is_multiple_of(2) {
        creation.errors.extend(kill_creator(&mut random));
    }
    for power_fails in [true, false].into_iter().filter(|fails| power_fails || !fails) {
        let leases = leases.by_ref().take(engines.into());
        let steps = power_fails.then(|| random.next_u64() % (u64::from(engines) * YIELD_POINTS));
        let is_new = directory.store().is_none();
        let stores = start_together(&directory, leases, steps, &mut random);
        creation.opened = stores.iter().filter(|(_, store)| store.is_ok()).count();
        for (lease, store) in &stores {
            match store {
                Ok(_) => granted.push(*lease),
                Err(BackendError::Locked { .. }) => {}
                Err(error) => creation.errors.push(not_opened(error)),
            }
        }
        // Only an engine that creates the store removes temporary files.
        if is_new && !power_fails {
            creation.left_over += directory.count().saturating_sub(1);
        }
    }
    if directory.store().is_some() {
        race_with_contender(
            &directory,
            &mut leases,
            &mut random,
            &mut granted,
            &mut creation.errors,
        );
        let mut replace = |how| replace_open_file(&directory, &mut leases, how, &mut granted);
        creation.errors.extend(replace(REPLACEMENTS[(random.next_u64() % 4) as usize]));
        // A small cache makes redb read and write pages before it touches the header.
        directory.faults().cache_bytes = Some((random.next_u64() % 10) as usize * 4_096);
        creation.errors.extend(replace(Replacement::Overwrite));
        creation.errors.extend(open_invalid_file(&directory, &mut random));
    }
    match finish(RedbBackend::open_in(&directory, Path::new(STORE), || 0))
        .and_then(|mut s| s.load())
    {
        Ok(stored) => {
            let found: BTreeSet<_> = stored.snapshot.leases.iter().map(|lease| lease.id).collect();
            creation.lost = granted.into_iter().filter(|lease| !found.contains(lease)).collect();
        }
        Err(error) => creation.errors.push(not_opened(&error)),
    }
    creation
}

/// Kills an engine at each of the middle steps of a creation in turn. Returns the violation, if any: the next engine's
/// lease must survive a power loss.
fn kill_creator(random: &mut ChaCha8Rng) -> Option<String> {
    let lease = LeaseId::new(1).expect("it is not 0");
    (YIELD_POINTS / 4..YIELD_POINTS * 3 / 4).find_map(|steps| {
        let directory = Directory::default();
        let mut first = Box::pin(RedbBackend::open_in(&directory, Path::new(STORE), || 0));
        let _ = (0..steps).any(|_| poll(first.as_mut()).is_ready());
        directory.disk().kill_process();
        drop(first);
        let second = finish(start(&directory, lease));
        directory.lose_power(random.next_u64());
        let third = second.and_then(|_| finish(RedbBackend::open_in(&directory, Path::new(STORE), || 0)));
        match third.and_then(|mut store| store.load()) {
            Ok(stored) => stored.snapshot.leases.is_empty().then(|| {
                "a lease was granted in a store whose creator was killed, and is lost with the power".to_owned()
            }),
            Err(error) => Some(not_opened(&error)),
        }
    })
}

fn poll<T>(future: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

fn not_opened(error: &BackendError) -> String {
    format!("an engine that opens a new store together with others fails: {error}")
}

/// Opens the store while, between two steps, another process renames a copy over it or briefly runs
/// an engine on it.
fn race_with_contender(
    directory: &Directory,
    leases: &mut impl Iterator<Item = LeaseId>,
    random: &mut ChaCha8Rng,
    granted: &mut Vec<LeaseId>,
    errors: &mut Vec<String>,
) {
    let mut next = || leases.next().expect("there are more ids");
    let lease = next();
    let contender_lease = next();
    let copies = random.next_u64().is_multiple_of(2);
    let contender_ran = Arc::new(AtomicBool::new(false));
    let contender_directory = directory.clone();
    let contender_flag = contender_ran.clone();
    let disk = directory.disk();
    let after = 1 + u32::try_from(random.next_u64() % 3).expect("it is below 3");
    disk.set_contender(after, move || {
        if copies {
            contender_directory.rename_copy_over_store();
        } else {
            contender_flag.store(
                finish(start(&contender_directory, contender_lease)).is_ok(),
                Ordering::Relaxed,
            );
        }
    });
    let started = finish(start(directory, lease));
    disk.remove_contender();
    match started {
        Ok(_) => granted.push(lease),
        Err(error) => errors.push(not_opened(&error)),
    }
    if contender_ran.load(Ordering::Relaxed) {
        granted.push(contender_lease);
    }
}

/// What another process does to a store that an engine has open.
#[derive(Clone, Copy)]
enum Replacement {
    RenameCopy,
    Remove,
    /// Overwrites the file in place with an older state of the store.
    Overwrite,
    DenyAccess,
}

const REPLACEMENTS: [Replacement; 4] =
    [Replacement::RenameCopy, Replacement::Remove, Replacement::Overwrite, Replacement::DenyAccess];

/// Replaces the file of an open store, and then commits. Returns the violation, if any: the engine may commit only to
/// its own file, and must not modify a replacement.
fn replace_open_file(
    directory: &Directory,
    leases: &mut impl Iterator<Item = LeaseId>,
    how: Replacement,
    granted: &mut Vec<LeaseId>,
) -> Option<String> {
    let lease = leases.next().expect("there are more ids");
    let another = leases.next().expect("there are more ids");
    let old = directory.store();
    let opened = finish(start(directory, lease));
    let opened = opened.and_then(|mut store| grant(&mut store, another).map(|next| (store, next)));
    let (mut store, next) = match opened {
        Ok(opened) => opened,
        Err(error) => return Some(not_opened(&error)),
    };
    granted.push(lease);
    let intact = directory.store();
    match how {
        Replacement::RenameCopy => directory.rename_copy_over_store(),
        Replacement::Remove => directory.put_store(None),
        Replacement::Overwrite => directory.overwrite_store(&old.unwrap_or_default()),
        Replacement::DenyAccess => directory.faults().is_denied = true,
    }
    let before = directory.store();
    let committed = store.commit(next);
    drop(store);
    let is_modified = directory.store() != before;
    if std::mem::take(&mut directory.faults().is_denied) {
        granted.push(another);
        return committed.err().map(|error| {
            format!("an engine without access to its store's directory fails: {error}")
        });
    }
    directory.put_store(intact.as_deref());
    match committed {
        Ok(()) => {
            Some("a lease was granted in a store whose file was removed or replaced".to_owned())
        }
        Err(BackendError::Replaced { .. }) => {
            is_modified.then(|| "an engine overwrote the file that replaced its store".to_owned())
        }
        Err(error) => {
            Some(format!("an engine whose store was removed or replaced reports: {error}"))
        }
    }
}

/// Opens a path that holds something other than a valid store. Returns the violation, if any: the
/// engine must report what it found, and leave it unchanged.
fn open_invalid_file(directory: &Directory, random: &mut ChaCha8Rng) -> Option<String> {
    let path = Path::new(STORE);
    let own = directory.store()?;
    let mut content = own.clone();
    let (expected, open_error) = match random.next_u64() % 6 {
        0 => {
            content.clear();
            ("not a lease store (an empty file)", None)
        }
        1 => {
            content = b"host = 1\n".repeat(600);
            ("not a lease store (not a redb file)", None)
        }
        2 => {
            // The offsets of redb's format version.
            content[64] = 9;
            content[192] = 9;
            ("lease store of format 9", None)
        }
        3 => {
            content.truncate(content.len() / 2);
            ("corrupt lease store", None)
        }
        4 => ("it is a directory", Some(io::ErrorKind::IsADirectory)),
        _ => ("not a lease store (not a regular file)", Some(io::ErrorKind::InvalidInput)),
    };
    directory.put_store(Some(&content));
    directory.faults().open_error = open_error;
    let opened = finish(RedbBackend::open_in(directory, path, || 0));
    directory.faults().open_error = None;
    let is_modified = directory.store() != Some(content);
    directory.put_store(Some(&own));
    match opened {
        _ if is_modified => {
            Some(format!("an engine wrote to what it found in place of its store: {expected}"))
        }
        Ok(_) => Some(format!("an engine took something else for its store: {expected}")),
        Err(error) if error.to_string().contains(expected) => None,
        Err(error) => Some(format!("in place of \"{expected}\" an engine says: {error}")),
    }
}

/// The approximate number of yield points in the creation of a store.
const YIELD_POINTS: u64 = 16;
const STORE: &str = "/leases.redb";

type Started = (LeaseId, Result<RedbBackend, BackendError>);

/// Runs engines that each open the store and grant a lease, in a random interleaving. If `steps` is
/// set, the power fails after that many steps.
fn start_together(
    directory: &Directory,
    leases: impl Iterator<Item = LeaseId>,
    mut steps: Option<u64>,
    random: &mut ChaCha8Rng,
) -> Vec<Started> {
    let mut starting: Vec<Pin<Box<dyn Future<Output = Started>>>> = Vec::new();
    for lease in leases {
        starting.push(Box::pin(async move { (lease, start(directory, lease).await) }));
    }
    let mut started = Vec::new();
    while !starting.is_empty() && steps != Some(0) {
        steps = steps.map(|left| left - 1);
        let next = usize::try_from(random.next_u64() % starting.len() as u64);
        let next = next.expect("it is below their number");
        if let Poll::Ready(one) = poll(starting[next].as_mut()) {
            started.push(one);
            drop(starting.remove(next));
        }
    }
    if steps.is_some() {
        // Cut the power first, so that destructors write nothing.
        directory.lose_power(random.next_u64());
    }
    started
}

async fn start(directory: &Directory, lease: LeaseId) -> Result<RedbBackend, BackendError> {
    let mut store = RedbBackend::open_in(directory, Path::new(STORE), || 0).await?;
    let grant = grant(&mut store, lease)?;
    store.commit(grant)?;
    Ok(store)
}

/// The transaction that grants a lease in this store.
pub(crate) fn grant(store: &mut RedbBackend, lease: LeaseId) -> Result<Transaction, BackendError> {
    let stored = store.load()?;
    let mut lessor = Lessor::new(&Config::default());
    let record = LeaseRecord { id: lease, ttl: Ttl::from_secs(60), remaining: None };
    lessor.recover(Instant::ZERO, &stored.snapshot).expect("a store checks what it loads");
    let grant = Command::Grant { id: record.id, ttl: record.ttl };
    lessor.apply(Instant::ZERO, grant).expect("its id is new");
    Ok(Transaction {
        after: stored.applied,
        applied: stored.applied.next(),
        digest: lessor.digest(),
        reset: false,
        changes: vec![Change::Write(Write::PutLease(record))],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_outcomes_are_reported() {
        let right = Creation { opened: 1, ..Creation::default() };
        assert_eq!(right.mistake(), None);
        let lost = vec![LeaseId::new(3).unwrap()];
        for (wrong, words) in [
            (Creation { opened: 0, ..right.clone() }, "0 engines opened"),
            (Creation { opened: 2, ..right.clone() }, "2 engines opened"),
            (Creation { errors: vec!["no room".into()], ..right.clone() }, "no room"),
            (Creation { lost, ..right.clone() }, "lease 3"),
            (Creation { left_over: 1, ..right }, "left beside"),
        ] {
            let mistake = wrong.mistake().unwrap();
            assert!(mistake.contains(words), "{mistake}");
        }
    }

    #[test]
    fn one_engine_wins_creation() {
        for seed in test_support::seeds::or(0..60) {
            for (engines, power_fails) in [(2, false), (3, false), (3, true)] {
                let creation = create_at_once(engines, power_fails, seed);
                let race = format!("{engines} engines, seed {seed}, power fails: {power_fails}");
                assert_eq!(creation.mistake(), None, "{race}");
                assert_eq!(creation, create_at_once(engines, power_fails, seed));
            }
        }
    }
}
