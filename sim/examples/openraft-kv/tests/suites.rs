//! The service's log and store under lessor's conformance suites.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lessor::MemberId;
use lessor::backend::RedbBackend;
use lessor::driver::{BridgeLog, LogError, TokioRuntime};
use lessor::redb::Database;
use lessor::redb::backends::InMemoryBackend;
use lessor::testing::{LogGroup, backend_suite, group_suite};
use openraft_kv::values::{self, Put};
use openraft_kv::{Group, glue};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

#[test]
fn store_keeps_its_contract() {
    let directory = tempfile::tempdir().unwrap();
    let open = || RedbBackend::open(directory.path().join("state.redb")).map(values::attach);
    let put = |key: &str| Put { key: key.into(), value: "1".into(), if_absent: false };
    backend_suite(open, &["a", "b"].map(|key| put(key).into_command(None)), 1).unwrap();
}

#[tokio::test]
async fn log_keeps_its_contract() {
    let pace = Duration::from_millis(20);
    let result = group_suite(&TokioRuntime::new(), Cluster::new(), pace, 1).await;
    let broken = result.as_ref().err().map(|violation| violation.rule());
    let resumes = cfg!(feature = "resumed-term").then_some("new-term");
    let expected = resumes.or(cfg!(feature = "local-read-index").then_some("read-index"));
    assert_eq!(broken, expected, "{:?}", result.err().map(|it| it.to_string()));
}

/// Three members on loopback, with a relay on each link.
struct Cluster {
    members: BTreeMap<u64, Member>,
    isolated: watch::Sender<Option<u64>>,
}

struct Member {
    address: String,
    database: Arc<Database>,
    task: Option<JoinHandle<()>>,
}

impl Cluster {
    fn new() -> Self {
        let member = |id| {
            // Below the range from which the system picks the relays' ports.
            let address =
                format!("127.0.0.1:{}", 20_000 + u64::from(std::process::id()) % 1_000 * 4 + id);
            let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
            (id, Member { address, database: database.into(), task: None })
        };
        Self { members: (1..=3).map(member).collect(), isolated: watch::Sender::new(None) }
    }

    async fn relay(&self, from: u64, to: u64) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (target, isolated) = (self.members[&to].address.clone(), self.isolated.subscribe());
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let (target, mut isolated) = (target.clone(), isolated.clone());
                tokio::spawn(async move {
                    let copy = async {
                        let mut far = TcpStream::connect(target).await?;
                        near.set_nodelay(true).and(far.set_nodelay(true))?;
                        tokio::io::copy_bidirectional(&mut near, &mut far).await
                    };
                    tokio::select! {
                        biased;
                        _ = isolated.wait_for(|it| [Some(from), Some(to)].contains(it)) => {}
                        _ = copy => {}
                    }
                });
            }
        });
        address
    }
}

impl LogGroup for Cluster {
    type Log = BridgeLog;

    fn members(&self) -> Vec<MemberId> {
        self.members.keys().copied().map(MemberId).collect()
    }

    async fn open(&mut self, MemberId(id): MemberId) -> Result<BridgeLog, LogError> {
        let mut addresses = BTreeMap::from([(id, self.members[&id].address.clone())]);
        for &peer in self.members.keys().filter(|peer| **peer != id) {
            addresses.insert(peer, self.relay(id, peer).await);
        }
        let member = self.members.get_mut(&id).unwrap();
        if let Some(task) = member.task.take() {
            task.await?;
        }
        let (log, task) = glue::open(Group { id, addresses }, member.database.clone());
        member.task = Some(task);
        Ok(log)
    }

    fn isolate(&mut self, member: Option<MemberId>) {
        self.isolated.send_replace(member.map(|it| it.0));
    }
}
