//! Time bounds for liveness checks, counted from when the [health record](super::health) shows that
//! the cluster is healthy.
//!
//! Liveness checks use no other durations. If a correct run exceeds one, correct it here, or record
//! the fault that delayed the run. Exact timing belongs to the specification.

use std::time::Duration;

use crate::scenario::{HOPS_OF_A_REQUEST, PartName, RAFT_ELECTION_TIMEOUT, Script};

/// An operation that must complete within a bound.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Promise {
    /// A forwarded request returns once its member knows of a new leader.
    Release,
    /// A Raft cluster takes the next step of a request: a member receives bytes, stores an entry or responds.
    Step,
    /// A successor leads after `stop` or `demote`.
    Handover,
    /// All members learn of an election or a commit.
    Propagation,
    /// A leader notices that a member is down.
    FailureDetection,
    /// A healthy majority of Raft members serves again (docs/operate/cluster.md).
    Failover,
    /// A failover is complete, and all members know its outcome.
    Settling,
    /// A Raft member receives `bytes` of the log, in messages of `message_bytes`.
    Transfer { bytes: u64, message_bytes: u64 },
    /// A member is added or removed; `transfer` is the time to send it the state.
    MembershipChange { transfer: Duration },
    /// Any log, including a custom one, has elected a stable leader.
    Election,
    /// The last of `leases` expired leases is revoked.
    Revoke { leases: usize },
    /// No work is pending.
    Recovery(Backlog),
}

/// The work that is pending when the faults end.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backlog {
    pub(crate) leases: usize,
    pub(crate) requests: usize,
    /// Operations of the built-in clients, which may all wait for one lock.
    pub(crate) operations: usize,
    /// The time to transfer the whole log.
    pub(crate) transfer: Duration,
    /// How long the faults have lasted.
    pub(crate) age: Duration,
}

/// The settings of a scenario on which its bounds depend.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bounds {
    /// The latency of one message and one fsync.
    hop: Duration,
    /// The latency that the modelled log adds to a request.
    log_delay: Duration,
    /// The modelled log's election timeout, or by how much that of Raft exceeds its default.
    election_timeout: Duration,
    /// The election timeout of `lessor-raft`, with which its heartbeat interval scales.
    raft_timeout: Duration,
    request_timeout: Duration,
    retry_interval: Duration,
    revoke_rate: u32,
    queue: u32,
    has_host_keys: bool,
}

impl Bounds {
    pub(crate) fn new(scenario: &Script) -> Self {
        let config = scenario.config.slowest();
        let log = scenario.log;
        let configs = scenario.config.own.values().chain([&scenario.config.all]);
        Self {
            hop: scenario.hop(),
            log_delay: log.commit + log.apply + log.confirm,
            election_timeout: if scenario.log_name == PartName::RAFT {
                scenario.raft_election_timeout().saturating_sub(RAFT_ELECTION_TIMEOUT)
            } else {
                scenario.upkeep.election_timeout.unwrap_or_default()
            },
            raft_timeout: scenario.raft_election_timeout(),
            request_timeout: config.request_timeout,
            retry_interval: config.retry_interval,
            revoke_rate: config.revoke_rate.get(),
            queue: configs.map(|config| config.queue.get()).min().unwrap_or(1),
            has_host_keys: scenario.store == PartName::REDB_KEYS,
        }
    }

    /// The time limit for `promise`.
    pub(crate) fn of(&self, promise: Promise) -> Duration {
        let secs = Duration::from_secs;
        let times = |span: Duration, count: u64| {
            span.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX))
        };
        let request = 4 * self.log_delay + 12 * self.hop;
        // A shorter timeout tightens no bound, because the transport's timers do not shrink with it.
        let timeout = self.raft_timeout.max(RAFT_ELECTION_TIMEOUT);
        match promise {
            Promise::Release => Duration::from_millis(100),
            Promise::Step => 8 * self.hop + Duration::from_millis(10),
            Promise::Handover => timeout * 4 / 5,
            Promise::Propagation => timeout,
            Promise::FailureDetection => timeout * 3 / 2,
            Promise::Failover => 4 * timeout + 60 * self.hop.saturating_sub(FAST_HOP),
            Promise::Settling => self.of(Promise::Failover) + self.of(Promise::Propagation),
            Promise::Transfer { bytes, message_bytes } => times(self.hop, bytes / message_bytes),
            // Two admin RPCs may time out first.
            Promise::MembershipChange { transfer } => (12 * timeout).saturating_add(transfer),
            Promise::Election => secs(30) + 8 * self.election_timeout + request,
            // Smoothing and the rate limit each let through at least half of `revoke_rate` per second.
            Promise::Revoke { leases } => {
                let backlog = secs(4 * leases as u64 / u64::from(self.revoke_rate.max(1)));
                (secs(10) + backlog + request).saturating_add(self.retry_interval)
            }
            Promise::Recovery(Backlog { leases, requests, operations, transfer, age }) => [
                self.of(Promise::Election),
                self.of(Promise::Revoke { leases }),
                self.of(Promise::MembershipChange { transfer }),
                times(request, requests as u64 / u64::from(self.queue.max(1))),
                times(request, 4 * operations as u64),
                self.request_timeout,
                // The backoff of a deletion doubles for as long as it fails, up to five minutes.
                secs(if self.has_host_keys { 300 } else { 0 }).min(age.saturating_mul(2)),
            ]
            .into_iter()
            .fold(Duration::ZERO, Duration::saturating_add),
        }
    }

    /// Whether round trips are well below a Raft tick, as the tighter bounds assume.
    pub(crate) fn is_fast(&self) -> bool {
        self.hop <= FAST_HOP.min(self.raft_timeout / 40)
    }

    /// Whether a Raft election can complete within the election timeout.
    pub(crate) fn allows_elections(&self) -> bool {
        self.hop <= self.raft_timeout / 5
    }

    /// Whether a request can complete within its timeout, given the network and the disks.
    pub(crate) fn allows_requests(&self, timeout: Duration) -> bool {
        HOPS_OF_A_REQUEST * self.hop <= timeout
    }
}

const FAST_HOP: Duration = Duration::from_millis(25);

#[cfg(test)]
mod tests {
    use super::*;

    fn bounds(settings: &str) -> Bounds {
        let text = format!("schema = 2\nmembers = 3\nduration = '9s'\n{settings}");
        Bounds::new(&Script::from_toml("x", &text).unwrap())
    }

    #[test]
    fn failover_bound_matches_docs() {
        assert_eq!(bounds("").of(Promise::Failover), Duration::from_secs(4));
        let slow = bounds("network.latency = '100ms'");
        assert!(!slow.is_fast() && slow.of(Promise::Failover) > Duration::from_secs(4));
    }

    #[test]
    fn recovery_grows_with_backlog() {
        let bounds = bounds("config.revoke_rate = 1");
        let of = |leases| bounds.of(Promise::Recovery(Backlog { leases, ..Backlog::default() }));
        assert!(of(1_000) >= of(0) + Duration::from_secs(1_000));
    }
}
