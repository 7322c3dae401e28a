//! Operations that acquire, hold and release a lock or a leadership.

use std::future::pending;
use std::ops::Deref;

use lessor::concurrency::{Election, Error, Leadership, Mutex, MutexGuard, Session};
use lessor::driver::WatchEvent;
use lessor::internal::simulation::QUEUES;

use super::activity::Activity;
use super::{Interrupted, RETRY_DELAY, Worker};
use crate::model::queue::{Place, Queue};
use crate::model::recipe::{Method, Outcome};
use crate::scenario::recipe::{CLIENTS, Op, Recipe, Release, resized};

enum Guard {
    Lock(MutexGuard),
    Leadership(Leadership),
}

/// A guard, with the call that acquired it.
struct Held<'a> {
    call: Activity<'a>,
    guard: Guard,
    queue: Queue,
    session: &'a Session,
}

impl Worker {
    pub(super) async fn lock(&self, recipe: &Recipe) -> Result<(), Interrupted> {
        let session = &self.session(recipe).await?;
        let queue = Queue { is_election: false, name: recipe.name().into() };
        let is_try = recipe.op == Op::TryLock;
        let method = if is_try { Method::TryLock } else { Method::Lock };
        let call = self.begin(method(queue.clone()), Some(session));
        let mutex = call.check(Mutex::new(session, &queue.name))?;
        let lock =
            async { if is_try { mutex.try_lock().await } else { mutex.lock().await.map(Some) } };
        let Some(guard) = call.call(recipe, lock).await? else {
            call.report(&Outcome::Refused);
            return Ok(());
        };
        call.report(&Outcome::Acquired(guard.token()));
        self.hold(Held { call, guard: Guard::Lock(guard), queue, session }, recipe, async {}).await
    }

    pub(super) async fn campaign(&self, recipe: &Recipe) -> Result<(), Interrupted> {
        let session = &self.session(recipe).await?;
        let queue = Queue { is_election: true, name: recipe.name().into() };
        let mut observer = None;
        if recipe.observe == Some(true) {
            observer = Some(self.observer(session, &queue, &Recipe::default()).await?);
        }
        let value = resized(CLIENTS[self.process.client], recipe.value_bytes);
        let call = self.begin(Method::Campaign(queue.clone(), value.clone().into()), Some(session));
        let election = call.check(Election::new(session, &queue.name))?;
        let leadership = call.call(recipe, election.campaign(value)).await?;
        let token = leadership.token();
        call.report(&Outcome::Acquired(token));
        // The leader waits until it observes itself. A silent observation thus blocks the election, and is noticed.
        let confirm = async {
            let Some(observer) = &mut observer else { return };
            let _ = self.read_leader(session, &queue, &Recipe::default()).await;
            let _waits = self.begin(Method::ObserveSelf(queue.clone(), token), Some(session));
            while observer.recv().await.is_ok_and(|leader| leader != Some(token)) {}
        };
        let guard = Guard::Leadership(leadership);
        self.hold(Held { call, guard, queue: queue.clone(), session }, recipe, confirm).await
    }

    /// Does `work` under the guard, holds it, and releases it.
    async fn hold(
        &self,
        Held { call, guard, queue, session }: Held<'_>,
        recipe: &Recipe,
        work: impl Future<Output = ()>,
    ) -> Result<(), Interrupted> {
        let token = guard.token();
        let held = guard.run(async {
            work.await;
            self.during_hold(recipe, pending::<()>()).await;
        });
        let is_lost = call.check(held.await).is_err();
        if is_lost && guard.is_valid() {
            call.report(&Outcome::StillValid);
        }
        drop(call);
        match recipe.release.unwrap_or_default() {
            release @ (Release::Unlock | Release::Cancel) => {
                let call = self.begin(Method::Unlock(queue, token), Some(session));
                let cancel_at = (release == Release::Cancel).then_some(0);
                call.call(&Recipe { cancel_at, ..Recipe::default() }, guard.unlock()).await?;
                call.report(&Outcome::Done);
            }
            Release::Drop => drop(self.begin(Method::Drop(queue, token), Some(session))),
            release @ (Release::Close | Release::Revoke | Release::Evict) => {
                let call = self.begin(Method::Lost(queue.clone(), token), Some(session));
                let reason = tokio::select! {
                    biased;
                    reason = guard.lost() => reason,
                    reason = self.take_away(session, &queue, release) => match reason {},
                };
                call.report(&Outcome::Failed(&reason));
                if guard.is_valid() || guard.run(async {}).await.is_ok() {
                    call.report(&Outcome::StillValid);
                }
            }
        }
        Ok(())
    }

    /// Takes a session's locks away from their guards. It repeats, because a claim may still be in flight.
    async fn take_away(
        &self,
        session: &Session,
        queue: &Queue,
        release: Release,
    ) -> std::convert::Infallible {
        let mut arrivals_of = None;
        loop {
            // Errors are ignored here, because the guard reports their consequences.
            if release == Release::Close {
                let _ = self.close(session, &Recipe::default()).await;
            } else if release == Release::Revoke {
                let _call = self.begin(Method::Revoke, Some(session));
                let _ = self.handle.revoke(session.lease()).await;
            } else {
                self.evict(session, arrivals_of).await;
                // A lock whose ticket was refused is held by its arrival item, so later rounds evict arrivals too.
                arrivals_of = Some(queue).filter(|queue| !queue.is_election);
            }
            self.handle.executor().sleep(RETRY_DELAY).await;
        }
    }

    pub(super) async fn evict(&self, session: &Session, arrivals_of: Option<&Queue>) {
        let lease = session.lease();
        let is_evicted = |item: &_| {
            Queue::parse(item).is_some_and(|(queue, place)| {
                matches!(place, Place::Ticket(_)) || arrivals_of == Some(&queue)
            })
        };
        let _call = self.begin(Method::Evict, Some(session));
        let evict = async {
            let first = self.handle.watch_prefix(QUEUES).await?.recv().await?;
            let WatchEvent::Holders(mut items) = first else { return Ok(()) };
            items.retain(|(item, holder)| *holder == lease && is_evicted(item));
            self.handle.detach(lease, items.into_iter().map(|(item, _)| item)).await.map(drop)
        };
        // Whether the detach was applied does not matter.
        let _ = evict.await;
    }
}

impl Guard {
    async fn unlock(self) -> Result<(), Error> {
        match self {
            Self::Lock(guard) => guard.unlock().await,
            Self::Leadership(leadership) => leadership.resign().await,
        }
    }
}

impl Deref for Guard {
    type Target = MutexGuard;

    fn deref(&self) -> &MutexGuard {
        match self {
            Self::Lock(guard) => guard,
            Self::Leadership(leadership) => leadership,
        }
    }
}
