//! The members' machines, each with a process, storage and a clock.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::{Instant, MemberId};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use super::process::{Process, ProcessState};
use super::random::Stream;
use super::storage::Storage;
use crate::model::clock::Clock;
use crate::scenario::Script;

pub(crate) struct Machines {
    all: Vec<Machine>,
    disk_random: ChaCha8Rng,
    store_random: ChaCha8Rng,
}

struct Machine {
    process: Process,
    storage: Storage,
    clock: Clock,
    /// The highest reading that the clock showed to this process before a step.
    highest_reading: Instant,
}

impl Machines {
    pub(crate) fn new(scenario: &Script) -> Self {
        let Script { clocks, seed, members, .. } = scenario;
        let all = (1..=(*members).into()).map(MemberId).map(|member| Machine {
            process: Process::default(),
            storage: Storage::new(scenario),
            clock: Clock::new(clocks.offset(member), clocks.drift_ppm(member)),
            highest_reading: Instant::ZERO,
        });
        let disk_random = Stream::Disks.of(*seed);
        let store_random = Stream::Stores.of(*seed);
        Self { all: all.collect(), disk_random, store_random }
    }

    pub(crate) fn reseed(&mut self, seed: u64) {
        self.disk_random = Stream::Disks.of(seed);
        self.store_random = Stream::Stores.of(seed);
    }

    pub(crate) fn draw_for_disk(&mut self) -> u64 {
        self.disk_random.next_u64()
    }

    pub(crate) fn draw_for_store(&mut self) -> u64 {
        self.store_random.next_u64()
    }

    pub(crate) fn process(&self, member: MemberId) -> &Process {
        &self.all[position(member)].process
    }

    pub(crate) fn process_mut(&mut self, member: MemberId) -> &mut Process {
        &mut self.all[position(member)].process
    }

    pub(crate) fn storage(&self, member: MemberId) -> &Storage {
        &self.all[position(member)].storage
    }

    pub(crate) fn storage_mut(&mut self, member: MemberId) -> &mut Storage {
        &mut self.all[position(member)].storage
    }

    pub(crate) fn clock(&self, member: MemberId) -> Clock {
        self.all[position(member)].clock
    }

    /// All members, including those that have left the group.
    pub(crate) fn ids(&self) -> impl Iterator<Item = MemberId> + use<> {
        (1..).map(MemberId).take(self.all.len())
    }

    /// The members that have not left the group.
    pub(crate) fn members(&self) -> impl Iterator<Item = MemberId> {
        self.ids().filter(|member| self.process(*member).state() != ProcessState::Gone)
    }

    /// How many members have not left the group.
    pub(crate) fn len(&self) -> usize {
        self.members().count()
    }

    /// Whether there is such a member, and it serves requests.
    pub(crate) fn is_up(&self, member: MemberId) -> bool {
        self.all.get(position(member)).is_some_and(|machine| machine.process.is_up())
    }

    /// Whether there is such a member, and it has a process.
    pub(crate) fn is_started(&self, member: MemberId) -> bool {
        self.all.get(position(member)).is_some_and(|machine| machine.process.is_started())
    }

    /// Whether any member has ever served requests.
    pub(crate) fn has_served(&self) -> bool {
        self.all.iter().any(|machine| machine.process.has_served())
    }

    pub(crate) fn first_up(&self) -> Option<MemberId> {
        self.ids().find(|member| self.is_up(*member))
    }

    /// The first member after this one that serves requests; itself if no other does.
    pub(crate) fn next_up(&self, member: MemberId) -> Option<MemberId> {
        self.next_where(member, &|it| self.is_up(it))
    }

    /// The next member after this one, in a circle, that is selected.
    pub(crate) fn next_where(
        &self,
        member: MemberId,
        is_selected: &dyn Fn(MemberId) -> bool,
    ) -> Option<MemberId> {
        self.ids().skip(position(member) + 1).chain(self.ids()).find(|it| is_selected(*it))
    }

    /// Whether the member has no engine, nor a commit that one has left behind.
    pub(crate) fn disk_is_free(&self, member: MemberId) -> bool {
        !self.process(member).is_started() && !self.storage(member).is_committing()
    }

    /// Whether all peers have saved a later start of the member than its backup has. Otherwise one of them cannot tell
    /// the backup from the original.
    pub(crate) fn peers_detect_rollback(&self, member: MemberId) -> bool {
        self.storage(member).starts_in_backup(member).is_some_and(|in_backup| {
            let mut peers = self.members().filter(|other| *other != member);
            peers.all(|peer| self.storage(peer).saved_starts(member) > in_backup)
        })
    }

    /// Whether the peers would detect that the member has lost its store. They would not if it formed a majority with
    /// the voters that have never met it, which would take the empty store for its first.
    pub(crate) fn peers_detect_empty_store(
        &self,
        member: MemberId,
        voters: &BTreeSet<MemberId>,
    ) -> bool {
        let accepting =
            voters.iter().filter(|it| **it == member || !self.storage(**it).knows(member));
        2 * accepting.count() <= voters.len()
    }

    /// A message of `from` has reached `to`.
    pub(crate) fn handle_delivery(&mut self, from: MemberId, to: MemberId) {
        self.storage_mut(to).meet(from);
    }

    pub(crate) fn boot(&mut self, now: Duration, member: MemberId) {
        let machine = &mut self.all[position(member)];
        machine.process.boot(now);
        machine.storage.inherit_commits();
        machine.highest_reading = Instant::ZERO;
    }

    pub(crate) fn exit(&mut self, member: MemberId) {
        // The member may not have persisted the messages that it has received.
        self.storage_mut(member).forget_unsaved_peers();
        self.process_mut(member).exit();
    }

    /// Cancels what a killed process had in progress.
    pub(crate) fn cancel_work(&mut self, member: MemberId) {
        self.storage_mut(member).cancel_commits();
        self.process_mut(member).starve_until(Duration::ZERO);
    }

    /// Sets the rate of a member's clock. Returns whether it has changed.
    pub(crate) fn set_clock_rate(&mut self, now: Duration, member: MemberId, ppm: i32) -> bool {
        self.all[position(member)].clock.set_rate(now, ppm)
    }

    pub(crate) fn step_clock(&mut self, now: Duration, member: MemberId, by: Duration, back: bool) {
        let Machine { clock, highest_reading, .. } = &mut self.all[position(member)];
        *highest_reading = clock.read(now).max(*highest_reading);
        clock.step(now, by, back);
    }

    /// Gives the clock a new epoch within the last month, and returns its reading.
    pub(crate) fn reset_clock(&mut self, now: Duration, member: MemberId) -> Duration {
        let reading = Duration::from_secs(self.draw_for_disk() % (30 * 86_400));
        let clock = &mut self.all[position(member)].clock;
        let ppm = clock.ppm();
        *clock = Clock::that_shows(Instant::ZERO.saturating_add(reading), now);
        clock.set_rate(now, ppm);
        reading
    }

    /// For how long the process's time will stand still, because its clock has stepped back.
    pub(crate) fn clock_deficit(&self, now: Duration, member: MemberId) -> Duration {
        let machine = &self.all[position(member)];
        machine.highest_reading.saturating_since(machine.clock.read(now))
    }
}

fn position(member: MemberId) -> usize {
    usize::try_from(member.0.wrapping_sub(1)).unwrap_or(usize::MAX)
}
