//! Disk events. Each belongs to one part of a commit. A part ends with an fsync, so the part's number shows how far an
//! interrupted commit got.

use std::collections::BTreeMap;

use lessor::LogIndex;

use super::form::{Body, Cut};
use super::{At, EventLog};
use crate::env::disk::{Noted, OnPlatter};

/// The work in progress on a member's disk.
#[derive(Default)]
pub(super) struct Writing {
    commit: Option<Commit>,
    /// The unsynced operations, by number.
    open: BTreeMap<u64, (u64, Option<Commit>)>,
}

/// A commit in flight to a disk.
#[derive(Clone, Copy)]
struct Commit {
    /// The commit's number in the run.
    tx: u64,
    /// The commit's line in the events file, if it has one.
    n: Option<u64>,
    index: LogIndex,
    /// The part that is being written, counted from 1.
    part: u64,
}

impl Writing {
    /// Attributes the following disk operations to this commit.
    pub(super) fn begins(&mut self, tx: u64, n: Option<u64>, index: LogIndex) {
        self.commit = Some(Commit { tx, n, index, part: 1 });
    }

    /// Handles the end of the process. Its unsynced writes may still be kept or lost.
    pub(super) fn ends(&mut self) {
        self.commit = None;
    }
}

impl EventLog {
    /// Records a disk operation.
    pub(super) fn disk(&mut self, at: &mut At, noted: Noted) {
        let Some(member) = at.member else { return };
        let writing = &mut self.of(member).writing;
        let mut of = writing.commit;
        let mut cause = of.and_then(|commit| commit.n);
        let op = match noted {
            Noted::Write { .. } => "write",
            Noted::Length { .. } => "length",
            Noted::NoRoom => "no-room",
            Noted::FailedSync(_) => "failed-sync",
            Noted::Sync(_) => {
                writing.open.clear();
                if let Some(commit) = &mut writing.commit {
                    commit.part += 1;
                }
                "sync"
            }
            Noted::Fate { number, on_platter, .. } => {
                if let Some((n, commit)) = writing.open.remove(&number) {
                    cause = Some(n);
                    of = commit;
                }
                match on_platter {
                    OnPlatter::Kept => "kept",
                    OnPlatter::Dropped => "dropped",
                    OnPlatter::Torn { .. } => "torn",
                }
            }
        };
        let n = self.push_disk(at, cause, op, noted.to_string(), of, None);
        if let Noted::Write { number, .. } | Noted::Length { number, .. } = noted {
            self.of(member).writing.open.insert(number, (n, of));
        }
    }

    /// Records a failed disk operation or commit, or the writes that a power cut lost.
    pub(super) fn disk_failed(&mut self, at: &mut At, op: &str, what: &str, cut: Option<Cut>) {
        let of = at.member.and_then(|member| self.of(member).writing.commit);
        let cause = at.member.and_then(|member| self.of(member).commit);
        self.push_disk(at, cause, op, what.to_owned(), of, cut);
    }

    fn push_disk(
        &mut self,
        at: &mut At,
        cause: Option<u64>,
        op: &str,
        what: String,
        of: Option<Commit>,
        cut: Option<Cut>,
    ) -> u64 {
        let tx = of.map(|commit| commit.tx);
        let index = of.map(|commit| commit.index.0);
        let part = of.map(|commit| commit.part);
        self.push(at, cause, Body::Disk { op, what, tx, index, part, cut })
    }
}
