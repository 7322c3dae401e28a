//! Runs three members and their schedulers on loopback, and ends the active one after two jobs.

use std::cell::RefCell;
use std::net::TcpListener;

use lessor::driver::Handle;
use lessor::{LogIndex, MemberId};
use scheduler::{Environment, Jobs};
use tokio::sync::Notify;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let mut members = Vec::new();
    for (id, port) in [1, 2, 3].map(|id| (MemberId(id), TcpListener::bind("127.0.0.1:0"))) {
        members.push((id, port?.local_addr()?.to_string()));
    }
    let jobs = &RefCell::default();
    let finished = &Notify::new();
    let mut nodes = Vec::new();
    for (id, _) in &members {
        let config =
            lessor_raft::Config::new(*id, directory.path().join(id.to_string()), members.clone());
        nodes.push(Node {
            name: format!("node-{id}"),
            leases: lessor_raft::open(config).await?,
            jobs,
            finished,
        });
    }
    tokio::join!(nodes[0].run(), nodes[1].run(), nodes[2].run());
    println!("done: {:?}", jobs.borrow().done);
    assert_eq!(jobs.borrow().done, [0, 1, 2, 3]);
    Ok(())
}

struct Node<'a> {
    name: String,
    leases: Handle,
    jobs: &'a RefCell<Jobs>,
    finished: &'a Notify,
}

impl Node<'_> {
    async fn run(&self) {
        while let Err(error) =
            scheduler::run(&self.name, &self.leases, self, self.finished.notified()).await
        {
            println!("{}: {error}", self.name);
            if !matches!(error, lessor::concurrency::Error::SessionLost(_)) {
                return;
            }
        }
    }
}

impl Environment for Node<'_> {
    fn start_worker(&self, token: LogIndex) {
        println!("{} runs a job with token {token}", self.name);
        match self.jobs.borrow().done.len() {
            1 => self.leases.abort(),
            3 => self.finished.notify_waiters(),
            _ => {}
        }
    }

    async fn query<T>(&self, query: impl FnOnce(&mut Jobs) -> T) -> T {
        query(&mut self.jobs.borrow_mut())
    }
}
