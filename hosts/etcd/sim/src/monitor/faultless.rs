//! The stricter warnings of a run without faults, where nothing excuses a lost lease. They cover ended processes too.

use std::time::Duration;

use lessor_etcd::proto::mvccpb::event::EventType;
use lessor_sim::internal::server::{EARLY_EXIT, OPAQUE_CLIENT, Severity, UNRENEWED_LEASE, Warning};

use super::record::{Hold, Lease};
use super::warnings::{Comparison, how_to_allow};
use crate::describe;

/// Longer than a few round trips without faults, and shorter than any TTL.
const MOMENT: Duration = Duration::from_millis(500);

impl Comparison<'_> {
    pub(super) fn faultless(&self) -> Vec<Warning> {
        if self.record.is_opaque {
            let text =
                "compresses its messages, so it is not judged. Turn compression off in the test";
            return vec![self.unjudged(OPAQUE_CLIENT, text.to_owned())];
        }
        let holds = self.record.holds.iter().filter(|(key, _)| !self.may_lose(key));
        let holds = holds.map(|(key, hold)| {
            let lease = self.record.leases.get(hold.lease)?;
            if self.caller.is_alive() {
                self.closed_stream(key, hold, lease)
            } else {
                self.early_return(key, lease)
            }
        });
        holds.chain([self.late_renew()]).flatten().collect()
    }

    /// The process has opened a keep-alive stream at the grant, which gains no time by itself, and then closed it.
    fn closed_stream(&self, key: &[u8], hold: &Hold, lease: &Lease) -> Option<Warning> {
        let loss = self.unexcused_loss(key, hold).filter(|loss| loss.kind == EventType::Delete)?;
        let is_only_opened = lease.renews == 1 && lease.alive_at < lease.granted_at + MOMENT;
        if !is_only_opened
            || !was_due(lease, loss.at)
            || self.record.calls.contains_key(&lease.stream?)
        {
            return None;
        }
        let text = format!(
            "has lost the key {} at {:.1?}, without any fault. It opened a keep-alive stream for lease {}, and closed it \
             without a further renew. Keep the stream's keeper, and call `keep_alive` in a loop. If the key is meant to \
             expire, {}",
            describe::key(key),
            loss.at,
            hold.lease,
            how_to_allow(key)
        );
        Some(Warning {
            severity: Severity::Uncertain,
            ..self.warning(UNRENEWED_LEASE, loss.at, text)
        })
    }

    /// The process was told that the lease of one of its keys has expired. A test may provoke that on purpose.
    fn late_renew(&self) -> Option<Warning> {
        self.record.lapses.iter().find_map(|(key, &(id, at))| {
            self.record.leases.get(id).filter(|lease| was_due(lease, at) && !self.may_lose(key))?;
            let text = format!(
                "is told at {at:.1?}, without any fault, that lease {id} of the key {} has expired. Renew it at least \
                 three times per TTL, also while waiting for a lock or an election. If the key is meant to expire, {}",
                describe::key(key), how_to_allow(key)
            );
            Some(Warning { severity: Severity::Uncertain, ..self.warning(UNRENEWED_LEASE, at, text) })
        })
    }

    /// The process has returned while it was renewing a key. Under faults, no run can show whether it recovers.
    fn early_return(&self, key: &[u8], lease: &Lease) -> Option<Warning> {
        let at = self.caller.returned_at().filter(|at| *at < lease.renewed_until)?;
        let text = format!(
            "returns `Ok` at {at:.1?} while it holds the key {}, and so ends too early to be judged: warnings need a \
             running process. Let it run without a time limit",
            describe::key(key)
        );
        Some(self.unjudged(EARLY_EXIT, text))
    }

    fn unjudged(&self, kind: &str, text: String) -> Warning {
        Warning { severity: Severity::Unjudged, ..self.warning(kind, self.now, text) }
    }
}

/// Whether a lease had run out by this time. Otherwise another client has revoked it, or deleted its key.
fn was_due(lease: &Lease, at: Duration) -> bool {
    at + MOMENT >= lease.renewed_until
}
