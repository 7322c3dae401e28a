//! Locks and elections, which share their queues.

use lessor_etcd::Error;
use lessor_etcd::proto::mvccpb::KeyValue;
use lessor_etcd::proto::v3electionpb::{CampaignRequest, LeaderKey, LeaderResponse};
use test_support::etcd::spec::{self, KeySpace, LEASE_BYTES, VERSION_BYTES};

use super::Call;
use crate::server::model::{Model, sample};
use crate::server::property::Property::{Exclusion, Leader};
use crate::server::property::{Violation, violated};

/// Returns the queue key that etcd's Go client uses for this name and lease.
pub(crate) fn key(name: &[u8], lease: i64) -> Vec<u8> {
    let sign = if lease < 0 { "-" } else { "" };
    [name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat()
}

/// What a lock or a campaign returns.
#[derive(Debug)]
pub(crate) struct Acquired {
    pub(crate) revision: i64,
    pub(crate) key: Vec<u8>,
    /// Set only for a campaign.
    pub(crate) leader: Option<LeaderKey>,
}

/// At some revision during the call, the caller's key was the oldest. A lock is a campaign that sets no value.
pub(crate) fn acquire(
    model: &mut Model,
    call: &Call,
    request: &CampaignRequest,
    result: &Result<Acquired, Error>,
) -> Result<(), Violation> {
    let acquired = match result {
        Ok(acquired) => acquired,
        Err(error) => {
            let is_right = may_fail(model, call, request, *error);
            return Exclusion.require(is_right, || format!("{request:?} got {error:?}"));
        }
    };
    let CampaignRequest { name, lease, value } = request;
    let states = call.states(model);
    let first = model.latest().leader_at(acquired.revision, name);
    let is_right = first.is_some_and(|kv| {
        let name = name.clone();
        let rev = kv.create_revision;
        let leader = LeaderKey { name, key: kv.key.clone(), rev, lease: kv.lease };
        acquired.revision >= states[0].revision()
            && [&acquired.key, &key(&leader.name, kv.lease)] == [&kv.key; 2]
            && [0, kv.lease].contains(lease)
            && acquired.leader.as_ref().is_none_or(|it| *it == leader)
            && (acquired.leader.is_none()
                || states.iter().any(|it| it.get(&kv.key).is_some_and(|it| it.value == *value)))
    });
    Exclusion
        .require(is_right, || format!("{request:?} got {acquired:?}, the lock of {first:?}"))?;
    check_values(model, call, &acquired.key)?;
    let created = first.unwrap().create_revision;
    model.note_held(&acquired.key, created)
}

/// Only a campaign or a proclaim changes the value of a queue key. So a lock creates its key empty, and keeps the value
/// of one that exists.
fn check_values(model: &Model, call: &Call, key: &[u8]) -> Result<(), Violation> {
    for states in call.states(model).windows(2) {
        let Some(KeyValue { value, mod_revision, .. }) = states[1].get(key) else { continue };
        let before = states[0].get(key).map_or(&[][..], |kv| &kv.value);
        Exclusion.require(value == before || model.proclaimed.contains(value), || {
            let [key, before, value] = [key, before, value].map(String::from_utf8_lossy);
            format!("revision {mod_revision} changes {key} from {before:?} to {value:?}, which no client has sent")
        })?;
    }
    Ok(())
}

fn may_fail(model: &Model, call: &Call, request: &CampaignRequest, error: Error) -> bool {
    let CampaignRequest { name, lease, value } = request;
    let states = call.states(model);
    let quota = call.settings.quota;
    // Without a lease the node grants one, whose ID the client does not learn.
    let is_own =
        |id: &i64| if *lease == 0 { !states[0].leases.contains_key(id) } else { id == lease };
    if error == Error::SessionExpired {
        let mut deleted = model.latest().deleted(states[0].revision() + 1);
        deleted.any(|kv| is_own(&kv.lease) && kv.key == key(name, kv.lease))
    } else if error == Error::LeaseNotFound && *lease == 0 {
        let ends = |it: &[KeySpace]| {
            it[0].leases.keys().any(|id| is_own(id) && !it[1].leases.contains_key(id))
        };
        states.windows(2).any(ends)
    } else if error == Error::LeaseNotFound {
        states.iter().any(|it| !it.leases.contains_key(lease))
    } else {
        let key = key(name, if *lease == 0 { i64::MIN } else { *lease });
        let bytes = (key.len() + value.len()) as u64 + VERSION_BYTES;
        let refuses_lease = |it: &KeySpace| *lease == 0 && !it.has_room(LEASE_BYTES, quota);
        error == Error::NoSpace
            && (states.iter().any(|it| !it.has_room(bytes, quota))
                || call.local_states(model).iter().any(refuses_lease))
    }
}

/// The `Leader` RPC reports no leader only if there was none at some moment of the call.
pub(crate) fn leader(
    model: &Model,
    call: &Call,
    name: &[u8],
    result: &Result<LeaderResponse, Error>,
) -> Result<(), Violation> {
    let is_right = call.states(model).iter().any(|state| {
        let leader = state.leader_at(state.revision(), name);
        match result {
            Ok(LeaderResponse { header, kv }) => {
                header.unwrap().revision == state.revision()
                    && kv.is_some()
                    && kv.as_ref() == leader
            }
            Err(error) => *error == Error::NoneElected && leader.is_none(),
        }
    });
    Leader.require(is_right, || format!("the leader of {name:?} is said to be {result:?}"))
}

/// One stream of an observer.
pub(crate) struct ObserverChecker {
    name: Vec<u8>,
    /// The next response has at least this revision.
    next: i64,
    last: Option<KeyValue>,
}

impl ObserverChecker {
    pub(crate) fn new(model: &Model, name: &[u8]) -> Self {
        Self { name: name.to_vec(), next: model.latest().revision(), last: None }
    }

    /// Whether the observer has received the current leader, if there is one.
    pub(crate) fn is_current(&self, model: &Model) -> bool {
        let state = model.latest();
        !self.is_news(state.leader_at(state.revision(), &self.name))
    }

    /// The observer receives each new leader or value once and in order, except those that were compacted.
    pub(crate) fn check(
        &mut self,
        model: &Model,
        response: &LeaderResponse,
    ) -> Result<(), Violation> {
        let state = model.latest();
        let revision = response.header.unwrap().revision;
        let leader = state.leader_at(revision, &self.name);
        let is_right =
            revision >= self.next && response.kv.as_ref() == leader && self.is_news(leader);
        Leader.require(is_right, || {
            format!("an observer at {} gets {response:?}, but the leader is {leader:?}", self.next)
        })?;
        // An observer that has fallen behind a compaction skips to the current revision.
        let skipped = if self.last.is_some() && self.next >= state.compacted {
            self.next..revision
        } else {
            0..0
        };
        let missed = skipped.map(|at| state.leader_at(at, &self.name)).find(|it| self.is_news(*it));
        Leader.require(missed.is_none(), || format!("an observer misses {missed:?}"))?;
        self.next = revision + 1;
        self.last = response.kv.clone();
        Ok(())
    }

    fn is_news(&self, leader: Option<&KeyValue>) -> bool {
        leader.is_some() && leader != self.last.as_ref()
    }
}

/// Revisions 6 and 7 queue the leases 8 and 9 for `L`, 8 ends the first, and 9 writes the second again.
fn sample_election() -> Model {
    let mut model = sample();
    let mut state = model.latest().clone();
    state.leases.extend([(8, 2), (9, 2)]);
    for put in [Some(("L/8", 8)), Some(("L/9", 9)), None, Some(("L/9", 9))] {
        match put {
            Some(put) => {
                drop(state.execute(&crate::server::model::sample_write(&[put]), 1 << 30).unwrap());
            }
            None => state.revoke(8),
        }
        model.states.push(state.clone());
    }
    model
}

#[test]
fn canary_wrong_holders() {
    let check = |result| {
        let request = CampaignRequest { name: "L".into(), lease: 9, value: Vec::new() };
        violated(acquire(&mut sample_election(), &Call::at(5), &request, &result))
    };
    let at = |revision| Ok(Acquired { revision, key: "L/9".into(), leader: None });
    assert_eq!(check(at(8)), None);
    assert_eq!([check(at(7)), check(Err(Error::SessionExpired))], [Some(Exclusion); 2]);
}

#[test]
fn canary_wrong_value_of_a_lock() {
    use lessor_etcd::internal::store::command::Kind;
    use lessor_etcd::proto::etcdserverpb::PutRequest;
    let lock_after = |values: &[&str]| {
        let mut model = sample();
        model.proclaimed.insert("sent".into());
        let mut state = model.latest().clone();
        state.leases.insert(9, 2);
        for &value in values {
            let put = PutRequest {
                key: "L/9".into(),
                value: value.into(),
                lease: 9,
                ..PutRequest::default()
            };
            state.execute(&Kind::Put(put), 1 << 30).unwrap();
            model.states.push(state.clone());
        }
        let request = CampaignRequest { name: "L".into(), lease: 9, value: Vec::new() };
        let acquired = Acquired { revision: state.revision(), key: "L/9".into(), leader: None };
        violated(acquire(&mut model, &Call::at(4), &request, &Ok(acquired)))
    };
    assert_eq!([lock_after(&[""]), lock_after(&["sent", "sent"])], [None; 2]);
    assert_eq!([lock_after(&["other"]), lock_after(&["sent", ""])], [Some(Exclusion); 2]);
}

#[test]
fn canary_wrong_leaders() {
    let model = sample_election();
    let none = |start| violated(leader(&model, &Call::at(start), b"L", &Err(Error::NoneElected)));
    assert_eq!([none(4), none(5)], [None, Some(Leader)]);
    let observe = |revisions: &[i64]| {
        let mut checker = ObserverChecker::new(&sample(), b"L");
        violated(revisions.iter().try_for_each(|at| {
            let kv = model.latest().leader_at(*at, b"L").cloned();
            checker.check(&model, &LeaderResponse { header: spec::header(*at), kv })
        }))
    };
    assert_eq!(observe(&[6, 8, 9]), None);
    assert_eq!([observe(&[6, 9]), observe(&[6, 7]), observe(&[8, 6])], [Some(Leader); 3]);
}
