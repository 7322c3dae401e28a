//! One lease in the table.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::in_flight::InFlight;
use super::items::Items;
#[cfg(feature = "recording")]
use crate::recording::state as record;
use crate::{Instant, Item, LeaseId, LeaseRecord, Ticket, Ttl};

/// One lease: the hot fields that every renew touches, and a box for the cold ones.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) id: LeaseId,
    pub(crate) ttl: Ttl,
    pub(super) expiry: Instant,
    pub(super) cold: Option<Box<Cold>>,
}

/// Fields that most leases do not need.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cold {
    /// See [`LeaseRecord::remaining`].
    pub(crate) remaining: Option<Ttl>,
    pub(super) items: Items,
    renewing: Option<Box<Renewing>>,
}

/// A lease's in-flight checkpoints and waiting renews.
#[derive(Clone, Debug, Default)]
pub(crate) struct Renewing {
    pub(crate) in_flight: InFlight,
    /// The waiting renews, in the order of their arrival. Any renew that is queued after a timely one is timely too.
    pub(crate) waiting: Vec<WaitingRenew>,
}

/// A renew that has no response yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitingRenew {
    pub(crate) ticket: Ticket,
    /// A timely renew waits for the checkpoint reset, and keeps the lease from expiring. A late one waits for the revoke.
    pub(crate) is_timely: bool,
}

impl Row {
    /// When the lease expires on this member's clock; [`Instant::MAX`] on a member that is not primary.
    pub(crate) fn expiry(&self) -> Instant {
        self.expiry
    }

    pub(crate) fn record(&self) -> LeaseRecord {
        LeaseRecord { id: self.id, ttl: self.ttl, remaining: self.remaining() }
    }

    pub(crate) fn remaining(&self) -> Option<Ttl> {
        self.cold.as_ref().and_then(|cold| cold.remaining)
    }

    /// The checkpointed remainder, or else the full TTL.
    pub(crate) fn ttl_at_promotion(&self) -> Ttl {
        self.record().checkpoint().unwrap_or(self.ttl)
    }

    /// Whether a checkpoint is applied or in flight, so that a renew must reset it first. The mark of a retired lease
    /// counts as one, which keeps that lease off the fast path at no cost.
    pub(crate) fn needs_reset(&self) -> bool {
        self.cold.as_deref().is_some_and(|cold| {
            cold.remaining.is_some()
                || cold
                    .renewing
                    .as_ref()
                    .is_some_and(|renewing| renewing.in_flight.has_checkpoint())
        })
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.renewing().is_some_and(|renewing| !renewing.waiting.is_empty())
    }

    /// Whether a timely renew waits for a checkpoint reset, which keeps the lease from expiring.
    pub(crate) fn is_kept(&self) -> bool {
        let last = self.renewing().and_then(|renewing| renewing.waiting.last());
        last.is_some_and(|renew| renew.is_timely)
    }

    /// Whether the lease has expired and waits for its revoke.
    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        self.expiry <= now && !self.is_kept()
    }

    pub(crate) fn item_count(&self) -> usize {
        self.cold.as_ref().map_or(0, |cold| cold.items.len())
    }

    pub(crate) fn items(&self) -> impl Iterator<Item = &Item> {
        self.items_after(None)
    }

    pub(crate) fn items_after(&self, after: Option<&Item>) -> impl Iterator<Item = &Item> {
        self.cold.iter().flat_map(move |cold| cold.items.after(after))
    }

    pub(super) fn has(&self, item: &Item) -> bool {
        self.cold.as_ref().is_some_and(|cold| cold.items.has(item))
    }

    /// The cold fields, allocated on demand.
    pub(crate) fn cold_mut(&mut self) -> &mut Cold {
        self.cold.get_or_insert_default()
    }

    pub(super) fn renewing(&self) -> Option<&Renewing> {
        self.cold.as_deref()?.renewing.as_deref()
    }

    /// The renew state, allocated on demand.
    pub(crate) fn renewing_mut(&mut self) -> &mut Renewing {
        self.cold_mut().renewing.get_or_insert_default()
    }

    /// The renew state, if allocated.
    pub(crate) fn renewing_if_any(&mut self) -> Option<&mut Renewing> {
        self.cold.as_deref_mut()?.renewing.as_deref_mut()
    }

    /// Frees empty boxes.
    pub(crate) fn free_if_empty(&mut self) {
        if let Some(cold) = &mut self.cold {
            cold.renewing.take_if(|renewing| renewing.is_empty());
            if cold.is_empty() {
                self.cold = None;
            }
        }
    }
}

impl Cold {
    pub(super) fn is_empty(&self) -> bool {
        self.remaining.is_none() && self.items.len() == 0 && self.renewing.is_none()
    }
}

impl Renewing {
    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty() && self.waiting.is_empty()
    }
}

#[cfg(feature = "recording")]
impl From<&Row> for record::Row {
    fn from(row: &Row) -> Self {
        let cold = row.cold.as_deref().map(|cold| record::Cold {
            remaining: cold.remaining,
            items: match &cold.items {
                Items::One(item) => record::Items::One(item.clone()),
                Items::Few(items) => record::Items::Few(items.to_vec()),
                Items::Many(items) => record::Items::Many(items.iter().cloned().collect()),
            },
            renewing: row.renewing().map(|renewing| {
                let waiting = renewing.waiting.iter().map(|renew| (renew.ticket, renew.is_timely));
                ((&renewing.in_flight).into(), waiting.collect())
            }),
        });
        Self { id: row.id, ttl: row.ttl, expiry: row.expiry, cold }
    }
}

#[cfg(feature = "recording")]
impl From<record::Row> for Row {
    fn from(row: record::Row) -> Self {
        let cold = row.cold.map(|cold| Cold {
            remaining: cold.remaining,
            items: match cold.items {
                record::Items::One(item) => Items::One(item),
                record::Items::Few(items) => Items::Few(items.into()),
                record::Items::Many(items) => Items::Many(Box::new(items.into_iter().collect())),
            },
            renewing: cold.renewing.map(|(in_flight, waiting)| {
                let waiting = waiting
                    .into_iter()
                    .map(|(ticket, is_timely)| WaitingRenew { ticket, is_timely });
                Box::new(Renewing { in_flight: in_flight.into(), waiting: waiting.collect() })
            }),
        });
        Self { id: row.id, ttl: row.ttl, expiry: row.expiry, cold: cold.map(Box::new) }
    }
}
