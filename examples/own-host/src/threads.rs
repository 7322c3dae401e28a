//! Runs nodes on std threads and real files. Channels stand in for the network.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{LazyLock, Mutex};
use std::thread;
use std::time::Duration;

use lessor::{Config, Instant, MemberId, Request, RequestError, Response, Ticket};
use own_host::{Action, Error, Event, Node, Store};

pub const MEMBERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

type Answer = Result<Response, RequestError>;

#[derive(Default)]
pub struct Cluster {
    inboxes: Mutex<BTreeMap<MemberId, Sender<Event>>>,
    callers: Mutex<BTreeMap<Ticket, Sender<Answer>>>,
    tickets: AtomicU64,
}

impl Cluster {
    /// Runs a member on the calling thread until it stops.
    pub fn run(&self, member: MemberId, directory: &Path) -> Result<(), Error> {
        let open = |name| {
            let path = directory.join(format!("{member}.{name}"));
            File::options().read(true).write(true).create(true).truncate(false).open(path)
        };
        let store = Store::open(open("leases")?)?;
        let raft_file = open("raft")?;
        // A new file survives a power cut only once its directory is synced.
        #[cfg(unix)]
        File::open(directory)?.sync_all()?;
        let id_salt = RandomState::new().hash_one(());
        let mut node = Node::open(&Config::default(), member, &MEMBERS, store, raft_file, id_salt)?;
        let (sender, inbox) = channel();
        self.inboxes.lock().unwrap().insert(member, sender);
        thread::scope(|jobs| {
            while !node.has_stopped() {
                let first = inbox.recv_timeout(node.poll_timeout().saturating_since(now()));
                // The clock is read first, so that every request that arrived before `now` is among the events.
                let now = now();
                let events = first.into_iter().chain(inbox.try_iter()).collect();
                for action in node.turn(now, events)? {
                    match action {
                        Action::Send(to, bytes) => _ = self.send(to, Event::Message(bytes)),
                        Action::Respond(ticket, answer) => self.respond(ticket, answer),
                        Action::Notify(batch) => {
                            println!("member {member}: {:?} expired", batch.leases)
                        }
                        Action::Warn(warning) => eprintln!("member {member}: {warning}"),
                        Action::Run(job) => _ = jobs.spawn(move || self.send(member, job())),
                    }
                }
            }
            Ok(())
        })
    }

    pub fn call(&self, member: MemberId, request: Request) -> Answer {
        let ticket = Ticket(self.tickets.fetch_add(1, Ordering::Relaxed));
        let (sender, answer) = channel();
        self.callers.lock().unwrap().insert(ticket, sender);
        if !self.send(member, Event::Request { arrived: now(), ticket, request }) {
            self.respond(ticket, Err(RequestError::Stopped));
        }
        answer.recv_timeout(CALL_TIMEOUT).unwrap_or_else(|_| {
            self.callers.lock().unwrap().remove(&ticket);
            self.send(member, Event::Cancel(ticket));
            Err(RequestError::Unknown)
        })
    }

    /// Returns whether the member is running.
    pub fn send(&self, member: MemberId, event: Event) -> bool {
        self.inboxes.lock().unwrap().get(&member).is_some_and(|inbox| inbox.send(event).is_ok())
    }

    fn respond(&self, ticket: Ticket, answer: Answer) {
        if let Some(caller) = self.callers.lock().unwrap().remove(&ticket) {
            let _ = caller.send(answer);
        }
    }
}

fn now() -> Instant {
    static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    Instant::ZERO.saturating_add(START.elapsed())
}
