//! Runs a `Node` on a simulated machine. This is `threads.rs`, with the simulator's clock, network and disk.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::Unbounded;
use std::process::ExitCode;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lessor::driver::Runtime as _;
use lessor::{RequestError, Ticket};
use lessor_sim::host::{Host, HostError, Mount, Seat, StorageBackend as _, Testbed};
use own_host::{Action, Disk, Event, Node, Store};
use tokio::sync::{mpsc, oneshot};

fn main() -> ExitCode {
    let testbed = Testbed::new().backend("own-store", |disk| Store::open(File(disk)));
    lessor_sim::main(testbed.host("own-host", OwnHost))
}

struct OwnHost;

impl Host for OwnHost {
    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        let runtime = seat.runtime();
        let mut network = seat.network();
        let mut node = open(&seat).await?;
        node.observe(runtime.now(), seat.tap());

        let (sender, mut inbox) = mpsc::unbounded_channel();
        let clock = runtime.clone();
        seat.serve_with(move |request| {
            let (caller, answer) = oneshot::channel();
            let _ = sender.send((clock.now(), request, caller));
            // If the member ends, it drops `caller`, and the request's outcome is unknown.
            async { Ok(answer.await.unwrap_or(Err(RequestError::Unknown))?) }
        });

        let mut callers = BTreeMap::new();
        let mut tickets = (0..).map(Ticket);
        let mut jobs = FuturesUnordered::new();
        while !node.has_stopped() {
            let mut calls = Vec::new();
            let mut events = Vec::new();
            tokio::select! {
                biased;
                1.. = inbox.recv_many(&mut calls, usize::MAX) => {}
                Some(done) = jobs.next() => events.push(done),
                () = seat.stopped() => events.push(Event::Stop),
                (_, bytes) = network.recv() => events.push(Event::Message(bytes)),
                () = runtime.sleep_until(node.poll_timeout()) => {}
            }
            for ((arrived, request, caller), ticket) in calls.into_iter().zip(&mut tickets) {
                callers.insert(ticket, caller);
                events.push(Event::Request { arrived, ticket, request });
            }
            let cancelled = callers.extract_if(.., |_, caller| caller.is_closed());
            events.extend(cancelled.map(|(ticket, _)| Event::Cancel(ticket)));
            let actions = node.turn(runtime.now(), events);
            while actions.is_err() && jobs.next().await.is_some() {}
            for action in actions? {
                match action {
                    Action::Send(to, bytes) => network.send(to, bytes),
                    Action::Respond(ticket, answer) => {
                        callers.remove(&ticket).map(|caller| caller.send(answer));
                    }
                    Action::Notify(_) => {}
                    Action::Warn(warning) => return Err(warning.into()),
                    Action::Run(job) => jobs.push(runtime.run_blocking(job)),
                }
            }
        }
        Ok(())
    }
}

async fn open(seat: &Seat) -> Result<Node, HostError> {
    let config = seat.config();
    let member = seat.member();
    let members = Vec::from_iter(seat.members());
    let store = seat.open_backend().await?;
    let raft_file = File(seat.file("raft"));
    let id_salt = config.id_salt.unwrap_or_default();
    let open = move || Node::open(&config, member, &members, store, raft_file, id_salt);
    let mut node = seat.runtime().run_blocking(open).await?;
    node.compact_eagerly();
    Ok(node)
}

struct File(Mount);

impl Disk for File {
    fn lock(&mut self) -> io::Result<()> {
        let is_locked = self.0.try_lock_range(Unbounded, Unbounded).map_err(io::Error::other)?;
        if is_locked { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }

    fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.0.len()? as usize];
        self.0.read(0, &mut bytes)?;
        Ok(bytes)
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let end = self.0.len()?;
        self.0.set_len(end + bytes.len() as u64)?;
        self.0.write(end, bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.0.sync_data()
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _ = self.0.close();
    }
}
