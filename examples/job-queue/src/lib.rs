//! A durable job queue. A worker's receipt is a lease, and that lease's item is the job.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use lessor::{Changes, Config, Error, Instant, LeaseId, Standalone, Start, Ttl};

use self::journal::{Journal, Row};

mod journal;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    Enqueue(String),
    /// Takes the oldest job that no worker has, for this long.
    Take(Ttl),
    /// Keeps the job of a receipt for that long again.
    Extend(LeaseId),
    /// Deletes the job of a receipt, because it is done.
    Ack(LeaseId),
    List,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    Done,
    Taken { text: String, receipt: LeaseId, ttl: Ttl },
    Empty,
    Jobs { ready: Vec<String>, taken: Vec<String> },
    Refused(Error),
}

/// A client's operation, with the time at which it entered the inbox.
pub struct Call {
    pub operation: Operation,
    pub arrived: Instant,
    pub reply: Box<dyn FnOnce(Answer) + Send>,
}

/// A job's number in big-endian, which is its key in the journal and its item.
type Key = [u8; 8];

pub struct Queue {
    leases: Standalone,
    journal: Journal,
    jobs: BTreeMap<Key, String>,
    /// The jobs that no worker has.
    ready: BTreeSet<Key>,
    /// The changed jobs, until the next commit.
    rows: Vec<Row>,
}

impl Queue {
    pub fn open(
        directory: &Path,
        config: &Config,
        start: Start,
    ) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let (journal, mut table) = Journal::open(directory)?;
        let rows = table.extract_if(.., |key, _| key.starts_with(Changes::PREFIX));
        let leases = Standalone::open(config, rows, start)?;
        let mut jobs = BTreeMap::new();
        for (key, text) in table {
            jobs.insert(Key::try_from(&*key)?, String::from_utf8(text)?);
        }
        let is_ready = |key: &Key| leases.lessor().lease_of(&key[..].into()).is_none();
        let ready = jobs.keys().copied().filter(is_ready).collect();
        let mut queue = Self { leases, journal, jobs, ready, rows: Vec::new() };
        // A restore must be on record before the operator drops its flag.
        queue.commit()?;
        Ok(queue)
    }

    /// When the loop must run a turn even without a call.
    pub fn deadline(&self) -> Option<Instant> {
        self.leases.poll_timeout()
    }

    /// Serves every call that waits, commits, and then responds. After an error the process must end.
    pub fn turn(&mut self, now: Instant, calls: Vec<Call>) -> io::Result<()> {
        let mut answers = Vec::new();
        for Call { operation, arrived, reply } in calls {
            answers.push((reply, self.serve(now, arrived, operation)));
        }
        self.leases.handle_timeout(now);
        self.commit()?;
        for (reply, answer) in answers {
            reply(answer.unwrap_or_else(Answer::Refused));
        }
        Ok(())
    }

    fn serve(
        &mut self,
        now: Instant,
        arrived: Instant,
        operation: Operation,
    ) -> Result<Answer, Error> {
        if self.leases.lessor().recovery_wait().is_some() {
            return Err(Error::NotPrimary);
        }
        match operation {
            Operation::List => {
                let texts = |is_ready| {
                    let jobs =
                        self.jobs.iter().filter(|(key, _)| self.ready.contains(*key) == is_ready);
                    jobs.map(|(_, text)| text.clone()).collect()
                };
                return Ok(Answer::Jobs { ready: texts(true), taken: texts(false) });
            }
            Operation::Enqueue(text) => {
                let last =
                    self.jobs.last_key_value().map_or(0, |(key, _)| u64::from_be_bytes(*key));
                let key = (last + 1).to_be_bytes();
                self.rows.push((key.into(), Some(text.clone().into())));
                self.jobs.insert(key, text);
                self.ready.insert(key);
            }
            Operation::Take(ttl) => {
                let Some(&key) = self.ready.first() else { return Ok(Answer::Empty) };
                let lease = self.leases.grant(now, None, ttl)?;
                self.leases.attach(now, lease.id, [&key[..]])?;
                self.ready.remove(&key);
                let text = self.jobs[&key].clone();
                return Ok(Answer::Taken { text, receipt: lease.id, ttl: lease.ttl });
            }
            Operation::Extend(receipt) => {
                _ = self.leases.renew_received_at(now, arrived, receipt)?
            }
            Operation::Ack(receipt) => {
                let lease = self.leases.lookup(now, receipt)?.ok_or(Error::LeaseNotFound)?;
                for item in &lease.items {
                    self.jobs.remove(item.key());
                    self.rows.push((item.key().into(), None));
                }
                // The jobs are gone, so they must not return with the lease's end.
                self.leases.detach(now, receipt, lease.items)?;
                self.leases.revoke(now, receipt)?;
            }
        }
        Ok(Answer::Done)
    }

    fn commit(&mut self) -> io::Result<()> {
        let changes = self.leases.take_changes();
        for item in changes.ended.iter().flat_map(|lease| &lease.items) {
            self.ready.insert(item.key().try_into().expect("each item is a job's key"));
        }
        self.rows.extend(changes.rows());
        if !self.rows.is_empty() {
            self.journal.commit(&std::mem::take(&mut self.rows))?;
        }
        if self.journal.is_due_for_compaction() {
            let jobs = self.jobs.iter().map(|(key, text)| (key.into(), text.clone().into()));
            let all = jobs.chain(self.leases.rows()).map(|(key, value)| (key, Some(value)));
            self.journal.compact(&Vec::from_iter(all))?;
        }
        Ok(())
    }
}
