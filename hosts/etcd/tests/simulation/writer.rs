//! A client that writes, reads, compacts, and lets leases end.

use lessor_etcd::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest,
    PutRequest, RangeRequest, ResponseHeader, TxnRequest,
};
use lessor_etcd::proto::store::command::Kind;
use lessor_etcd::{Error, Node};
use lessor_sim::ClientError;

use crate::model::Model;
use crate::{Client, below, check, connect, key, key_range, millis, pick, read_model};

pub(crate) async fn run(client: Client) -> Result<(), ClientError> {
    loop {
        let node = connect(&client).await;
        for _ in 0..below(&client, 20) {
            act(&client, &node).await;
            let longest = pick(&client, &[1, 1, 1, 100, 100, 100, 100, 2_000]);
            client.sleep(millis(&client, longest)).await;
        }
    }
}

async fn act(client: &Client, node: &Node) {
    // Few IDs, so that they are granted again.
    let lease = pick(client, &[1, 2, -3]);
    let put = |key| {
        let value = client.handle().executor().random().to_string().into();
        PutRequest { key, value, lease: pick(client, &[0, lease]), ..PutRequest::default() }
    };
    let (revision, (start, range_end)) = (read_model(client, Model::revision), key_range(client));
    match below(client, 16) {
        0..2 => drop(node.grant(LeaseGrantRequest { ttl: 2, id: lease }).await),
        2 => drop(node.revoke(LeaseRevokeRequest { id: lease }).await),
        3..7 => write(client, node, Kind::Put(put(key(client)))).await,
        7..9 => {
            let delete = Request::RequestDeleteRange(DeleteRangeRequest {
                key: start,
                range_end,
                prev_kv: false,
            });
            write(client, node, Kind::Txn(delete.into())).await;
            if below(client, 2) == 0 {
                compact(client, node, 1).await;
            }
        }
        9..11 => {
            let target_union = Some(TargetUnion::ModRevision(pick(client, &[0, revision])));
            let compare = vec![Compare {
                key: start,
                target: CompareTarget::Mod.into(),
                target_union,
                ..Compare::default()
            }];
            let puts = |keys: [&str; 2]| {
                keys.map(|key| Request::RequestPut(put(key.into())).into()).into()
            };
            write(
                client,
                node,
                Kind::Txn(TxnRequest {
                    compare,
                    success: puts(["c", "a"]),
                    failure: puts(["a", "b"]),
                }),
            )
            .await;
        }
        11 => compact(client, node, 10).await,
        _ => {
            let revision = pick(client, &[0, 0, 0, revision + 1 - below(client, revision.min(8))]);
            let serializable = below(client, 4) == 0;
            let request = RangeRequest {
                key: start,
                range_end,
                revision,
                serializable,
                ..RangeRequest::default()
            };
            let start = read_model(client, Model::start);
            let response = node.range(request.clone()).await;
            check(client, |model| model.check_read(start, &request, response));
        }
    }
}

async fn compact(client: &Client, node: &Node, window: i64) {
    let revision = read_model(client, Model::revision) - below(client, window);
    write(client, node, Kind::Compact(CompactionRequest { revision, physical: false })).await;
}

async fn write(client: &Client, node: &Node, command: Kind) {
    let start = read_model(client, Model::start);
    let result: Result<(Option<ResponseHeader>, bool), Error> = match command.clone() {
        Kind::Put(put) => node.put(put).await.map(|it| (it.header, true)),
        Kind::Txn(txn) => node.txn(txn).await.map(|it| (it.header, it.succeeded)),
        Kind::Compact(request) => node.compact(request).await.map(|it| (it.header, true)),
        Kind::Publish(_) | Kind::Membership(_) => unreachable!("only a server sends it"),
    };
    let outcome = result.map(|(header, succeeded)| (header.unwrap().revision, succeeded));
    tracing::info!("writes: {outcome:?}");
    client.state(|state| state.writes += u64::from(outcome.is_ok()));
    check(client, |model| model.check_write(start, command, outcome));
}
