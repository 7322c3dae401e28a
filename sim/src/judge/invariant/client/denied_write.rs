//! S36, denied write: a write that was rejected, or got "not primary" or "stopped", never takes
//! effect. Identical requests are indistinguishable in the log, so they are counted: a write takes
//! effect at most as often as it was sent and not denied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{Command, Item, LeaseId, Proposal, Request, RequestError, Term};

use crate::judge::{Check, Checker, Event, Fact, Kind, PropertyDef, Scene};
use crate::model::{Applied, State, text};
use crate::scenario::Script;

#[derive(Default)]
pub(crate) struct DeniedWrite {
    writes: BTreeMap<Write, Counts>,
    /// The proposals of grants whose ID no request named, so the primary generated it.
    generated: BTreeSet<(Term, u64)>,
    /// Expired leases, which the engine revokes without a request.
    expired: BTreeSet<LeaseId>,
    /// A restore recommits its state, in entries that no client has sent.
    restored_at: Option<Duration>,
    /// Whether the host reports which leases expire.
    sees_expiry: bool,
}

/// The fields that a write request and its log entry have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Write {
    /// A grant, without an ID if the primary generates it.
    Grant(Option<LeaseId>),
    Revoke(LeaseId),
    Attach(LeaseId, Vec<Item>),
    Detach(LeaseId, Vec<Item>),
    Claim(LeaseId, Vec<Item>),
    Host(Option<LeaseId>, Vec<Item>, Vec<u8>),
}

#[derive(Default)]
struct Counts {
    sent: u32,
    applied: u32,
    denied: u32,
    /// The last denied request, and its response.
    denial: String,
}

impl DeniedWrite {
    pub(crate) fn new(_: &Script) -> Self {
        Self::default()
    }

    /// The client write that this entry applied.
    fn effect(&self, proposal: &Proposal, applied: &Applied, state: &State) -> Option<Write> {
        let exists = |id| state.leases.contains_key(id);
        Some(match &proposal.command {
            Command::Grant { id, .. } if applied.leases.contains(id) => {
                let is_generated = self.generated.contains(&(proposal.term, proposal.sequence));
                Write::Grant((!is_generated).then_some(*id))
            }
            Command::Revoke { id }
                if applied.revoked.is_some() && self.sees_expiry && !self.expired.contains(id) =>
            {
                Write::Revoke(*id)
            }
            Command::Attach { id, items } if exists(id) => Write::Attach(*id, items.clone()),
            Command::Detach { id, items } if exists(id) => Write::Detach(*id, items.clone()),
            Command::Claim { id, items }
                if items.iter().all(|item| state.holders.get(item) == Some(id)) =>
            {
                Write::Claim(*id, items.clone())
            }
            Command::Host(host) if applied.reply.is_some() => {
                Write::Host(host.lease, host.items.clone(), host.payload.clone())
            }
            _ => return None,
        })
    }
}

impl Write {
    pub(super) fn of(request: &Request) -> Option<Self> {
        Some(match request {
            Request::Grant { id, .. } => Self::Grant(*id),
            Request::GrantOnce { request, .. } => Self::Grant(Some(request.lease())),
            Request::Revoke { id } => Self::Revoke(*id),
            Request::Attach { id, items } => Self::Attach(*id, items.clone()),
            Request::Detach { id, items } => Self::Detach(*id, items.clone()),
            Request::Claim { id, items } => Self::Claim(*id, items.clone()),
            Request::Host(host) => Self::Host(host.lease, host.items.clone(), host.payload.clone()),
            _ => return None,
        })
    }
}

impl Counts {
    fn check(&self) -> Check {
        match self.denied {
            0 => Check::skip(),
            _ if self.applied + self.denied <= self.sent => Check::pass(),
            _ => Check::fail(format_args!("no effect of {}", self.denial), "one in the log"),
        }
    }
}

impl Checker for DeniedWrite {
    const PROPERTY: PropertyDef = PropertyDef::safety("S36", "denied write");

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        if let Kind::Proposed(Proposal { term, sequence, command: Command::Grant { id, .. } }) =
            event.kind
            && !self.writes.contains_key(&Write::Grant(Some(*id)))
        {
            self.generated.insert((*term, *sequence));
        }
        Check::skip()
    }

    fn on_fact(&mut self, scene: &Scene<'_>, fact: &Fact<'_>) -> Check {
        match fact {
            Fact::RequestSent { request } => {
                if let Some(write) = Write::of(request) {
                    self.writes.entry(write).or_default().sent += 1;
                }
            }
            Fact::ResponseReceived { request, answer: answer @ Err(error), .. }
                if *error != RequestError::Unknown =>
            {
                if let Some(counts) = Write::of(request).and_then(|it| self.writes.get_mut(&it)) {
                    counts.denied += 1;
                    counts.denial = format!("{request}, answered \"{}\"", text::answer(answer));
                    return counts.check().with_lease(request.lease());
                }
            }
            Fact::EntryCommitted { entry, applied } if self.restored_at != Some(scene.now) => {
                let write =
                    entry.proposal.as_ref().and_then(|it| self.effect(it, applied, scene.state));
                if let Some(counts) = write.and_then(|write| self.writes.get_mut(&write)) {
                    counts.applied += 1;
                    return counts.check().with_lease(applied.leases.first().copied());
                }
            }
            Fact::Expired { batch } => self.expired.extend(&batch.leases),
            Fact::Promoted { .. } => self.sees_expiry = true,
            Fact::Restored => {
                // Terms are reused after a restore.
                self.generated.clear();
                self.restored_at = Some(scene.now);
            }
            _ => {}
        }
        Check::skip()
    }
}

#[cfg(test)]
mod tests {
    use lessor::Ttl;

    use super::*;
    use crate::judge::invariant::harness::{Observed, entry, granted, lease};

    /// Whether the checker fails if a grant is sent `sent` times, gets `error` once, and commits.
    fn fails(sent: usize, error: RequestError, commits_first: bool) -> bool {
        let mut run = Observed::new(DeniedWrite::default());
        let request = &Request::Grant { id: Some(lease(7)), ttl: Ttl::from_secs(1) };
        for _ in 0..sent {
            run.fact(&Fact::RequestSent { request });
        }
        let entry = &entry(1, granted(7, 1_000));
        let applied = &run.state.apply(entry);
        let began = Duration::ZERO;
        let answer = &Err(error);
        let mut facts = [
            Fact::ResponseReceived { request, began, sent: began, answer },
            Fact::EntryCommitted { entry, applied },
        ];
        facts.rotate_left(commits_first.into());
        facts.iter().any(|fact| run.fact(fact))
    }

    #[test]
    fn canary_denied_write_commits() {
        for commits_first in [false, true] {
            assert!(fails(1, RequestError::NotPrimary { leader: None }, commits_first));
            assert!(fails(1, RequestError::Stopped, commits_first));
            assert!(!fails(1, RequestError::Unknown, commits_first));
            assert!(!fails(2, RequestError::NotPrimary { leader: None }, commits_first));
        }
    }
}
