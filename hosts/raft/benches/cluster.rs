//! Throughput, traffic and failover time of one member and of three, on loopback.
//!
//! `just bench-cluster` also compares this build with a release, so this file must compile against both.

#![expect(clippy::disallowed_methods, reason = "measures real time")]

use std::error::Error;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use lessor::MemberId;
use lessor::driver::Handle;
use lessor_raft::{Config, Group, open_with_group};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::sleep;

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

#[tokio::main]
async fn main() -> Result<()> {
    if let Ok(clients) = std::env::var(SAMPLE) {
        println!("{:?}", sample(clients.parse()?).await?);
        return Ok(());
    }
    if let Some(released) = std::env::var_os("RELEASED_BENCH") {
        compare(released.as_ref())?;
    }
    println!("clients                               grants/s  renews/s  bytes/grant  bytes/renew");
    for clients in [1, 256, 2_048] {
        for members in [1, 3] {
            let cluster = Cluster::bootstrap(members).await?;
            let leader = cluster.leader().await?;
            let name = if members == 1 { "one member" } else { "three members" };
            row(clients, name, &cluster.measure(leader, clients).await?);
            if members > 1 {
                let other = (leader + 1) % cluster.members.len();
                row(clients, "  at a follower", &cluster.measure(other, clients).await?);
            }
            cluster.stop().await?;
        }
    }
    let mut failovers = Vec::new();
    for _ in 0..5 {
        failovers.push(Cluster::bootstrap(3).await?.fail_over().await?);
    }
    println!("\nfrom the leader's crash to the next response: {failovers:?} ms");
    Ok(())
}

/// If this variable is set, the program takes one sample of three members, with that number of clients.
const SAMPLE: &str = "BENCH_SAMPLE";

/// Grants and renews a second at the leader, and at a follower.
async fn sample(clients: usize) -> Result<[u64; 4]> {
    let cluster = Cluster::bootstrap(3).await?;
    let leader = cluster.leader().await?;
    let at_leader = cluster.measure(leader, clients).await?;
    let at_follower = cluster.measure((leader + 1) % 3, clients).await?;
    cluster.stop().await?;
    Ok([at_leader.grants.0, at_leader.renews.0, at_follower.grants.0, at_follower.renews.0])
}

/// Alternates with an earlier build of this program, because single samples vary by more than the builds do.
fn compare(released: &Path) -> Result<()> {
    let run = |program: &Path, clients| -> Result<[f64; 4]> {
        Ok(serde_json::from_slice(&Command::new(program).env(SAMPLE, clients).output()?.stdout)?)
    };
    let pair = |_| Ok((run(&std::env::current_exe()?, "256")?, run(released, "256")?));
    let pairs: Vec<_> = (0..PAIRS).map(pair).collect::<Result<_>>()?;
    println!(
        "three members, 256 clients, relative to the release: median (range) of {PAIRS} pairs"
    );
    for (column, name) in
        ["grants", "renews", "grants at a follower", "renews at a follower"].iter().enumerate()
    {
        print_ratios(name, pairs.iter().map(|(new, old)| new[column] / old[column]).collect());
    }
    Ok(())
}

const PAIRS: usize = 5;

fn print_ratios(name: &str, mut ratios: Vec<f64>) {
    ratios.sort_by(f64::total_cmp);
    println!("  {name:21} {:.2} ({:.2} to {:.2})", ratios[PAIRS / 2], ratios[0], ratios[PAIRS - 1]);
}

/// Requests per second, and loopback bytes per request.
struct Rates {
    grants: (u64, u64),
    renews: (u64, u64),
}

fn row(clients: usize, name: &str, Rates { grants, renews }: &Rates) {
    println!(
        "{clients:7}  {name:28} {:9} {:9} {:12} {:12}",
        grants.0, renews.0, grants.1, renews.1
    );
}

/// Members in this process.
struct Cluster {
    members: Vec<(Handle, Group)>,
    _directory: TempDir,
}

impl Cluster {
    async fn bootstrap(count: u64) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let ports = free_ports(count)?;
        let address = |port| format!("127.0.0.1:{port}");
        let addresses: Vec<_> = (1..).map(MemberId).zip(ports.into_iter().map(address)).collect();
        let mut members = Vec::new();
        for (member, _) in &addresses {
            let store = directory.path().join(format!("{member}.redb"));
            members.push(open_with_group(Config::new(*member, store, addresses.clone())).await?);
        }
        Ok(Self { members, _directory: directory })
    }

    /// The leader's position in `members`, once it serves.
    async fn leader(&self) -> Result<usize> {
        let (any, group) = &self.members[0];
        while any.grant(None, HOUR).await.is_err() {
            sleep(Duration::from_millis(5)).await;
        }
        let leader = group.status().await?.leader.ok_or("there is no leader")?;
        Ok(usize::try_from(leader.0)? - 1)
    }

    /// Each client sends one request after another to `member`.
    async fn measure(&self, member: usize, clients: usize) -> Result<Rates> {
        let leases = &self.members[member].0;
        let mut ids = Vec::new();
        for _ in 0..clients {
            ids.push(leases.grant(None, HOUR).await?.id);
        }
        let ids = Arc::new(ids);
        let next = Arc::new(AtomicUsize::new(0));
        let engine = leases.clone();
        let grants = rate(clients, move || {
            let leases = engine.clone();
            async move { leases.grant(None, HOUR).await.is_ok() }
        });
        let grants = grants.await?;
        let engine = leases.clone();
        let renews = rate(clients, move || {
            let id = ids[next.fetch_add(1, Ordering::Relaxed) % ids.len()];
            let leases = engine.clone();
            async move { leases.renew(id).await.is_ok() }
        });
        Ok(Rates { grants, renews: renews.await? })
    }

    async fn fail_over(mut self) -> Result<u128> {
        let leader = self.leader().await?;
        let (dead, _) = self.members.remove(leader);
        let start = Instant::now();
        dead.abort();
        self.leader().await?;
        let took = start.elapsed().as_millis();
        self.stop().await?;
        Ok(took)
    }

    async fn stop(self) -> Result<()> {
        for (leases, _) in &self.members {
            leases.stop().await?;
        }
        Ok(())
    }
}

/// Successful requests per second, and loopback bytes per request.
async fn rate<F>(
    clients: usize,
    request: impl Fn() -> F + Clone + Send + 'static,
) -> Result<(u64, u64)>
where
    F: Future<Output = bool> + Send,
{
    let done = Arc::new(AtomicU64::new(0));
    let start = Instant::now();
    let before = loopback()?;
    let mut tasks = JoinSet::new();
    for _ in 0..clients {
        let request = request.clone();
        let done = done.clone();
        tasks.spawn(async move {
            while start.elapsed() < SPAN {
                done.fetch_add(u64::from(request().await), Ordering::Relaxed);
            }
        });
    }
    while tasks.join_next().await.is_some() {}
    let done = done.load(Ordering::Relaxed);
    let millis = u64::try_from(start.elapsed().as_millis())?;
    Ok((done * 1_000 / millis, (loopback()? - before) / done.max(1)))
}

/// The bytes that the loopback interface has received.
fn loopback() -> Result<u64> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let line = devices.lines().find_map(|line| line.trim().strip_prefix("lo:"));
    Ok(line.and_then(|line| line.split_whitespace().next()).ok_or("no loopback")?.parse()?)
}

fn free_ports(count: u64) -> Result<Vec<u16>> {
    let held: Vec<_> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
    held.into_iter().map(|port| Ok(port?.local_addr()?.port())).collect()
}

const HOUR: Duration = Duration::from_secs(3_600);
const SPAN: Duration = Duration::from_secs(2);
