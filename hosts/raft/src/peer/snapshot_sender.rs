//! Streams snapshots to followers whose next entry is compacted: a sliding window, with go-back-N after a loss.

use std::collections::BTreeMap;
use std::io;

use lessor::driver::LogEvent;
use lessor::{MemberId, StateAt};
use raft::{ProgressState, SnapshotStatus};
use tracing::{info, warn};

use super::outbox::Outbox;
use super::replication::{Replication, is_within, progress};
use super::{Node, Tick};
use crate::codec::{Checksummed, Chunk, ChunkAck, Control, SnapshotHeader};
use crate::limits::LogLimits;
use crate::storage::snapshot::{Image, Job};
use crate::storage::spool::Spool;

#[derive(Default)]
pub(super) struct SnapshotSender {
    source: Source,
    /// The transfers in progress, by follower ID.
    transfers: BTreeMap<u64, Transfer>,
    started: u64,
}

/// The progress of the next snapshot. A request outlives the term in which it was made.
#[derive(Clone, Copy, Default, PartialEq)]
enum Source {
    #[default]
    Idle,
    Requested,
    Encoding,
}

struct Transfer {
    header: SnapshotHeader,
    spool: Spool,
    attempt: u64,
    sent: u64,
    acked: u64,
    pending_reads: u32,
    idle: Tick,
}

impl SnapshotSender {
    pub(super) fn started(&self) -> u64 {
        self.started
    }

    /// Each follower in a transfer, with the index after which it will need the log.
    pub(super) fn pins(&self) -> impl Iterator<Item = (u64, u64)> {
        self.transfers.iter().map(|(id, transfer)| (*id, transfer.header.index))
    }

    pub(super) fn is_preparing(&self) -> bool {
        self.source != Source::Idle
    }

    /// The responsive followers that wait for this member's disk, to take a snapshot or to read a chunk.
    pub(super) fn blocked(&self, now: Tick, node: &Node, replication: &Replication) -> Vec<u64> {
        let mut blocked =
            if self.is_preparing() { lagging(now, node, replication) } else { Vec::new() };
        let reading = self.transfers.iter().filter(|(_, transfer)| transfer.pending_reads > 0);
        blocked.extend(reading.map(|(id, _)| *id).filter(|id| replication.is_responsive(now, *id)));
        blocked
    }

    pub(super) fn cancel_transfers(&mut self) {
        self.transfers.clear();
    }

    pub(super) fn handle_tick(
        &mut self,
        now: Tick,
        node: &mut Node,
        replication: &Replication,
        is_sending: &dyn Fn(MemberId) -> bool,
        outbox: &mut Outbox,
    ) {
        let timeout = node.raft.election_timeout() as Tick;
        self.transfers.retain(|&id, transfer| {
            if node
                .raft
                .prs()
                .get(id)
                .is_none_or(|progress| progress.state != ProgressState::Snapshot)
            {
                return false;
            }
            let is_busy = transfer.pending_reads > 0 || is_sending(MemberId(id));
            transfer.idle = if is_busy { 0 } else { transfer.idle + 1 };
            let failure = if transfer.header.index < node.store().base().0 {
                "the entries after it outgrew twice `max_log_bytes`; raise that, or write less"
            } else if !is_within(now, replication.responded(id), 10 * timeout) {
                "the member does not respond"
            } else {
                if transfer.idle > 1 {
                    outbox.send_control(id, &transfer.chunk(transfer.sent, Vec::new()));
                }
                return true;
            };
            warn!(member = id, "snapshot transfer failed: {failure}");
            node.report_snapshot(id, SnapshotStatus::Failure);
            false
        });
        if self.source == Source::Idle && !lagging(now, node, replication).is_empty() {
            self.source = Source::Requested;
            outbox.event(LogEvent::StateWanted);
        }
    }

    pub(super) fn handle_state(&mut self, state: StateAt, outbox: &mut Outbox) {
        self.source = Source::Encoding;
        outbox.job(Job::Encode(state));
    }

    /// Starts a transfer to each follower that needs one. If the snapshot is outdated, the next tick asks again.
    pub(super) fn handle_encoded(
        &mut self,
        now: Tick,
        node: &mut Node,
        replication: Option<&Replication>,
        image: io::Result<Image>,
    ) {
        self.source = Source::Idle;
        let image = image.inspect_err(|error| warn!(%error, "cannot encode a snapshot"));
        let (Ok(Image { index, spool, len, leases_len }), Some(replication)) = (image, replication)
        else {
            return;
        };
        let configuration = node.store().voters.clone();
        // A snapshot must carry the configuration at its own index.
        let Some(term) = node.store().term_of(index).filter(|_| index >= configuration.at) else {
            return;
        };
        for member in lagging(now, node, replication) {
            info!(member, index, bytes = len, "sending a snapshot");
            progress(node, member).become_snapshot(index);
            self.started += 1;
            let id = (node.raft.term, self.started);
            let voters = configuration.members.voters.clone();
            let learners = configuration.members.learners.clone();
            let transfer = Transfer {
                header: SnapshotHeader { id, index, term, voters, learners, len, leases_len },
                spool: spool.clone(),
                attempt: 0,
                sent: 0,
                acked: 0,
                pending_reads: 0,
                idle: 0,
            };
            self.transfers.insert(member, transfer);
        }
    }

    /// Reads as many chunks as the windows allow.
    pub(super) fn fill_windows(&mut self, limits: LogLimits, outbox: &mut Outbox) {
        for transfer in self.transfers.values_mut().filter(|transfer| transfer.pending_reads == 0) {
            let total = transfer.header.len;
            let len = limits.message();
            while transfer.sent < total.min(transfer.acked + limits.window()) {
                let spool = transfer.spool.clone();
                let offset = transfer.sent;
                outbox.job(Job::Read { transfer: transfer.header.id.1, spool, offset, len });
                transfer.pending_reads += 1;
                transfer.sent = total.min(offset + len);
            }
        }
    }

    pub(super) fn handle_read(
        &mut self,
        node: &mut Node,
        number: u64,
        offset: u64,
        data: io::Result<Vec<u8>>,
        outbox: &mut Outbox,
    ) {
        let found = self.transfers.iter_mut().find(|(_, transfer)| transfer.header.id.1 == number);
        let Some((&to, transfer)) = found else { return };
        transfer.pending_reads -= 1;
        match data {
            // The transfer was rewound while this chunk was being read.
            Ok(_) if offset >= transfer.sent => {}
            Ok(data) => outbox.send_control(to, &transfer.chunk(offset, data)),
            Err(error) => {
                warn!(member = to, %error, "cannot read a spooled snapshot");
                node.report_snapshot(to, SnapshotStatus::Failure);
                self.transfers.remove(&to);
            }
        }
    }

    pub(super) fn handle_ack(&mut self, from: u64, ack: &ChunkAck) {
        let Some(transfer) = self.transfers.get_mut(&from) else { return };
        if ack.id != transfer.header.id {
            return;
        }
        let offset = ack.offset.min(transfer.sent);
        if ack.gap_in == Some(transfer.attempt) {
            transfer.attempt += 1;
            transfer.sent = offset;
            transfer.acked = transfer.acked.min(offset);
        } else if ack.gap_in.is_none() && offset > transfer.acked {
            transfer.acked = offset;
            transfer.idle = 0;
        }
    }

    pub(super) fn check(&self, limits: LogLimits) {
        for Transfer { header, sent, acked, .. } in self.transfers.values() {
            assert!(acked <= sent && *sent <= header.len && header.id.1 <= self.started);
            assert!(sent - acked < limits.window() + limits.message());
        }
    }
}

impl Transfer {
    fn chunk(&self, offset: u64, data: Vec<u8>) -> Control {
        let header = self.header.clone();
        let data = Checksummed::new(data);
        Control::Chunk(Chunk { header, attempt: self.attempt, offset, data })
    }
}

/// The responsive followers that need a snapshot and are not getting one.
fn lagging(now: Tick, node: &Node, replication: &Replication) -> Vec<u64> {
    let lags = |progress: &raft::Progress| {
        progress.state != ProgressState::Snapshot && progress.next_idx <= node.store().base().0
    };
    replication.responsive(now).filter(|id| node.raft.prs().get(*id).is_some_and(lags)).collect()
}
