//! A real node and key store, whose engine does nothing until it is told to.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};

use futures_util::FutureExt as _;
use lessor::backend::{Backend, BackendError};
use lessor::internal::proxy::{Proxy, ProxyCall, Responder};
use lessor::{Change, Digest, LogIndex, Request, Transaction, Write};
use lessor_etcd::internal::store::Reply;
use lessor_etcd::{KeyStore, Node, Replica, Settings};
use prost::Message as _;
use test_support::etcd::spec::RESERVED_LEASE;

use super::log::{Log, Outcome, reply};
use super::store::Store;
use super::words::{self, difference, fields};

pub(super) struct Member {
    at: usize,
    pub(super) node: Node,
    pub(super) replica: Replica,
    keys: KeyStore<Store>,
    pub(super) store: Store,
    inbox: Arc<Mutex<Inbox>>,
    /// The requests that the leader has yet to execute.
    pub(super) requests: Vec<Sent>,
    /// The responses on their way back.
    pub(super) responses: Vec<(Sent, Outcome)>,
    /// The highest revision in a response of this process.
    pub(super) revealed: i64,
}

/// A request of the node to its engine.
pub(super) struct Sent {
    pub(super) request: Request,
    /// `None` once the request has timed out.
    pub(super) responder: Option<Responder>,
    /// The number of its call. Streams, and the tasks that claim and clean up a lock's key, have none.
    pub(super) call: Option<usize>,
    pub(super) may_be_proposed: bool,
}

struct Inbox {
    engine: Proxy,
    received: Vec<Sent>,
}

impl Member {
    pub(super) fn start(at: usize, store: Store, settings: &Settings) -> Self {
        let replica = Replica::new();
        let mut keys = KeyStore::new(store.clone(), replica.clone()).deferring();
        keys.load().expect("a member cannot load its own store");
        let (engine, handle) = Proxy::new(None);
        Self {
            at,
            node: Node::new(handle, replica.clone(), settings.clone()),
            replica,
            keys,
            store,
            inbox: Arc::new(Mutex::new(Inbox { engine, received: Vec::new() })),
            requests: Vec::new(),
            responses: Vec::new(),
            revealed: 0,
        }
    }

    pub(super) fn applied(&self) -> usize {
        self.replica.applied().0.try_into().unwrap()
    }

    /// Takes the requests that the node has sent.
    pub(super) fn receive(&mut self) {
        let mut inbox = self.inbox.lock().unwrap();
        inbox.receive(None);
        self.requests.append(&mut inbox.received);
    }

    /// Wraps a call, so that the requests that it sends carry its number.
    pub(super) fn attribute<F: Future>(
        &self,
        number: usize,
        call: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let inbox = Arc::downgrade(&self.inbox);
        let receive = move |call| {
            if let Some(inbox) = inbox.upgrade() {
                inbox.lock().unwrap().receive(call);
            }
        };
        let mut call = Box::pin(call);
        poll_fn(move |cx| {
            receive(None);
            let polled = call.as_mut().poll(cx);
            receive(Some(number));
            polled
        })
    }

    /// Applies the log up to an index, in one transaction, which must reply as the naive key space does.
    pub(super) fn apply(
        &mut self,
        log: &Log,
        end: usize,
        may_defer: bool,
    ) -> Result<(), BackendError> {
        let entries = &log.0[self.applied() + 1..=end];
        let changes = entries.iter().filter_map(|entry| entry.change.clone()).collect();
        let transaction = self.transaction(end, changes);
        if !(may_defer && self.keys.defer(&transaction)) {
            self.keys.commit(transaction)?;
            self.check_stored(end);
        }
        let mut replies = self.keys.take_replies().into_iter();
        for (command, result) in entries.iter().filter_map(|entry| entry.command.as_ref()) {
            let found = replies.next().map(|(_, bytes)| Reply::decode(&*bytes).unwrap());
            let expected = Some(reply(result));
            assert!(
                found == expected,
                "member {} applies \"{}\" with {}\nthe command is {}",
                self.at,
                words::command(command),
                difference(&found, &expected),
                fields(command)
            );
        }
        if let Some((index, _)) = replies.next() {
            panic!("member {} has a further reply for {index}; expected one a command", self.at);
        }
        Ok(())
    }

    pub(super) fn fsync(&mut self) -> Result<(), BackendError> {
        let result = self.keys.flush();
        self.store.fsync();
        result.map(|()| self.check_stored(self.applied()))
    }

    pub(super) fn install(&mut self, source: &mut Self) -> Result<(), BackendError> {
        let stored = source.keys.load()?;
        let leases = stored.snapshot.leases.into_iter().map(Write::PutLease).map(Change::Write);
        let changes = leases.chain([Change::HostState(source.keys.host_state()?)]).collect();
        let transaction = self.transaction(source.applied(), changes);
        self.keys.commit(Transaction { reset: true, ..transaction })
    }

    /// The replica has the position and the size of the naive key space after an entry.
    pub(super) fn check(&self, log: &Log, index: usize) {
        self.check_position(log, index);
        let at = self.at;
        let state = &log.0[index].state;
        let usage = tokio::task::unconstrained(self.node.usage()).now_or_never();
        let Some(Ok(usage)) = usage else {
            panic!("a read of member {at} gets {}; expected its usage", fields(&usage));
        };
        let leases = state.leases.keys().filter(|id| **id != RESERVED_LEASE).count();
        let compacted = state.compacted.max(0).cast_unsigned();
        for (name, actual, expected) in [
            ("number of keys", usage.keys, state.keys().count() as u64),
            ("number of leases", usage.leases, leases as u64),
            ("compaction revision", usage.compacted.cast_unsigned(), compacted),
            ("size in bytes", usage.bytes, state.live_bytes() + state.history_bytes()),
        ] {
            assert!(
                actual == expected,
                "after entry {index}, the {name} of member {at} is {actual}; expected {expected}"
            );
        }
        let locks = state.keys().filter(|it| {
            let sign = if it.lease < 0 { "-" } else { "" };
            it.lease != 0
                && it.key.ends_with(format!("/{sign}{:x}", it.lease.unsigned_abs()).as_bytes())
        });
        let expected = BTreeSet::from_iter(locks.map(|it| it.lease));
        let holders = BTreeSet::from_iter(self.keys.lock_holders().iter().map(|id| id.get()));
        assert!(
            holders == expected,
            "after entry {index}, the leases with locks at member {at} are {holders:?}; expected {expected:?}"
        );
    }

    pub(super) fn check_position(&self, log: &Log, index: usize) {
        let revision = log.0[index].state.revision();
        assert!(
            self.applied() == index && self.replica.revision() == revision,
            "member {} shows entry {} and revision {}; expected entry {index} and revision {revision}",
            self.at,
            self.applied(),
            self.replica.revision()
        );
    }

    fn check_stored(&self, index: usize) {
        let stored = self.store.applied();
        assert!(
            stored == index,
            "member {} has stored up to entry {stored}; expected entry {index}",
            self.at
        );
    }

    fn transaction(&self, end: usize, changes: Vec<Change>) -> Transaction {
        let after = self.replica.applied();
        let applied = LogIndex(end as u64);
        Transaction { after, applied, digest: Digest::default(), reset: false, changes }
    }
}

impl Sent {
    pub(super) fn is_write(&self) -> bool {
        matches!(self.request, Request::Host(_) | Request::Grant { .. } | Request::Revoke { .. })
    }
}

impl Inbox {
    fn receive(&mut self, call: Option<usize>) {
        while let Some(Some(next)) = tokio::task::unconstrained(self.engine.recv()).now_or_never() {
            if let ProxyCall::Request(_, request, responder, _) = next {
                let responder = Some(responder);
                self.received.push(Sent { request, responder, call, may_be_proposed: false });
            }
        }
    }
}
