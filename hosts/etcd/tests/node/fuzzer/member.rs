//! A real node and key store, whose engine does nothing until it is told to.

use futures_util::FutureExt as _;
use lessor::backend::{Backend, BackendError};
use lessor::driver::proxy::{Proxy, ProxyCall, Responder};
use lessor::{Change, Digest, LogIndex, Request, Transaction, Write};
use lessor_etcd::proto::store::Reply;
use lessor_etcd::{KeyStore, Node, Replica, Settings};
use prost::Message as _;

use super::log::{Log, Outcome, reply};
use super::store::Store;

pub(super) struct Member {
    pub(super) node: Node,
    pub(super) replica: Replica,
    pub(super) keys: KeyStore<Store>,
    pub(super) store: Store,
    engine: Proxy,
    /// The requests that the leader has yet to execute. One whose caller has timed out has no responder.
    pub(super) requests: Vec<(Request, Option<Responder>)>,
    /// The responses on their way back.
    pub(super) responses: Vec<(Outcome, Responder)>,
    /// The highest revision in a response of this process.
    pub(super) revealed: i64,
}

impl Member {
    pub(super) fn start(store: Store, settings: &Settings) -> Self {
        let replica = Replica::new();
        let mut keys = KeyStore::new(store.clone(), replica.clone()).deferring();
        keys.load().expect("a member can load its own store");
        let (engine, handle) = Proxy::new(None);
        Self {
            node: Node::new(handle, replica.clone(), settings.clone()),
            replica,
            keys,
            store,
            engine,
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
        while let Some(call) = tokio::task::unconstrained(self.engine.recv()).now_or_never() {
            if let Some(ProxyCall::Request(_, request, responder, _)) = call {
                self.requests.push((request, Some(responder)));
            }
        }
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
        }
        let replies = self.keys.take_replies().into_iter();
        let found = Vec::from_iter(replies.map(|(_, bytes)| Reply::decode(&*bytes).unwrap()));
        let commands = entries.iter().filter_map(|entry| entry.command.as_ref());
        assert_eq!(found, Vec::from_iter(commands.map(|(_, result)| reply(result))));
        Ok(())
    }

    pub(super) fn install(&mut self, source: &mut Self) -> Result<(), BackendError> {
        let stored = source.keys.load()?;
        let leases = stored.snapshot.leases.into_iter().map(Write::PutLease).map(Change::Write);
        let changes = leases.chain([Change::HostState(source.keys.host_state()?)]).collect();
        let transaction = self.transaction(source.applied(), changes);
        self.keys.commit(Transaction { reset: true, ..transaction })
    }

    fn transaction(&self, end: usize, changes: Vec<Change>) -> Transaction {
        let after = self.replica.applied();
        let applied = LogIndex(end as u64);
        Transaction { after, applied, digest: Digest::default(), reset: false, changes }
    }
}
