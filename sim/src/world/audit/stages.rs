//! The stages of an audit, and its probes.

use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, RequestError, Response};

use super::reader::ReadBack;
use crate::env::probe::Probe;
use crate::judge::PropertyDef;
use crate::judge::obligation::{Healthy, Obligation, WAKE_UP};

pub(crate) struct Audit {
    began: Duration,
    bound: Duration,
    stage: Stage,
    probes: Vec<Probe>,
    /// Starts once the probes have left nothing pending.
    read_back: Option<ReadBack>,
    /// When the lease that a probe has abandoned is due.
    abandoned_until: Duration,
}

#[derive(Clone, Copy)]
enum Stage {
    /// Waits for the obligations that the workload has left pending.
    Draining,
    Probing {
        since: Duration,
    },
    /// Waits for the obligations that the probes have left pending. Later ones come from guards and checkpoints, which
    /// never stop, so they are ignored.
    Probed {
        since: Duration,
        until: Duration,
    },
}

impl Audit {
    pub(crate) fn new(began: Duration, bound: Duration) -> Self {
        Self {
            began,
            bound,
            stage: Stage::Draining,
            probes: Vec::new(),
            read_back: None,
            abandoned_until: Duration::ZERO,
        }
    }

    /// Starts a probe at each member. Returns `None` if the probes have already run.
    pub(crate) fn start_probes(
        &mut self,
        now: Duration,
        members: &[MemberId],
        min_ttl: Duration,
        has_watch: bool,
    ) -> Option<&[Probe]> {
        let Stage::Draining = self.stage else { return None };
        let awaits_expiry = min_ttl <= LONGEST_AWAITED_TTL;
        let probe = |member| Probe::new(member, awaits_expiry && member == members[0], has_watch);
        self.probes = members.iter().copied().map(probe).collect();
        self.stage = Stage::Probing { since: now };
        Some(&self.probes)
    }

    /// Advances the stage, and keeps only the obligations that it waits for.
    pub(crate) fn retain_awaited(&mut self, now: Duration, pending: &mut Vec<Obligation>) {
        if let Stage::Probing { since } = self.stage
            && self.probes.iter().all(Probe::is_done)
        {
            self.stage = Stage::Probed { since, until: now };
        }
        let until = match self.stage {
            Stage::Draining => self.began,
            Stage::Probing { .. } => now,
            Stage::Probed { until, .. } => until,
        };
        pending.retain(|obligation| match obligation.property {
            WAKE_UP => obligation.since < self.began + LONGEST_AUDIT,
            property if property == PropertyDef::L1 => {
                obligation.since <= until.max(self.abandoned_until)
            }
            _ => obligation.since <= until,
        });
        pending.extend(self.read_back.as_ref().and_then(ReadBack::obligation));
    }

    pub(crate) fn start_read_back(&mut self, read_back: ReadBack) {
        self.read_back = Some(read_back);
    }

    pub(crate) fn has_read_back(&self) -> bool {
        self.read_back.is_some()
    }

    pub(crate) fn read_back_mut(&mut self) -> Option<&mut ReadBack> {
        self.read_back.as_mut()
    }

    /// The deadline of this stage, for members that have been healthy since `since`.
    pub(crate) fn deadline(&self, since: Duration) -> Healthy {
        Healthy { since: since.max(self.stage_began()), bound: self.bound }
    }

    /// When to check again; `None` if the audit has run for too long.
    pub(crate) fn next_poll(&self, now: Duration) -> Option<Duration> {
        // If the settings make the bound practically infinite, a long wait would prove nothing.
        let limit = if self.bound < LONGEST_AUDIT { 2 * LONGEST_AUDIT } else { LONGEST_AUDIT / 30 };
        (now < self.began + limit).then(|| back_off(now, self.stage_began()))
    }

    pub(crate) fn probe_request(&self, number: usize) -> Option<(MemberId, Request)> {
        self.probes[number].request()
    }

    /// Returns when the probe sends its next request.
    pub(crate) fn handle_response(
        &mut self,
        now: Duration,
        number: usize,
        response: &Result<Response, RequestError>,
    ) -> Duration {
        if let Ok(Response::Granted { ttl, .. }) = response
            && ttl.as_duration() <= LONGEST_AWAITED_TTL
        {
            // Twice the TTL allows for a slow clock or a promotion in between.
            self.abandoned_until = now + 2 * ttl.as_duration();
        }
        if self.probes[number].handle_response(response) { now } else { back_off(now, self.began) }
    }

    /// Returns whether the probe continues.
    pub(crate) fn handle_watch(&mut self, number: usize, holder: Option<LeaseId>) -> bool {
        self.probes[number].handle_watch(holder)
    }

    pub(crate) fn unfinished_probes(&self) -> impl Iterator<Item = Obligation> {
        self.probes.iter().filter_map(|probe| {
            Some(
                Obligation::new(PropertyDef::L12, Duration::ZERO, probe.pending()?)
                    .at(probe.member),
            )
        })
    }

    fn stage_began(&self) -> Duration {
        match self.stage {
            Stage::Draining => self.began,
            Stage::Probing { since } | Stage::Probed { since, .. } => since,
        }
    }
}

pub(super) fn back_off(now: Duration, since: Duration) -> Duration {
    now + POLL_INTERVAL.max((now - since) / 16)
}

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The audit waits for a lease of its own to expire, unless the minimum TTL exceeds this.
const LONGEST_AWAITED_TTL: Duration = Duration::from_secs(10);
const LONGEST_AUDIT: Duration = Duration::from_secs(3_600);
