//! The service's log and store under lessor's conformance suites, and changes of its group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lessor::backend::{BackendError, MemoryBackend, RedbBackend};
use lessor::driver::{BridgeLog, Driver, Handle, LogError, TokioRuntime};
use lessor::redb::Database;
use lessor::redb::backends::InMemoryBackend;
use lessor::testing::{BackendSuite, HostValues, LogGroup, group_suite};
use lessor::{Config, HostCommand, LeaseId, LogIndex, MemberId};
use openraft_kv::values::{self, Put};
use openraft_kv::{Group, glue};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

struct Values;

impl HostValues<RedbBackend> for Values {
    fn put(&self, key: &str, value: &str, lease: Option<LeaseId>) -> HostCommand {
        Put { key: key.into(), value: value.into(), if_absent: false }.into_command(lease)
    }

    fn reply(&self, _: LogIndex, _: Option<&str>) -> Vec<u8> {
        values::WRITTEN.to_vec()
    }

    fn get(&self, store: &mut RedbBackend, key: &str) -> Result<Option<String>, BackendError> {
        values::get(&store.database(), key).map_err(BackendError::other)
    }

    fn deletes_by_lease(&self) -> bool {
        true
    }
}

#[test]
fn store_keeps_its_contract() {
    let directory = tempfile::tempdir().unwrap();
    let open = || RedbBackend::open(directory.path().join("state.redb")).map(values::attach);
    BackendSuite::new(open).values(Values).run(1).unwrap();
}

#[tokio::test]
async fn voters_change() {
    let mut cluster = Cluster::new(1);
    let engines = cluster.start_engines().await;
    let leader = primary(&engines).await;
    let voters = BTreeSet::from([leader, leader % 3 + 1]);
    cluster.members[&leader].admin.as_ref().unwrap().set_voters(voters).await.unwrap();
    primary(&engines).await;
}

#[tokio::test]
async fn another_member_takes_over_when_an_engine_ends() {
    let mut cluster = Cluster::new(2);
    let mut engines = cluster.start_engines().await;
    let leader = primary(&engines).await;
    engines.remove(&leader).unwrap().abort();
    assert_ne!(primary(&engines).await, leader);
}

/// Waits until a member grants a lease.
async fn primary(engines: &BTreeMap<u64, Handle>) -> u64 {
    for _ in 0..3_000 {
        for (id, engine) in engines {
            if engine.grant(None, Duration::from_secs(60)).await.is_ok() {
                return *id;
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the group has no primary");
}

#[tokio::test]
async fn log_keeps_its_contract() {
    let pace = Duration::from_millis(20);
    let result = group_suite(&TokioRuntime::new(), Cluster::new(0), pace, 1).await;
    let broken = result.as_ref().err().map(|violation| violation.rule());
    let expected = cfg!(feature = "local-read-index").then_some("read-index");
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
    admin: Option<glue::Admin>,
    task: Option<JoinHandle<()>>,
}

impl Cluster {
    /// Each test passes its own `number`, and so gets its own ports.
    fn new(number: u64) -> Self {
        let member = |id| {
            // These ports are below the ephemeral range, from which the system picks the relays' ports.
            let address = format!(
                "127.0.0.1:{}",
                20_000 + u64::from(std::process::id()) % 300 * 12 + number * 4 + id
            );
            let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
            (id, Member { address, database: database.into(), admin: None, task: None })
        };
        Self { members: (1..=3).map(member).collect(), isolated: watch::Sender::new(None) }
    }

    async fn start_engines(&mut self) -> BTreeMap<u64, Handle> {
        let mut engines = BTreeMap::new();
        for member in self.members() {
            let log = self.open(member).await.unwrap();
            let opened =
                Driver::open(&Config::default(), TokioRuntime::new(), MemoryBackend::new(), log)
                    .await;
            let (engine, driver) = opened.unwrap();
            tokio::spawn(driver.run());
            engines.insert(member.0, engine);
        }
        engines
    }

    async fn relay(&self, from: u64, to: u64) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let target = self.members[&to].address.clone();
        let isolated = self.isolated.subscribe();
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let target = target.clone();
                let mut isolated = isolated.clone();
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
        let glue::Member { log, admin, task } =
            glue::open(Group { id, addresses }, member.database.clone());
        member.admin = Some(admin);
        member.task = Some(task);
        Ok(log)
    }

    fn isolate(&mut self, member: Option<MemberId>) {
        self.isolated.send_replace(member.map(|it| it.0));
    }
}
