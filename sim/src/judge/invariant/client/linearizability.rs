//! S14, linearizability: a sequential lessor could give the same responses, in an order that
//! respects real time.
//!
//! The log fixes the order, so there is no search. A response takes effect between the index of any
//! response that preceded its request and the current commit index: a write at its entry, a read at
//! the earliest index where it is correct, which constrains later responses least.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{
    Command, Error, HostCommand, Item, LeaseId, LeaseRecord, LogIndex, Request, RequestError,
    Response,
};

use crate::judge::Subject;
use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};
use crate::model::recovery::is_retired;
use crate::model::text;
use crate::model::{Applied, Lease};
use crate::scenario::{PartName, Script};

/// The history of each lease and item, by log index.
#[derive(Debug, Default)]
pub(crate) struct Linearizability {
    leases: BTreeMap<LeaseId, Vec<(LogIndex, Option<LeaseRecord>)>>,
    /// All items that each lease has ever held. A copy for each version would take quadratic space.
    attached: BTreeMap<LeaseId, BTreeSet<Item>>,
    holders: BTreeMap<Item, Vec<(LogIndex, Option<LeaseId>)>>,
    /// The number of leases over time.
    counts: Vec<(LogIndex, usize)>,
    /// Effective writes, by lease.
    writes: BTreeMap<LeaseId, Vec<(LogIndex, Command)>>,
    /// Executed host commands, with their replies.
    host_commands: BTreeMap<LogIndex, (HostCommand, Vec<u8>)>,
    /// Only the application knows what its own store replies.
    has_opaque_replies: bool,
    /// Response times, each with the highest linearization point so far.
    responses: Vec<(Duration, LogIndex)>,
}

impl FactCheck for Linearizability {
    wants!(EntryCommitted ResponseReceived);

    fn configure(&mut self, scenario: &Script) {
        self.has_opaque_replies = scenario.store == PartName::APPLICATION;
    }

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match fact {
            Fact::EntryCommitted { entry, applied } => {
                let proposal = entry.proposal.as_ref();
                self.agreed(scene, proposal.map(|proposal| &proposal.command), applied);
            }
            Fact::ResponseReceived { request, began, answer, .. } => {
                let ended_before = self.responses.partition_point(|(at, _)| at < began);
                let earliest = ended_before.checked_sub(1).map(|last| self.responses[last].1);
                let between = (earliest.unwrap_or_default(), scene.state.applied);
                let Some(found) = self.index_of(request, answer, between) else { return Ok(()) };
                let Some(index) = found else {
                    let (first, last) = between;
                    let what = format!(
                        "expected a response to {request} (sent at {}) that is valid at an \
                         index from {first} to {last}, got: {}",
                        text::moment(*began),
                        text::answer(answer),
                    );
                    let lease = request.lease();
                    let lease = lease.or_else(|| text::lease_of_answer(answer));
                    let compared =
                        [Subject::Event(*began), Subject::Entry(first), Subject::Entry(last)];
                    let finding = Finding::new(PropertyDef::S14, what).about(lease);
                    return Err(finding.with(Subject::of_request(request)).with(compared));
                };
                let before = self.responses.last().map_or(LogIndex(0), |(_, index)| *index);
                self.responses.extend((index > before).then_some((scene.now, index)));
                return checks.pass(&[PropertyDef::S14]);
            }
            _ => {}
        }
        Ok(())
    }
}

impl Linearizability {
    fn agreed(&mut self, scene: &Scene<'_>, command: Option<&Command>, applied: &Applied) {
        let at = scene.state.applied;
        let state = scene.state;
        let changed = |item: &Item| self.holders.get(item)?.last()?.1;
        // A lease changes with its items.
        let from: BTreeSet<LeaseId> = applied.items.iter().filter_map(changed).collect();
        let to = applied.items.iter().filter_map(|item| state.holders.get(item).copied());
        let leases = applied.leases.iter().copied().chain(from).chain(to);
        for id in leases.collect::<BTreeSet<_>>() {
            let record = |it: &Lease| LeaseRecord { id, ttl: it.ttl, remaining: it.remaining };
            self.leases.entry(id).or_default().push((at, state.leases.get(&id).map(record)));
        }
        for item in &applied.items {
            let holder = state.holders.get(item).copied();
            self.holders.entry(item.clone()).or_default().push((at, holder));
            if let Some(holder) = holder {
                self.attached.entry(holder).or_default().insert(item.clone());
            }
        }
        if self.counts.last().is_none_or(|(_, count)| *count != state.leases.len()) {
            self.counts.push((at, state.leases.len()));
        }
        let Some(command) = command else { return };
        if let (Command::Host(command), Some(reply)) = (command, &applied.reply) {
            self.host_commands.insert(at, ((**command).clone(), reply.clone()));
        }
        let done = match command {
            Command::Grant { id, .. } if applied.leases.contains(id) => *id,
            Command::Revoke { id } if applied.revoked.is_some() => *id,
            Command::Attach { id, .. } | Command::Detach { id, .. }
                if state.leases.contains_key(id) =>
            {
                *id
            }
            Command::Claim { id, items }
                if state.leases.contains_key(id)
                    && items.iter().all(|item| state.holders.get(item) == Some(id)) =>
            {
                *id
            }
            _ => return,
        };
        self.writes.entry(done).or_default().push((at, command.clone()));
    }

    /// Returns the first index at which the response is correct: `Some(None)` if there is none, and `None` if this kind
    /// of response is not checked.
    fn index_of(
        &self,
        request: &Request,
        answer: &Result<Response, RequestError>,
        between: (LogIndex, LogIndex),
    ) -> Option<Option<LogIndex>> {
        let exists = |lease: Option<&LeaseRecord>| lease.is_some();
        let is_renewable = |lease: &LeaseRecord| !is_retired(lease.remaining);
        Some(match (request, answer) {
            (Request::Grant { .. }, Ok(Response::Granted { id, ttl, index })) => {
                let command = Command::Grant { id: *id, ttl: *ttl };
                self.index_of_change(&command, *id, only(*index, between))
            }
            // The lease was granted at that index, or already existed.
            (Request::GrantOnce { request, .. }, Ok(Response::Granted { id, ttl, index })) => {
                let granted = |lease: Option<&LeaseRecord>| {
                    *id == request.lease()
                        && lease.is_some_and(|is| is.ttl == *ttl && is_renewable(is))
                };
                self.index_where(*id, only(*index, between), granted)
            }
            (Request::Revoke { id }, Ok(Response::Applied { index })) => {
                self.index_of_change(&Command::Revoke { id: *id }, *id, only(*index, between))
            }
            (Request::Attach { id, items }, Ok(Response::Applied { index })) => {
                let command = Command::Attach { id: *id, items: items.clone() };
                self.index_of_change(&command, *id, only(*index, between))
            }
            (Request::Detach { id, items }, Ok(Response::Applied { index })) => {
                let command = Command::Detach { id: *id, items: items.clone() };
                self.index_of_change(&command, *id, only(*index, between))
            }
            (Request::Claim { id, items }, Ok(Response::Applied { index })) => {
                let command = Command::Claim { id: *id, items: items.clone() };
                self.index_of_change(&command, *id, only(*index, between))
            }
            (Request::Host(command), Ok(Response::Host { index, reply })) => {
                let (first, last) = only(*index, between);
                let right = self.host_commands.get(index).is_some_and(|(of, emitted)| {
                    of == command && (self.has_opaque_replies || emitted == reply)
                });
                (right && first <= last).then_some(*index)
            }
            (Request::Claim { id, items }, Err(RequestError::Refused(Error::ItemHeld(holder)))) => {
                self.index_where_held(*id, items, *holder, between)
            }
            (Request::Renew { id }, Ok(Response::Renewed { ttl })) => {
                self.index_where(*id, between, |lease| {
                    lease.is_some_and(|is| is.ttl == *ttl && is_renewable(is))
                })
            }
            (Request::Renew { id }, Err(RequestError::Refused(Error::LeaseNotFound))) => {
                self.index_where(*id, between, |lease| !lease.is_some_and(is_renewable))
            }
            (
                Request::Grant { id: Some(id), .. },
                Err(RequestError::Refused(Error::LeaseExists)),
            ) => self.index_where(*id, between, exists),
            (
                Request::Revoke { id }
                | Request::Attach { id, .. }
                | Request::Detach { id, .. }
                | Request::Claim { id, .. }
                | Request::Host(HostCommand { lease: Some(id), .. }),
                Err(RequestError::Refused(Error::LeaseNotFound)),
            ) => self.index_where(*id, between, |lease| lease.is_none()),
            (Request::Lookup { id }, Ok(Response::Lookup(status))) => {
                let actual = status.as_ref().map(|it| (it.record, it.items.iter().collect()));
                self.index_with_items(*id, between, |lease| lease == actual)
            }
            (Request::TimeToLive { id }, Ok(Response::TimeToLive(status))) => self
                .index_with_items(*id, between, |lease| {
                    let held = lease.map(|(record, items)| (record, items.len()));
                    held == status.map(|status| (status.record, status.items))
                }),
            (Request::Items { id, after, limit }, Ok(Response::Items(items))) => self
                .index_with_items(*id, between, |lease| {
                    let page = lease.map(|(_, all)| {
                        let behind = all.into_iter().filter(|item| Some(*item) > after.as_ref());
                        behind.take(*limit).cloned().collect::<Vec<_>>()
                    });
                    page == *items
                }),
            (Request::LeaseOf { item }, Ok(Response::LeaseOf(holder))) => {
                let versions = self.holders.get(item).map_or(&[][..], Vec::as_slice);
                let mut indexes = changes(versions, between);
                indexes.find(|at| version(versions, *at).copied().flatten() == *holder)
            }
            (Request::Leases { limit, after: None, .. }, Ok(Response::Leases(leases))) => {
                let listed = |at| {
                    let right = |id| self.lease(id, at).map(|lease| (lease.ttl, lease.remaining));
                    leases
                        .iter()
                        .map(|lease| lease.record)
                        .all(|record| right(record.id) == Some((record.ttl, record.remaining)))
                        && leases.len() == (*limit).min(self.count(at))
                };
                (between.0.0..=between.1.0).map(LogIndex).find(|at| listed(*at))
            }
            _ => return None,
        })
    }

    /// The first index at which the command takes effect.
    fn index_of_change(
        &self,
        command: &Command,
        id: LeaseId,
        (first, last): (LogIndex, LogIndex),
    ) -> Option<LogIndex> {
        let done = self.writes.get(&id)?;
        let done = &done[done.partition_point(|(at, _)| *at < first)..];
        let mut done = done.iter().take_while(|(at, _)| *at <= last);
        done.find(|(_, done)| done == command).map(|(at, _)| *at)
    }

    /// The first index at which the lease satisfies the predicate.
    fn index_where(
        &self,
        id: LeaseId,
        between: (LogIndex, LogIndex),
        right: impl Fn(Option<&LeaseRecord>) -> bool,
    ) -> Option<LogIndex> {
        let versions = self.leases.get(&id).map_or(&[][..], Vec::as_slice);
        changes(versions, between).find(|at| right(self.lease(id, *at)))
    }

    /// As [`index_where`](Self::index_where), for a predicate that also gets the lease's items.
    fn index_with_items<'a>(
        &'a self,
        id: LeaseId,
        between: (LogIndex, LogIndex),
        right: impl Fn(Option<(LeaseRecord, Vec<&'a Item>)>) -> bool,
    ) -> Option<LogIndex> {
        let items = |at| {
            let is_held = |item: &&Item| version(&self.holders[*item], at) == Some(&Some(id));
            self.attached.get(&id).into_iter().flatten().filter(is_held).collect()
        };
        let versions = self.leases.get(&id).map_or(&[][..], Vec::as_slice);
        changes(versions, between).find(|at| right(self.lease(id, *at).map(|it| (*it, items(*at)))))
    }

    /// The first index at which `by` is the holder of the first of `items` that a lease other than `id` holds.
    fn index_where_held(
        &self,
        id: LeaseId,
        items: &[Item],
        by: LeaseId,
        between: (LogIndex, LogIndex),
    ) -> Option<LogIndex> {
        let versions = |item| self.holders.get(item).map_or(&[][..], Vec::as_slice);
        let mut candidates: Vec<LogIndex> =
            items.iter().flat_map(|item| changes(versions(item), between)).collect();
        candidates.sort_unstable();
        candidates.into_iter().find(|at| {
            let holders = items.iter().filter_map(|item| *version(versions(item), *at)?);
            holders.into_iter().find(|holder| *holder != id) == Some(by)
        })
    }

    fn lease(&self, id: LeaseId, at: LogIndex) -> Option<&LeaseRecord> {
        version(self.leases.get(&id)?, at)?.as_ref()
    }

    fn count(&self, at: LogIndex) -> usize {
        version(&self.counts, at).copied().unwrap_or_default()
    }
}

/// Intersects the range with one index.
fn only(index: LogIndex, (first, last): (LogIndex, LogIndex)) -> (LogIndex, LogIndex) {
    (first.max(index), last.min(index))
}

/// The version current at an index.
fn version<T>(versions: &[(LogIndex, T)], at: LogIndex) -> Option<&T> {
    let until = versions.partition_point(|(since, _)| *since <= at);
    Some(&versions[until.checked_sub(1)?].1)
}

/// The first index of a range, and those in it at which something changed.
fn changes<T>(
    versions: &[(LogIndex, T)],
    (first, last): (LogIndex, LogIndex),
) -> impl Iterator<Item = LogIndex> {
    let after = versions.partition_point(|(since, _)| *since <= first);
    let later = versions[after..].iter().map(|(since, _)| *since);
    std::iter::once(first).chain(later.take_while(move |at| *at <= last))
}

#[cfg(test)]
mod tests {
    use lessor::{LeaseOrder, LeaseStatus, Ttl};

    use super::*;
    use crate::judge::invariant::harness::{
        Checked, History, granted, lease, renew, renewed, revoked,
    };

    /// Checks the response to a request, which arrives after a millisecond.
    fn check_response(
        history: &mut History<Linearizability>,
        at: u64,
        request: &Request,
        answer: &Result<Response, RequestError>,
    ) -> Result<Checked, PropertyDef> {
        history.at(at + 1);
        let began = Duration::from_millis(at);
        let answered = Fact::ResponseReceived { request, began, sent: began, answer };
        history.check(answered).map_err(|broken| broken.property)
    }

    const NOT_FOUND: Result<Response, RequestError> =
        Err(RequestError::Refused(Error::LeaseNotFound));

    #[test]
    fn canary_stale_read() {
        let lookup = Request::Lookup { id: lease(7) };
        let absent = Ok(Response::Lookup(None));
        let record = LeaseRecord { id: lease(7), ttl: Ttl::from_secs(10), remaining: None };
        let status = LeaseStatus { record, remaining: Duration::ZERO, items: Vec::new() };
        let present = Ok(Response::Lookup(Some(status)));
        let mut history = History::<Linearizability>::default();
        history.log(1, granted(7, 10_000));
        // The grant is not acknowledged yet.
        assert_eq!(check_response(&mut history, 1_000, &lookup, &absent), Ok(Checked::Holds));
        assert_eq!(check_response(&mut history, 2_000, &lookup, &present), Ok(Checked::Holds));
        assert_eq!(check_response(&mut history, 3_000, &lookup, &absent), Err(PropertyDef::S14));
        // This lookup was sent before the response that showed the lease arrived.
        assert_eq!(check_response(&mut history, 2_000, &lookup, &absent), Ok(Checked::Holds));
    }

    #[test]
    fn canary_wrong_host_reply() {
        let mut history = History::<Linearizability>::default();
        let command = |payload: &str| HostCommand {
            lease: None,
            items: vec!["k".into()],
            payload: payload.into(),
        };
        history.log(1, Command::Host(Box::new(command("a"))));
        history.log(2, Command::Host(Box::new(command("b"))));
        let answered =
            |index, reply: &str| Ok(Response::Host { index: LogIndex(index), reply: reply.into() });
        let request = Request::Host(command("b"));
        assert_eq!(
            check_response(&mut history, 0, &request, &answered(2, "ab")),
            Ok(Checked::Holds)
        );
        for wrong in [answered(2, "a"), answered(2, ""), answered(1, "a"), answered(3, "ab")] {
            assert_eq!(
                check_response(&mut history, 0, &request, &wrong),
                Err(PropertyDef::S14),
                "{wrong:?}"
            );
        }
    }

    #[test]
    fn canary_write_missing_from_log() {
        let mut history = History::<Linearizability>::default();
        history.log(1, granted(7, 10_000));
        let grant = Request::Grant { id: Some(lease(7)), ttl: Ttl::from_secs(10) };
        let ttl = Ttl::from_secs(10);
        let index = LogIndex(1);
        let ok = Ok(Response::Granted { id: lease(7), ttl, index });
        assert_eq!(check_response(&mut history, 0, &grant, &ok), Ok(Checked::Holds));
        let revoke = Request::Revoke { id: lease(7) };
        let done = Ok(Response::Applied { index: LogIndex(2) });
        assert_eq!(check_response(&mut history, 0, &revoke, &done), Err(PropertyDef::S14));
        history.log(2, revoked(7));
        assert_eq!(check_response(&mut history, 1_000, &revoke, &done), Ok(Checked::Holds));
        // The grant was before the revoke.
        assert_eq!(check_response(&mut history, 2_000, &grant, &ok), Err(PropertyDef::S14));
    }

    #[test]
    fn canary_renew_after_acknowledged_revoke() {
        let mut history = History::<Linearizability>::default();
        history.log(1, granted(7, 10_000));
        history.log(2, revoked(7));
        let revoke = Request::Revoke { id: lease(7) };
        let done = Ok(Response::Applied { index: LogIndex(2) });
        assert_eq!(check_response(&mut history, 1_000, &revoke, &done), Ok(Checked::Holds));
        let renewed = Ok(renewed(10_000));
        assert_eq!(check_response(&mut history, 500, &renew(7), &renewed), Ok(Checked::Holds));
        assert_eq!(check_response(&mut history, 2_000, &renew(7), &renewed), Err(PropertyDef::S14));
        assert_eq!(check_response(&mut history, 2_000, &renew(7), &NOT_FOUND), Ok(Checked::Holds));
    }

    #[test]
    fn canary_wrong_index_in_response() {
        let mut history = History::<Linearizability>::default();
        history.log(1, granted(7, 10_000));
        history.log(2, granted(8, 10_000));
        history.log(3, Command::Claim { id: lease(7), items: vec!["k".into()] });
        history.log(4, Command::Claim { id: lease(8), items: vec!["k".into()] });
        let claim = |id| Request::Claim { id: lease(id), items: vec!["k".into()] };
        let at = |index| Ok(Response::Applied { index: LogIndex(index) });
        let held = |by| Err(RequestError::Refused(Error::ItemHeld(lease(by))));
        assert_eq!(check_response(&mut history, 0, &claim(7), &at(2)), Err(PropertyDef::S14));
        assert_eq!(check_response(&mut history, 0, &claim(7), &at(3)), Ok(Checked::Holds));
        assert_eq!(check_response(&mut history, 0, &claim(8), &at(4)), Err(PropertyDef::S14));
        assert_eq!(check_response(&mut history, 0, &claim(8), &held(7)), Ok(Checked::Holds));
        assert_eq!(check_response(&mut history, 0, &claim(8), &held(9)), Err(PropertyDef::S14));
        assert_eq!(check_response(&mut history, 0, &claim(7), &held(7)), Err(PropertyDef::S14));
    }

    #[test]
    fn canary_stale_listing_and_holder() {
        let mut history = History::<Linearizability>::default();
        history.log(1, granted(7, 10_000));
        history.log(2, Command::Attach { id: lease(7), items: vec!["k".into()] });
        let of = Request::LeaseOf { item: "k".into() };
        let list = Request::Leases { order: LeaseOrder::Id, after: None, limit: 9 };
        let record = LeaseRecord { id: lease(7), ttl: Ttl::from_secs(10), remaining: None };
        let one = vec![lessor::Lease { record, expiry: None, items: 1 }];
        let held = Ok(Response::LeaseOf(Some(lease(7))));
        assert_eq!(check_response(&mut history, 1_000, &of, &held), Ok(Checked::Holds));
        let free = Ok(Response::LeaseOf(None));
        assert_eq!(check_response(&mut history, 2_000, &of, &free), Err(PropertyDef::S14));
        let listed = Ok(Response::Leases(one));
        let none = Ok(Response::Leases(Vec::new()));
        assert_eq!(check_response(&mut history, 2_000, &list, &listed), Ok(Checked::Holds));
        assert_eq!(check_response(&mut history, 2_000, &list, &none), Err(PropertyDef::S14));
    }
}
