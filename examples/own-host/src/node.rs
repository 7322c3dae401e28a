//! One member: a `Replica`, connected to its log and its store.

use std::sync::{Arc, Mutex};

use lessor::backend::Backend;
use lessor::{
    Config, ContractViolation, ExpiredBatch, Instant, LogIndex, MemberId, MemberInput, Observer,
    Output, Replica, Request, RequestError, Response, StateAt, Ticket,
};

use crate::{Consensus, Disk, Error, Journal, Task};

/// What reaches a member.
pub enum Event {
    Request {
        arrived: Instant,
        ticket: Ticket,
        request: Request,
    },
    Cancel(Ticket),
    /// A message of a peer. Peers must be trusted: a forged message can change any lease, or make raft-rs panic.
    Message(Vec<u8>),
    Stop,
    /// The result of a [`Job`].
    Done(Result<Done, Error>),
}

pub enum Done {
    Saved,
    Committed(LogIndex),
    Read(StateAt),
}

/// What a member asks of its machine.
pub enum Action {
    Send(MemberId, Vec<u8>),
    Respond(Ticket, Result<Response, RequestError>),
    Notify(ExpiredBatch),
    Warn(ContractViolation),
    Run(Job),
}

/// Disk I/O. It runs on another thread, so that the loop never blocks. A slow fsync of the store delays only the renews
/// of leases that it writes. One of the log delays all, because the messages of a ReadIndex round wait behind it.
pub type Job = Box<dyn FnOnce() -> Event + Send>;

pub struct Node {
    replica: Replica,
    consensus: Consensus,
    store: Arc<Mutex<dyn Backend>>,
    journal: Arc<Mutex<Journal>>,
    jobs_in_flight: usize,
    is_stopping: bool,
}

impl Node {
    /// Reads both files, so it blocks. The store must be a file, which cannot lose its lock.
    pub fn open(
        config: &Config,
        member: MemberId,
        members: &[MemberId],
        mut store: impl Backend,
        raft_file: impl Disk,
        id_salt: u64,
    ) -> Result<Self, Error> {
        let replica = Replica::open(config, store.load()?, id_salt)?;
        let (journal, records) = Journal::open(raft_file)?;
        let consensus = Consensus::open(member, members, &records, replica.member().applied())?;
        let store = Arc::new(Mutex::new(store));
        let journal = Arc::new(Mutex::new(journal));
        Ok(Self { replica, consensus, store, journal, jobs_in_flight: 0, is_stopping: false })
    }

    /// For tests; see [`Consensus::compact_eagerly`].
    pub fn compact_eagerly(&mut self) {
        self.consensus.compact_eagerly();
    }

    pub fn observe(&mut self, now: Instant, observer: impl Observer + 'static) {
        self.replica.observe(now, observer);
    }

    /// Takes all the events that have arrived, and does what is due. After an error, wait for the jobs in flight,
    /// and drop the node.
    pub fn turn(&mut self, now: Instant, events: Vec<Event>) -> Result<Vec<Action>, Error> {
        let mut actions = Vec::new();
        // Events go before the timer, because a renew may have arrived before its lease was due.
        for event in events {
            actions.extend(self.handle_event(now, event)?);
        }
        self.consensus.handle_timeout(now);
        self.replica.handle_timeout(now);
        loop {
            let action = if let Some(output) = self.replica.poll_output() {
                self.handle_output(now, output)?
            } else if let Some(warning) = self.replica.poll_warning() {
                Some(Action::Warn(warning))
            } else if self.replica.member().is_stopped() {
                return Ok(actions);
            } else if let Some(task) = self.consensus.poll_task()? {
                self.handle_task(now, task)?
            } else if self.is_stopping && self.replica.member().is_idle() {
                self.replica.handle_input(now, MemberInput::Stop)?;
                None
            } else {
                return Ok(actions);
            };
            actions.extend(action);
        }
    }

    /// When to take the next turn, if no event arrives first.
    pub fn poll_timeout(&self) -> Instant {
        self.replica.poll_timeout().unwrap_or(Instant::MAX).min(self.consensus.poll_timeout())
    }

    /// Whether the member has stopped, and has no write in flight.
    pub fn has_stopped(&self) -> bool {
        self.replica.member().is_stopped() && self.jobs_in_flight == 0
    }

    fn handle_event(&mut self, now: Instant, event: Event) -> Result<Option<Action>, Error> {
        match event {
            Event::Request { ticket, .. } if self.is_stopping => {
                return Ok(Some(Action::Respond(ticket, Err(RequestError::Stopped))));
            }
            Event::Request { arrived, ticket, request } => {
                self.replica.handle_input(arrived, MemberInput::Request { ticket, request })?;
            }
            Event::Cancel(ticket) => self.replica.handle_input(now, MemberInput::Forget(ticket))?,
            Event::Message(bytes) => self.consensus.handle_message(&bytes),
            Event::Stop => self.is_stopping = true,
            Event::Done(done) => {
                self.jobs_in_flight -= 1;
                // After a failed write, only a restart can tell what the file holds.
                match done? {
                    Done::Saved => self.consensus.handle_saved(),
                    Done::Read(state) => self.consensus.state(&state),
                    Done::Committed(applied) => {
                        self.consensus.applied(applied);
                        self.replica.handle_input(now, MemberInput::Persisted(applied))?;
                    }
                }
            }
        }
        Ok(None)
    }

    fn handle_output(&mut self, now: Instant, output: Output) -> Result<Option<Action>, Error> {
        match output {
            Output::Propose(proposal) => self.consensus.propose(&proposal),
            Output::Confirm(confirmation) => self.consensus.confirm(confirmation),
            Output::Campaign => self.consensus.campaign(),
            Output::Resign => self.consensus.resign(),
            Output::Commit(transaction) => {
                let applied = transaction.applied;
                if cfg!(feature = "hasty") {
                    self.replica.handle_input(now, MemberInput::Persisted(applied))?;
                }
                return Ok(Some(self.job(self.store.clone(), move |store| {
                    store.commit(transaction)?;
                    Ok(Done::Committed(applied))
                })));
            }
            // This host does not limit its requests, so it has no permit to release.
            Output::Waits(_) => {}
            Output::Answer { ticket, answer } => return Ok(Some(Action::Respond(ticket, answer))),
            Output::Expired(batch) => return Ok(Some(Action::Notify(batch))),
        }
        Ok(None)
    }

    fn handle_task(&mut self, now: Instant, task: Task) -> Result<Option<Action>, Error> {
        Ok(Some(match task {
            Task::Send(to, bytes) => Action::Send(to, bytes),
            Task::Save(record) => self.job(self.journal.clone(), move |journal| {
                journal.append(&record)?;
                Ok(Done::Saved)
            }),
            Task::Report(event) => match event.into_input() {
                Some(input) => {
                    self.replica.handle_input(now, input)?;
                    return Ok(None);
                }
                // The log wants a snapshot.
                None => self.job(self.store.clone(), |store| Ok(Done::Read(store.whole_state()?))),
            },
        }))
    }

    fn job<F: Send + ?Sized + 'static>(
        &mut self,
        file: Arc<Mutex<F>>,
        work: impl FnOnce(&mut F) -> Result<Done, Error> + Send + 'static,
    ) -> Action {
        self.jobs_in_flight += 1;
        Action::Run(Box::new(move || Event::Done(work(&mut file.lock().expect("no job panics")))))
    }
}
