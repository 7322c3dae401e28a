//! Loads copies of the members' stores, as a power cut would leave them, and compares all that they hold with the model.

use futures_util::{StreamExt as _, stream};
use lessor::backend::Backend as _;
use lessor::driver::Handle;
use lessor::internal::proxy::{Proxy, ProxyCall};
use lessor::{LeaseId, LogIndex, Response, Ttl};
use lessor_etcd::internal::knobs::refusing::READ_BYTES;
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    HashKvRequest, LeaseLeasesRequest, MemberListRequest, RangeRequest, TxnRequest,
    WatchCreateRequest, WatchProgressRequest, WatchRequest,
};
use lessor_etcd::proto::mvccpb::KeyValue;
use lessor_etcd::{KeyStore, Node, Replica, Settings, with_tables};
use test_support::etcd::spec::{self, KeySpace, RESERVED_LEASE};

use crate::server::checkers::maintenance;
use crate::server::checkers::stream::ALL;
use crate::server::client::Client;
use crate::server::property::Property::Durable;
use crate::server::property::Violation;

pub(super) async fn run(client: &Client) {
    client
        .repeat_until_audit(async || {
            client.pause(4_000).await;
            reopen(client).await;
        })
        .await;
}

pub(super) async fn reopen(client: &Client) {
    let member = client.member();
    let replica = Replica::new();
    let Some(store) = client.process.reopen_store(member) else { return };
    let loaded = store.and_then(|store| {
        let mut store = KeyStore::new(with_tables(store), replica.clone());
        Ok((store.load()?.applied, store))
    });
    let verdict = match &loaded {
        Ok((applied, _)) => {
            let position = client.model(|model| model.position_of(*applied));
            let state = client.model(|model| model.states[position].clone());
            let node = Node::new(idle_engine(), replica, Settings::default());
            let hash = node.hash_kv(HashKvRequest { revision: 0 }).await;
            client.check(|model| maintenance::hash(model, position..=position, 0, &hash));
            compare(&node, &state).await
        }
        Err(error) => Err(error.to_string()),
    };
    let describe =
        |what| format!("after a power cut the store of member {member} would have {what}");
    client.check(|_| verdict.map_err(|what| Violation::new(Durable, describe(what))));
}

async fn compare(node: &Node, state: &KeySpace) -> Result<(), String> {
    let first = state.compacted.max(1);
    for revision in [0, first, first - 1, first.midpoint(state.revision())] {
        let all = RangeRequest { key: vec![0], range_end: vec![0], revision, ..Default::default() };
        let txn = TxnRequest::from(Request::RequestRange(all));
        let found = node.txn(txn.clone()).await.map(|it| it.responses);
        same(&found, &state.read(&txn, READ_BYTES.get()).map(|it| it.responses))?;
    }
    same(&changes(node, first).await, &state.events(first).map(spec::kv).cloned().collect())?;
    let usage = node.usage().await.unwrap();
    same(&usage.bytes, &(state.live_bytes() + state.history_bytes()))?;
    let leases = node.leases(LeaseLeasesRequest {}).await.unwrap().leases;
    let expected = state.leases.keys().copied().filter(|id| *id != RESERVED_LEASE);
    same(&Vec::from_iter(leases.iter().map(|it| it.id)), &expected.collect())?;
    let list = node.member_list(MemberListRequest::default()).await.unwrap();
    same(&list.header.unwrap().cluster_id, &state.cluster_id)?;
    same(&list.members, &state.members.values().cloned().collect())
}

/// Returns all changes that a watch receives before the response to its progress request.
async fn changes(node: &Node, start_revision: i64) -> Vec<KeyValue> {
    let create = WatchCreateRequest { range_end: vec![0], start_revision, ..Default::default() };
    let requests = [
        RequestUnion::CreateRequest(create),
        RequestUnion::ProgressRequest(WatchProgressRequest {}),
    ];
    let responses =
        node.watch(stream::iter(requests).map(|it| WatchRequest { request_union: Some(it) }));
    let responses =
        responses.map(Result::unwrap).take_while(|it| std::future::ready(it.watch_id != ALL));
    responses.flat_map(|it| stream::iter(it.events)).map(|it| it.kv.unwrap()).collect().await
}

fn same<T: PartialEq + std::fmt::Debug>(found: &T, expected: &T) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{found:?}, expected {expected:?}")) }
}

/// Responds to each ReadIndex with an index that any store has reached.
fn idle_engine() -> Handle {
    let (mut proxy, handle) = Proxy::new(None);
    tokio::spawn(async move {
        while let Some(call) = proxy.recv().await {
            if let ProxyCall::Request(_, _, responder, _) = call {
                let id = LeaseId::new(RESERVED_LEASE).unwrap();
                // The reader may have been cancelled.
                let _ =
                    responder.send(Ok(Response::Granted { id, ttl: Ttl::MAX, index: LogIndex(0) }));
            }
        }
    });
    handle
}
