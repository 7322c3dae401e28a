//! The rule for pending proposals in docs/use/replicated-store.md, on raft-rs itself.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::epoch::{EpochLessor, Output};
use lessor::{Config, Instant, LeaseId, Response, Ttl};
use raft::RawNode;
use raft::storage::MemStorage;

const TICK: Duration = Duration::from_millis(100);
const ELECTION_TICKS: usize = 10;

/// The only member of a group, with a lease of 10 s.
struct Leader {
    raft: RawNode<MemStorage>,
    leases: EpochLessor<()>,
    now: Instant,
    pending: BTreeSet<Vec<u8>>,
    /// The mistake that the rule prevents.
    counts_dropped_proposals: bool,
    /// While the disk hangs, appended entries do not commit.
    disk_hangs: bool,
    renews: usize,
}

impl Leader {
    fn new(counts_dropped_proposals: bool) -> Self {
        let config = raft::Config { election_tick: ELECTION_TICKS, ..raft::Config::new(1) };
        let storage = MemStorage::new_with_conf_state((vec![1], vec![]));
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut raft = RawNode::new(&config, storage, &logger).unwrap();
        raft.campaign().unwrap();
        let mut leases = EpochLessor::new(&Config::default(), Duration::from_secs(1), 7);
        leases.set_leader(Instant::ZERO, true);
        let mut leader = Self {
            raft,
            leases,
            now: Instant::ZERO,
            pending: BTreeSet::new(),
            counts_dropped_proposals,
            disk_hangs: false,
            renews: 0,
        };
        leader.run(1);
        leader.leases.grant(leader.now, Some(lease()), Ttl::from_secs(10), ());
        leader.run(1);
        leader
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..10 * seconds {
            while let Some(output) = self.leases.poll_output() {
                match output {
                    Output::Propose(bytes) => self.propose(bytes),
                    Output::Respond((), Ok(Response::Renewed { .. })) => self.renews += 1,
                    Output::Respond(..) | Output::ReadIndex(_) => {}
                }
            }
            if !self.disk_hangs {
                self.save_and_apply();
            }
            self.now += TICK;
            self.raft.tick();
            self.leases.handle_timeout(self.now);
        }
    }

    fn propose(&mut self, bytes: Vec<u8>) {
        if self.pending.contains(&bytes) {
            return;
        }
        if self.raft.propose(Vec::new(), bytes.clone()).is_ok() || self.counts_dropped_proposals {
            self.pending.insert(bytes);
        }
    }

    fn save_and_apply(&mut self) {
        let mut ready = self.raft.ready();
        self.raft.store().wl().append(ready.entries()).unwrap();
        let mut committed = ready.take_committed_entries();
        committed.extend(self.raft.advance(ready).take_committed_entries());
        for entry in committed.iter().filter(|entry| !entry.data.is_empty()) {
            self.pending.remove(&entry.data[..]);
            self.leases.apply(self.now, entry.index, &entry.data).unwrap();
        }
    }

    fn renew(&mut self) {
        self.leases.renew(self.now, lease(), ());
    }
}

fn lease() -> LeaseId {
    LeaseId::new(1).unwrap()
}

#[test]
fn proposal_that_a_transfer_drops_is_not_pending() {
    for counts_dropped_proposals in [false, true] {
        let mut leader = Leader::new(counts_dropped_proposals);
        // The successor never responds, so raft-rs gives the transfer up after an election timeout, within the same term.
        leader.raft.raft.lead_transferee = Some(2);
        leader.renew();
        leader.run(30);
        assert_eq!((leader.raft.raft.term, leader.raft.raft.lead_transferee), (1, None));
        let renews_and_leases = (leader.renews, leader.leases.lessor().len());
        assert_eq!(renews_and_leases, if counts_dropped_proposals { (0, 1) } else { (1, 0) });
    }
}

#[test]
fn repeats_of_an_appended_entry_are_skipped() {
    let mut leader = Leader::new(false);
    let before = leader.raft.raft.raft_log.last_index();
    leader.disk_hangs = true;
    leader.renew();
    leader.run(6);
    assert_eq!(leader.raft.raft.raft_log.last_index(), before + 1);
    leader.disk_hangs = false;
    leader.run(1);
    assert_eq!(leader.renews, 1);
}
