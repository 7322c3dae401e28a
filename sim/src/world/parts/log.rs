//! The replicated log, and the elections that the world holds for the modelled one.

use std::time::Duration;

use lessor::{LogIndex, MemberId, Term};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use super::random::Stream;
use crate::env::consensus::{Consensus, OwnLog};
use crate::env::raft::Raft;
use crate::scenario::{PartName, Script};

pub(crate) struct Log {
    consensus: Consensus,
    election_random: ChaCha8Rng,
    custom_random: ChaCha8Rng,
    /// Whether all members were up once, which starts the first election.
    is_bootstrapped: bool,
    /// The time of the election that is scheduled for the current lack of a leader.
    election_at: Option<Duration>,
}

impl Log {
    pub(crate) fn new(scenario: &Script) -> Self {
        let Script { seed, members, log, .. } = *scenario;
        let consensus = if scenario.log_name == PartName::MODELLED {
            let mut raft =
                Raft::new(members, log, scenario.upkeep.compact_every, Stream::Raft.of(seed));
            raft.set_late_roles(scenario.deployment.late_roles);
            Consensus::Modelled(Box::new(raft))
        } else {
            Consensus::Own(OwnLog::default())
        };
        Self {
            consensus,
            election_random: Stream::Elections.of(seed),
            custom_random: Stream::Logs.of(seed),
            is_bootstrapped: false,
            election_at: None,
        }
    }

    pub(crate) fn reseed(&mut self, seed: u64) {
        self.election_random = Stream::Elections.of(seed);
        self.custom_random = Stream::Logs.of(seed);
        if let Some(raft) = self.modelled() {
            raft.draw_from(Stream::Raft.of(seed));
        }
    }

    pub(crate) fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    pub(crate) fn consensus_mut(&mut self) -> &mut Consensus {
        &mut self.consensus
    }

    pub(crate) fn modelled(&mut self) -> Option<&mut Raft> {
        self.consensus.modelled()
    }

    pub(crate) fn is_modelled(&self) -> bool {
        matches!(self.consensus, Consensus::Modelled(_))
    }

    /// Drops the scenario's log, which no member has started, to follow the host's own.
    pub(crate) fn replace_by_own(&mut self) {
        self.consensus = Consensus::Own(OwnLog::default());
    }

    pub(crate) fn leader(&self) -> Option<MemberId> {
        self.consensus.leader()
    }

    pub(crate) fn draw_for_custom_log(&mut self) -> u64 {
        self.custom_random.next_u64()
    }

    /// Makes member 1 campaign on the modelled log, the first time that all members are up.
    pub(crate) fn bootstrap(&mut self, now: Duration) {
        if !std::mem::replace(&mut self.is_bootstrapped, true)
            && let Some(raft) = self.modelled()
        {
            raft.elect(now, MemberId(1));
        }
    }

    /// Truncates the log to a restored index. Returns its new term.
    pub(crate) fn restore(&mut self, applied: LogIndex) -> Term {
        self.is_bootstrapped = false;
        self.modelled().map_or(Term(0), |raft| raft.begin_anew(applied))
    }

    /// Returns the time of the next election, unless one is scheduled or none is due yet.
    pub(crate) fn schedule_election(
        &mut self,
        now: Duration,
        timeout: Duration,
        is_healed: bool,
    ) -> Option<Duration> {
        if self.election_at.is_some() || !(self.is_bootstrapped || is_healed) {
            return None;
        }
        let jitter = self.draw(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        self.election_at = Some(now + timeout + Duration::from_millis(jitter));
        self.election_at
    }

    /// Cancels the scheduled election, because there is a leader again.
    pub(crate) fn clear_election(&mut self) {
        self.election_at = None;
    }

    /// Returns whether the election that was scheduled for this time is still to be held.
    pub(crate) fn take_election(&mut self, at: Duration) -> bool {
        self.election_at.take_if(|scheduled| *scheduled == at).is_some()
    }

    pub(crate) fn draw_candidate(
        &mut self,
        mut able: Vec<MemberId>,
        is_healed: bool,
    ) -> Option<MemberId> {
        // After the faults, only a member with the most up-to-date log is drawn. Otherwise one that cannot win could be
        // drawn any number of times, and L7 would have no bound.
        if is_healed && let Some(raft) = self.modelled() {
            let longest = able.iter().map(|member| raft.last_of(*member)).max();
            able.retain(|member| Some(raft.last_of(*member)) == longest);
        }
        able.get(usize::try_from(self.draw(able.len() as u64)).ok()?).copied()
    }

    /// Returns a random number below `end`, or 0 if `end` is 0.
    fn draw(&mut self, end: u64) -> u64 {
        self.election_random.next_u64() % end.max(1)
    }
}
