//! The items of a lock or election. Their layout is a stable format of `lessor::concurrency`.

use std::collections::BTreeMap;
use std::fmt;

use lessor::internal::simulation::QUEUES;
use lessor::{Item, LogIndex};

/// The wait queue of a lock or an election.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Queue {
    pub(crate) is_election: bool,
    pub(crate) name: Item,
}

/// The meaning of an item in a queue. A waiter waits for arrivals first, then for lower tickets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Place<'a> {
    Arrival,
    Ticket(LogIndex),
    /// A leader's token and value.
    Announcement(LogIndex, &'a [u8]),
}

impl Queue {
    /// The queue that an item is in, and its meaning there.
    pub(crate) fn parse(item: &Item) -> Option<(Self, Place<'_>)> {
        let (kind, rest) = split(item.key().strip_prefix(QUEUES)?, b'/')?;
        let (length, rest) = split(rest, b':')?;
        let (name, rest) = rest.split_at_checked(number(length)?)?;
        let place = match split(rest.strip_prefix(b"/")?, b'/')? {
            (b"arrival", _) => Place::Arrival,
            (b"ticket", token) => Place::Ticket(LogIndex(number(token)?)),
            (b"leader", rest) => {
                let (token, value) = split(rest, b'/')?;
                Place::Announcement(LogIndex(number(token)?), value)
            }
            _ => return None,
        };
        Some((Self { is_election: kind == b"election", name: name.into() }, place))
    }

    /// The entries of `all` that belong to a queue, in key order.
    pub(crate) fn items<T>(
        all: &BTreeMap<Item, T>,
    ) -> impl Iterator<Item = (Self, Place<'_>, &Item, &T)> {
        let under = all.range(Item::from(QUEUES)..);
        under.take_while(|(item, _)| item.key().starts_with(QUEUES)).filter_map(|(item, value)| {
            Self::parse(item).map(|(queue, place)| (queue, place, item, value))
        })
    }
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", if self.is_election { "election" } else { "lock" }, brief(&self.name))
    }
}

/// Quotes a name or value, and truncates it, since it may have thousands of bytes.
pub(crate) fn brief(text: &Item) -> String {
    match text.key().split_at_checked(32) {
        Some((start, [_, ..])) => {
            format!("\"{}…\" ({} bytes)", Item::from(start), text.key().len())
        }
        Some(_) | None => format!("\"{text}\""),
    }
}

fn split(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = bytes.iter().position(|byte| *byte == separator)?;
    Some((&bytes[..at], &bytes[at + 1..]))
}

fn number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}
