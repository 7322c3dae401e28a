//! A peer's counters, and the invariants that span its parts.

use super::Peer;

/// Counters and resource use, for the metrics and the simulator.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stats {
    /// Saves that took longer than an election timeout.
    pub disk_stalls: u64,
    /// Snapshot transfers started.
    pub snapshots_sent: u64,
    /// The size of the uncompacted log.
    pub log_bytes: u64,
    /// The part of `log_bytes` that the lease store lacks, and that cannot be compacted yet.
    pub unapplied_bytes: u64,
    /// The part of `log_bytes` that is not yet durable.
    pub unsaved_bytes: u64,
    /// The size of the largest message received.
    pub largest_message: u64,
    /// The number of voters in the member's configuration.
    pub voters: usize,
    /// The number of snapshots that the member is taking, sending or receiving.
    pub snapshots: usize,
    /// Whether a conflicting cluster serves beside this member's.
    pub is_split: bool,
}

impl Peer {
    pub(crate) fn stats(&self) -> Stats {
        let log = self.node.store();
        Stats {
            disk_stalls: self.disk_stalls,
            snapshots_sent: self.sender.started(),
            log_bytes: log.bytes_after(0),
            unapplied_bytes: log.bytes_after(self.stored.0),
            unsaved_bytes: log.bytes_after(self.node.raft.raft_log.persisted),
            largest_message: self.largest_message,
            voters: log.voters.members.voters.len(),
            is_split: self.now < self.admission.split_until,
            snapshots: self.sender.pins().count()
                + usize::from(self.sender.is_preparing())
                + usize::from(!self.receiver.is_idle()),
        }
    }

    /// Panics unless the parts agree, in time linear in the log. Drain the outputs first.
    pub(crate) fn check(&self) {
        let log = self.node.store();
        let raft = &self.node.raft;
        assert_eq!(log.last(), raft.raft_log.last_index(), "the cache lacks entries");
        assert_eq!(self.leader.as_ref().map(|it| it.term), self.leads().then_some(raft.term));
        assert!(self.leader.is_some() || self.sender.pins().next().is_none());
        assert!(raft.prs().conf().to_conf_state().voters.iter().all(|id| log.voters.votes(*id)));
        assert!(self.voters_batch <= self.persistence.required());
        log.check();
        self.persistence.check(self.now);
        self.receiver.check(&self.node);
        self.sender.check(self.limits);
        if let Some(leader) = &self.leader {
            leader.check(self.now, &self.node, self.limits);
        }
    }
}
