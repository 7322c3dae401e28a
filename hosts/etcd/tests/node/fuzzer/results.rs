//! What each unary RPC may return: a write the result of its own entry, and a read that of a state within the call.

use std::iter::once;
use std::time::Duration;

use lessor_etcd::Error;
use lessor_etcd::internal::NodeLimits;
use lessor_etcd::internal::knobs::refusing::READ_BYTES;
use lessor_etcd::internal::store::Membership;
use lessor_etcd::internal::store::command::Kind;
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::{CompactionRequest, RangeRequest, TxnRequest};
use lessor_etcd::proto::v3electionpb::LeaderKey;
use test_support::etcd::spec::{KeySpace, LEASE_BYTES, RESERVED_LEASE, defects};

use super::calls::{Answer, Body, Rpc};
use super::clients::Call;
use super::faults::{APPLY_TIMEOUT, Faults};
use super::locks::{self, NAME};
use super::log::{Entry, Log, TTL_SECS};
use super::words::{self, contrast, fields};

/// A call that has returned.
pub(super) struct Returned<'a> {
    pub(super) call: &'a Call,
    pub(super) result: &'a Result<Answer, Error>,
    pub(super) log: &'a Log,
    /// The faults of its member during the call.
    pub(super) faults: Faults,
    pub(super) quota: u64,
}

impl Returned<'_> {
    pub(super) fn check(&self) {
        if self.error().is_some_and(|error| self.is_excused(error)) {
            return;
        }
        match &self.call.rpc {
            Rpc::Range(range) => {
                let range = RangeRequest { revision: range.revision.max(0), ..range.clone() };
                self.check_txn(&Request::RequestRange(range).into());
            }
            Rpc::Put(put) if self.is_invalid(&Request::RequestPut(put.clone()).into()) => {}
            Rpc::Put(put) => self.expect(self.written(&Kind::Put(put.clone()))),
            Rpc::Delete(it) => self.check_txn(&Request::RequestDeleteRange(it.clone()).into()),
            Rpc::Txn(txn) => self.check_txn(txn),
            Rpc::Compact(revision) => self.expect(self.compacted(*revision)),
            Rpc::CompactAutomatically(revision) => {
                self.expect(self.compacted(*revision).and(Ok(Body::Done)));
            }
            Rpc::Hash(revision) => self.expect_any(self.local().map(|it| hashed(it, *revision))),
            Rpc::Sync => self.expect_read(|_| Ok(Body::Done)),
            Rpc::Grant(id) => self.check_grant(*id),
            Rpc::Revoke(id) => self.check_lease_change(*id, false, Error::LeaseNotFound),
            Rpc::KeepAlive(id) => self.check_keep_alive(*id),
            Rpc::TimeToLive(id) => self.check_time_to_live(*id),
            Rpc::Leases => self.expect_read(|state| {
                let ids = state.leases.keys().copied();
                Ok(Body::Leases(ids.filter(|id| *id != RESERVED_LEASE).collect()))
            }),
            Rpc::Lock(lease) | Rpc::Campaign(lease, _) => self.check_lock(*lease),
            Rpc::Unlock(leader) | Rpc::Resign(leader) => self.check_lead(leader, None),
            Rpc::Proclaim(leader, value) => self.check_lead(leader, Some(value)),
            Rpc::Leader => self.expect_read(|state| {
                let leader = state.leader_at(self.revision().unwrap_or(state.revision()), NAME);
                leader.cloned().map(Body::Leader).ok_or(Error::NoneElected)
            }),
            Rpc::Publish(member) => {
                let stored = self.entry().state.members.get(&member.id);
                if stored.is_none_or(|it| it.name != member.name) {
                    self.fail(&format!("it to store that member, not {}", fields(&stored)));
                }
                self.expect(Ok(Body::Done));
            }
            Rpc::SetMembership(members) => {
                let kind = Kind::Membership(Membership { members: members.clone() });
                self.expect(self.written(&kind).and(Ok(Body::Done)));
            }
            Rpc::MemberList => {
                self.expect_read(|it| Ok(Body::Members(it.members.values().cloned().collect())));
            }
        }
    }

    /// Whether a fault justifies the error. Only after `Timeout` and `Stopped` may a write have been applied.
    fn is_excused(&self, error: Error) -> bool {
        let may_write = self.call.has_proposed || self.call.rpc.queued_lease().is_some();
        self.faults.explain(error, may_write)
            && (self.call.entry.is_none() || matches!(error, Error::Timeout | Error::Stopped))
    }

    fn is_invalid(&self, txn: &TxnRequest) -> bool {
        let defects = defects(txn, &NodeLimits::default());
        if !defects.is_empty() {
            self.expect_any(defects.iter().copied().map(Err));
        }
        !defects.is_empty()
    }

    fn check_txn(&self, txn: &TxnRequest) {
        if self.is_invalid(txn) {
            return;
        }
        let ranges = txn.success.iter().chain(&txn.failure).map(|operation| {
            let Some(Request::RequestRange(range)) = &operation.request else { return None };
            Some(range.serializable)
        });
        let written = || self.written(&Kind::Txn(txn.clone()));
        let Some(serializable) = ranges.collect::<Option<Vec<_>>>() else {
            return self.expect(written());
        };
        let read = |state: &KeySpace| state.read(txn, READ_BYTES.get()).map(Body::Txn);
        if self.call.entry.is_some() {
            if self.faults.lag < APPLY_TIMEOUT {
                self.fail("a read to enter the log only if its member lags");
            }
            // The log allows a smaller response, but another member may serve this read.
            let as_lag = |error| if error == Error::TooExpensive { Error::Lagging } else { error };
            self.expect(written().map_err(as_lag));
        } else if serializable.into_iter().min() == Some(true) {
            self.expect_any(self.local().map(read));
        } else {
            self.expect_read(read);
        }
    }

    fn check_grant(&self, id: i64) {
        let is_full = !self.log.0[self.call.applied].state.has_room(LEASE_BYTES, self.quota);
        if is_full {
            self.expect(Err(Error::NoSpace));
        } else {
            self.check_lease_change(id, true, Error::LeaseExists);
        }
    }

    /// A grant or a revoke succeeds by its own entry, and is refused if the lease already is as it should be.
    fn check_lease_change(&self, id: i64, exists: bool, refusal: Error) {
        let is_done = |state: &KeySpace| state.leases.contains_key(&id) == exists;
        if self.call.entry.is_none() && self.states().any(is_done) {
            self.expect(Err(refusal));
        } else if is_done(&self.entry().state) {
            self.expect(Ok(Body::Done));
        } else {
            self.fail(&format!("its entry to change lease {id}"));
        }
    }

    /// The TTL is 0 only for a lease that is gone, and at most a quarter of a second more than the lease has left.
    fn check_keep_alive(&self, id: i64) {
        let now = self.call.faults.time + self.faults.time;
        let left =
            |age: Duration| TTL_SECS - i64::try_from(age.as_millis().div_ceil(1_000)).unwrap();
        let ttls = self.call.renewed_at.into_iter().flat_map(|at| {
            left(self.faults.time)..=left((now - at).saturating_sub(Duration::from_millis(250)))
        });
        let gone = self.states().any(|it| !it.leases.contains_key(&id)).then_some(0);
        self.expect_any(ttls.rev().chain(gone).map(|ttl| Ok(Body::Ttl(ttl))));
        // A watch from the header's revision must see the lease end.
        let start = self.log.0[self.call.start].state.revision();
        if self.revision() > Some(start) {
            self.fail_revision(&format!("at most revision {start}, from before the renew"));
        }
    }

    /// The keys and the TTL are two reads, between which the lease may be granted.
    fn check_time_to_live(&self, id: i64) {
        let ttls = self.states().map(|it| if it.leases.contains_key(&id) { TTL_SECS } else { -1 });
        self.expect_any(ttls.enumerate().flat_map(|(later, ttl)| {
            self.states().skip(later).map(move |state| {
                let attached = state.keys().filter(|kv| ttl > 0 && kv.lease == id);
                Ok(Body::Lease { ttl, keys: attached.map(|kv| kv.key.clone()).collect() })
            })
        }));
    }

    fn check_lock(&self, lease: i64) {
        let key = locks::key(lease);
        let Some(revision) = self.revision() else {
            let claims = self.log.0[self.call.start + 1..].iter().filter(|it| it.is_claim);
            let refusals = claims.filter_map(|entry| match &entry.command {
                Some((Kind::Txn(txn), Err(error))) if txn.compare[0].key == key => Some(*error),
                _ => None,
            });
            let start = self.log.0[self.call.start].state.revision();
            let is_deleted = self.log.latest().deleted(start + 1).any(|kv| kv.key == key);
            let errors = refusals.chain(is_deleted.then_some(Error::SessionExpired));
            return self.expect_any(errors.map(Err).chain([Ok(Body::Held { key: key.clone() })]));
        };
        let first = self.log.latest().leader_at(revision, NAME);
        if first.is_none_or(|kv| kv.key != key || kv.lease != lease) {
            self.fail(&format!(
                "no lock, as the first key at revision {revision} is {}",
                fields(&first)
            ));
        }
        self.expect_read(|_| Ok(Body::Held { key: key.clone() }));
    }

    /// A holder sets its key's value, or deletes the key. Only Unlock also deletes a later key of the same name.
    fn check_lead(&self, leader: &LeaderKey, value: Option<&str>) {
        let entry = self.entry();
        if let Some((_, Err(refusal))) = entry.command {
            return self.expect(Err(refusal));
        }
        let before = self.log.0[self.call.entry.unwrap() - 1].state.get(&leader.key);
        let leads = matches!(self.call.rpc, Rpc::Unlock(_))
            || before.is_some_and(|kv| kv.create_revision == leader.rev);
        let after = entry.state.get(&leader.key);
        let wanted = value.map(|value| (value.as_bytes(), leader.lease));
        let is_right = if leads {
            after.map(|kv| (&kv.value[..], kv.lease)) == wanted
        } else {
            after == before
        };
        if !is_right {
            let effect = if leads { "the requested change" } else { "no change" };
            self.fail(&format!("{effect}, but the key has become {}", fields(&after)));
        }
        self.expect(if leads || value.is_none() { Ok(Body::Done) } else { Err(Error::NotElected) });
        if self.revision().is_some_and(|it| it != entry.state.revision()) {
            self.fail_revision(&format!("revision {}, that of its entry", entry.state.revision()));
        }
    }

    fn compacted(&self, revision: i64) -> Result<Body, Error> {
        self.written(&Kind::Compact(CompactionRequest { revision, physical: false }))
    }

    /// The result of the call's entry, which must have this command.
    fn written(&self, kind: &Kind) -> Result<Body, Error> {
        match &self.entry().command {
            Some((command, result)) if command == kind => result.clone().map(Body::Txn),
            other => {
                let proposed = other.as_ref().map(|(command, _)| command);
                panic!("{} proposes {}", self.call, words::difference(&proposed, &Some(kind)))
            }
        }
    }

    fn entry(&self) -> &Entry {
        let Some(index) = self.call.entry else { self.fail("it to wait for its entry in the log") };
        &self.log.0[index]
    }

    /// The states within the call, the latest first.
    fn states(&self) -> impl Iterator<Item = &KeySpace> + Clone {
        self.log.0[self.call.start..].iter().rev().map(|entry| &entry.state)
    }

    /// The states that a read without a quorum may see. It never goes back behind a response of its member.
    fn local(&self) -> impl Iterator<Item = &KeySpace> + Clone {
        let states = self.log.0[self.call.applied..].iter().rev().map(|entry| &entry.state);
        states.filter(|state| state.revision() >= self.call.revealed)
    }

    #[track_caller]
    fn expect(&self, expected: Result<Body, Error>) {
        self.expect_any(once(expected));
    }

    #[track_caller]
    fn expect_read(&self, read: impl Fn(&KeySpace) -> Result<Body, Error>) {
        let start = self.log.0[self.call.start].state.revision();
        if self.revision().is_some_and(|it| it < start) {
            self.fail_revision(&format!("at least revision {start}, which preceded the call"));
        }
        self.expect_any(self.states().map(&read));
    }

    /// A failure shows the allowed result that is most like the actual one.
    #[track_caller]
    fn expect_any(&self, allowed: impl Iterator<Item = Result<Body, Error>> + Clone) {
        if allowed.clone().any(|it| it.as_ref() == self.body()) {
            return;
        }
        let actual = fields(&self.body());
        let common = |text: &String| {
            text.chars().zip(actual.chars()).take_while(|(one, other)| one == other).count()
        };
        let nearest = allowed.map(|it| fields(&it)).max_by_key(common);
        self.fail(nearest.as_deref().unwrap_or("it to wait for the leader"));
    }

    #[track_caller]
    fn fail(&self, expected: &str) -> ! {
        let Self { call, faults, .. } = self;
        let contrast = contrast(&fields(&self.body()), expected);
        let is_transient = matches!(
            self.error(),
            Some(Error::NoLeader | Error::Timeout | Error::Lagging | Error::Stopped)
        );
        let why = if is_transient {
            format!("\nno fault justifies that error: {faults}")
        } else {
            String::new()
        };
        panic!("{call} returns {contrast}{why}\nthe request is {}", fields(&call.rpc))
    }

    #[track_caller]
    fn fail_revision(&self, expected: &str) -> ! {
        panic!(
            "{} returns at revision {}; expected {expected}",
            self.call,
            self.revision().unwrap()
        )
    }

    fn body(&self) -> Result<&Body, &Error> {
        self.result.as_ref().map(|answer| &answer.body)
    }

    fn revision(&self) -> Option<i64> {
        self.result.as_ref().ok().map(|answer| answer.revision)
    }

    fn error(&self) -> Option<Error> {
        self.result.as_ref().err().copied()
    }
}

fn hashed(state: &KeySpace, revision: i64) -> Result<Body, Error> {
    let compacted = state.compacted;
    match revision {
        ..=0 => Ok(Body::Hashed { compacted, revision: state.revision() }),
        _ if revision > state.revision() => Err(Error::FutureRevision),
        _ if revision < compacted => Err(Error::Compacted),
        _ => Ok(Body::Hashed { compacted, revision }),
    }
}
