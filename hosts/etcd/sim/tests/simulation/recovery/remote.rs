//! A client of `lessor_raft::connect` that keeps its handle and its watch through a disaster.

use std::sync::Arc;

use lessor::Ttl;
use lessor::driver::{CallError, Handle, Watch, WatchEvent};
use lessor_raft::ClientConfig;
use lessor_raft::internal::knobs::refusing::CLIENT_WATCHES;
use lessor_raft::internal::{Platform, start_client};
use lessor_sim::internal::machine::{Process, Volume};

use super::cluster::Cluster;
use super::grpc::NATIVE_PORT;
use super::run::{Rule, Run};

const ITEM: &str = "watched";

pub(crate) struct RemoteClient {
    process: Process,
    handle: Handle,
    watch: Watch,
}

impl RemoteClient {
    pub(crate) async fn connect(cluster: &Cluster) -> Self {
        let process = cluster.run.host("remote-client").boot(&Volume::default());
        let config =
            ClientConfig::new(cluster.members.iter().map(|it| format!("{it}:{NATIVE_PORT}")));
        let platform: Arc<dyn Platform> = Arc::new(process.clone());
        let (handle, _) = start_client(config, &platform, Some(Arc::new(process.clone())));
        let watch = async || handle.watch(ITEM).await.ok();
        let watch = cluster
            .run
            .eventually(Rule::Recoverable, "a remote client's watch to begin", watch)
            .await;
        Self { process, handle, watch }
    }

    /// Asserts that the client's calls work again, and that its watch shows their effect.
    pub(crate) async fn must_resume(mut self, run: &Run) {
        let attach = async || {
            let lease = self.handle.grant(None, Ttl::from_secs(60)).await.ok()?.id;
            self.handle.attach(lease, [ITEM]).await.ok().map(|_| lease)
        };
        let lease =
            run.eventually(Rule::Recoverable, "a remote client to attach an item", attach).await;
        let is_attach = |event: &WatchEvent| {
            if let WatchEvent::Holders(holders) = event {
                return holders.iter().any(|(_, holder)| *holder == lease);
            }
            *event == WatchEvent::Attached(ITEM.into(), lease)
        };
        let watch = tokio::sync::Mutex::new(&mut self.watch);
        let has_seen = async || watch.lock().await.recv().await.ok().filter(is_attach);
        run.eventually(Rule::Recoverable, "a remote client's watch to show its attach", has_seen)
            .await;
        self.must_keep_its_limit(run).await;
        self.process.end();
    }

    /// Asserts that the recovery has neither leaked a watch slot nor freed too many.
    async fn must_keep_its_limit(&self, run: &Run) {
        let limit = CLIENT_WATCHES.get();
        let mut others = Vec::new();
        while others.len() < limit.min(8) {
            let watch = self.handle.watch(ITEM).await;
            let is_refused = matches!(watch, Err(CallError::Rejected(_)));
            if is_refused != (others.len() + 1 == limit) {
                let what = format!(
                    "watch {} of a remote client that may have {limit} gets {:?}",
                    others.len() + 2,
                    watch.err()
                );
                return run.fail(Rule::Recoverable, what).await;
            }
            let Ok(watch) = watch else { return };
            others.push(watch);
        }
    }
}
