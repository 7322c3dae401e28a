//! A machine's disks and directories, their backup, the commits in flight, and the power cut that waits for one.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{MemberId, Transaction};
use lessor_raft::internal::saved_starts;
use lessor_test::Directory;

use crate::env::disk::{FaultyDisk, Fuse, FuseAt, directory_seed};
use crate::env::journal::last_record_offset;
use crate::judge::Exchange;
use crate::scenario::{Crash, CrashWhen, Edit, Script, Unsynced};

#[derive(Default)]
pub(crate) struct Storage {
    disk: FaultyDisk,
    /// The disk of a custom log. Power cuts are its only faults.
    log_disk: FaultyDisk,
    /// The other files of a custom host or log. Power cuts are their only faults too.
    files: BTreeMap<String, FaultyDisk>,
    directories: BTreeMap<Sharing, Directory>,
    /// The count of disk operations when the last commit began, and the most that one commit has had.
    commit_start: u64,
    most_operations: u64,
    /// Whether `disk` and `log_disk` are the same. A commit then writes nothing, and the log's next write makes it
    /// durable.
    synced_by_log: bool,
    /// Whether a power cut during a commit waits for that write.
    defers_crashes: bool,
    medium: Medium,
    /// How the disk was exchanged, if its store was not opened since.
    exchanged: Option<Exchange>,
    backup: Option<(Vec<u8>, Medium)>,
    /// The journal at the time of the backup; empty if the backup was imported.
    backup_journal: Vec<u8>,
    /// Whether the log was lost with the disk, so that the member must not continue.
    has_lost_log: bool,
    /// The peers that the log has heard from, each with the log disk's fsync count at that time. Used only if the log
    /// has its own disk.
    known_peers: BTreeMap<MemberId, u64>,
    commits: Commits,
    crash: Option<PendingCrash>,
    late_commit: Option<LateCommit>,
    /// The number of ended leases whose keys the host has not deleted.
    undeleted_leases: usize,
    /// The number of written bytes that `take_written` has already returned.
    bytes_timed: u64,
}

/// Whose a real directory is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sharing {
    Own,
    /// All members that ask for it have the same.
    Shared,
}

#[derive(Default)]
struct Commits {
    in_flight: u32,
    /// How many of the commits in flight an aborted engine left to the current one.
    inherited: u32,
    /// Whether a commit has failed, which its engine does not know yet.
    failed: bool,
    /// When the operation that counts as a hang ends.
    hung_until: Duration,
    /// The same, but without flushes of deferred commits. No request waits for those, so a member serves on.
    stalled_until: Duration,
    /// Whether the operation that has just run was such a flush.
    has_flushed: bool,
}

/// A commit that has failed at the engine, and still runs on its database server.
pub(crate) struct LateCommit {
    pub(crate) transaction: Transaction,
    pub(crate) unfenced: bool,
}

/// The integrity of a disk's contents.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Medium {
    #[default]
    Sound,
    /// Bits have flipped.
    Corrupt,
    /// Rows were edited, so that the store must be rejected.
    Edited,
    /// The store was rejected, because it was corrupt or edited.
    Refused,
}

/// A power cut that waits for the next commit or proposal.
#[derive(Clone, Copy)]
struct PendingCrash {
    step: usize,
    crash: Crash,
    seed: u64,
}

impl Storage {
    pub(super) fn new(scenario: &Script) -> Self {
        let disk = FaultyDisk::default();
        if scenario.deployment.caches_failed_writes {
            disk.keep_failed_writes_cached();
        }
        let synced_by_log = scenario.log_is_in_store();
        let log_disk = if synced_by_log { disk.clone() } else { FaultyDisk::default() };
        let defers_crashes = scenario.deployment.defers_crashes;
        Self { disk, log_disk, synced_by_log, defers_crashes, ..Self::default() }
    }

    pub(crate) fn disk(&self) -> &FaultyDisk {
        &self.disk
    }

    pub(crate) fn log_disk(&self) -> &FaultyDisk {
        &self.log_disk
    }

    pub(crate) fn medium(&self) -> Medium {
        self.medium
    }

    pub(crate) fn is_corrupt(&self) -> bool {
        self.medium != Medium::Sound
    }

    /// Corrupts the disk. Returns how many bits have flipped.
    pub(crate) fn flip_bits(&self, pages: u32, is_journal: bool, seed: u64) -> u32 {
        // After a restore or a failed fsync, the last record need not be in the pages of the last fsync.
        let end = if is_journal { last_record_offset(&self.disk.copy()) } else { usize::MAX };
        self.disk.rot_before(end, pages, seed)
    }

    pub(crate) fn mark_corrupt(&mut self) {
        if self.medium == Medium::Sound {
            self.medium = Medium::Corrupt;
        }
    }

    /// Returns whether there was a sound store to edit.
    pub(crate) fn edit(&mut self, edit: Edit) -> bool {
        let is_edited = !self.disk.power_is_off() && !self.is_corrupt() && edit.apply(&self.disk);
        if is_edited {
            self.medium = Medium::Edited;
        }
        is_edited
    }

    /// Records that the engine has failed, while it opened the store or later.
    pub(crate) fn engine_failed(&mut self, is_opening: bool) {
        if self.is_corrupt() {
            self.medium = if is_opening { Medium::Refused } else { Medium::Corrupt };
        }
    }

    pub(crate) fn back_up(&mut self) {
        self.backup = Some((self.disk.copy(), self.medium));
        self.backup_journal = self.disk.copy_journal();
    }

    pub(crate) fn backup(&self) -> Option<&(Vec<u8>, Medium)> {
        self.backup.as_ref()
    }

    /// How many starts of `member` the backup records; `None` unless it is an intact backup of the Raft host.
    pub(super) fn starts_in_backup(&self, member: MemberId) -> Option<u32> {
        let (file, medium) = self.backup.as_ref()?;
        (self.synced_by_log && *medium == Medium::Sound).then(|| starts_in(file, member))
    }

    /// How many starts of `member` the Raft log would know of after a power cut.
    pub(super) fn saved_starts(&self, member: MemberId) -> u32 {
        if self.is_corrupt() { 0 } else { starts_in(&self.disk.platter(), member) }
    }

    /// Replaces the backup with a sound one from elsewhere.
    pub(crate) fn import_backup(&mut self, file: Vec<u8>) {
        self.backup = Some((file, Medium::Sound));
        self.backup_journal.clear();
    }

    pub(crate) fn exchange(&mut self, exchange: Exchange) {
        self.exchanged = Some(exchange);
        self.known_peers.clear();
        self.late_commit = None;
        match exchange {
            Exchange::Empty => {
                self.disk.replace();
                self.medium = Medium::Sound;
            }
            Exchange::Older => {
                let (backup, medium) = self.backup.as_ref().expect("the disk was backed up");
                self.disk.put_back(backup);
                self.disk.put_back_journal(&self.backup_journal);
                self.medium = *medium;
            }
        }
    }

    pub(crate) fn exchanged(&self) -> Option<Exchange> {
        self.exchanged
    }

    /// Records that the store is opened. Returns how the disk was exchanged since it was last opened.
    pub(crate) fn open(&mut self) -> Option<Exchange> {
        self.exchanged.take()
    }

    pub(super) fn meet(&mut self, peer: MemberId) {
        self.known_peers.entry(peer).or_insert_with(|| self.log_disk.counters().syncs);
    }

    pub(super) fn knows(&self, peer: MemberId) -> bool {
        if self.synced_by_log {
            self.saved_starts(peer) > 0
        } else {
            self.known_peers.contains_key(&peer)
        }
    }

    pub(super) fn forget_unsaved_peers(&mut self) {
        let syncs = self.log_disk.counters().syncs;
        self.known_peers.retain(|_, met_at| *met_at < syncs);
    }

    pub(crate) fn has_lost_log(&self) -> bool {
        self.has_lost_log
    }

    pub(crate) fn lose_log(&mut self) {
        self.has_lost_log = true;
    }

    pub(crate) fn has_undeleted_keys(&self) -> bool {
        self.undeleted_leases > 0
    }

    /// Sets the number of leases with undeleted keys, and returns the previous number.
    pub(crate) fn set_undeleted_leases(&mut self, leases: usize) -> usize {
        std::mem::replace(&mut self.undeleted_leases, leases)
    }

    /// The bytes written since the last call.
    pub(crate) fn take_written(&mut self) -> u64 {
        let written = self.disk.counters().bytes_written;
        written - std::mem::replace(&mut self.bytes_timed, written)
    }

    pub(crate) fn hung_until(&self) -> Duration {
        self.commits.hung_until
    }

    pub(crate) fn stalled_until(&self) -> Duration {
        self.commits.stalled_until
    }

    pub(crate) fn handle_flush(&mut self) {
        self.commits.has_flushed = true;
    }

    /// Records a disk operation, and its end if it counts as a hang.
    pub(crate) fn handle_operation(&mut self, hangs_until: Option<Duration>) {
        let is_flush = std::mem::take(&mut self.commits.has_flushed);
        let Some(until) = hangs_until else { return };
        self.commits.hung_until = until;
        if !is_flush {
            self.commits.stalled_until = until;
        }
    }

    pub(crate) fn is_committing(&self) -> bool {
        self.commits.in_flight > 0
    }

    /// Whether a commit of the current engine is in flight.
    pub(crate) fn has_own_commit(&self) -> bool {
        self.commits.in_flight > self.commits.inherited
    }

    pub(crate) fn begin_work(&mut self) {
        self.commits.in_flight += 1;
    }

    pub(crate) fn end_work(&mut self, is_inherited: bool) {
        self.commits.in_flight = self.commits.in_flight.saturating_sub(1);
        self.commits.inherited = self.commits.inherited.saturating_sub(is_inherited.into());
    }

    pub(super) fn inherit_commits(&mut self) {
        self.commits.inherited = self.commits.in_flight;
    }

    pub(super) fn cancel_commits(&mut self) {
        self.commits = Commits { inherited: self.commits.inherited, ..Commits::default() };
    }

    /// Triggers a power cut that waits for this commit, now or during it.
    pub(crate) fn before_commit(&mut self) {
        self.crash_at(CrashWhen::BeforeCommit);
        self.before_possible_commit();
    }

    /// Aims a waiting power cut at the disk operations that follow, if there will be any.
    pub(crate) fn before_possible_commit(&mut self) {
        self.commit_start = self.disk.operations();
        if let Some(PendingCrash { crash, seed, .. }) = self.crash
            && matches!(crash.when, CrashWhen::BeforeCommit | CrashWhen::DuringCommit)
        {
            let at = FuseAt::Operation(crash.disk_operation);
            self.disk.set_fuse(Fuse { at, unsynced: crash.unsynced, seed });
        }
    }

    pub(crate) fn after_possible_commit(&mut self) {
        if self.disk.operations() > self.commit_start {
            self.after_commit(true);
        }
        self.disk.remove_fuse();
    }

    /// The most disk operations of one commit, including the one at which the power has failed.
    pub(crate) fn most_operations(&self) -> u64 {
        self.most_operations
    }

    /// Records the result of a commit before the engine sees it, and triggers a power cut that waits for this moment.
    pub(crate) fn after_commit(&mut self, succeeded: bool) {
        self.commits.failed |= !succeeded && !self.disk.power_is_off();
        self.most_operations = self.most_operations.max(self.disk.operations() - self.commit_start);
        self.crash_at(CrashWhen::AfterCommit);
        if !self.synced_by_log {
            self.disk.remove_fuse();
        } else if !self.defers_crashes && !self.disk.power_is_off() {
            self.crash_at(CrashWhen::DuringCommit);
        }
    }

    pub(crate) fn delay_commit(&mut self, commit: LateCommit) {
        self.late_commit = Some(commit);
    }

    pub(crate) fn take_late_commit(&mut self, is_opening: bool) -> Option<Transaction> {
        self.late_commit.take_if(|late| !(is_opening && late.unfenced)).map(|late| late.transaction)
    }

    pub(crate) fn take_write_failure(&mut self) -> bool {
        std::mem::take(&mut self.commits.failed)
    }

    pub(crate) fn arm_crash(&mut self, step: usize, crash: Crash, seed: u64) {
        self.crash = Some(PendingCrash { step, crash, seed });
    }

    /// The step of the power cut that still waits.
    pub(crate) fn pending_crash(&self) -> Option<usize> {
        self.crash.map(|pending| pending.step)
    }

    /// Cuts the power if a crash waits for this moment. Returns whether one did.
    pub(crate) fn crash_at(&mut self, moment: CrashWhen) -> bool {
        let due = self.crash.filter(|pending| pending.crash.when == moment);
        due.inspect(|due| self.cut_power(due.crash.unsynced, due.seed)).is_some()
    }

    pub(crate) fn cut_power(&self, unsynced: Unsynced, seed: u64) {
        self.disk.cut_power(unsynced, seed);
        self.cut_other_disks(unsynced, seed);
    }

    /// Cuts the power of the other disks, after the store's disk has lost it. Returns the moment that the crash waited
    /// for.
    pub(crate) fn complete_crash(&mut self) -> Option<CrashWhen> {
        let pending = self.crash.take();
        let (unsynced, seed) =
            pending.map_or((Unsynced::Drop, 0), |it| (it.crash.unsynced, it.seed));
        self.cut_other_disks(unsynced, seed);
        pending.map(|it| it.crash.when)
    }

    fn cut_other_disks(&self, unsynced: Unsynced, seed: u64) {
        for (number, disk) in (0..).zip(self.other_disks()) {
            disk.cut_power(unsynced, (!seed).wrapping_add(number));
        }
        self.directories.values().for_each(|it| it.cut_power(directory_seed(unsynced, seed)));
    }

    fn other_disks(&self) -> impl Iterator<Item = &FaultyDisk> {
        [&self.log_disk].into_iter().chain(self.files.values())
    }

    /// Returns the file of this name, and creates it if it is new.
    pub(crate) fn file(&mut self, name: &str) -> FaultyDisk {
        let file = self.files.entry(name.to_owned()).or_insert_with(|| self.disk.attached());
        if self.disk.power_is_off() {
            file.cut_power(Unsynced::Drop, 0);
        }
        file.clone()
    }

    pub(crate) fn directory(&self, sharing: Sharing) -> Option<&Directory> {
        self.directories.get(&sharing)
    }

    pub(crate) fn add_directory(&mut self, sharing: Sharing, directory: Directory) {
        self.directories.insert(sharing, directory);
    }

    pub(crate) fn has_directory(&self) -> bool {
        !self.directories.is_empty()
    }

    /// The files that the user's code has, each with its name. `has_disk` says whether the first disk is one.
    fn own_files(&self, has_disk: bool) -> impl Iterator<Item = (String, &FaultyDisk)> {
        let named = self.files.iter().map(|(name, file)| (format!("`{name}`"), file));
        has_disk.then(|| ("the disk".to_owned(), &self.disk)).into_iter().chain(named)
    }

    pub(crate) fn is_own_written(&self, has_disk: bool) -> bool {
        self.own_files(has_disk).any(|(_, file)| file.counters().writes > 0)
            || self.directories.values().any(Directory::was_written)
    }

    /// What the power cut has lost of the user's files, in words.
    pub(crate) fn own_losses(&self, has_disk: bool) -> Vec<String> {
        let of_file = |(name, file): (_, &FaultyDisk)| {
            Some(format!("{name} was not synced, and lost {}", file.loss()?))
        };
        let of_directories =
            self.directories.values().flat_map(Directory::losses).map(|it| it.to_string());
        self.own_files(has_disk).filter_map(of_file).chain(of_directories).collect()
    }

    pub(crate) fn power_on(&self) {
        for directory in self.directories.values() {
            directory.restart().unwrap_or_else(|error| panic!("{error}"));
        }
        self.disk.power_on();
        self.other_disks().for_each(FaultyDisk::power_on);
    }

    /// The process loses access to its disks.
    pub(crate) fn detach_process(&self) {
        self.disk.kill_process();
        self.other_disks().for_each(FaultyDisk::kill_process);
    }

    pub(crate) fn heal(&mut self) {
        self.crash = None;
        self.disk.heal();
    }
}

fn starts_in(file: &[u8], member: MemberId) -> u32 {
    // Use a copy, because opening a database writes to its file.
    let copy = FaultyDisk::new();
    copy.put_back(file);
    let database = redb::Builder::new().create_with_backend(copy.mount());
    database.ok().and_then(|database| saved_starts(&database, member)).unwrap_or(0)
}
