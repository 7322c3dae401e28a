//! The engine's metrics, exported through the `metrics` facade. docs/operate/monitoring.md lists them.

use metrics::{
    Counter, Gauge, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram,
};

use super::Runtime;
use crate::member::stats::Stats;
use crate::{Instant, Output, Response};

/// The metrics of one engine. Counters and gauges are summed over the engines of a process; an engine that exits
/// subtracts its share from the gauges.
pub(super) struct Metrics {
    granted: Counter,
    revoked: Counter,
    renewed: Counter,
    expired: Counter,
    missed: Counter,
    ttl: Histogram,
    commit: Histogram,
    flush: Histogram,
    leases: Level,
    undeleted: Level,
    waiting: Level,
    pending: Level,
    held: Level,
    primary: Level,
    /// The start of the commit or flush in flight.
    commit_began: Option<Instant>,
}

/// The gauge values.
pub(super) struct Levels {
    pub(super) leases: usize,
    pub(super) undeleted: usize,
    pub(super) waiting: usize,
    pub(super) pending: usize,
    pub(super) held: usize,
    pub(super) primary: bool,
}

impl Metrics {
    /// Registers with the currently installed recorder.
    pub(super) fn new() -> Self {
        describe();
        Self {
            granted: counter!(GRANTED),
            revoked: counter!(REVOKED),
            renewed: counter!(RENEWED),
            expired: counter!(EXPIRED),
            missed: counter!(MISSED),
            ttl: histogram!(TTL),
            commit: histogram!(COMMIT),
            flush: histogram!(FLUSH),
            leases: Level::of(gauge!(LEASES)),
            undeleted: Level::of(gauge!(UNDELETED)),
            waiting: Level::of(gauge!(WAITING)),
            pending: Level::of(gauge!(PENDING)),
            held: Level::of(gauge!(HELD)),
            primary: Level::of(gauge!(PRIMARY)),
            commit_began: None,
        }
    }

    /// Counts what the member has applied since this was called last.
    pub(super) fn applied(&self, stats: &mut Stats) {
        self.granted.increment(stats.granted.len() as u64);
        self.revoked.increment(stats.revoked);
        for ttl in &stats.granted {
            self.ttl.record(ttl.as_duration());
        }
        stats.clear();
    }

    pub(super) fn output(&self, output: &Output) {
        match output {
            Output::Answer { answer: Ok(Response::Renewed { .. }), .. } => {
                self.renewed.increment(1);
            }
            Output::Expired(batch) => self.expired.increment(batch.leases.len() as u64),
            Output::Answer { .. }
            | Output::Propose(_)
            | Output::Confirm(_)
            | Output::Campaign
            | Output::Resign
            | Output::Commit(_)
            | Output::Waits(_) => {}
        }
    }

    /// Counts a batch missed by this many subscribers.
    pub(super) fn missed(&self, subscribers: usize) {
        self.missed.increment(subscribers as u64);
    }

    pub(super) fn commit_begins(&mut self, runtime: &impl Runtime) {
        self.commit_began = Some(runtime.now());
    }

    pub(super) fn commit_ends(&mut self, now: Instant) {
        if let Some(began) = self.commit_began.take() {
            self.commit.record(now.saturating_since(began));
        }
    }

    pub(super) fn flush_ends(&mut self, now: Instant) {
        if let Some(began) = self.commit_began.take() {
            self.flush.record(now.saturating_since(began));
        }
    }

    pub(super) fn show(&mut self, levels: &Levels) {
        self.leases.set(levels.leases);
        self.undeleted.set(levels.undeleted);
        self.waiting.set(levels.waiting);
        self.pending.set(levels.pending);
        self.held.set(levels.held);
        self.primary.set(levels.primary.into());
    }
}

/// One engine's share of a gauge.
struct Level {
    gauge: Gauge,
    part: usize,
}

impl Level {
    /// Registers the gauge, so that it is exported even at zero.
    fn of(gauge: Gauge) -> Self {
        gauge.increment(0.0);
        Self { gauge, part: 0 }
    }

    fn set(&mut self, part: usize) {
        if part != self.part {
            self.gauge.increment(part as f64 - self.part as f64);
            self.part = part;
        }
    }
}

impl Drop for Level {
    fn drop(&mut self) {
        self.set(0);
    }
}

fn describe() {
    describe_counter!(GRANTED, Unit::Count, "Leases granted.");
    describe_counter!(REVOKED, Unit::Count, "Leases revoked, including expired ones.");
    describe_counter!(RENEWED, Unit::Count, "Successful renews.");
    describe_counter!(
        EXPIRED,
        Unit::Count,
        "The leases that have expired; one whose revoke was lost counts again."
    );
    describe_counter!(
        MISSED,
        Unit::Count,
        "The batches of expired leases that a subscriber has missed, counted for each subscriber."
    );
    describe_histogram!(TTL, Unit::Seconds, "TTLs of granted leases.");
    describe_histogram!(COMMIT, Unit::Seconds, "Commit duration, including fsync.");
    describe_histogram!(FLUSH, Unit::Seconds, "Time to store deferred commits.");
    describe_gauge!(LEASES, Unit::Count, "Current leases.");
    describe_gauge!(
        UNDELETED,
        Unit::Count,
        "The leases that have ended though their items could not be deleted yet."
    );
    describe_gauge!(WAITING, Unit::Count, "Renews waiting for a revoke or a checkpoint reset.");
    describe_gauge!(PENDING, Unit::Count, "Requests in flight.");
    describe_gauge!(HELD, Unit::Count, "Expired batches blocked by a subscriber's full buffer.");
    describe_gauge!(PRIMARY, Unit::Count, "1 if this member is the primary, else 0.");
}

const GRANTED: &str = "lessor_lease_granted_total";
const REVOKED: &str = "lessor_lease_revoked_total";
const RENEWED: &str = "lessor_lease_renewed_total";
const EXPIRED: &str = "lessor_lease_expired_total";
const MISSED: &str = "lessor_expired_batches_missed_total";
const TTL: &str = "lessor_lease_ttl_seconds";
const COMMIT: &str = "lessor_backend_commit_duration_seconds";
const FLUSH: &str = "lessor_backend_flush_duration_seconds";
const LEASES: &str = "lessor_leases";
const UNDELETED: &str = "lessor_leases_undeleted";
const WAITING: &str = "lessor_renews_waiting";
const PENDING: &str = "lessor_requests_pending";
const HELD: &str = "lessor_expired_batches_held";
const PRIMARY: &str = "lessor_is_primary";
