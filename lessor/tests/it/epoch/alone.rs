//! One member on a log that takes time for each entry, and can stall or lose messages.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::epoch::{EpochLessor, FormatError, Output};
use lessor::{Config, Instant, LeaseId, RequestError, Response, Ttl};

pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) type Reply = Result<Response, RequestError>;

pub(super) struct Alone {
    pub(super) leases: EpochLessor<usize>,
    pub(super) now: Instant,
    pub(super) last_index: u64,
    /// The log commits one entry at a time. A ReadIndex round takes as long, but waits for no entry.
    pub(super) entry_time: Duration,
    pub(super) stalled_until: Instant,
    /// How many of the next messages are lost.
    pub(super) losses: usize,
    pub(super) proposed: Vec<Vec<u8>>,
    pub(super) contexts: Vec<u128>,
    /// The reply to each call, once it has come.
    pub(super) replies: Vec<Option<Reply>>,
    busy_until: Instant,
    in_flight: BTreeMap<(Instant, usize), Message>,
}

enum Message {
    Entry(Vec<u8>),
    ReadIndex(u128, u64),
}

pub(super) fn follower(random: u64) -> EpochLessor<usize> {
    EpochLessor::new(&Config::default(), SECOND, random)
}

impl Alone {
    /// A primary with the default settings.
    pub(super) fn new() -> Self {
        Self::lead(follower(7), 0)
    }

    pub(super) fn with_config(config: &Config) -> Self {
        Self::lead(EpochLessor::new(config, SECOND, 7), 0)
    }

    /// Makes the member lead a log whose last entry has this index.
    pub(super) fn lead(leases: EpochLessor<usize>, last_index: u64) -> Self {
        let mut alone = Self {
            leases,
            now: Instant::ZERO,
            last_index,
            entry_time: Duration::ZERO,
            stalled_until: Instant::ZERO,
            losses: 0,
            proposed: Vec::new(),
            contexts: Vec::new(),
            replies: Vec::new(),
            busy_until: Instant::ZERO,
            in_flight: BTreeMap::new(),
        };
        alone.leases.set_leader(alone.now, true);
        alone.settle();
        alone
    }

    /// Makes a call, and returns its position in `replies`.
    pub(super) fn call(
        &mut self,
        call: impl FnOnce(&mut EpochLessor<usize>, Instant, usize),
    ) -> usize {
        let caller = self.replies.len();
        self.replies.push(None);
        call(&mut self.leases, self.now, caller);
        self.drain();
        caller
    }

    pub(super) fn renew(&mut self, id: LeaseId) -> usize {
        self.call(|leases, now, caller| leases.renew(now, id, caller))
    }

    pub(super) fn revoke(&mut self, id: LeaseId) -> usize {
        self.call(|leases, now, caller| leases.revoke(now, id, caller))
    }

    pub(super) fn read(&mut self) -> usize {
        self.call(EpochLessor::read)
    }

    /// Grants a lease on a log that takes no time.
    pub(super) fn grant(&mut self, id: Option<LeaseId>, ttl: Duration) -> LeaseId {
        let call = self.call(|leases, now, caller| leases.grant(now, id, Ttl::from(ttl), caller));
        self.settle();
        let Some(Ok(Response::Granted { id, .. })) = self.replies[call] else {
            panic!("the grant gets {:?}", self.replies[call])
        };
        id
    }

    pub(super) fn has(&self, id: LeaseId) -> bool {
        self.leases.lessor().lookup(id).is_some()
    }

    pub(super) fn succeeded(&self, call: usize) -> bool {
        matches!(self.replies[call], Some(Ok(_)))
    }

    pub(super) fn settle(&mut self) {
        self.pass(Duration::ZERO);
    }

    pub(super) fn pass(&mut self, time: Duration) {
        self.try_pass(time).unwrap();
    }

    pub(super) fn try_pass(&mut self, time: Duration) -> Result<(), FormatError> {
        let end = self.now + time;
        loop {
            self.drain();
            let timer = self.leases.poll_timeout().unwrap_or(Instant::MAX);
            let arrival = self.in_flight.keys().next().map_or(Instant::MAX, |(at, _)| *at);
            self.now = self.now.max(timer.min(arrival).min(end));
            if arrival <= self.now {
                self.deliver()?;
            } else if timer <= self.now {
                self.leases.handle_timeout(self.now);
            } else {
                return Ok(());
            }
        }
    }

    fn deliver(&mut self) -> Result<(), FormatError> {
        match self.in_flight.pop_first().unwrap().1 {
            Message::Entry(entry) => {
                self.last_index += 1;
                self.leases.apply(self.now, self.last_index, &entry)?;
            }
            Message::ReadIndex(context, index) => {
                self.leases.handle_read_index(self.now, context, index);
            }
        }
        Ok(())
    }

    fn drain(&mut self) {
        while let Some(output) = self.leases.poll_output() {
            match output {
                Output::Respond(call, reply) => {
                    assert_eq!(self.replies[call].replace(reply), None, "a second reply");
                }
                Output::Propose(entry) => {
                    self.proposed.push(entry.clone());
                    self.send(Message::Entry(entry));
                }
                Output::ReadIndex(context) => {
                    self.contexts.push(context);
                    self.send(Message::ReadIndex(context, self.last_index));
                }
            }
        }
    }

    fn send(&mut self, message: Message) {
        if let Some(left) = self.losses.checked_sub(1) {
            self.losses = left;
            return;
        }
        let mut arrival = self.now.max(self.stalled_until) + self.entry_time;
        if let Message::Entry(_) = message {
            arrival = arrival.max(self.busy_until + self.entry_time);
            self.busy_until = arrival;
        }
        self.in_flight.insert((arrival, self.proposed.len() + self.contexts.len()), message);
    }
}
