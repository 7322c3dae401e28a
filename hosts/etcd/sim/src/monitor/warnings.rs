//! The differences between a process's [record](super::record) and etcd's state.

use std::time::Duration;

use lessor_etcd::proto::mvccpb::event::EventType;

use super::CallId;
use super::history::{History, Write};
use super::record::{Call, Hold, KeyRange, Lease, Record, Renewal};
use crate::describe;

const TAKEN_KEY: &str = "taken-key";
const UNRENEWED_LEASE: &str = "unrenewed-lease";
const DEAD_LEASE: &str = "dead-lease";
const LOST_KEY: &str = "lost-key";
const MISSED_WRITE: &str = "missed-write";
const DEAD_CONNECTION: &str = "dead-connection";

/// The kinds of warnings, the gravest first.
pub(crate) const WARNINGS: [&str; 6] =
    [TAKEN_KEY, UNRENEWED_LEASE, DEAD_LEASE, LOST_KEY, MISSED_WRITE, DEAD_CONNECTION];

/// Compares one process with the truth at the end of a run.
pub(super) struct Comparison<'a> {
    pub(super) record: &'a Record,
    pub(super) history: &'a History,
    /// The other running processes, with their clients' names.
    pub(super) others: Vec<(&'a str, &'a Record)>,
    /// A difference counts if it arose before this time.
    pub(super) since: Duration,
    pub(super) now: Duration,
}

impl Comparison<'_> {
    /// Returns the kind and the text of the first difference of each kind.
    pub(super) fn warnings(&self) -> Vec<(&'static str, String)> {
        let holds = self.record.holds.iter().filter_map(|(key, hold)| self.false_hold(key, hold));
        let others = [
            self.dead_lease().map(|text| (DEAD_LEASE, text)),
            self.missed_write().map(|text| (MISSED_WRITE, text)),
            self.dead_connection().map(|text| (DEAD_CONNECTION, text)),
        ];
        let mut all = Vec::from_iter(holds.chain(others.into_iter().flatten()));
        all.sort_by_key(|(kind, _)| WARNINGS.iter().position(|it| it == kind));
        all.dedup_by_key(|(kind, _)| *kind);
        all
    }

    /// The process believes that it holds a key that is not its own.
    fn false_hold(&self, key: &[u8], hold: &Hold) -> Option<(&'static str, String)> {
        let Record { leases, seen, .. } = self.record;
        let id = hold.lease;
        let lease = leases.get(id)?;
        let loss = self.loss(key, id).filter(|loss| loss.at < self.since)?;
        let is_told = seen.revision_of(key) >= loss.revision;
        let is_renewed = self.now < lease.renewed_until;
        let is_wanted =
            lease.renewal != Renewal::Settled && !is_renewed && !leases.is_replaced(lease);
        // A process that knows of its successor is a standby.
        if is_told && self.has_successor(key, hold, loss) {
            return None;
        }
        let subject = match &hold.queue {
            Some(name) => format!("its key in {}", describe::key(name)),
            None => format!("the key {}", describe::key(key)),
        };
        let at = loss.at;
        let rival = self.rival(key, hold).map_or(String::new(), |rival| {
            format!(
                ", and client {rival:?} holds it now. If it still acts as the holder, there are two"
            )
        });
        if loss.kind == EventType::Put {
            let text = format!(
                "renews lease {id} for {subject}, but that key went to lease {} at {at:.1?}{rival}. This assumes that \
                 the key has one owner. Write it in a transaction that requires it to be absent, or watch it",
                loss.lease
            );
            return (is_renewed || is_wanted).then_some((TAKEN_KEY, text));
        }
        let is_won_late = hold.queue.is_some() && at <= hold.told_at;
        if is_wanted && lease.alive_at <= at || is_renewed && is_won_late && !is_told {
            let text = format!(
                "has lost {subject} with lease {id} at {at:.1?}{rival}. It has put no key under a new lease, and this \
                 assumes that it still needs one. Grant a lease and put the key again, or exit"
            );
            Some((LOST_KEY, text))
        } else if lease.renewal != Renewal::Settled || is_renewed || is_told {
            None
        } else if is_won_late && lease.checked_at < hold.told_at {
            let text = format!(
                "has won at {:.1?}, but lost {subject} at {at:.1?}, when lease {id} expired{rival}. Renew the lease while \
                 waiting, and check it after the win",
                hold.told_at
            );
            Some((UNRENEWED_LEASE, text))
        } else {
            let text = format!(
                "holds a keep-alive stream for lease {id} open, but sends no renew on it, and so has lost {subject} at \
                 {at:.1?}{rival}. The stream does not renew by itself: call `keep_alive` in a loop"
            );
            self.has_idle_stream(lease).then_some((UNRENEWED_LEASE, text))
        }
    }

    /// The write that has taken a key from a lease. `None` if the key is the process's own again, or has no lease.
    fn loss(&self, key: &[u8], lease: i64) -> Option<&Write> {
        let writes = self.history.of(key);
        let last = writes.last()?;
        let is_kept = last.lease == 0 || self.record.leases.get(last.lease).is_some();
        if last.kind == EventType::Put && is_kept {
            return None;
        }
        let loss = writes.get(writes.iter().rposition(|it| it.lease == lease)? + 1)?;
        (loss.kind == EventType::Delete || loss.lease != 0).then_some(loss)
    }

    /// Whether another lease has held the key, or a place in its queue, since this loss.
    fn has_successor(&self, key: &[u8], hold: &Hold, loss: &Write) -> bool {
        let Some(name) = &hold.queue else {
            return self
                .history
                .of(key)
                .iter()
                .any(|it| it.revision >= loss.revision && it.lease != 0);
        };
        let queue = KeyRange::of_queue(name);
        let others =
            self.history.by_key().filter(|(other, _)| *other != key && queue.contains(other));
        let mut last_writes = others.filter_map(|(_, writes)| writes.last());
        last_writes.any(|it| it.kind == EventType::Put || it.revision > loss.revision)
    }

    /// The client that rightly holds the same key, lock or leadership.
    fn rival(&self, key: &[u8], hold: &Hold) -> Option<&str> {
        let is_rival = |(other, theirs): (&Vec<u8>, &Hold)| {
            (other == key || hold.queue.is_some() && hold.queue == theirs.queue)
                && self.history.of(other).last().is_some_and(|it| it.lease == theirs.lease)
        };
        self.others.iter().find(|(_, it)| it.holds.iter().any(is_rival)).map(|(name, _)| *name)
    }

    /// Whether the lease's stream is open, and has carried only the renew that opened it.
    fn has_idle_stream(&self, lease: &Lease) -> bool {
        lease.stream.and_then(|id| self.record.calls.get(&id)).is_some_and(|it| it.requests == 1)
    }

    /// The process renews a lease that has expired.
    fn dead_lease(&self) -> Option<String> {
        self.record.leases.iter().find_map(|(id, lease)| {
            let Renewal::Expired(count @ 2.., last) = lease.renewal else { return None };
            let is_busy = self.record.retries.is_busy("LeaseKeepAlive");
            let pace = if is_busy { ", in a busy loop without a pause" } else { "" };
            (last >= self.since).then(|| {
                format!(
                    "has renewed lease {id} {count} times after a response with TTL 0{pace}. That means it has expired, \
                     so grant a new one"
                )
            })
        })
    }

    /// The process has not been told of a write that it expects from a watch.
    fn missed_write(&self) -> Option<String> {
        let Record { seen, watches, .. } = self.record;
        self.history.by_key().find_map(|(key, writes)| {
            let own = writes.iter().map(|it| it.revision).rfind(|it| seen.has_written(*it));
            let known = seen.revision_of(key).max(own.unwrap_or_default());
            writes.iter().filter(|it| it.revision > known && it.at < self.since).find_map(|write| {
                let range = watches.expecting(key, write)?;
                Some(format!(
                    "watches {}, but the {} of {} at revision {} has reached it by neither an event nor a read. This \
                     assumes that it relies on the watch, and does not reload on demand. Resume a watch after its last \
                     event, and read the range again if that is compacted",
                    describe::keys(&range.start, &range.end),
                    write.kind.as_str_name().to_lowercase(),
                    describe::key(key),
                    write.revision
                ))
            })
        })
    }

    /// The process waits on a connection that carries nothing more.
    fn dead_connection(&self) -> Option<String> {
        let is_stuck = |(id, call): &(&CallId, &Call)| {
            call.sent_at < self.since && self.record.is_waiting(**id) && !call.connection.is_open()
        };
        let (_, Call { connection, method, last_request, .. }) =
            self.record.calls.iter().find(is_stuck)?;
        let call = format!("{method} {}", describe::request(method, last_request).text);
        Some(format!(
            "waits for `{}` on a dead connection to member-{}. Set `with_keep_alive` or `with_tcp_keepalive`, or give the call a timeout",
            call.trim_end(),
            connection.member
        ))
    }
}
