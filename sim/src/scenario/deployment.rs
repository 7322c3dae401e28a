//! How the members are built and operated: the `[deployment]` table.

use lessor::internal::knobs;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use super::{PartName, Script};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    /// Whether hosts open redb on storage of their own instead of a file.
    pub(crate) custom_storage: bool,
    /// Whether the writes that a failed fsync has lost stay in the page cache for the next process, as on ext4.
    pub(crate) caches_failed_writes: bool,
    /// Whether the driver reaches its log through a `Bridge`.
    pub(crate) bridged: bool,
    /// Whether the modelled log tells a deposed leader its role late, or never if it leads again by then.
    pub(crate) late_roles: bool,
    /// Whether the built-in store defers commits on the Raft host, as that of `lessor-server` does.
    pub(crate) defers_commits: bool,
    /// Whether a crash during a commit that ends too soon for it takes effect in the log's next write.
    pub(crate) defers_crashes: bool,
    /// Whether the operator registers a member's address before adding it, as `etcdctl member add` does.
    pub(crate) registers_addresses: bool,
    /// Whether the operator leaves a removed member running for a second, to verify its removal.
    pub(crate) linger: bool,
    pub(crate) max_log_bytes: u64,
    pub(crate) keep: u64,
    /// The number of heartbeats in an election timeout. Heartbeats are most of the cost of an idle member.
    pub(crate) election_ticks: u32,
    /// Whether Raft uses a custom `Transport`, which duplicates and reorders messages as the trait allows.
    pub(crate) datagrams: bool,
    pub(crate) knobs: knobs::Values,
}

/// The settings in a file.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Keys {
    custom_storage: Option<bool>,
    caches_failed_writes: Option<bool>,
    bridged: Option<bool>,
    late_roles: Option<bool>,
    defers_commits: Option<bool>,
    defers_crashes: Option<bool>,
    registers_addresses: Option<bool>,
    linger: Option<bool>,
    max_log_bytes: Option<u64>,
    keep: Option<u64>,
    election_ticks: Option<ElectionTicks>,
    datagrams: Option<bool>,
    #[serde(default, skip_serializing_if = "knobs::Values::is_empty")]
    knobs: knobs::Values,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32")]
struct ElectionTicks(u32);

impl TryFrom<u32> for ElectionTicks {
    type Error = String;

    fn try_from(ticks: u32) -> Result<Self, String> {
        match ticks {
            3..=100 => Ok(Self(ticks)),
            _ => Err(format!("it is {ticks}; use 3 to 100")),
        }
    }
}

impl Settings {
    /// Gives the absent keys the values of `lessor-server`.
    pub(crate) fn new(keys: Keys) -> Self {
        Self {
            custom_storage: keys.custom_storage.unwrap_or(false),
            caches_failed_writes: keys.caches_failed_writes.unwrap_or(false),
            bridged: keys.bridged.unwrap_or(false),
            late_roles: keys.late_roles.unwrap_or(false),
            defers_commits: keys.defers_commits.unwrap_or(true),
            defers_crashes: keys.defers_crashes.unwrap_or(false),
            registers_addresses: keys.registers_addresses.unwrap_or(true),
            linger: keys.linger.unwrap_or(false),
            keep: keys.keep.unwrap_or(10_000),
            max_log_bytes: keys.max_log_bytes.unwrap_or(32 << 20),
            election_ticks: keys.election_ticks.map_or(ELECTION_TICKS, |ticks| ticks.0),
            datagrams: keys.datagrams.unwrap_or(false),
            knobs: keys.knobs,
        }
    }

    /// The settings of a generated scenario. Its limits are so low that small runs split messages, fill windows and need
    /// snapshots.
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(7);
        Self {
            custom_storage: seed.is_multiple_of(4),
            defers_commits: seed % 3 == 1,
            defers_crashes: true,
            registers_addresses: seed.is_multiple_of(2),
            keep: 20 + random.next_u64() % 200,
            max_log_bytes: (256 << 10) << (random.next_u64() % 8),
            ..Self::new(Keys::default())
        }
    }

    pub(crate) fn check_knobs(&self, known: &[knobs::Knob]) -> Result<(), String> {
        for (name, value) in &self.knobs {
            let Some(&knobs::Knob { least, default, .. }) = known.iter().find(|it| it.name == name)
            else {
                let names = Vec::from_iter(known.iter().map(|it| it.name)).join(", ");
                return Err(format!("unknown knob {name:?}; this program has: {names}"));
            };
            if !(least..=default).contains(value) {
                return Err(format!("the knob {name} is {value}; use {least} to {default}"));
            }
        }
        Ok(())
    }

    /// Returns the keys of all settings that have an effect with the scenario's store and log.
    pub(crate) fn keys(&self, scenario: &Script) -> Keys {
        let is_raft = scenario.log_name == PartName::RAFT;
        Keys {
            custom_storage: (scenario.store != PartName::JOURNAL).then_some(self.custom_storage),
            caches_failed_writes: self.caches_failed_writes.then_some(true),
            bridged: self.bridged.then_some(true),
            late_roles: self.late_roles.then_some(true),
            defers_commits: is_raft.then_some(self.defers_commits),
            defers_crashes: (is_raft && self.defers_crashes).then_some(true),
            registers_addresses: is_raft.then_some(self.registers_addresses),
            linger: self.linger.then_some(true),
            max_log_bytes: is_raft.then_some(self.max_log_bytes),
            keep: is_raft.then_some(self.keep),
            election_ticks: (self.election_ticks != ELECTION_TICKS)
                .then_some(ElectionTicks(self.election_ticks)),
            datagrams: self.datagrams.then_some(true),
            knobs: self.knobs.clone(),
        }
    }
}

/// The default number of heartbeats in an election timeout, as in production.
const ELECTION_TICKS: u32 = 10;
