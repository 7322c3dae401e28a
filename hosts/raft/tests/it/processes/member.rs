//! A member that takes operations as JSON lines on standard input, and stops when that closes.
//!
//! `hosts/raft/released` also builds this file and `values.rs` against the last release.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use lessor::backend::RedbBackend;
use lessor::concurrency::{self, Session};
use lessor::driver::{CallError, Handle, RejectionKind};
use lessor::{MemberId, Request, RequestError, Ttl};
use lessor_raft::{ClientListener, Config, Group};
use redb::StorageBackend;
use redb::backends::FileBackend;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::values::{SNAPSHOTS, StreamingValues, put};

pub(crate) const SPEC_VARIABLE: &str = "LESSOR_RAFT_MEMBER";
/// Sets replies apart from the output of the test runner.
pub(crate) const REPLY: &str = "reply ";
/// The shortest TTL that the group promises to keep.
pub(crate) const GUARD_TTL: Duration = Duration::from_secs(6);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Spec {
    pub(crate) id: u64,
    pub(crate) store: PathBuf,
    pub(crate) listen: String,
    /// The address for remote clients, if the member serves any.
    pub(crate) clients: Option<String>,
    pub(crate) members: Vec<(MemberId, String)>,
    pub(crate) joins: bool,
    /// Whether [`Op::Fsync`] has an effect. The store then has redb's default cache.
    pub(crate) faulty_disk: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Op {
    Request(Request),
    Status,
    Add(u64),
    Remove(u64),
    /// Every fsync takes so many milliseconds, also one that has begun.
    Fsync(u64),
    /// Replaces the keep-alives of this member by so many new ones.
    Guard(u64),
    /// Replies with the reason for each lost keep-alive.
    Lost,
    /// Writes values of `size` bytes to `keys` keys in turn. Replies with the number of refusals.
    Put {
        count: u64,
        size: usize,
        keys: u64,
    },
    /// Grants so many leases as fast as possible.
    Fill(u64),
    /// Grants so many leases a second from now on, or as many as the machine can.
    Load(u64),
    /// Replies with the number of snapshots that the member has taken.
    Snapshots,
    /// Takes a lock as a remote client of this address, and is refused a demotion. Replies with the fencing token.
    RemoteLock(String),
}

static SPEC: LazyLock<Option<Spec>> = LazyLock::new(|| {
    std::env::var(SPEC_VARIABLE).ok().map(|spec| serde_json::from_str(&spec).unwrap())
});
static FSYNC_MILLIS: AtomicU64 = AtomicU64::new(0);
static GUARDS: Mutex<Option<JoinSet<String>>> = Mutex::new(None);

pub(crate) async fn run() {
    let Some(spec) = SPEC.clone() else { return };
    let mut config = Config::new(MemberId(spec.id), spec.store, spec.members);
    config.listen = Some(spec.listen);
    config.clients = spec.clients.map(ClientListener::new);
    config.joins = spec.joins;
    config.store = prepare;
    if spec.faulty_disk {
        config.wrap_journal = Some(|storage| Box::new(SlowDisk(storage)));
    }
    let (leases, group) = lessor_raft::open_with_group(config).await.unwrap();
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let (id, op): (u64, Op) = serde_json::from_str(&line).unwrap();
        let reply = execute(leases.clone(), group.clone(), op);
        tokio::spawn(async move { println!("\n{REPLY}{}", json!((id, reply.await))) });
    }
    leases.stop().await.unwrap();
}

fn prepare(mut store: RedbBackend) -> RedbBackend {
    if let Some(spec) = SPEC.as_ref().filter(|spec| spec.faulty_disk) {
        drop(store);
        let file = std::fs::File::options().read(true).write(true).open(&spec.store).unwrap();
        store =
            RedbBackend::with_storage(SlowDisk(Box::new(FileBackend::new(file).unwrap()))).unwrap();
    }
    store.host_tables(StreamingValues)
}

async fn execute(leases: Handle, group: Group, op: Op) -> Value {
    let grant = Request::Grant { id: None, ttl: Ttl::from_secs(86_400) };
    match op {
        Op::Request(request) => match leases.request(request).await {
            Err(CallError::Failed(error)) => {
                eprintln!("member {}: {error}", SPEC.as_ref().unwrap().id);
                std::process::exit(1)
            }
            response => json!(response.map_err(RequestError::from)),
        },
        Op::Status => json!(group.status().await.ok()),
        Op::Add(id) => json!(group.add(MemberId(id)).await.is_ok()),
        Op::Remove(id) => json!(group.remove(MemberId(id)).await.is_ok()),
        Op::Fsync(millis) => json!(FSYNC_MILLIS.swap(millis, Relaxed)),
        Op::Guard(count) => {
            let mut guards = JoinSet::new();
            while (guards.len() as u64) < count {
                match async { leases.keep_alive(leases.grant(None, GUARD_TTL).await?.id).await }
                    .await
                {
                    Ok(mut guard) => {
                        drop(guards.spawn(async move { guard.lost().await.to_string() }));
                    }
                    Err(_) => sleep(Duration::from_millis(20)).await,
                }
            }
            *GUARDS.lock().unwrap() = Some(guards);
            json!(count)
        }
        Op::Lost => {
            let lost = std::iter::from_fn(|| GUARDS.lock().unwrap().as_mut()?.try_join_next());
            lost.map(Result::unwrap).collect()
        }
        Op::Put { count, size, keys } => json!(
            repeat(leases, count, 4, move |n| put(&(n % keys).to_string(), vec![7; size])).await
        ),
        Op::Fill(count) => json!(repeat(leases, count, 1_000, move |_| grant.clone()).await),
        Op::Load(rate) => {
            tokio::spawn(async move {
                let mut interval = tokio::time::interval(Duration::from_millis(10));
                let mut batches = JoinSet::new();
                loop {
                    interval.tick().await;
                    // A second's worth is in flight at most.
                    if batches.len() == 100 {
                        batches.join_next().await;
                    }
                    let grant = grant.clone();
                    batches.spawn(repeat(leases.clone(), rate / 100, rate / 100, move |_| {
                        grant.clone()
                    }));
                }
            });
            json!(rate)
        }
        Op::Snapshots => json!(SNAPSHOTS.load(Relaxed)),
        Op::RemoteLock(address) => json!(remote_lock(address).await.map_err(|it| it.to_string())),
    }
}

async fn remote_lock(address: String) -> Result<u64, Box<dyn std::error::Error + Send + Sync>> {
    let (sender, causes) = std::sync::mpsc::channel();
    let leases = lessor_raft::connect([address]).await?;
    let leases = leases.on_rejection(move |cause| _ = sender.send(cause.kind()));
    let session = Session::new(&leases, Ttl::from_secs(60)).await?;
    let token = concurrency::Mutex::new(&session, "remote")?.lock().await?.token();
    session.close().await?;
    if leases.demote().await.is_ok() || causes.try_iter().last() != Some(RejectionKind::Forbidden) {
        return Err("a demotion is not forbidden".into());
    }
    Ok(token.0)
}

/// Makes requests from concurrent clients, through timeouts and elections, and counts the refusals.
async fn repeat(
    leases: Handle,
    count: u64,
    clients: u64,
    request: impl Fn(u64) -> Request + Clone + Send + 'static,
) -> u64 {
    let client = |first| {
        let leases = leases.clone();
        let request = request.clone();
        async move {
            let mut refusals = 0;
            for number in (first..count).step_by(clients.try_into().unwrap()) {
                loop {
                    match leases.request(request(number)).await.map_err(RequestError::from) {
                        Ok(_) => break,
                        Err(RequestError::Refused(_) | RequestError::Stopped) => {
                            refusals += 1;
                            break;
                        }
                        Err(_) => sleep(Duration::from_millis(20)).await,
                    }
                }
            }
            refusals
        }
    };
    let clients: JoinSet<u64> = (0..clients).map(client).collect();
    clients.join_all().await.into_iter().sum()
}

#[derive(Debug)]
struct SlowDisk(Box<dyn StorageBackend>);

impl StorageBackend for SlowDisk {
    fn sync_data(&self) -> io::Result<()> {
        let start = Instant::now();
        while start.elapsed() < Duration::from_millis(FSYNC_MILLIS.load(Relaxed)) {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.0.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write(offset, data)
    }
}
