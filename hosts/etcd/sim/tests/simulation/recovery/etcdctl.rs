//! The procedures that go through the client port: `snapshot save`, `member remove`, `member add` and `defrag`.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use lessor::driver::{Handle, WatchEvent};
use lessor::{MemberId, Ttl};
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::*;
use lessor_raft::ClientConfig;
use lessor_raft::internal::{Platform, start_client};
use ring::digest::{SHA256, digest};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::cluster::{Cluster, Start};
use super::grpc::NATIVE_PORT;
use super::machine::Machine;
use super::run::Rule;

const KEY: &str = "defragmented";

/// The file that `etcdctl snapshot save` writes, which ends with its SHA-256.
pub(crate) async fn save_snapshot(machine: &Machine) -> Result<Vec<u8>, Status> {
    let mut responses = machine.open("Maintenance/Snapshot", &SnapshotRequest {}).await?;
    let mut file = Vec::new();
    let mut sizes = Vec::new();
    while let Some(SnapshotResponse { blob, remaining_bytes, .. }) = responses.next().await? {
        file.extend(blob);
        sizes.push(file.len() as u64 + remaining_bytes);
    }
    let (store, hash) = file.split_at(file.len().saturating_sub(32));
    sizes.pop();
    if digest(&SHA256, store).as_ref() != hash || sizes.iter().any(|it| *it != store.len() as u64) {
        let what =
            format!("the snapshot of {machine} does not match its hash, or its announced size");
        return machine.run.fail(Rule::Complete, what).await;
    }
    Ok(file)
}

impl Cluster {
    /// Replaces a member, which may be running and may be the leader. The replacement is added before or after its
    /// start.
    pub(crate) async fn replace_by_rpcs(&self, machine: &Arc<Machine>, id: MemberId) {
        let add = MemberAddRequest {
            peer_ur_ls: vec![format!("http://{}", machine.address)],
            is_learner: false,
        };
        let remove = MemberRemoveRequest { id: id.0 };
        let removed: Option<MemberRemoveResponse> =
            self.change(machine, "Cluster/MemberRemove", &remove, Code::NotFound).await;
        machine.note("is removed by MemberRemove");
        let is_gone = |it: &Vec<Member>| !it.is_empty() && it.iter().all(|it| it.id != id.0);
        self.require(
            removed.as_ref().is_none_or(|it| is_gone(&it.members)),
            format!("got {removed:?}"),
        )
        .await;
        machine.wipe();
        let starts_first = self.run.one_in(2);
        if starts_first {
            self.must_start(machine, Start::Existing).await;
        }
        let added: Option<MemberAddResponse> =
            self.change(machine, "Cluster/MemberAdd", &add, Code::FailedPrecondition).await;
        machine.note("is added by MemberAdd");
        if !starts_first {
            self.must_start(machine, Start::Existing).await;
        }
        let votes = async || {
            let roster = machine.process().server()?.group.roster().await.ok()?;
            roster.get(roster.member)?.votes.then_some(roster.member.0)
        };
        let new = self
            .run
            .eventually(Rule::Recoverable, format!("{machine} to become a voter"), votes)
            .await;
        let is_new = |it: &Member| it.id == new && it.peer_ur_ls == add.peer_ur_ls;
        let is_right = added.as_ref().is_none_or(|it| it.member.as_ref().is_some_and(is_new));
        self.require(is_right, format!("{machine} has the ID {new}, after {added:?}")).await;
    }

    /// A healthy cluster refuses to add a member again, and to remove its last one.
    pub(crate) async fn make_mistake(&self, machine: &Machine, id: MemberId) {
        let result = if self.members.len() == 1 && self.run.one_in(2) {
            machine.call::<()>("Cluster/MemberRemove", &MemberRemoveRequest { id: id.0 }).await
        } else {
            let peer_ur_ls = vec![format!("http://{}", self.run.pick(&self.members).address)];
            machine
                .call("Cluster/MemberAdd", &MemberAddRequest { peer_ur_ls, is_learner: false })
                .await
        };
        let is_refused = result.as_ref().is_err_and(|it| it.code() == Code::FailedPrecondition);
        self.require(is_refused, format!("a mistaken change at {machine} gets {result:?}")).await;
    }

    /// Defragments a member of a healthy cluster. Requests must wait for the defragmentation, and streams and the
    /// native port must survive it.
    pub(crate) async fn defragment(&self, machine: &Arc<Machine>) {
        machine.note("is defragmented");
        let outcome = timeout(Duration::from_secs(30), self.defragment_in_use(machine)).await;
        let is_right = matches!(outcome, Ok(Ok(())));
        self.require(is_right, format!("the defragmentation of {machine} gives {outcome:?}")).await;
    }

    async fn defragment_in_use(
        &self,
        machine: &Arc<Machine>,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let native = self.connect_natively(machine).await?;
        let grant = LeaseGrantRequest { ttl: 60, id: 0 };
        let lease = machine.call::<LeaseGrantResponse>("Lease/LeaseGrant", &grant).await?.id;
        let create = RequestUnion::CreateRequest(WatchCreateRequest {
            key: KEY.into(),
            ..Default::default()
        });
        let mut watch =
            machine.open("Watch/Watch", &WatchRequest { request_union: Some(create) }).await?;
        watch.next::<WatchResponse>().await?;
        let is_done = Cell::new(false);
        let before = machine.process().server().ok_or("it has ended")?;
        let defragment = async {
            self.run.wait_up_to(300).await;
            let result = machine.call::<()>("Maintenance/Defragment", &DefragmentRequest {}).await;
            is_done.set(true);
            result
        };
        let put = async || {
            let put = PutRequest { key: KEY.into(), ..PutRequest::default() };
            machine
                .call::<PutResponse>("KV/Put", &put)
                .await
                .map(|it| it.header.unwrap_or_default().revision)
        };
        let writes = async {
            while !is_done.get() {
                // The leader may change.
                put().await.map(drop).or_else(|status| tolerate(status, Error::Timeout))?;
            }
            put().await
        };
        let renews = async {
            while !is_done.get() {
                let renew = LeaseKeepAliveRequest { id: lease };
                match machine.call::<LeaseKeepAliveResponse>("Lease/LeaseKeepAlive", &renew).await {
                    Ok(renewed) if renewed.ttl > 0 => {}
                    Ok(_) => return Err(Status::data_loss("the lease has ended")),
                    // The other members keep expiring leases, so this member refuses a new stream to send the client to
                    // them.
                    Err(status) if self.members.len() > 2 => tolerate(status, Error::Stopped)?,
                    Err(status) => return Err(status),
                }
                self.run.wait_up_to(100).await;
            }
            Ok(())
        };
        let ((), revision, ()) = tokio::try_join!(biased; defragment, writes, renews)?;
        if before.group.status().await.is_ok() {
            return Err("the store was never closed".into());
        }
        let is_last = |it: &WatchResponse| {
            it.events.iter().flat_map(|it| &it.kv).any(|kv| kv.mod_revision == revision)
        };
        while !is_last(&watch.next().await?.ok_or("the watch has ended")?) {}
        let lease = native.grant(None, Ttl::from_secs(5)).await?.id;
        let mut watch = native.watch(KEY).await?;
        native.attach(lease, [KEY]).await?;
        while watch.recv().await? != WatchEvent::Attached(KEY.into(), lease) {}
        Ok(native.revoke(lease).await.map(drop)?)
    }

    async fn connect_natively(
        &self,
        machine: &Machine,
    ) -> Result<Handle, Box<dyn std::error::Error>> {
        let console = self.console.process().platform.clone();
        let config = ClientConfig::new([format!("{machine}:{NATIVE_PORT}")]);
        let platform: Arc<dyn Platform> = Arc::new(console.clone());
        let (handle, connected) = start_client(config, &platform, Some(Arc::new(console)));
        connected.await??;
        Ok(handle)
    }

    /// Retries a membership change at the members other than `machine`. Returns `None` if it gets the code `repeated`
    /// after an attempt whose outcome is unknown.
    async fn change<R: prost::Message + Default>(
        &self,
        machine: &Machine,
        method: &str,
        request: &impl prost::Message,
        repeated: Code,
    ) -> Option<R> {
        let is_repeat = Cell::new(false);
        let attempt = async || match self.others(machine)[0].call(method, request).await {
            Ok(response) => Some(Some(response)),
            Err(status) if status.code() == repeated && is_repeat.get() => Some(None),
            Err(status) => {
                self.require(status.code() == Code::Unavailable, format!("{method} gets {status}"))
                    .await;
                is_repeat.set(true);
                None
            }
        };
        self.run
            .eventually(Rule::Recoverable, format!("{method} of {machine} to succeed"), attempt)
            .await
    }

    async fn require(&self, holds: bool, what: String) {
        if !holds {
            self.run.fail::<()>(Rule::Recoverable, what).await;
        }
    }
}

fn tolerate(status: Status, error: Error) -> Result<(), Status> {
    if status.message() == error.to_string() { Ok(()) } else { Err(status) }
}
