//! Converts a lessor to and from its [record](record::Lessor).

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Lessor, Partial, Table, Wheel};
use crate::SnapshotError;
use crate::recording::state as record;

impl Serialize for Lessor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.recovery.is_some() {
            return Err(serde::ser::Error::custom(SnapshotError::Announced));
        }
        let record = record::Lessor {
            retry_interval: self.retry_interval,
            checkpoint_interval: self.checkpoint_interval,
            revoke_rate: self.revoke_rate,
            chunk_size: self.chunk_size,
            now: self.now,
            primary: self.primary,
            hold_expired: self.hold_expired,
            digest: self.digest,
            listed_by_expiry: self.listed_by_expiry,
            table: self.table.to_record(),
            expiries: self.expiries.to_record(),
            checkpoints: self.checkpoints.to_record(),
            expired_rate: (&self.expired_rate).into(),
            checkpoint_rate: (&self.checkpoint_rate).into(),
            moved_from: self.moved_from.clone(),
            effects: self.effects.clone(),
            partial: self.partial.as_ref().map(Partial::to_record),
        };
        record.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Lessor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let record = record::Lessor::deserialize(deserializer)?;
        let wheel = |record| {
            Wheel::from_record(record).ok_or_else(|| D::Error::custom("timer bucket out of range"))
        };
        Ok(Self {
            retry_interval: record.retry_interval,
            checkpoint_interval: record.checkpoint_interval,
            revoke_rate: record.revoke_rate,
            chunk_size: record.chunk_size,
            // Only a member's lessor is recorded, which never waits.
            lock_ttl: None,
            recovery: None,
            now: record.now,
            primary: record.primary,
            hold_expired: record.hold_expired,
            digest: record.digest,
            listed_by_expiry: record.listed_by_expiry,
            table: Table::from_record(record.table),
            expiries: wheel(record.expiries)?,
            checkpoints: wheel(record.checkpoints)?,
            expired_rate: record.expired_rate.into(),
            checkpoint_rate: record.checkpoint_rate.into(),
            moved_from: record.moved_from,
            effects: record.effects,
            partial: record.partial.map(Partial::from_record),
        })
    }
}
