//! The items of one lock or election. Members of different releases must agree on this layout.
//!
//! ```text
//! lessor.queue/<lock|election>/<length>:<name>/arrival/<lease>.<attempt>
//!                                             /ticket/<token>
//!                                             /leader/<token>/<value>
//! ```

use super::Error;
use crate::driver::QUEUES;
use crate::limits::MAX_NAME_BYTES;
use crate::{Item, LogIndex};

#[derive(Clone, Debug)]
pub(super) struct Queue {
    pub(super) name: Item,
    pub(super) is_election: bool,
    prefix: Item,
}

impl Queue {
    pub(super) fn new(kind: &str, name: &[u8]) -> Result<Self, Error> {
        match name.len() {
            0 => Err(Error::EmptyName),
            length if length > MAX_NAME_BYTES => {
                Err(Error::NameTooLong { length, limit: MAX_NAME_BYTES })
            }
            // The length keeps `a` and `a/ticket` apart.
            length => Ok(Self {
                name: name.into(),
                is_election: kind == "election",
                prefix: [QUEUES, format!("{kind}/{length}:").as_bytes(), name].concat().into(),
            }),
        }
    }

    pub(super) fn arrival(&self, attempt: &str) -> Item {
        self.item(&format!("/arrival/{attempt}"), &[])
    }

    /// The half-open range of all arrivals.
    pub(super) fn arrivals(&self) -> (Item, Item) {
        (self.arrival(""), self.arrival("~"))
    }

    pub(super) fn ticket(&self, token: LogIndex) -> Item {
        self.item(&format!("/ticket/{:0DIGITS$}", token.0), &[])
    }

    pub(super) fn tickets_before(&self, token: LogIndex) -> (Item, Item) {
        (self.ticket(LogIndex(0)), self.ticket(token))
    }

    pub(super) fn announcement(&self, token: LogIndex, value: &[u8]) -> Item {
        self.item(&format!("/leader/{:0DIGITS$}/", token.0), value)
    }

    pub(super) fn announcements(&self) -> Item {
        self.item("/leader/", &[])
    }

    pub(super) fn parse_announcement<'a>(&self, item: &'a Item) -> Option<(LogIndex, &'a [u8])> {
        let (token, rest) =
            item.key().strip_prefix(self.announcements().key())?.split_at_checked(DIGITS)?;
        Some((LogIndex(str::from_utf8(token).ok()?.parse().ok()?), rest.strip_prefix(b"/")?))
    }

    fn item(&self, path: &str, value: &[u8]) -> Item {
        [self.prefix.key(), path.as_bytes(), value].concat().into()
    }
}

/// Tokens are padded, so that key order is token order.
const DIGITS: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MAX_VALUE_BYTES;
    use crate::testing::store_model::MAX_QUEUE_ITEM_BYTES;

    #[test]
    fn longest_item_has_the_documented_length() {
        let queue = Queue::new("election", &[0; MAX_NAME_BYTES]).unwrap();
        let item = queue.announcement(LogIndex(u64::MAX), &[0; MAX_VALUE_BYTES]);
        assert_eq!(item.key().len(), MAX_QUEUE_ITEM_BYTES);
    }
}
