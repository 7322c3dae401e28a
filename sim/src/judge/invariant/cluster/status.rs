//! S33, truthful status: a member's `Status` is consistent. In a settled cluster it has the true
//! leader, term, voters and progress, and a leader does not report a member that is down as
//! responsive. The remedy for a member that has lost its log is a replacement.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use lessor::{LogIndex, MemberId, Term};
use lessor_raft::{MemberState, Remedy, Status};

use super::is_fast_cluster;
use crate::env::raft::Note;
use crate::judge::Topic;
use crate::judge::bound::{Bounds, Promise};
use crate::judge::{Check, Checker, Disturbance, Event, Health, Kind, PropertyDef};
use crate::scenario::{Fault, Script};

#[derive(Default)]
pub(crate) struct TruthfulStatus {
    applies: bool,
    is_fast: bool,
    bounds: Bounds,
    health: Health,
    term: Term,
    /// The last entry that all members must know to be committed. `new_commits` has the later ones, with their commit
    /// times.
    old_commit: LogIndex,
    new_commits: VecDeque<(Duration, LogIndex)>,
    /// Since when each member has been down (`down`), or in the healthy majority (`healthy`).
    down: BTreeMap<MemberId, Duration>,
    healthy: BTreeMap<MemberId, Duration>,
    /// Whether a message may arrive long after its sender has ended.
    has_late_messages: bool,
    has_disk_errors: bool,
}

impl TruthfulStatus {
    pub(crate) fn new(scenario: &Script) -> Self {
        let applies = scenario.runs_raft_host();
        let is_fast = is_fast_cluster(scenario);
        Self { applies, is_fast, bounds: Bounds::new(scenario), ..Self::default() }
    }

    /// The first expectation that the status does not meet.
    fn unmet(
        &self,
        now: Duration,
        member: MemberId,
        status: &Status,
        voter_count: usize,
    ) -> Option<&'static str> {
        let Status { leader, members, committed, applied, .. } = status;
        let leads = *leader == Some(member);
        let voters = &self.health.quorum;
        let is_settled = self.is_fast && self.health.is_settled;
        let is_voter = voters.contains(&member);
        let silence = self.bounds.of(Promise::FailureDetection);
        let is_old = |since: Option<&Duration>| since.is_some_and(|since| now >= *since + silence);
        let knows_who_is_down =
            self.is_fast && !self.has_late_messages && is_old(self.healthy.get(&member));
        let state = if is_voter { MemberState::Voter } else { MemberState::Joining };
        let listed = || members.iter().map(|of| of.member);
        let expectations = [
            ("its own ID", status.member == member),
            ("no applied entry that is not committed", applied <= committed),
            ("a list of members at the leader alone", leads != members.is_empty()),
            (
                "a leader to list itself as responsive",
                members.iter().all(|of| of.member != member || of.is_heard),
            ),
            (
                "no response from a member that is down",
                !knows_who_is_down
                    || members.iter().all(|of| !of.is_heard || !is_old(self.down.get(&of.member))),
            ),
            ("its true state", !is_settled || status.state == state),
        ];
        let of_settled_voter = [
            (
                "the true leader and term",
                (*leader, status.term) == (self.health.primary, self.term),
            ),
            ("a recent commit index", *committed >= self.old_commit),
            ("the true number of voters", voter_count == voters.len()),
            ("the true voters", !leads || listed().eq(voters.iter().copied())),
            ("all members to vote and respond", members.iter().all(|of| of.votes && of.is_heard)),
        ];
        let of_settled_voter = of_settled_voter.into_iter().filter(|_| is_settled && is_voter);
        expectations.into_iter().chain(of_settled_voter).find(|(_, is_met)| !is_met).map(|it| it.0)
    }
}

impl Checker for TruthfulStatus {
    const PROPERTY: PropertyDef = PropertyDef::safety("S33", "truthful status")
        .rare()
        .showing(&[Topic::Role, Topic::Snapshot]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        let now = event.now;
        match (&event.kind, event.member) {
            // A starved member may report its election after its successor has.
            (Kind::Log(Note::Elected { term, .. }), _) => self.term = self.term.max(*term),
            (Kind::BeganAnew { .. }, _) => self.term = Term(0),
            (Kind::Committed(entry), _) => self.new_commits.push_back((event.now, entry.index)),
            (Kind::Down { .. }, Some(member)) => drop(self.down.insert(member, event.now)),
            (Kind::Opened { .. }, Some(member)) => drop(self.down.remove(&member)),
            (Kind::Disturbed { disturbance: Disturbance::Slowed, .. }, _) => {
                self.has_late_messages = true;
            }
            (Kind::Ordered { fault: Fault::FailSync { .. } | Fault::FullDisk { .. }, .. }, _) => {
                self.has_disk_errors = true;
            }
            (Kind::Health(health), _) => {
                health.track_quorum(now, &mut self.healthy);
                let lag = self.bounds.of(Promise::Propagation);
                while let Some((_, index)) = self.new_commits.pop_front_if(|it| it.0 + lag <= now) {
                    self.old_commit = index;
                }
                self.health.clone_from(health);
            }
            (&Kind::Sample { member, status, stats }, _) => {
                return match self.unmet(now, member, status, stats.voters) {
                    Some(expected) => Check::fail(expected, format_args!("{status:?}")),
                    None => Check::pass(),
                };
            }
            (&Kind::Remedied { error, remedy, has_lost_its_log: true }, _) => {
                if remedy == Remedy::Replace || remedy == Remedy::Restart && self.has_disk_errors {
                    return Check::pass();
                }
                let actual = format!("{remedy:?} for: {error}");
                return Check::fail("the remedy Replace for a lost log", actual);
            }
            _ => {}
        }
        Check::skip()
    }
}
