//! The rest of a command that is applied in chunks.

use alloc::boxed::Box;
use alloc::vec::{IntoIter, Vec};

#[cfg(feature = "recording")]
use crate::recording::state as record;
use crate::{HostCommand, Item, LeaseId};

/// A partly applied command. Slots are stable until it completes, because no other command can start.
#[derive(Clone, Debug)]
pub(super) enum Partial {
    Attach {
        slot: u32,
        items: IntoIter<Item>,
    },
    Detach {
        slot: u32,
        items: IntoIter<Item>,
    },
    /// The first `done` items are applied.
    Host {
        slot: Option<u32>,
        command: Box<HostCommand>,
        done: usize,
    },
    /// No other lease holds the first `free` items. When all are free they are attached.
    Claim {
        slot: u32,
        items: Vec<Item>,
        free: usize,
    },
    /// `deleted` holds the items removed so far; the lease is removed last.
    Revoke {
        id: LeaseId,
        deleted: Vec<Item>,
    },
}

#[cfg(feature = "recording")]
impl Partial {
    pub(super) fn to_record(&self) -> record::Partial {
        match self.clone() {
            Self::Attach { slot, items } => record::Partial::Attach(slot, items.collect()),
            Self::Detach { slot, items } => record::Partial::Detach(slot, items.collect()),
            Self::Host { slot, command, done } => record::Partial::Host(slot, command, done),
            Self::Claim { slot, items, free } => record::Partial::Claim(slot, items, free),
            Self::Revoke { id, deleted } => record::Partial::Revoke(id, deleted),
        }
    }

    pub(super) fn from_record(record: record::Partial) -> Self {
        match record {
            record::Partial::Attach(slot, items) => Self::Attach { slot, items: items.into_iter() },
            record::Partial::Detach(slot, items) => Self::Detach { slot, items: items.into_iter() },
            record::Partial::Host(slot, command, done) => Self::Host { slot, command, done },
            record::Partial::Claim(slot, items, free) => Self::Claim { slot, items, free },
            record::Partial::Revoke(id, deleted) => Self::Revoke { id, deleted },
        }
    }
}
