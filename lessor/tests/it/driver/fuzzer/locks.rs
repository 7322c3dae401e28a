//! Clients of one mutex and one election, which share their name, and the rules for both.

use std::sync::{Arc, Weak};

use lessor::concurrency::{Election, Error, Leader, Mutex, MutexGuard, Session};
use lessor::driver::CallError;
use lessor::{Item, LeaseId, LogIndex, Request};

use super::engine::expect_running;
use super::sessions::has_ended;
use super::world::{Mark, SECOND, World, expect_eq};
use super::{Client, calls, poll_once};

const NAME: &str = "x";

#[derive(Default)]
pub(super) struct Locks {
    pub(super) max_sessions: usize,
    pub(super) sessions: Vec<(Weak<Session>, LeaseId, Mark)>,
    /// The leases of the sessions that a holder has closed.
    pub(super) closed: Vec<LeaseId>,
    /// Every guard that was returned, in order.
    grants: Vec<Grant>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Queue {
    Lock,
    Election,
}

#[derive(Clone, Copy)]
struct Grant {
    queue: Queue,
    token: LogIndex,
    lease: LeaseId,
    is_held: bool,
}

/// A client's use of a session.
pub(super) struct User {
    client: Client,
    session: Arc<Session>,
    mark: Mark,
    rejections: u64,
}

impl Locks {
    pub(super) fn clear(&mut self) {
        self.sessions.clear();
        self.grants.clear();
    }

    pub(super) fn open_sessions(&self) -> Vec<Arc<Session>> {
        self.sessions.iter().filter_map(|it| it.0.upgrade()).collect()
    }
}

/// The rules for an idle runtime.
pub(super) fn check(world: &World) {
    for queue in [Queue::Lock, Queue::Election] {
        if let Some((item, _)) = queue.items(world).next() {
            assert!(
                !queue.is_settled(world) || queue.holder(world).is_some(),
                "expected the {} to have a holder or an empty queue, but {item} blocks it",
                queue.kind()
            );
        }
    }
    for (session, id, mark) in &world.locks.sessions {
        if session.strong_count() == 0 && world.is_healthy_since(*mark) {
            expect_eq("the lease of a dropped session", &None, &world.history.latest().lease(*id));
        }
    }
}

impl User {
    pub(super) fn new(client: Client) -> Self {
        let mut world = client.shared.lock();
        let sessions = world.locks.open_sessions();
        let session = world.pick(&sessions);
        let mark = world.mark();
        let rejections = world.network.rejections;
        drop(world);
        Self { client, session, mark, rejections }
    }

    pub(super) async fn lock(self) {
        let shared = &self.client.shared;
        let mutex = Mutex::new(&self.session, NAME).unwrap();
        let result = if shared.lock().one_in(3) {
            self.say("tries the lock");
            shared.checking(mutex.try_lock(), |it| self.check_prompt(it, "`try_lock`")).await
        } else {
            self.say("waits for the lock");
            shared.checking(mutex.lock(), |it| self.check_waiting(it, Queue::Lock)).await.map(Some)
        };
        if let Some(Some(guard)) = self.accept(result)
            && self.hold(Queue::Lock, &guard).await
        {
            self.release(Queue::Lock, guard.token(), guard.unlock()).await;
        }
    }

    pub(super) async fn campaign(self) {
        self.say("campaigns");
        let election = Election::new(&self.session, NAME).unwrap();
        let campaign = election.campaign(self.session.lease().to_string());
        let rule = |world: &mut World| self.check_waiting(world, Queue::Election);
        if let Some(leadership) = self.accept(self.client.shared.checking(campaign, rule).await)
            && self.hold(Queue::Election, &leadership).await
        {
            self.release(Queue::Election, leadership.token(), leadership.resign()).await;
        }
    }

    /// Tries a lock of its own twice at once. Exactly one call must win.
    pub(super) async fn race(self) {
        self.say("tries a free lock twice at once");
        self.check_limits();
        let mutex = Mutex::new(&self.session, self.client.name.to_string()).unwrap();
        let turns = self.client.shared.lock().pick(&[0, 0, 3, 9]);
        let later = async {
            for _ in 0..turns {
                tokio::task::yield_now().await;
            }
            mutex.try_lock().await
        };
        let both = async { tokio::join!(biased; mutex.try_lock(), later) };
        let rule = |world: &mut World| self.check_prompt(world, "`try_lock`");
        let (first, second) = self.client.shared.checking(both, rule).await;
        let Some((first, second)) = self.accept(first).zip(self.accept(second)) else { return };
        let winners = first.iter().chain(&second).count();
        let world = &*self.client.shared.lock();
        if self.has_lease(world) && (winners > 1 || world.is_healthy_since(self.mark)) {
            expect_eq("the winners of two simultaneous `try_lock` calls", &1, &winners);
        }
    }

    pub(super) async fn observe(self) {
        let Client { shared, name, turn, .. } = &self.client;
        self.say("observes the election");
        let election = Election::new(&self.session, NAME).unwrap();
        let before = Queue::Election.holder(&shared.lock()).map(|it| it.token);
        let leader = shared.checking(election.leader(), |it| self.check_prompt(it, "`leader`"));
        let Some(leader) = self.accept(leader.await) else { return };
        let mut current = check_leader(&shared.lock(), before, leader);
        if let Some(token) = current {
            let world = shared.lock();
            let ticket = Queue::Election.ticket(token);
            let mut states = world.history.since(self.mark.index).iter();
            assert!(
                states.any(|state| state.snapshot.items.iter().any(|it| it.0 == ticket)),
                "expected the current leader, but got token {token}, which had resigned before"
            );
        }
        let opened = shared.checking(election.observe(), |it| self.check_prompt(it, "`observe`"));
        let Some(mut observation) = self.accept(opened.await) else { return };
        let is_slow = shared.lock().one_in(3);
        let mut newest = None;
        for reports in 0.. {
            let rule = |world: &mut World| {
                assert!(reports > 0, "expected the current leader, but the observer waits");
                if Queue::Election.is_settled(world) {
                    let expected = Queue::Election.holder(world).map(|it| it.token);
                    expect_eq("the token of the observed leader", &expected, &current);
                }
            };
            let Some(leader) = self.accept(shared.checking(observation.recv(), rule).await) else {
                return;
            };
            let token = check_leader(&shared.lock(), current, leader);
            shared.lock().say(format_args!("  {name} sees the leader's token {token:?}"));
            assert!(
                reports == 0 || token != current && (token.is_none() || token > newest),
                "expected a new leader after the token {newest:?}, but got {token:?}"
            );
            shared.lock().reach("an observer sees a second leader", newest.and(token).is_some());
            current = token;
            newest = newest.max(token);
            if is_slow {
                turn.notified().await;
            }
        }
    }

    /// Holds a guard until the client's turn or a loss. Returns whether it is still to be released.
    async fn hold(&self, queue: Queue, guard: &MutexGuard) -> bool {
        let Client { shared, name, turn, .. } = &self.client;
        let token = guard.token();
        self.check_grant(&mut shared.lock(), queue, token);
        let held = shared.on_drop(move |world| {
            world.locks.grants.iter_mut().for_each(|it| it.is_held &= it.token != token);
        });
        let rule = |world: &mut World| {
            expect_running(world, "the holder of a lock");
            assert!(guard.is_valid(), "expected `run` to end with an invalid guard, but it waits");
            assert!(
                self.has_lease(world) || !world.is_healthy_for(SECOND),
                "expected {name} to lose its lock with its lease, but its guard is valid"
            );
        };
        if let Err(reason) = shared.checking(guard.run(turn.notified()), rule).await {
            assert!(
                !matches!(reason, Error::Call(CallError::Rejected(_))),
                "expected {name} to keep its lock despite a rejection, but it has lost it"
            );
            self.accept::<()>(Err(reason));
        } else if shared.lock().one_in(3) {
            // No other task runs before the guard is asked.
            self.say("closes its session");
            shared.lock().locks.closed.push(self.session.lease());
            shared.lock().reach("a holder closes its session", true);
            poll_once(self.session.close());
        } else {
            drop(held);
            let ticket = queue.ticket(token);
            // A leader without a ticket would still be announced, so only a lock is taken away.
            let is_removable = queue == Queue::Lock && has_item(&shared.lock(), &ticket);
            if !is_removable || !shared.lock().one_in(3) {
                return true;
            }
            let detach = Request::Detach { id: self.session.lease(), items: vec![ticket.clone()] };
            calls::call(&self.client, detach).await;
            if has_item(&shared.lock(), &ticket) {
                return true;
            }
            shared.checking(guard.lost(), |it| self.check_prompt(it, "`lost`")).await;
        }
        expect_eq("the validity of a lost guard", &false, &guard.is_valid());
        let ran = poll_once(guard.run(async {})).map(|it| it.is_ok());
        expect_eq("whether a lost guard runs its work", &Some(false), &ran);
        false
    }

    async fn release(
        &self,
        queue: Queue,
        token: LogIndex,
        release: impl Future<Output = Result<(), Error>>,
    ) {
        let shared = &self.client.shared;
        self.say("releases its guard");
        let index = shared.lock().history.last();
        let result = shared.checking(release, |it| self.check_prompt(it, "the release")).await;
        if self.accept(result).is_some() {
            let world = shared.lock();
            let ticket = queue.ticket(token);
            let mut states = world.history.since(index).iter();
            assert!(
                states.any(|state| state.snapshot.items.iter().all(|it| it.0 != ticket)),
                "expected a release to be committed when it returns, but {ticket} is still held"
            );
        }
    }

    fn check_grant(&self, world: &mut World, queue: Queue, token: LogIndex) {
        let name = self.client.name;
        world.say(format_args!("  {name} wins the {} with token {token}", queue.kind()));
        // A client that has not yet heard of its lease's revoke is stopped only by its token.
        if !self.has_lease(world) {
            return;
        }
        if let Some(Grant { token: other, .. }) = queue.holder(world) {
            panic!("expected {name} to wait for the holder of token {other}, but it got {token}");
        }
        if let Some(last) = world.locks.grants.iter().rfind(|it| it.queue == queue) {
            let last = last.token;
            assert!(token > last, "expected a fencing token above {last}, but got {token}");
            world.reach("a lock changes hands", true);
        }
        world.locks.grants.push(Grant { queue, token, lease: self.session.lease(), is_held: true });
    }

    fn check_waiting(&self, world: &World, queue: Queue) {
        let name = self.client.name;
        expect_running(world, name);
        assert!(self.session.is_valid(), "expected {name} to fail with its session, but it waits");
        assert!(
            !queue.is_settled(world) || queue.holder(world).is_some(),
            "expected a waiter to win the {}, which nobody holds, but {name} waits",
            queue.kind()
        );
    }

    /// The rule for a call that waits for no other client, or at most for a second.
    fn check_prompt(&self, world: &World, call: &str) {
        expect_running(world, call);
        assert!(
            !world.is_healthy_for(2 * SECOND) || world.now() < self.mark.at + SECOND,
            "expected {call} to return on a healthy engine, but {} waits",
            self.client.name
        );
    }

    fn check_limits(&self) {
        let new = |length| Mutex::new(&self.session, vec![b'x'; length]).is_ok();
        let subject = "whether names of 0, 1,024 and 1,025 bytes are valid";
        expect_eq(subject, &[false, true, false], &[0, 1_024, 1_025].map(new));
        let election = Election::new(&self.session, "limits").unwrap();
        let is_too_long = [16 << 10, (16 << 10) + 1].map(|length| {
            let result = poll_once(election.campaign(vec![0; length]));
            matches!(result, Some(Err(Error::ValueTooLong { .. })))
        });
        expect_eq("whether values of 16 KiB and more are too long", &[false, true], &is_too_long);
    }

    /// Checks that an error has a cause.
    fn accept<T>(&self, result: Result<T, Error>) -> Option<T> {
        let check = |error: &Error| {
            let name = self.client.name;
            let world = &mut *self.client.shared.lock();
            world.say(format_args!("  {name} is told: {error}"));
            let is_explained = if matches!(error, Error::SessionLost(_) | Error::SessionClosed) {
                !self.session.is_valid()
            } else if matches!(error, Error::Call(CallError::Rejected(_))) {
                world.network.rejections > self.rejections
            } else {
                *error == Error::LockLost && !self.has_lease(world) || has_ended(world, error)
            };
            assert!(is_explained, "expected {name} to succeed in its session, but got: {error}");
        };
        result.inspect_err(check).ok()
    }

    fn has_lease(&self, world: &World) -> bool {
        world.history.latest().lease(self.session.lease()).is_some()
    }

    fn say(&self, deed: &str) {
        let Client { shared, name, .. } = &self.client;
        shared.lock().say(format_args!("{name} {deed}, with lease {}", self.session.lease()));
    }
}

/// Checks that a leader who was known `before` and still leads is reported. Returns the reported token.
fn check_leader(
    world: &World,
    before: Option<LogIndex>,
    leader: Option<Leader>,
) -> Option<LogIndex> {
    let token = leader.map(|Leader { value, token, lease, .. }| {
        expect_eq(
            "the leader's value",
            &lease.to_string().into(),
            &String::from_utf8_lossy(&value),
        );
        token
    });
    if Queue::Election.holder(world).is_some_and(|it| Some(it.token) == before) {
        expect_eq("the token of the reported leader", &before, &token);
    }
    token
}

fn has_item(world: &World, item: &Item) -> bool {
    world.history.latest().snapshot.items.iter().any(|it| it.0 == *item)
}

impl Queue {
    fn kind(self) -> &'static str {
        match self {
            Self::Lock => "lock",
            Self::Election => "election",
        }
    }

    /// All releases agree on this layout.
    fn prefix(self) -> &'static str {
        match self {
            Self::Lock => "lessor.queue/lock/1:x/",
            Self::Election => "lessor.queue/election/1:x/",
        }
    }

    fn ticket(self, token: LogIndex) -> Item {
        format!("{}ticket/{:020}", self.prefix(), token.0).into()
    }

    fn items(self, world: &World) -> impl Iterator<Item = &(Item, LeaseId)> {
        let holders = world.history.latest().snapshot.items.iter();
        holders.filter(move |(item, _)| item.key().starts_with(self.prefix().as_bytes()))
    }

    fn holder(self, world: &World) -> Option<Grant> {
        let has_lease = |grant: &Grant| world.history.latest().lease(grant.lease).is_some();
        world
            .locks
            .grants
            .iter()
            .copied()
            .find(|it| it.queue == self && it.is_held && has_lease(it))
    }

    /// Whether all retries have had their time, and no lease of a lost session blocks the queue until it expires.
    fn is_settled(self, world: &World) -> bool {
        let sessions = world.locks.open_sessions();
        let mut holders = self.items(world);
        world.is_healthy_for(SECOND)
            && holders.all(|(_, id)| sessions.iter().any(|it| it.lease() == *id && it.is_valid()))
    }
}
