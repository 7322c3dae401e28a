//! The Raft metrics of a member, reported through the `metrics` facade. docs/operate/monitoring.md has the table.

use std::collections::BTreeMap;

use lessor::MemberId;
use metrics::{
    Counter, Gauge, Histogram, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram,
};

use crate::Status;
use crate::peer::Stats;

pub(crate) struct Metrics {
    /// The leader that was seen last.
    leader: Option<MemberId>,
    changes: Counter,
    has_leader: Gauge,
    term: Gauge,
    committed: Gauge,
    applied: Gauge,
    /// The stats at the last update, from which the counters below get their increments.
    shown: Stats,
    disk_stalls: Counter,
    snapshots_sent: Counter,
    log_bytes: Gauge,
    split_brain: Gauge,
    saves: Histogram,
    traffic: BTreeMap<MemberId, Traffic>,
}

/// The Raft messages to and from one peer.
pub(crate) struct Traffic {
    pub(crate) sent: Counter,
    pub(crate) received: Counter,
    pub(crate) failures: Counter,
}

impl Metrics {
    /// Registers the metrics with the recorder that is currently installed.
    pub(crate) fn new() -> Self {
        describe_counter!(
            CHANGES,
            "Leaders that this member has seen, each time that it was another one"
        );
        describe_gauge!(HAS_LEADER, "1 if this member knows who leads, else 0");
        describe_gauge!(TERM, "The latest term that this member has seen");
        describe_gauge!(COMMITTED, "The last entry that this member knows to be committed");
        describe_gauge!(APPLIED, "The last entry that the store of this member has");
        describe_counter!(
            DISK_STALLS,
            "Saves of the log that took longer than an election timeout"
        );
        describe_counter!(SNAPSHOTS_SENT, "Snapshot transfers that this member has started");
        describe_gauge!(LOG_BYTES, "The size of the uncompacted log");
        describe_gauge!(SPLIT_BRAIN, "1 if a conflicting cluster serves beside this one, else 0");
        describe_histogram!(SAVES, "How long a save of the log takes, with its fsync");
        describe_counter!(SENT, "Bytes of Raft messages for a peer");
        describe_counter!(RECEIVED, "Bytes of Raft messages from a peer");
        describe_counter!(SEND_FAILURES, "Ticks in which messages for a peer may have been lost");
        Self {
            leader: None,
            changes: counter!(CHANGES),
            has_leader: gauge!(HAS_LEADER),
            term: gauge!(TERM),
            committed: gauge!(COMMITTED),
            applied: gauge!(APPLIED),
            shown: Stats::default(),
            disk_stalls: counter!(DISK_STALLS),
            snapshots_sent: counter!(SNAPSHOTS_SENT),
            log_bytes: gauge!(LOG_BYTES),
            split_brain: gauge!(SPLIT_BRAIN),
            saves: histogram!(SAVES),
            traffic: BTreeMap::new(),
        }
    }

    pub(crate) fn traffic(&mut self, peer: MemberId) -> &Traffic {
        self.traffic.entry(peer).or_insert_with(|| {
            let labels = [("peer", peer.to_string())];
            Traffic {
                sent: counter!(SENT, &labels),
                received: counter!(RECEIVED, &labels),
                failures: counter!(SEND_FAILURES, &labels),
            }
        })
    }

    #[expect(clippy::disallowed_methods, reason = "the time goes only into a metric")]
    pub(crate) fn timed_save<T, F: FnOnce() -> T>(
        &self,
        save: F,
    ) -> impl FnOnce() -> T + use<T, F> {
        let saves = self.saves.clone();
        move || {
            let began = std::time::Instant::now();
            let result = save();
            saves.record(began.elapsed());
            result
        }
    }

    pub(crate) fn show(&mut self, status: &Status, stats: Stats) {
        let shown = std::mem::replace(&mut self.shown, stats);
        self.disk_stalls.increment(stats.disk_stalls - shown.disk_stalls);
        self.snapshots_sent.increment(stats.snapshots_sent - shown.snapshots_sent);
        self.log_bytes.set(stats.log_bytes as f64);
        self.split_brain.set(f64::from(u8::from(stats.is_split)));
        if status.leader.is_some() && status.leader != self.leader {
            self.leader = status.leader;
            self.changes.increment(1);
        }
        self.has_leader.set(f64::from(u8::from(status.leader.is_some())));
        self.term.set(status.term.0 as f64);
        self.committed.set(status.committed.0 as f64);
        self.applied.set(status.applied.0 as f64);
    }
}

const CHANGES: &str = "lessor_raft_leader_changes_total";
const HAS_LEADER: &str = "lessor_raft_has_leader";
const TERM: &str = "lessor_raft_term";
const COMMITTED: &str = "lessor_raft_committed";
const APPLIED: &str = "lessor_raft_applied";
const DISK_STALLS: &str = "lessor_raft_disk_stalls_total";
const SNAPSHOTS_SENT: &str = "lessor_raft_snapshots_sent_total";
const LOG_BYTES: &str = "lessor_raft_log_bytes";
const SPLIT_BRAIN: &str = "lessor_raft_split_brain";
const SAVES: &str = "lessor_raft_save_duration_seconds";
const SENT: &str = "lessor_raft_sent_bytes_total";
const RECEIVED: &str = "lessor_raft_received_bytes_total";
const SEND_FAILURES: &str = "lessor_raft_send_failures_total";

#[cfg(test)]
mod tests {
    use lessor::{LogIndex, Term};
    use metrics_util::debugging::{DebugValue, DebuggingRecorder};

    use super::*;

    #[test]
    fn a_leader_that_comes_back_counts_again_and_one_that_stays_does_not() {
        let recorder = DebuggingRecorder::new();
        let seen = recorder.snapshotter();
        metrics::with_local_recorder(&recorder, || {
            let mut metrics = Metrics::new();
            for (term, leader) in
                [(1, Some(1)), (1, Some(1)), (2, None), (2, Some(2)), (3, Some(1))]
            {
                metrics.show(
                    &Status {
                        member: MemberId(2),
                        leader: leader.map(MemberId),
                        term: Term(term),
                        committed: LogIndex(9),
                        applied: LogIndex(8),
                        wait: None,
                        members: Vec::new(),
                        state: crate::MemberState::Voter,
                        last_term: Term(0),
                        last_index: LogIndex(0),
                    },
                    Stats {
                        disk_stalls: term,
                        snapshots_sent: 1,
                        log_bytes: 512,
                        ..Stats::default()
                    },
                );
            }
        });
        let mut found: Vec<_> = seen.snapshot().into_vec();
        found.sort_by_key(|(key, ..)| key.key().name().to_owned());
        let found: Vec<_> =
            found.iter().map(|(key, .., value)| (key.key().name(), value)).collect();
        let gauge = |value: f64| DebugValue::Gauge(value.into());
        assert_eq!(
            found,
            [
                (APPLIED, &gauge(8.0)),
                (COMMITTED, &gauge(9.0)),
                (DISK_STALLS, &DebugValue::Counter(3)),
                (HAS_LEADER, &gauge(1.0)),
                (CHANGES, &DebugValue::Counter(3)),
                (LOG_BYTES, &gauge(512.0)),
                (SAVES, &DebugValue::Histogram(Vec::new())),
                (SNAPSHOTS_SENT, &DebugValue::Counter(1)),
                (SPLIT_BRAIN, &gauge(0.0)),
                (TERM, &gauge(3.0)),
            ]
        );
    }
}
