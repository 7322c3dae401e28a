//! Tests each rule, then all together under an adversarial network, and with injected bugs.

use lessor::testing::LogChecker;
use rand_chacha::rand_core::SeedableRng;

use super::*;

/// A deliberate violation of a Raft rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum InjectedBug {
    VotesTwice,
    AcceptsShortLogs,
    CommitsByCounting,
    ConfirmsAlone,
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const DELAYS: Delays = Delays { commit: ms(2), apply: ms(1), confirm: ms(1) };

fn m(number: u64) -> MemberId {
    MemberId(number)
}

/// A cluster whose network is a list of messages in flight.
struct Cluster {
    log: Raft,
    now: Duration,
    in_flight: Vec<Envelope>,
    /// Members that are partitioned from all others.
    partitioned: BTreeSet<MemberId>,
    checker: LogChecker,
    /// The last index delivered to each member.
    delivered: BTreeMap<MemberId, u64>,
    confirmed: Vec<(MemberId, u64, Option<LogIndex>)>,
    /// The commit index at each ReadIndex request, whether delivered to any member or not.
    commit_at_read: BTreeMap<u64, LogIndex>,
    notes: Vec<Note>,
    sequence: u64,
    /// The number of rejected appends.
    rejected: usize,
}

impl Cluster {
    fn new(members: u8, seed: u64, compact_every: Option<u64>) -> Self {
        let random = ChaCha8Rng::seed_from_u64(seed);
        let mut cluster = Self {
            // With one entry per message, a new leader replicates an entry of an earlier term without its own.
            log: Raft { max_entries: 1, ..Raft::new(members, DELAYS, compact_every, random) },
            now: Duration::ZERO,
            in_flight: Vec::new(),
            partitioned: BTreeSet::new(),
            checker: LogChecker::new(),
            delivered: BTreeMap::new(),
            confirmed: Vec::new(),
            commit_at_read: BTreeMap::new(),
            notes: Vec::new(),
            sequence: 0,
            rejected: 0,
        };
        for member in cluster.log.members() {
            cluster.start(member, 0);
        }
        cluster
    }

    fn start(&mut self, member: MemberId, applied: u64) {
        self.delivered.insert(member, applied);
        self.checker.start(member, LogIndex(applied));
        self.log.start(self.now, member, LogIndex(applied));
        self.collect();
    }

    fn elect(&mut self, member: MemberId) {
        self.log.elect(self.now, member);
        self.collect();
    }

    /// How many members consider themselves leader.
    fn leaders(&self) -> usize {
        self.log.peers.iter().filter(|peer| matches!(peer.role, PeerRole::Leader(_))).count()
    }

    /// Proposes on a member that believes it leads.
    fn propose(&mut self, member: MemberId) {
        let PeerRole::Leader(_) = &self.log.peer(member).role else { return };
        self.sequence += 1;
        let id = lessor::LeaseId::new(1).expect("it is not 0");
        let command = Command::Revoke { id };
        let proposal =
            Proposal { term: self.log.peer(member).term, sequence: self.sequence, command };
        self.checker.propose(&proposal);
        self.log.propose(self.now, member, proposal);
        self.collect();
    }

    fn confirm(&mut self, member: MemberId) {
        self.sequence += 1;
        self.commit_at_read.insert(self.sequence, self.log.last());
        self.checker.confirm(member, Confirmation(self.sequence));
        self.log.confirm(self.now, member, Confirmation(self.sequence));
        self.collect();
    }

    /// Drains messages and events, and checks the events.
    fn collect(&mut self) {
        while let Some(envelope) = self.log.poll_message() {
            self.in_flight.push(envelope);
        }
        while let Some((member, event)) = self.log.poll_event() {
            self.checker.handle_event(member, &event).unwrap_or_else(|breach| panic!("{breach}"));
            self.delivered.insert(member, self.checker.applied(member).0);
            // The checker sees only delivered entries, so also compare them with the committed log.
            match event {
                LogEvent::Committed(entries) => {
                    for entry in entries {
                        let known = self
                            .log
                            .committed_after(LogIndex(0))
                            .nth(position(MemberId(entry.index.0)));
                        assert_eq!(known, Some(&entry));
                    }
                }
                LogEvent::Confirmed { confirmation, committed } => {
                    let is_new =
                        committed.is_none_or(|at| at >= self.commit_at_read[&confirmation.0]);
                    assert!(is_new, "a stale confirmation");
                    self.confirmed.push((member, confirmation.0, committed));
                }
                LogEvent::Role(_) | LogEvent::Installed(_) | LogEvent::StateWanted => {}
            }
        }
        self.notes.extend(self.log.take_notes());
    }

    /// Delivers one message, unless its sender or recipient is partitioned.
    fn deliver(&mut self, index: usize) {
        let envelope = self.in_flight.remove(index);
        let partitioned =
            self.partitioned.contains(&envelope.from) || self.partitioned.contains(&envelope.to);
        if !partitioned {
            let rejects = matches!(envelope.message, Message::Appended { agrees: false, .. });
            self.rejected += usize::from(rejects);
            self.log.received(self.now, envelope);
            self.collect();
        }
    }

    /// Advances time, delivering all messages except those of partitioned members.
    fn pass(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            while !self.in_flight.is_empty() {
                self.deliver(0);
            }
            let next = self.log.poll_timeout().unwrap_or(end).max(self.now + ms(1));
            self.now = next.min(end);
            self.log.advance(self.now);
            self.collect();
        }
    }

    fn noted(&self, which: impl Fn(&Note) -> bool) -> usize {
        self.notes.iter().filter(|note| which(note)).count()
    }
}

fn with_leader() -> Cluster {
    let mut cluster = Cluster::new(3, 1, None);
    cluster.elect(m(1));
    cluster.pass(ms(100));
    assert_eq!(cluster.log.leader(), Some(m(1)));
    cluster
}

#[test]
fn proposals_replicate_then_idle() {
    let mut cluster = with_leader();
    cluster.propose(m(1));
    cluster.propose(m(1));
    cluster.pass(ms(100));
    assert_eq!(cluster.delivered, BTreeMap::from([(m(1), 3), (m(2), 3), (m(3), 3)]));
    assert_eq!((cluster.log.poll_timeout(), cluster.in_flight.len()), (None, 0));
}

#[test]
fn single_member_commits() {
    let mut cluster = Cluster::new(1, 1, None);
    cluster.elect(m(1));
    cluster.propose(m(1));
    cluster.confirm(m(1));
    cluster.pass(ms(50));
    assert_eq!(cluster.delivered[&m(1)], 2);
    assert_eq!(cluster.confirmed, [(m(1), 2, Some(LogIndex(2)))]);
    assert_eq!(cluster.log.poll_timeout(), None);
}

#[test]
fn partitioned_leader_cannot_confirm() {
    let mut cluster = with_leader();
    cluster.partitioned.insert(m(1));
    cluster.propose(m(1));
    cluster.confirm(m(1));
    cluster.elect(m(2));
    cluster.pass(ms(3_000));
    assert_eq!((cluster.leaders(), cluster.log.leader()), (2, Some(m(2))));
    assert_eq!(cluster.confirmed, []);
    cluster.propose(m(2));
    cluster.pass(ms(100));
    cluster.partitioned.clear();
    cluster.pass(ms(9_000));
    assert_eq!(cluster.leaders(), 1);
    assert_eq!(cluster.confirmed, [(m(1), 2, None)]);
    assert_eq!(
        cluster.noted(|note| matches!(note, Note::Overwritten { member: MemberId(1), .. })),
        1
    );
    assert_eq!(cluster.delivered.values().collect::<Vec<_>>(), [&3; 3]);
}

#[test]
fn proposal_survives_leader_crash() {
    let mut cluster = with_leader();
    cluster.propose(m(1));
    let to_two = cluster.in_flight.iter().position(|envelope| envelope.to == m(2)).expect("sent");
    cluster.deliver(to_two);
    cluster.in_flight.clear();
    cluster.log.crash(cluster.now, m(1));
    cluster.elect(m(3));
    cluster.pass(ms(100));
    assert_ne!(cluster.log.leader(), Some(m(3)), "its log is too short for a vote of member 2");
    cluster.elect(m(2));
    cluster.pass(ms(100));
    assert_eq!(cluster.log.leader(), Some(m(2)));
    let entries: Vec<_> =
        cluster.log.committed_after(LogIndex(0)).map(|entry| entry.term).collect();
    assert_eq!(entries[1], Term(1), "the old proposal: {entries:?}");
    assert_eq!(cluster.delivered[&m(3)], 3);
}

#[test]
fn conflict_hint_skips_term() {
    let mut cluster = Cluster::new(5, 1, None);
    cluster.elect(m(1));
    cluster.pass(ms(100));
    cluster.partitioned.extend([m(3), m(4), m(5)]);
    for _ in 0..300 {
        cluster.propose(m(1));
    }
    cluster.pass(ms(100));
    assert_eq!(cluster.log.peer(m(2)).last(), LogIndex(301), "it has uncommitted entries");
    cluster.partitioned = BTreeSet::from([m(1), m(2)]);
    cluster.elect(m(3));
    for _ in 0..300 {
        cluster.pass(ms(10));
        cluster.propose(m(3));
    }
    cluster.rejected = 0;
    cluster.partitioned.clear();
    cluster.pass(ms(9_000));
    assert_eq!(cluster.delivered.values().collect::<Vec<_>>(), [&302; 5]);
    assert!((1..10).contains(&cluster.rejected), "{} rejections", cluster.rejected);
}

#[test]
fn retransmission_backs_off() {
    let mut cluster = with_leader();
    cluster.partitioned.extend([m(2), m(3)]);
    cluster.propose(m(1));
    cluster.pass(ms(60_000));
    let next = cluster.log.poll_timeout().expect("it goes on") - cluster.now;
    assert!(next <= ms(4_000) && cluster.log.peer(m(1)).committed == LogIndex(1), "{next:?}");
    cluster.partitioned.clear();
    cluster.pass(ms(4_100));
    assert_eq!(cluster.log.last(), LogIndex(2));
}

#[test]
fn restart_redelivers_entries() {
    let mut cluster = with_leader();
    cluster.propose(m(1));
    cluster.pass(ms(100));
    cluster.log.crash(cluster.now, m(2));
    cluster.start(m(2), 0);
    cluster.pass(ms(1_000));
    assert_eq!((cluster.delivered[&m(2)], cluster.log.poll_timeout()), (2, None));
}

#[test]
fn lagging_member_installs_snapshot() {
    let mut cluster = Cluster::new(3, 1, Some(4));
    cluster.elect(m(1));
    cluster.pass(ms(100));
    cluster.partitioned.insert(m(3));
    for _ in 0..20 {
        cluster.propose(m(1));
        cluster.pass(ms(50));
    }
    cluster.partitioned.clear();
    cluster.pass(ms(9_000));
    assert!(cluster.noted(|note| matches!(note, Note::Installed { member: MemberId(3), .. })) > 0);
    assert_eq!(cluster.delivered[&m(3)], 21);
    // A member whose store lags its own compacted log also needs a snapshot.
    cluster.log.crash(cluster.now, m(2));
    cluster.start(m(2), 0);
    cluster.propose(m(1));
    cluster.pass(ms(9_000));
    assert_eq!(cluster.delivered[&m(2)], 22);
}

/// Member 1 replicates an entry to member 2. Member 5 then wins a term but replicates nothing.
/// Member 1 is re-elected, and replicates the old entry to a majority, but none of its new term.
fn replicate_old_term_entry(bug: Option<InjectedBug>) -> Cluster {
    let mut cluster = Cluster::new(5, 1, None);
    cluster.log.bug = bug;
    cluster.elect(m(1));
    cluster.pass(ms(100));
    cluster.propose(m(1));
    cluster.in_flight.retain(|envelope| envelope.to == m(2));
    cluster.deliver(0);
    cluster.in_flight.clear();
    cluster.log.crash(cluster.now, m(1));
    cluster.partitioned.insert(m(2));
    cluster.elect(m(5));
    while cluster.log.leader() != Some(m(5)) {
        cluster.log.advance(cluster.now);
        cluster.collect();
        cluster.deliver(0);
    }
    cluster.log.crash(cluster.now, m(5));
    cluster.in_flight.clear();
    cluster.partitioned.clear();
    cluster.start(m(1), 1);
    cluster.partitioned.insert(m(5));
    for _ in 0..2 {
        cluster.elect(m(1));
        while cluster.log.peer(m(3)).last() < LogIndex(2) && !cluster.in_flight.is_empty() {
            cluster.deliver(0);
        }
    }
    assert_eq!(cluster.log.peer(m(3)).term_at(LogIndex(2)), Some(Term(1)));
    while cluster.log.peer(m(1)).committed < LogIndex(2) && !cluster.in_flight.is_empty() {
        cluster.in_flight.retain(|envelope| !matches!(&envelope.message, Message::Append(append) if append.previous > LogIndex(1)));
        if !cluster.in_flight.is_empty() {
            cluster.deliver(0);
        }
    }
    cluster.now += ms(10);
    cluster.log.advance(cluster.now);
    cluster.collect();
    cluster
}

#[test]
fn old_term_entry_commits_indirectly() {
    let cluster = replicate_old_term_entry(None);
    assert_eq!(cluster.log.last(), LogIndex(1));
    let wrong = replicate_old_term_entry(Some(InjectedBug::CommitsByCounting));
    assert_eq!(wrong.log.last(), LogIndex(2), "the canary");
}

/// Runs a cluster under random faults, then heals it and checks that it converges.
fn adversary(seed: u64, bug: Option<InjectedBug>) -> Cluster {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut below =
        |end: usize| usize::try_from(random.next_u64() % end.max(1) as u64).unwrap_or(0);
    let members = [1, 2, 3, 3, 4, 5, 5][below(7)];
    let compact = [None, Some(3), Some(20)][below(3)];
    let mut cluster = Cluster::new(members, seed, compact);
    cluster.log.bug = bug;
    for _ in 0..1_500 {
        let member = m(1 + below(usize::from(members)) as u64);
        let up = cluster.log.peer(member).up;
        match below(100) {
            0..45 => {
                if !cluster.in_flight.is_empty() {
                    let index = below(cluster.in_flight.len());
                    cluster.deliver(index);
                }
            }
            45..50 => {
                if !cluster.in_flight.is_empty() {
                    let index = below(cluster.in_flight.len());
                    if below(2) == 0 {
                        cluster.in_flight.swap_remove(index);
                    } else {
                        cluster.in_flight.push(cluster.in_flight[index].clone());
                    }
                }
            }
            50..65 => cluster.propose(member),
            65..70 => cluster.confirm(member),
            70..74 => cluster.elect(member),
            74 if up => cluster.log.crash(cluster.now, member),
            75..80 if !up => {
                let applied = cluster.delivered[&member].saturating_sub(below(4) as u64);
                cluster.start(member, applied);
            }
            80 => cluster.log.pause(cluster.now, member, below(2) == 0),
            81 => cluster.log.resign(cluster.now, member),
            82 => cluster.log.repeat(member, 3),
            83 => {
                if !cluster.partitioned.remove(&member) {
                    cluster.partitioned.insert(member);
                }
            }
            _ => {
                cluster.now += ms(below(60) as u64);
                cluster.log.advance(cluster.now);
            }
        }
        cluster.collect();
    }
    // Once all faults heal, the cluster must converge and commit.
    cluster.partitioned.clear();
    for member in cluster.log.members() {
        cluster.log.pause(cluster.now, member, false);
        if !cluster.log.peer(member).up {
            let applied = cluster.delivered[&member];
            cluster.start(member, applied);
        }
    }
    cluster.pass(ms(20_000));
    // A candidate with a stale term or log loses, but has a higher term at its next attempt.
    for number in (1..=u64::from(members)).cycle().take(20) {
        if cluster.log.leader().is_none_or(|leader| {
            cluster.log.peers.iter().any(|peer| peer.term > cluster.log.peer(leader).term)
        }) {
            cluster.elect(m(number));
            cluster.pass(ms(10_000));
        }
    }
    let leader = cluster.log.leader().expect("a leader is elected");
    cluster.propose(leader);
    cluster.pass(ms(10_000));
    let last = cluster.log.last().0;
    assert!(
        cluster.delivered.values().all(|delivered| *delivered == last),
        "{last}: {:?}",
        cluster.delivered
    );
    assert_eq!((cluster.log.poll_timeout(), cluster.leaders()), (None, 1));
    cluster
}

#[test]
fn safe_under_random_faults() {
    let mut committed = 0;
    let mut overwritten = 0;
    let mut installed = 0;
    for seed in 0..300 {
        let cluster = adversary(seed, None);
        committed += cluster.log.last().0;
        overwritten += cluster.noted(|note| matches!(note, Note::Overwritten { .. }));
        installed += cluster.noted(|note| matches!(note, Note::Installed { .. }));
    }
    assert!(
        committed > 3_000 && overwritten > 100 && installed > 100,
        "{committed} {overwritten} {installed}"
    );
}

#[test]
fn canary_injected_raft_bugs() {
    use InjectedBug::{AcceptsShortLogs, ConfirmsAlone, VotesTwice};
    for bug in [VotesTwice, AcceptsShortLogs, ConfirmsAlone] {
        let fails = |seed| {
            let run = std::panic::AssertUnwindSafe(|| drop(adversary(seed, Some(bug))));
            std::panic::catch_unwind(run).is_err()
        };
        assert!((0..4_000).any(fails), "{bug:?} is not found");
    }
}
