//! The settings of a lease engine: plain values, with etcd's as the defaults.

use core::fmt;
use core::num::NonZeroU32;
use core::time::Duration;

use crate::Ttl;

/// The settings of a lease engine.
///
/// No replicated state depends on them, so members may have different settings.
///
/// Any release may add settings. So start from the [default](Self::default) and change it, by methods or
/// by fields:
///
/// ```
/// use std::time::Duration;
///
/// use lessor::{Config, Ttl};
///
/// let config = Config::default().with_min_ttl(Ttl::from_secs(5)).with_extend(Duration::ZERO);
/// assert_eq!(config.retry_interval, Duration::from_secs(3));
/// ```
///
/// With the feature `serde` it is a map of its fields. Fields may be left out; unknown ones are rejected. Times are
/// whole milliseconds, rounded up; `u64::MAX` is [`Duration::MAX`]. As JSON:
///
/// ```
/// # #[cfg(feature = "serde")]
/// # fn main() -> Result<(), serde_json::Error> {
/// let config: lessor::Config = serde_json::from_str(r#"{ "min_ttl": 5000, "revoke_rate": 200 }"#)?;
/// assert_eq!(config.min_ttl, lessor::Ttl::from_secs(5));
/// assert_eq!(config.queue, lessor::Config::default().queue);
/// # Ok(()) }
/// # #[cfg(not(feature = "serde"))]
/// # fn main() {}
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[non_exhaustive]
pub struct Config {
    /// The shortest TTL. [`Member`](crate::Member) raises shorter ones to it when it *proposes* a grant. The lessor
    /// itself never raises one, because members may have different settings.
    ///
    /// At most [`Ttl::MAX`]. A driver with a larger one cannot be opened.
    ///
    /// Default 2 s (etcd: `minTTL`, from 10 election ticks of 100 ms; rounded up from 1.5 s).
    pub min_ttl: Ttl,
    /// The maximum number of expired leases emitted per second, at most half of them in any half second. A rate of 1
    /// emits one per second.
    ///
    /// Default 1000 a second (etcd: `defaultLeaseRevokeRate`).
    pub revoke_rate: NonZeroU32,
    /// The time after which an expired lease that was not revoked is emitted again.
    ///
    /// Default 3 s (etcd: `defaultExpiredleaseRetryInterval`). Zero is taken as 1 ms.
    #[cfg_attr(feature = "serde", serde(with = "millis"))]
    pub retry_interval: Duration,
    /// The time between two checkpoints of a lease. A lease with no more time left than this is not
    /// checkpointed.
    ///
    /// Default 5 min (etcd: `defaultLeaseCheckpointInterval`). Zero is taken as 1 ms;
    /// [`Duration::MAX`] turns checkpoints off.
    #[cfg_attr(feature = "serde", serde(with = "millis"))]
    pub checkpoint_interval: Duration,
    /// The time that a promotion adds to every lease, for the lessees that could not reach a primary.
    ///
    /// Default 1 s (etcd: the election timeout).
    #[cfg_attr(feature = "serde", serde(with = "millis"))]
    pub extend: Duration,
    /// How long a request may wait before it fails with [`RequestError::Unknown`](crate::RequestError::Unknown).
    ///
    /// Default 7 s (etcd: `ReqTimeout`, 5 s and two election timeouts).
    #[cfg_attr(feature = "serde", serde(with = "millis"))]
    pub request_timeout: Duration,
    /// How long a stalled subscriber can delay the revokes of expired leases. After that it misses batches, and its
    /// stream says how many. Several slow subscribers share this time.
    ///
    /// Default 10 s (etcd: none, it drops immediately). With zero a subscriber with a full buffer misses batches
    /// immediately; with [`Duration::MAX`] it can delay revokes forever.
    #[cfg_attr(feature = "serde", serde(with = "millis"))]
    #[doc(alias = "subscriber_timeout")]
    #[cfg_attr(feature = "serde", serde(alias = "subscriber_timeout"))]
    pub subscriber_patience: Duration,
    /// The maximum number of requests in flight in a driver; further callers wait. Renews are exempt, so that a slow
    /// disk cannot make a lease expire.
    ///
    /// Default 4096.
    pub queue: NonZeroU32,
    /// The maximum number of items or log entries applied, or leases sorted for listings, in one step.
    /// Other requests are served between chunks, so this bounds their latency.
    ///
    /// Default 1000, a few milliseconds (etcd: none, a large command holds up all others).
    // Stored settings and event files have the first name.
    #[cfg_attr(feature = "serde", serde(rename = "piece", alias = "chunk_size"))]
    pub chunk_size: NonZeroU32,
    /// The secret key of the hash index, which protects against IDs that are chosen to collide. Nothing observable
    /// depends on it.
    ///
    /// Default `None`: `open`, a driver on `LocalLog` and `Standalone` use a random one, anything else uses zero.
    pub hash_key: Option<u128>,
    /// A number that is mixed into the IDs that a [`Member`](crate::Member) picks, so that two engines pick different
    /// ones. Equal salts give equal IDs in equal terms.
    ///
    /// The IDs are positive and below 2⁵³, so they are exact in JSON.
    ///
    /// The IDs of a term count up from a base that is derived from the salt and the term. IDs are therefore not secret:
    /// a lessee can guess those of others. A store that is restored from an older copy repeats its terms, so a
    /// standalone engine needs a new salt each time it is opened, or it may pick an ID that a lessee still holds. A
    /// group with a persistent log needs no new salt.
    ///
    /// Default `None`: `open`, a driver on `LocalLog` and `Standalone` use a random one on each start, another driver uses the salt
    /// of its store (`Stored::id_salt`), and a bare member uses zero. `Replica::open` takes the salt as an argument instead.
    pub id_salt: Option<u64>,
    /// The longest TTL that guards a lock. After an announced recovery, the engine waits this long plus
    /// 2 s before it serves, so that the holders of lost locks have given up. Zero skips the wait.
    ///
    /// Default `None`: the longest TTL among the recovered leases, and at least 60 s. A TTL of over
    /// 300 s counts only if its lease holds or awaits a `Mutex` or an `Election`, or one of etcd's.
    #[cfg_attr(feature = "serde", serde(with = "optional_millis"))]
    pub lock_ttl: Option<Duration>,
}

impl Config {
    /// Derives two settings from the log's election timeout, as etcd does, so that leases outlast a failover.
    /// [`min_ttl`](Self::min_ttl) becomes one and a half timeouts, rounded up to whole seconds, and
    /// [`extend`](Self::extend) becomes one timeout. The defaults are those for 1 s.
    ///
    /// ```
    /// # use std::time::Duration;
    /// let config = lessor::Config::default().with_election_timeout(Duration::from_secs(5));
    /// assert_eq!((config.min_ttl, config.extend), (lessor::Ttl::from_secs(8), Duration::from_secs(5)));
    /// ```
    #[must_use]
    pub fn with_election_timeout(self, timeout: Duration) -> Self {
        let secs = u64::try_from((timeout.as_millis() * 3 / 2).div_ceil(1_000)).unwrap_or(u64::MAX);
        self.with_min_ttl(Ttl::from(Duration::from_secs(secs)).min(Ttl::MAX)).with_extend(timeout)
    }

    /// Sets [`min_ttl`](Self::min_ttl).
    #[must_use]
    pub fn with_min_ttl(mut self, min_ttl: impl Into<Ttl>) -> Self {
        self.min_ttl = min_ttl.into();
        self
    }

    /// Sets [`revoke_rate`](Self::revoke_rate).
    #[must_use]
    pub fn with_revoke_rate(mut self, revoke_rate: NonZeroU32) -> Self {
        self.revoke_rate = revoke_rate;
        self
    }

    /// Sets [`retry_interval`](Self::retry_interval).
    #[must_use]
    pub fn with_retry_interval(mut self, retry_interval: Duration) -> Self {
        self.retry_interval = retry_interval;
        self
    }

    /// Sets [`checkpoint_interval`](Self::checkpoint_interval).
    #[must_use]
    pub fn with_checkpoint_interval(mut self, checkpoint_interval: Duration) -> Self {
        self.checkpoint_interval = checkpoint_interval;
        self
    }

    /// Sets [`extend`](Self::extend).
    #[must_use]
    pub fn with_extend(mut self, extend: Duration) -> Self {
        self.extend = extend;
        self
    }

    /// Sets [`request_timeout`](Self::request_timeout).
    #[must_use]
    pub fn with_request_timeout(mut self, request_timeout: Duration) -> Self {
        self.request_timeout = request_timeout;
        self
    }

    /// Sets [`subscriber_patience`](Self::subscriber_patience).
    #[must_use]
    pub fn with_subscriber_timeout(mut self, subscriber_patience: Duration) -> Self {
        self.subscriber_patience = subscriber_patience;
        self
    }

    /// Sets [`queue`](Self::queue).
    #[must_use]
    pub fn with_queue(mut self, queue: NonZeroU32) -> Self {
        self.queue = queue;
        self
    }

    /// Sets [`chunk_size`](Self::chunk_size).
    #[must_use]
    pub fn with_chunk_size(mut self, chunk_size: NonZeroU32) -> Self {
        self.chunk_size = chunk_size;
        self
    }

    /// Sets [`hash_key`](Self::hash_key).
    #[must_use]
    pub fn with_hash_key(mut self, hash_key: impl Into<Option<u128>>) -> Self {
        self.hash_key = hash_key.into();
        self
    }

    /// Sets [`id_salt`](Self::id_salt).
    #[must_use]
    pub fn with_id_salt(mut self, id_salt: impl Into<Option<u64>>) -> Self {
        self.id_salt = id_salt.into();
        self
    }

    /// Sets [`lock_ttl`](Self::lock_ttl).
    #[must_use]
    pub fn with_lock_ttl(mut self, lock_ttl: Duration) -> Self {
        self.lock_ttl = Some(lock_ttl);
        self
    }

    /// Checks the settings. A driver does so when it is opened.
    ///
    /// # Errors
    ///
    /// The first invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.min_ttl > Ttl::MAX {
            return Err(ConfigError::MinTtlTooLarge(self.min_ttl));
        }
        Ok(())
    }
}

/// Why a [`Config`] is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ConfigError {
    /// [`Config::min_ttl`] is above [`Ttl::MAX`], so no TTL can be raised to it.
    MinTtlTooLarge(Ttl),
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MinTtlTooLarge(min_ttl) => write!(
                f,
                "min_ttl of {} ms exceeds the maximum TTL of {} ms; lower it",
                min_ttl.as_millis(),
                Ttl::MAX.as_millis()
            ),
        }
    }
}

impl core::error::Error for ConfigError {}

impl Default for Config {
    fn default() -> Self {
        Self {
            min_ttl: Ttl::from_secs(2),
            revoke_rate: const { NonZeroU32::new(1_000).unwrap() },
            retry_interval: Duration::from_secs(3),
            checkpoint_interval: Duration::from_secs(300),
            extend: Duration::from_secs(1),
            request_timeout: Duration::from_secs(7),
            subscriber_patience: Duration::from_secs(10),
            queue: const { NonZeroU32::new(4_096).unwrap() },
            chunk_size: const { NonZeroU32::new(1_000).unwrap() },
            hash_key: None,
            id_salt: None,
            lock_ttl: None,
        }
    }
}

/// Encodes durations as whole milliseconds, rounded up like a [`Ttl`].
#[cfg(feature = "serde")]
pub(crate) mod millis {
    use core::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(span: &Duration, to: S) -> Result<S::Ok, S::Error> {
        let millis = span.as_nanos().div_ceil(1_000_000);
        to.serialize_u64(u64::try_from(millis).unwrap_or(u64::MAX))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        Ok(match u64::deserialize(from)? {
            u64::MAX => Duration::MAX,
            millis => Duration::from_millis(millis),
        })
    }
}

#[cfg(feature = "serde")]
mod optional_millis {
    use core::time::Duration;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Millis(#[serde(with = "super::millis")] Duration);

    pub(super) fn serialize<S: Serializer>(
        span: &Option<Duration>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        span.map(Millis).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Duration>, D::Error> {
        Ok(Option::deserialize(from)?.map(|Millis(span)| span))
    }
}
