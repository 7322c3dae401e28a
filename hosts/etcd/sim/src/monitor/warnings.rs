//! The differences between a process's [record](super::record) and etcd's state.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor_etcd::proto::mvccpb::event::EventType;
use lessor_sim::internal::server::{Caller, Scope, Severity, UNRENEWED_LEASE, Warning};

use super::CallId;
use super::history::{History, Write};
use super::record::{Call, Hold, KeyRange, Lease, Record, Renewal};
use super::replacement::replaced;
use crate::describe;

const TAKEN_KEY: &str = "taken-key";
const DEAD_LEASE: &str = "dead-lease";
const LOST_KEY: &str = "lost-key";
const MISSED_WRITE: &str = "missed-write";
const DEAD_CONNECTION: &str = "dead-connection";

/// The kinds of warnings, the gravest first.
pub(crate) const WARNINGS: [&str; 6] =
    [TAKEN_KEY, UNRENEWED_LEASE, DEAD_LEASE, LOST_KEY, MISSED_WRITE, DEAD_CONNECTION];

/// Compares one process with the truth at the end of a run.
pub(super) struct Comparison<'a> {
    pub(super) caller: &'a Caller,
    pub(super) record: &'a Record,
    pub(super) history: &'a History,
    /// The other running processes, with their clients' names.
    pub(super) others: Vec<(&'a str, &'a Record)>,
    pub(super) scope: &'a Scope<'a>,
    pub(super) now: Duration,
}

impl Comparison<'_> {
    pub(super) fn differences(&self) -> Vec<Warning> {
        let Record { holds, leases, superseded, .. } = self.record;
        let lost = Vec::from_iter(
            holds
                .iter()
                .filter_map(|(key, hold)| Some((key, hold, self.unexcused_loss(key, hold)?))),
        );
        let ended = lost.iter().map(|(key, hold, _)| (&hold.lease, *key)).chain(superseded);
        let ended = ended.filter(|(id, _)| leases.get(**id).is_some_and(|it| self.is_missed(it)));
        let replaced = replaced(leases, ended.map(|(id, key)| (*id, &key[..])));
        let holds =
            lost.iter().map(|(key, hold, loss)| self.false_hold(key, hold, loss, &replaced));
        holds
            .chain([self.dead_lease(), self.missed_write(), self.dead_connection()])
            .flatten()
            .collect()
    }

    pub(super) fn warning(&self, kind: &str, at: Duration, text: String) -> Warning {
        Warning {
            kind: kind.to_owned(),
            client: self.caller.name(),
            text,
            at,
            severity: Severity::Deniable,
        }
    }

    pub(super) fn may_lose(&self, key: &[u8]) -> bool {
        self.scope.losable.iter().any(|prefix| key.starts_with(prefix))
    }

    /// The write that has taken a key from the process, unless the test allows that, or the process knows of its
    /// successor and so is a standby.
    pub(super) fn unexcused_loss(&self, key: &[u8], hold: &Hold) -> Option<&Write> {
        let loss = self
            .loss(key, hold.lease)
            .filter(|loss| loss.at < self.scope.since && !self.may_lose(key))?;
        let is_told = self.record.seen.revision_of(key) >= loss.revision;
        (!is_told || !self.has_successor(key, hold, loss)).then_some(loss)
    }

    /// Whether a lease has ended while the process was trying to renew it.
    fn is_missed(&self, lease: &Lease) -> bool {
        lease.renewal != Renewal::Settled && self.now >= lease.renewed_until
    }

    /// The process believes that it holds a key that is not its own.
    fn false_hold(
        &self,
        key: &[u8],
        hold: &Hold,
        loss: &Write,
        replaced: &BTreeSet<i64>,
    ) -> Option<Warning> {
        let Record { leases, seen, .. } = self.record;
        let id = hold.lease;
        let lease = leases.get(id)?;
        let is_told = seen.revision_of(key) >= loss.revision;
        let is_renewed = self.now < lease.renewed_until;
        let is_wanted = self.is_missed(lease) && !replaced.contains(&id);
        let has_later_lease = leases.later_than(lease).next().is_some();
        let subject = match &hold.queue {
            Some(name) => format!("its key in {}", describe::key(name)),
            None => format!("the key {}", describe::key(key)),
        };
        let at = loss.at;
        let contender = self.contender(key, hold).map_or(String::new(), |contender| {
            format!(
                ", and client {contender:?} holds it now. If it still acts as the holder, there are two"
            )
        });
        if loss.kind == EventType::Put {
            let text = format!(
                "renews lease {id} for {subject}, but that key went to lease {} at {at:.1?}{contender}. This assumes that \
                 the key has one owner. Write it in a transaction that requires it to be absent, or watch it",
                loss.lease
            );
            return (is_renewed || is_wanted && !has_later_lease)
                .then(|| self.warning(TAKEN_KEY, at, text));
        }
        let is_won_late = hold.queue.is_some() && at <= hold.told_at;
        if is_wanted && lease.alive_at <= at || is_renewed && is_won_late && !is_told {
            let sequel = if has_later_lease {
                "Each of its new leases has replaced another one"
            } else {
                "It has put no key under a new lease"
            };
            let text = format!(
                "has lost {subject} with lease {id} at {at:.1?}{contender}. {sequel}, and this assumes that it still needs \
                 the key. Grant a lease and put the key again, or exit. If its work is done, {}",
                how_to_allow(key)
            );
            // A process may go on with fewer leases than it had. It may have rightly left this key to another holder.
            let is_uncertain = is_wanted && has_later_lease;
            let severity = if is_uncertain { Severity::Uncertain } else { Severity::Deniable };
            Some(Warning { severity, ..self.warning(LOST_KEY, at, text) })
        } else if lease.renewal != Renewal::Settled || is_renewed || is_told {
            None
        } else if is_won_late && lease.checked_at < hold.told_at {
            let text = format!(
                "has won at {:.1?}, but lost {subject} at {at:.1?}, when lease {id} expired{contender}. Renew the lease while \
                 waiting, and check it after the win",
                hold.told_at
            );
            Some(self.warning(UNRENEWED_LEASE, hold.told_at, text))
        } else {
            let text = format!(
                "holds a keep-alive stream for lease {id} open, but sends no renew on it, and so has lost {subject} at \
                 {at:.1?}{contender}. The stream does not renew by itself: call `keep_alive` in a loop"
            );
            self.has_idle_stream(lease).then(|| self.warning(UNRENEWED_LEASE, at, text))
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
    fn contender(&self, key: &[u8], hold: &Hold) -> Option<&str> {
        let is_contender = |(other, theirs): (&Vec<u8>, &Hold)| {
            (other == key || hold.queue.is_some() && hold.queue == theirs.queue)
                && self.history.of(other).last().is_some_and(|it| it.lease == theirs.lease)
        };
        self.others.iter().find(|(_, it)| it.holds.iter().any(is_contender)).map(|(name, _)| *name)
    }

    /// Whether the lease's stream is open, and has carried only the renew that opened it.
    fn has_idle_stream(&self, lease: &Lease) -> bool {
        lease.stream.and_then(|id| self.record.calls.get(&id)).is_some_and(|it| it.requests == 1)
    }

    /// The process renews a lease that has expired.
    fn dead_lease(&self) -> Option<Warning> {
        self.record.leases.iter().find_map(|(id, lease)| {
            let Renewal::Expired(count @ 2.., last) = lease.renewal else { return None };
            let is_busy = self.record.retries.is_busy("LeaseKeepAlive");
            let pace = if is_busy { ", in a busy loop without a pause" } else { "" };
            let at = lease.expiry_told_at?;
            (last >= self.scope.since).then(|| {
                let text = format!(
                    "has renewed lease {id} {count} times after a response with TTL 0{pace}. That means it has expired, \
                     so grant a new one"
                );
                self.warning(DEAD_LEASE, at, text)
            })
        })
    }

    /// The process has not been told of a write that it expects from a watch.
    fn missed_write(&self) -> Option<Warning> {
        let Record { seen, watches, .. } = self.record;
        self.history.by_key().find_map(|(key, writes)| {
            let own = writes.iter().map(|it| it.revision).rfind(|it| seen.has_written(*it));
            let known = seen.revision_of(key).max(own.unwrap_or_default());
            writes.iter().filter(|it| it.revision > known && it.at < self.scope.since).find_map(|write| {
                let range = watches.expecting(key, write)?;
                let text = format!(
                    "watches {}, but the {} of {} at revision {} has reached it by neither an event nor a read. This \
                     assumes that it relies on the watch, and does not reload on demand. Resume a watch after its last \
                     event, and read the range again if that is compacted",
                    describe::keys(&range.start, &range.end),
                    write.kind.as_str_name().to_lowercase(),
                    describe::key(key),
                    write.revision
                );
                Some(self.warning(MISSED_WRITE, write.at, text))
            })
        })
    }

    /// The process waits on a connection that carries nothing more.
    fn dead_connection(&self) -> Option<Warning> {
        let is_stuck = |(id, call): &(&CallId, &Call)| {
            call.sent_at < self.scope.since
                && self.record.is_waiting(**id)
                && !call.connection.is_open()
        };
        let (_, call @ Call { connection, sent_at, .. }) =
            self.record.calls.iter().find(is_stuck)?;
        let text = format!(
            "waits for `{}` on a dead connection to member-{}. Set `with_keep_alive` or `with_tcp_keepalive`, or give the call a timeout",
            call.describe(),
            connection.member
        );
        Some(self.warning(DEAD_CONNECTION, *sent_at, text))
    }
}

/// Advises how to allow the loss of a key and its siblings.
pub(super) fn how_to_allow(key: &[u8]) -> String {
    let last_slash = key.iter().rposition(|byte| *byte == b'/').filter(|position| *position > 0);
    let prefix = last_slash.map_or(key, |position| &key[..=position]);
    let literal = match str::from_utf8(prefix) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("b\"{}\"", prefix.escape_ascii()),
    };
    format!("add `.allow_lost_keys([{literal}])` to the simulation")
}
