//! Compares a lock's handover with one commit, on three members in one process. Each waiter has its own session.
#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::collections::VecDeque;
use std::error::Error;
use std::time::{Duration, Instant};

use lessor::concurrency::{Mutex, Session};
use lessor::driver::Handle;
use lessor::{MemberId, Ttl};
use test_support::ports::free_address;
use tokio::time::sleep;

const ROUNDS: usize = 300;
const TTL: Ttl = Ttl::from_secs(15);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let addresses = [1, 2, 3].map(|id| (MemberId(id), free_address()));
    let mut members = Vec::new();
    for (id, _) in &addresses {
        let path = directory.path().join(id.to_string());
        members
            .push(lessor_raft::open(lessor_raft::Config::new(*id, path, addresses.clone())).await?);
    }
    for waiters in [10, 1_000] {
        measure(&members, waiters).await?;
    }
    Ok(())
}

async fn measure(members: &[Handle], waiters: usize) -> Result<(), Box<dyn Error>> {
    let probe = Session::new(&members[0], TTL).await?;
    let commit = |round: usize| members[round % 3].attach(probe.lease(), [round.to_string()]);
    let enqueue = async |number: usize| {
        let member = &members[number % 3];
        let name = waiters.to_string();
        let session = Session::new(member, TTL).await?;
        let mutex = Mutex::new(&session, name)?;
        let waiter = tokio::spawn(async move { (mutex.lock().await, Instant::now()) });
        // Wait until the session holds only its ticket.
        let is_ticket = |item: &lessor::Item| item.to_string().contains("/ticket/");
        while !member.items(session.lease(), None, 1).await?.iter().flatten().any(is_ticket) {
            sleep(Duration::from_millis(1)).await;
        }
        Ok::<_, Box<dyn Error>>((session, waiter))
    };
    let (mut holder, first) = enqueue(0).await?;
    let mut guard = first.await?.0?;
    let mut queue = VecDeque::new();
    for number in 1..=waiters {
        queue.push_back(enqueue(number).await?);
    }
    let mut commits = Vec::new();
    let mut handovers = Vec::new();
    for round in 0..ROUNDS {
        let (session, next) = queue.pop_front().expect("it is refilled");
        sleep(Duration::from_millis(5)).await;
        let start = Instant::now();
        commit(round).await?;
        commits.push(start.elapsed());

        sleep(Duration::from_millis(5)).await;
        let start = Instant::now();
        guard.unlock().await?;
        let (next, acquired) = next.await?;
        handovers.push(acquired - start);
        holder.close().await?;
        holder = session;
        guard = next?;
        queue.push_back(enqueue(waiters + 1 + round).await?);
    }
    let before = commit(0).await?;
    sleep(TTL.as_duration()).await;
    let idle = commit(0).await?.0 - before.0 - 1;
    let [commit, handover] =
        [commits, handovers].map(|mut times| *times.select_nth_unstable(ROUNDS / 2).1);
    let ratio = handover.div_duration_f64(commit);
    println!(
        "{waiters} waiters: commit {commit:.2?}, handover {handover:.2?} ({ratio:.2} commits), {idle} entries while idle"
    );
    Ok(())
}
