//! Picks a candidate when there is no leader.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use super::agenda::Due;
use super::{Phase, World};

/// What decides about the next election.
pub(super) struct Elections {
    random: ChaCha8Rng,
    /// Whether all members were up once, so that the first leader was elected.
    pub(super) all_were_up: bool,
    /// Since when no leader has a quorum.
    unled_since: Option<Duration>,
}

impl Elections {
    pub(super) fn new(random: ChaCha8Rng) -> Self {
        Self { random, all_were_up: false, unled_since: None }
    }

    pub(super) fn draw_from(&mut self, random: ChaCha8Rng) {
        self.random = random;
    }

    /// A number below `end`; 0 if that is 0.
    fn draw(&mut self, end: u64) -> u64 {
        self.random.next_u64() % end.max(1)
    }
}

impl World {
    /// Elects a member that can lead in place of a leader that cannot.
    pub(super) fn hold_election(&mut self) {
        self.elections.unled_since = None;
        if self.is_led() {
            return;
        }
        let mut able: Vec<_> = self.members().filter(|m| self.can_lead(*m)).collect();
        // Otherwise a member that cannot win could be drawn any number of times, and L7 would have no bound.
        if self.phase != Phase::Faulty
            && let Some(raft) = self.log.modelled()
        {
            let longest = able.iter().map(|member| raft.last_of(*member)).max();
            able.retain(|member| Some(raft.last_of(*member)) == longest);
        }
        let drawn = self.elections.draw(able.len() as u64);
        if let Some(candidate) = usize::try_from(drawn).ok().and_then(|drawn| able.get(drawn)) {
            self.injected.campaigns(*candidate, false);
            self.order(|raft, now| raft.elect(now, *candidate));
        }
    }

    /// Plans an election if leaderless and the scenario has a timeout for it, as each has at the end:
    /// a leader may be deposed then too, by a peer that was cut off and is in a later term.
    pub(super) fn watch_leader(&mut self) {
        let at_the_end = (self.phase != Phase::Faulty).then_some(ELECTION);
        let Some(timeout) = self.scenario.upkeep.election_timeout.or(at_the_end) else { return };
        if self.is_led() {
            self.elections.unled_since = None;
        } else if (self.elections.all_were_up || self.phase != Phase::Faulty)
            && self.elections.unled_since.is_none()
        {
            self.elections.unled_since = Some(self.now);
            let late = self.elections.draw(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
            let at = self.now + timeout + Duration::from_millis(late);
            self.agenda.plan(at, Due::Elect);
        }
    }
}

/// In the ending, a member is elected after this long without a leader, or up to twice as long.
const ELECTION: Duration = Duration::from_secs(2);
