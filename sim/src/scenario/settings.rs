//! A scenario's settings: members, log, disks, network, clocks and the liveness phase.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Config, MemberId};
use serde::{Deserialize, Serialize};

use super::check;
use crate::model::clock::Clock;

/// The settings of the members.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Configs {
    /// The settings of members without an override.
    pub all: Config,
    /// Overrides for single members.
    pub own: BTreeMap<MemberId, Config>,
}

impl Configs {
    /// The settings of a member.
    #[must_use]
    pub fn of(&self, member: MemberId) -> &Config {
        self.own.get(&member).unwrap_or(&self.all)
    }

    /// Combines the slowest value of each setting over all members, which gives time bounds that
    /// hold under any leader.
    #[must_use]
    pub fn slowest(&self) -> Config {
        let mut slowest = self.all.clone();
        for own in self.own.values() {
            slowest.min_ttl = slowest.min_ttl.max(own.min_ttl);
            slowest.revoke_rate = slowest.revoke_rate.min(own.revoke_rate);
            slowest.retry_interval = slowest.retry_interval.max(own.retry_interval);
            slowest.checkpoint_interval = slowest.checkpoint_interval.max(own.checkpoint_interval);
            slowest.extend = slowest.extend.max(own.extend);
            slowest.request_timeout = slowest.request_timeout.max(own.request_timeout);
            slowest.subscriber_patience = slowest.subscriber_patience.max(own.subscriber_patience);
        }
        slowest
    }

    /// Sets every member's salt for the lease IDs that it picks.
    pub fn salt_ids(&mut self, salt: u64) {
        for config in self.own.values_mut().chain([&mut self.all]) {
            config.id_salt = Some(salt);
        }
    }
}

/// Automatic elections and compaction of the modelled log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Upkeep {
    /// How long the cluster may lack a leader with a majority before another member is elected. By
    /// default only steps elect.
    pub election_timeout: Option<Duration>,
    /// The number of entries after which a member compacts its log; by default it never does.
    pub compact_every: Option<u64>,
}

impl Upkeep {
    /// The settings of a file without a `[config]`, which are those of `lessor-server` with this election timeout.
    pub(crate) fn default_config(self) -> Config {
        let config = Config::default();
        match self.election_timeout {
            Some(timeout) => config.with_election_timeout(timeout),
            None => config,
        }
    }
}

/// The disks of all members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Disks {
    /// The latency of each commit and of other disk access; 1 ms by default.
    pub latency: Duration,
}

impl Default for Disks {
    fn default() -> Self {
        Self { latency: Duration::from_millis(1) }
    }
}

/// The network between members. It does not apply to the clients' links.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NetworkSettings {
    /// The minimum latency of a message, in addition to the log's delays.
    pub latency: Duration,
    /// The maximum random extra latency.
    pub jitter: Duration,
    /// The probability that a message between members is lost, in parts per million.
    pub loss_ppm: u32,
    /// The probability that a message between members is duplicated, in parts per million.
    pub duplicate_ppm: u32,
}

/// The clocks of members and clients, each of which can drift.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Clocks {
    /// The maximum drift that clients allow for, in parts per million.
    pub bound_ppm: u32,
    /// The drift of the clients' clocks, in parts per million.
    pub lessees_ppm: i32,
    /// Overrides for single members.
    pub members: Vec<MemberClock>,
}

impl Clocks {
    /// A member's initial clock reading. By default each member has a different epoch.
    #[must_use]
    pub fn offset(&self, member: MemberId) -> Duration {
        self.of(member).map_or(check::default_offset(member), |clock| clock.offset)
    }

    /// A member's initial drift, in parts per million.
    #[must_use]
    pub fn drift_ppm(&self, member: MemberId) -> i32 {
        self.of(member).map_or(0, |clock| clock.drift_ppm)
    }

    /// The clients' clock reading at virtual time `now`.
    #[must_use]
    pub fn of_lessees(&self, now: Duration) -> Duration {
        let shown = Clock::new(Duration::ZERO, self.lessees_ppm).read(now);
        Duration::from_nanos(shown.as_nanos())
    }

    fn of(&self, member: MemberId) -> Option<&MemberClock> {
        self.members.iter().find(|clock| clock.member == member)
    }
}

/// The initial state of a member's clock.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberClock {
    pub member: MemberId,
    /// The initial reading; by default the member's number in hours.
    pub offset: Duration,
    /// The drift, in parts per million.
    pub drift_ppm: i32,
}

/// The liveness phase: faults end, and the cluster must make progress.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ending {
    pub at: Duration,
    /// The majority that heals; empty means all members. The other members keep their faults, and are partitioned from
    /// the majority.
    pub core: Vec<MemberId>,
}

/// The modelled log's minimum delays, in addition to network latency.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delays {
    /// From a proposal to its commit.
    pub commit: Duration,
    /// From a commit to its delivery to a follower.
    pub apply: Duration,
    /// From a ReadIndex request to its response.
    pub confirm: Duration,
}

/// Which of a member's proposals are lost in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    /// Revokes, so that the primary must retry them.
    #[serde(rename = "expired")]
    Revokes,
    /// Checkpoints.
    Checkpoints,
    /// Any proposal.
    Proposals,
    /// Checkpoint resets, for which a renew waits.
    Unsets,
}

impl Loss {
    /// A plural noun for these proposals.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Self::Revokes => "revokes",
            Self::Checkpoints => "checkpoints",
            Self::Proposals => "proposals",
            Self::Unsets => "checkpoint resets",
        }
    }
}

/// What a power cut does to unsynced disk operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unsynced {
    /// All are lost.
    #[default]
    Drop,
    /// All survive.
    Keep,
    /// Each is independently kept, dropped or torn, at random. A torn write keeps some but not all
    /// of its 512-byte sectors. A change of length, or a write within one sector, is never torn.
    Tear,
}
