//! Random faults under load. Besides the workload's checks: while a healthy majority is connected, the cluster serves,
//! and no keep-alive at a healthy member is lost.
//!
//! `TORTURE_ROUNDS` sets the number of faults, and the first seed of `LESSOR_SIM_SEEDS` picks them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use test_support::timing::eventually;
use test_support::{machine, seeds};
use tokio::process::Command;
use tokio::time::sleep;

use super::cluster::{Cluster, GRANT, current};
use super::member::{GUARD_TTL, Op};
use super::network::Link;
use super::number;
use super::workload::Workload;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Kills this many members at once.
    Kill(usize),
    Pause,
    DiskFull,
    Fsync {
        millis: u64,
    },
    Link(Link),
    RollingRestart,
    Replace,
    Move,
}

const FAULTS: [Fault; 14] = [
    Fault::Kill(1),
    Fault::Kill(1),
    Fault::Kill(2),
    Fault::Kill(3),
    Fault::Pause,
    Fault::DiskFull,
    Fault::Fsync { millis: u64::MAX },
    Fault::Fsync { millis: 1_200 },
    Fault::Link(Link::Down),
    Fault::Link(Link::BlackHole),
    Fault::Link(Link::Slow(256 << 10)),
    Fault::RollingRestart,
    Fault::Replace,
    Fault::Move,
];

const GUARDS: Op = Op::Guard(10);

#[tokio::test(flavor = "multi_thread")]
async fn guarantees_hold_under_random_faults() {
    let rounds = number("TORTURE_ROUNDS").unwrap_or(5);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let seed = seeds::or(now..now + 1).start;
    println!("TORTURE_ROUNDS={rounds} LESSOR_SIM_SEEDS={seed}..{}", seed + 1);
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut below = |end: usize| random.next_u32() as usize % end;
    let cluster = Arc::new(Cluster::start(current(), true).await);
    let workload = Workload::start(&cluster);
    recover(&cluster, &cluster.running()).await;
    for round in 0..rounds {
        let fault = FAULTS[below(FAULTS.len())];
        let mut members = cluster.running();
        members.rotate_left(below(3));
        let span = if below(5) == 0 {
            GUARD_TTL
        } else {
            Duration::from_millis(100 + below(2_400) as u64)
        };
        let leader = cluster.leader().await;
        println!(
            "round {round}: {fault:?} at member {} for {span:?}, {leader} leads; {}",
            members[0],
            workload.check()
        );
        let unhealthy = inject(&cluster, fault, &members, span, 50 + below(51) as u64).await;
        recover(&cluster, &unhealthy).await;
    }
    workload.finish().await;
}

/// Injects one fault at the first of `members`, and ends it. Returns the members whose keep-alives may be lost.
async fn inject(
    cluster: &Cluster,
    fault: Fault,
    members: &[u64],
    span: Duration,
    percent: u64,
) -> Vec<u64> {
    let victim = members[0];
    // A short fault may end within the election that it causes. A long one lasts until the others serve.
    let endure = async {
        sleep(span).await;
        for id in members[1..].iter().filter(|_| span >= GUARD_TTL / 3) {
            eventually("a grant during the fault", async || cluster.request(*id, GRANT).await.ok())
                .await;
        }
    };
    match fault {
        Fault::Kill(count) => {
            for id in &members[..count] {
                cluster.kill(*id).await;
            }
            if count == 1 {
                endure.await;
            } else {
                sleep(span).await;
            }
            members[..count].iter().for_each(|id| cluster.launch(*id));
            if count > 1 {
                return members.to_vec();
            }
        }
        Fault::Pause => {
            machine::signal("STOP", &cluster.pid(victim));
            endure.await;
            machine::signal("CONT", &cluster.pid(victim));
        }
        Fault::DiskFull => {
            // Growing the file fails, and so do some writes within it.
            if machine::has_program("prlimit") {
                let limit = format!("--fsize={}", cluster.file_bytes(victim) * percent / 100);
                run("prlimit", &["--pid", &cluster.pid(victim), &limit]).await;
            }
            endure.await;
            cluster.kill(victim).await;
            cluster.launch(victim);
        }
        Fault::Fsync { millis } => {
            cluster.run(victim, Op::Fsync(millis)).await;
            endure.await;
            cluster.run(victim, Op::Fsync(0)).await;
            // Forwarding a renew needs no disk.
            return Vec::new();
        }
        Fault::Link(link) => {
            cluster.network.set(victim, link);
            endure.await;
            cluster.network.set(victim, Link::Up);
        }
        Fault::RollingRestart => {
            for id in members {
                cluster.stop(*id).await;
                cluster.launch(*id);
                recover(cluster, &[*id]).await;
            }
            return Vec::new();
        }
        Fault::Replace => {
            let is_lost = percent.is_multiple_of(2);
            if is_lost {
                cluster.kill(victim).await;
            }
            let joiner = cluster.launch_joiner().await;
            cluster.change(Op::Add(joiner)).await;
            if !is_lost {
                cluster.demote(victim).await;
            }
            cluster.change(Op::Remove(victim)).await;
            if !is_lost {
                cluster.stop(victim).await;
            }
            return vec![joiner];
        }
        Fault::Move => {
            cluster.kill(victim).await;
            endure.await;
            cluster.launch_at_new_address(cluster.spec(victim)).await;
        }
    }
    vec![victim]
}

/// Waits until all members are healthy and connected, and gives those that were not new keep-alives.
pub(super) async fn recover(cluster: &Cluster, unhealthy: &[u64]) {
    eventually("reconnecting", async || {
        (!cluster.network.has_half_open_connections()).then_some(())
    })
    .await;
    cluster.settle().await;
    for id in unhealthy {
        cluster.run(*id, GUARDS).await;
    }
    // A keep-alive retries after a tenth of its TTL. Back-to-back failovers would add up to one long outage for it.
    sleep(GUARD_TTL / 10).await;
    cluster.assert_none_lost(&cluster.running()).await;
}

async fn run(program: &str, arguments: &[&str]) {
    let status = Command::new(program).args(arguments).status().await;
    assert!(status.unwrap().success(), "{program} {arguments:?}");
}
