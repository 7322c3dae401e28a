//! Converts a member to and from its [record](record::Member).

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Leadership, Member, Outbox, Proposals, ReadIndex, Settings, SubscriberHold};
use crate::recording::state as record;

impl Member {
    pub(crate) fn set_id_bits(&mut self, bits: u32) {
        self.settings.id_bits = bits;
    }

    /// The state that follows a member's record from format 6 on.
    pub(crate) fn record_changes(&self) -> record::RecordChanges {
        self.outbox.record_changes()
    }

    pub(crate) fn set_record_changes(&mut self, changes: record::RecordChanges) {
        self.outbox.set_record_changes(changes);
    }
}

impl Serialize for Member {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (leadership, role_changes) = self.leadership.to_record();
        let record = record::Member {
            lessor: &self.lessor,
            now: self.now,
            last_timeout: self.last_timeout,
            min_ttl: self.settings.min_ttl,
            extend: self.settings.extend,
            request_timeout: self.settings.request_timeout,
            subscriber_timeout: self.settings.subscriber_timeout,
            chunk_size: self.settings.chunk_size,
            id_salt: self.settings.id_salt,
            queue: (&self.queue).into(),
            leadership,
            role_changes,
            sequence: self.proposals.sequence(),
            proposals: self.proposals.to_record(),
            read_index: self.read_index.to_record(),
            renewals: (&self.renewals).into(),
            subscriber_hold: match self.subscriber_hold {
                SubscriberHold::None => record::SubscriberHold::None,
                SubscriberHold::Until(at) => record::SubscriberHold::Until(at),
                SubscriberHold::TimedOut => record::SubscriberHold::TimedOut,
            },
            changes: self.changes.clone(),
            outbox: self.outbox.to_record(),
            stopped: self.stopped,
        };
        record.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Member {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let record = record::Member::deserialize(deserializer)?;
        Ok(Self {
            lessor: record.lessor,
            leadership: Leadership::from_record(&record.leadership, record.role_changes),
            proposals: Proposals::from_record(record.sequence, record.proposals),
            queue: record.queue.into(),
            read_index: ReadIndex::from_record(record.read_index),
            renewals: record.renewals.into(),
            outbox: Outbox::from_record(record.outbox),
            settings: Settings {
                min_ttl: record.min_ttl,
                extend: record.extend,
                request_timeout: record.request_timeout,
                subscriber_timeout: record.subscriber_timeout,
                chunk_size: record.chunk_size,
                id_salt: record.id_salt,
                id_bits: crate::lessor::ID_BITS,
            },
            now: record.now,
            last_timeout: record.last_timeout,
            subscriber_hold: match record.subscriber_hold {
                record::SubscriberHold::None => SubscriberHold::None,
                record::SubscriberHold::Until(at) => SubscriberHold::Until(at),
                record::SubscriberHold::TimedOut => SubscriberHold::TimedOut,
            },
            changes: record.changes,
            #[cfg(feature = "metrics")]
            stats: super::stats::Stats::default(),
            stopped: record.stopped,
        })
    }
}
