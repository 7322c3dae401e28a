//! Throughput, traffic and failover time of one member and of three, on loopback.
//!
//! `just bench-cluster` also compares this build with release 0.1.0, so this file must compile against both.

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
            let lessor = Lessor::found(members).await?;
            let leader = lessor.leader().await?;
            let name = if members == 1 { "one member" } else { "three members" };
            row(clients, name, &lessor.measure(leader, clients).await?);
            if members > 1 {
                let other = (leader + 1) % lessor.members.len();
                row(clients, "  not asked where it leads", &lessor.measure(other, clients).await?);
            }
            lessor.stop().await?;
        }
    }
    let mut failovers = Vec::new();
    for _ in 0..5 {
        failovers.push(Lessor::found(3).await?.fail_over().await?);
    }
    println!("\nfrom the leader's crash to the next response: {failovers:?} ms");
    Ok(())
}

/// Makes this program measure three members once, with so many clients.
const SAMPLE: &str = "BENCH_SAMPLE";

/// Grants and renews a second at the leader, and at a follower.
async fn sample(clients: usize) -> Result<[u64; 4]> {
    let lessor = Lessor::found(3).await?;
    let leader = lessor.leader().await?;
    let (here, there) =
        (lessor.measure(leader, clients).await?, lessor.measure((leader + 1) % 3, clients).await?);
    lessor.stop().await?;
    Ok([here.grants.0, here.renews.0, there.grants.0, there.renews.0])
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

/// How many of each there were in a second, and the bytes on the loopback interface for each.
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

/// A group on this machine.
struct Lessor {
    members: Vec<(Handle, Group)>,
    _folder: TempDir,
}

impl Lessor {
    async fn found(count: u64) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let ports = free_ports(count)?;
        let address = |port| format!("127.0.0.1:{port}");
        let addresses: Vec<_> = (1..).map(MemberId).zip(ports.into_iter().map(address)).collect();
        let mut members = Vec::new();
        for (member, _) in &addresses {
            let store = folder.path().join(format!("{member}.redb"));
            members.push(open_with_group(Config::new(*member, store, addresses.clone())).await?);
        }
        Ok(Self { members, _folder: folder })
    }

    /// The position of the member that leads, once it serves.
    async fn leader(&self) -> Result<usize> {
        let (any, group) = &self.members[0];
        while any.grant(None, HOUR).await.is_err() {
            sleep(Duration::from_millis(5)).await;
        }
        let leader = group.status().await?.leader.ok_or("nobody leads")?;
        Ok(usize::try_from(leader.0)? - 1)
    }

    /// With so many clients, who ask one thing after another of this member.
    async fn measure(&self, member: usize, clients: usize) -> Result<Rates> {
        let leases = &self.members[member].0;
        let mut ids = Vec::new();
        for _ in 0..clients {
            ids.push(leases.grant(None, HOUR).await?.id);
        }
        let (ids, next) = (Arc::new(ids), Arc::new(AtomicUsize::new(0)));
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
        let begun = Instant::now();
        dead.abort();
        self.leader().await?;
        let took = begun.elapsed().as_millis();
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

/// How often this succeeds in a second, and the bytes for each.
async fn rate<F>(clients: usize, ask: impl Fn() -> F + Clone + Send + 'static) -> Result<(u64, u64)>
where
    F: Future<Output = bool> + Send,
{
    let (done, begun, before) = (Arc::new(AtomicU64::new(0)), Instant::now(), loopback()?);
    let mut tasks = JoinSet::new();
    for _ in 0..clients {
        let (ask, done) = (ask.clone(), done.clone());
        tasks.spawn(async move {
            while begun.elapsed() < SPAN {
                done.fetch_add(u64::from(ask().await), Ordering::Relaxed);
            }
        });
    }
    while tasks.join_next().await.is_some() {}
    let done = done.load(Ordering::Relaxed);
    let millis = u64::try_from(begun.elapsed().as_millis())?;
    Ok((done * 1_000 / millis, (loopback()? - before) / done.max(1)))
}

/// How many bytes have come over the loopback interface.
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
