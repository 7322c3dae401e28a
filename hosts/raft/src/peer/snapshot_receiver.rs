//! Receives a snapshot and installs it. The log never holds its data:
//!
//! 1. The chunks are spooled and the leases decoded. A crash loses only the transfer.
//! 2. The log saves the snapshot's metadata, and from then on takes no entries.
//! 3. The lease store commits the snapshot in one transaction.
//! 4. The log restarts after it, and acknowledges it.
//!
//! After a crash between 2 and 4 the applied index tells whether 3 happened (`bootstrap::reconcile`).

use std::io;

use bytes::Bytes;
use lessor::StateAt;
use lessor::driver::LogEvent;
use raft::{INVALID_ID, StateRole};
use tracing::{info, warn};

use super::outbox::Outbox;
use super::persistence::Persistence;
use super::{Node, Tick};
use crate::codec::{Chunk, ChunkAck, Control, SnapshotHeader};
use crate::storage::snapshot::{Image, Job, Spools};
use crate::storage::spool::Spool;

pub(super) struct SnapshotReceiver {
    spools: Spools,
    state: State,
    /// Numbers the transfers, to match the results of jobs.
    transfer: u64,
}

enum State {
    Idle,
    /// After a failure, chunks are ignored for so many ticks.
    Backoff(Tick),
    Receiving(Download),
    Installing {
        from: u64,
        header: SnapshotHeader,
    },
}

struct Download {
    from: u64,
    header: SnapshotHeader,
    spool: Spool,
    received: u64,
    written: u64,
}

impl SnapshotReceiver {
    pub(super) fn new(spools: Spools) -> Self {
        Self { spools, state: State::Idle, transfer: 0 }
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    /// During an installation the member must neither append nor campaign. It may vote, based on the log that it has
    /// acknowledged.
    pub(super) fn is_installing(&self) -> bool {
        matches!(self.state, State::Installing { .. })
    }

    pub(super) fn handle_tick(&mut self, node: &Node) {
        match &mut self.state {
            State::Backoff(0) => self.state = State::Idle,
            State::Backoff(left) => *left -= 1,
            State::Receiving(Download { header, received, .. }) => {
                let is_abandoned = header.id.0 < node.raft.term && *received < header.len;
                if is_abandoned || !is_needed(node, header) {
                    self.state = State::Idle;
                }
            }
            State::Idle | State::Installing { .. } => {}
        }
    }

    pub(super) fn handle_chunk(
        &mut self,
        node: &mut Node,
        from: u64,
        chunk: Chunk,
        outbox: &mut Outbox,
    ) {
        let Chunk { header, attempt, offset, data } = chunk;
        let own = node.raft.id;
        let includes_us = header.voters.contains(&own) || header.learners.contains(&own);
        if header.id.0 != node.raft.term || !includes_us || self.is_installing() {
            return;
        }
        if !is_needed(node, &header) {
            // raft-rs responds with how far the log goes.
            let _ = node.step(header.message(from, own, Bytes::new()));
            return;
        }
        let is_new = match &self.state {
            State::Idle => true,
            State::Receiving(old) => old.header.id < header.id && old.received < old.header.len,
            State::Backoff(_) | State::Installing { .. } => false,
        };
        if is_new {
            self.transfer += 1;
            let header = header.clone();
            let spool = self.spools.create();
            self.state =
                State::Receiving(Download { from, header, spool, received: 0, written: 0 });
        }
        let State::Receiving(download) = &mut self.state else { return };
        if download.header != header {
            return;
        }
        let (offset, gap_in) = match data.verify() {
            Some(data) if offset == download.received && !data.is_empty() => {
                download.received += data.len() as u64;
                return outbox.job(Job::Append {
                    transfer: self.transfer,
                    spool: download.spool.clone(),
                    data,
                });
            }
            Some(_) if offset <= download.received => (download.written, None),
            Some(_) | None => (download.received, Some(attempt)),
        };
        outbox.send_control(from, &Control::ChunkAck(ChunkAck { id: header.id, offset, gap_in }));
    }

    pub(super) fn handle_appended(
        &mut self,
        node: &Node,
        transfer: u64,
        len: io::Result<u64>,
        outbox: &mut Outbox,
    ) {
        let Some((download, offset)) = self.job_result(node, transfer, len) else { return };
        download.written = offset;
        let SnapshotHeader { id, index, len, leases_len, .. } = download.header;
        outbox
            .send_control(download.from, &Control::ChunkAck(ChunkAck { id, offset, gap_in: None }));
        if offset == len {
            let image = Image { index, spool: download.spool.clone(), len, leases_len };
            outbox.job(Job::Decode { transfer, image });
        }
    }

    pub(super) fn handle_decoded(
        &mut self,
        node: &mut Node,
        transfer: u64,
        state: io::Result<StateAt>,
        persistence: &mut Persistence,
    ) {
        let Some((download, state)) = self.job_result(node, transfer, state) else { return };
        let from = download.from;
        let header = download.header.clone();
        if !is_needed(node, &header) {
            self.state = State::Idle;
            return;
        }
        if node.raft.state != StateRole::Follower {
            node.raft.become_follower(node.raft.term, INVALID_ID);
        }
        persistence.write().installing = Some(Some(header.metadata()));
        persistence.defer().event = Some(LogEvent::Installed(state));
        self.state = State::Installing { from, header };
    }

    pub(super) fn handle_applied(&mut self, node: &mut Node, applied: u64) {
        let State::Installing { from, header } = &self.state else { return };
        if applied < header.index {
            return;
        }
        info!(index = header.index, bytes = header.len, "installed a snapshot");
        let message = header.message(*from, node.raft.id, Bytes::new());
        assert!(
            node.raft.restore(message.get_snapshot().clone()),
            "the log changed during an installation"
        );
        // This acknowledges the snapshot, if the sender still leads.
        let _ = node.step(message);
        self.state = State::Idle;
    }

    pub(super) fn check(&self, node: &Node) {
        match &self.state {
            State::Receiving(download) => assert!(download.written <= download.received),
            State::Installing { header, .. } => assert!(is_needed(node, header)),
            State::Idle | State::Backoff(_) => {}
        }
    }

    /// Returns the download and the job's result, or `None` if the job belongs to an earlier transfer or has failed.
    fn job_result<T>(
        &mut self,
        node: &Node,
        transfer: u64,
        result: io::Result<T>,
    ) -> Option<(&mut Download, T)> {
        if transfer != self.transfer {
            return None;
        }
        if let (State::Receiving(_), Err(error)) = (&self.state, &result) {
            warn!(%error, "cannot receive a snapshot, will retry; check the free space beside the store");
            self.state = State::Backoff(5 * node.raft.election_timeout() as Tick);
        }
        let State::Receiving(download) = &mut self.state else { return None };
        Some((download, result.ok()?))
    }
}

fn is_needed(node: &Node, header: &SnapshotHeader) -> bool {
    let log = &node.raft.raft_log;
    header.index > log.committed && !log.match_term(header.index, header.term)
}
