//! The clients of herds, and their keep-alive guards and streams.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::driver::CallError;
use lessor::{Instant, LeaseId, MemberId};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng as _;

use super::agenda::Slot;
use super::random::Stream;
use crate::env::etcd_client::{Output, Reach, Servers};
use crate::env::lessee::{Lessee, Next};

pub(crate) type Deadline = Box<dyn Fn() -> Instant + Send>;

pub(crate) struct Herds {
    clients: Vec<Lessee>,
    /// For each client with a guard, the call that created it, its member and its deadline.
    guards: BTreeMap<usize, (u64, MemberId, Deadline)>,
    /// The timer of each client that renews on a stream.
    pub(crate) stream_timers: BTreeMap<usize, Slot>,
    /// When each member without a leader notices that, as far as such clients have looked.
    pub(crate) leaderless_since: BTreeMap<MemberId, Duration>,
    /// The turn of each herd's next client, by the herd's first lease.
    turns: BTreeMap<LeaseId, u64>,
    random: ChaCha8Rng,
}

impl Herds {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            clients: Vec::new(),
            guards: BTreeMap::new(),
            stream_timers: BTreeMap::new(),
            leaderless_since: BTreeMap::new(),
            turns: BTreeMap::new(),
            random: Stream::Herds.of(seed),
        }
    }

    pub(crate) fn reseed(&mut self, seed: u64) {
        self.random = Stream::Herds.of(seed);
    }

    /// Returns the client's number.
    pub(crate) fn add(&mut self, client: Lessee) -> usize {
        self.clients.push(client);
        self.clients.len() - 1
    }

    /// Counts up from `first` for the clients of one herd, so that they spread over the members whatever they send.
    pub(crate) fn next_turn(&mut self, herd: LeaseId, first: u64) -> u64 {
        *self.turns.entry(herd).and_modify(|turn| *turn += 1).or_insert(first)
    }

    /// Runs a client that renews on a stream. Returns its output and its next timeout.
    pub(crate) fn poll_stream(
        &mut self,
        now: Duration,
        number: usize,
        servers: Servers,
        reach: &dyn Fn(MemberId) -> Reach,
    ) -> (Option<Output>, Duration) {
        let etcd = self.clients[number]
            .start_etcd(now, servers, &mut self.random)
            .expect("it is streaming");
        (etcd.poll(now, reach, &mut self.random), etcd.poll_timeout(now))
    }

    /// Draws how long a member takes to miss its leader, which is one to two election timeouts.
    pub(crate) fn draw_timeout(&mut self, election_timeout: Duration) -> Duration {
        election_timeout * (1_000 + self.random.next_u32() % 1_000) / 1_000
    }

    pub(crate) fn client(&self, number: usize) -> &Lessee {
        &self.clients[number]
    }

    pub(crate) fn client_mut(&mut self, number: usize) -> &mut Lessee {
        &mut self.clients[number]
    }

    pub(crate) fn renew_due(&self, now: Duration, number: usize) -> Option<Duration> {
        self.clients[number]
            .renew_due(now, self.guards.get(&number).map(|(.., deadline)| deadline()))
    }

    pub(crate) fn has_guard(&self, number: usize) -> bool {
        self.guards.contains_key(&number)
    }

    pub(crate) fn start_guard(
        &mut self,
        number: usize,
        call: u64,
        member: MemberId,
        deadline: Deadline,
    ) -> Next {
        self.guards.insert(number, (call, member, deadline));
        self.clients[number].kept(member)
    }

    /// Returns `None` if the client has just dropped its guard.
    pub(crate) fn lose_guard(
        &mut self,
        now: Duration,
        number: usize,
        call: u64,
        why: &CallError,
    ) -> Option<Next> {
        let (created_by, member, _) = self.guards.remove(&number)?;
        debug_assert_eq!(created_by, call, "a client has one guard at a time");
        Some(self.clients[number].lost(now, member, why.clone().into()))
    }

    /// Drops the guard of a client that has vanished. Returns the call that created it.
    pub(crate) fn drop_guard_if_vanished(&mut self, now: Duration, number: usize) -> Option<u64> {
        self.clients[number].has_vanished(now).then(|| self.guards.remove(&number))?.map(|it| it.0)
    }
}
