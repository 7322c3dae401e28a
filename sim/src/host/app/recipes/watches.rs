//! Operations that read or follow an election, an item or a prefix.

use std::convert::Infallible;

use lessor::concurrency::{self, Election, Error, Observation, Session};
use lessor::driver::Watch;
use lessor::internal::simulation::QUEUES;
use lessor::{Item, LogIndex};

use super::activity::Activity;
use super::{Interrupted, Worker};
use crate::model::queue::Queue;
use crate::model::recipe::{Leader, Method, Outcome};
use crate::scenario::recipe::{Op, Recipe};

pub(super) struct Observer<'a> {
    call: Activity<'a>,
    observation: Observation,
}

impl Observer<'_> {
    /// Reports the next leader, and returns its token. Cancel-safe.
    pub(super) async fn recv(&mut self) -> Result<Option<LogIndex>, Interrupted> {
        let leader = self.call.check(self.observation.recv().await)?;
        Ok(report_leader(&self.call, leader))
    }
}

impl Worker {
    pub(super) async fn leader(&self, recipe: &Recipe) -> Result<(), Interrupted> {
        let queue = Queue { is_election: true, name: recipe.name().into() };
        self.read_leader(&self.session(recipe).await?, &queue, recipe).await
    }

    pub(super) async fn read_leader(
        &self,
        session: &Session,
        queue: &Queue,
        recipe: &Recipe,
    ) -> Result<(), Interrupted> {
        let call = self.begin(Method::Leader(queue.clone()), Some(session));
        let election = call.check(Election::new(session, &queue.name))?;
        report_leader(&call, call.call(recipe, election.leader()).await?);
        Ok(())
    }

    pub(super) async fn observer(
        &self,
        session: &Session,
        queue: &Queue,
        recipe: &Recipe,
    ) -> Result<Observer<'_>, Interrupted> {
        let call = self.begin(Method::Observe(queue.clone()), Some(session));
        let election = call.check(Election::new(session, &queue.name))?;
        let observation = call.call(recipe, election.observe()).await?;
        Ok(Observer { call, observation })
    }

    pub(super) async fn observe(&self, recipe: &Recipe) -> Result<(), Interrupted> {
        let queue = Queue { is_election: true, name: recipe.name().into() };
        // The observation outlives the session.
        let mut observer = {
            let session = self.session(recipe).await?;
            self.observer(&session, &queue, recipe).await?
        };
        let follow = self.follow(recipe, async || observer.recv().await.map(drop));
        self.during_hold(recipe, follow).await.transpose().map(drop)
    }

    pub(super) async fn watch(&self, recipe: &Recipe) -> Result<(), Interrupted> {
        let key = Item::from(recipe.name());
        let is_prefix = recipe.op == Op::WatchPrefix;
        let call = self.begin(Method::Watch { key: key.clone(), is_prefix }, None);
        let open = self.retry(async || {
            let key = key.clone();
            if is_prefix {
                self.handle.watch_prefix(key).await
            } else {
                self.handle.watch(key).await
            }
        });
        let mut opened = None;
        let follow = async {
            let watch = opened.insert(call.call(recipe, open).await?);
            self.follow(recipe, async || recv(&call, watch).await).await
        };
        self.during_hold(recipe, follow).await.transpose()?;
        let sentinel = if is_prefix { [key.key(), b"~"].concat().into() } else { key };
        match opened {
            Some(watch) if !sentinel.key().starts_with(QUEUES) && !sentinel.key().is_empty() => {
                self.with_probes(self.catch_up(&call, watch, &sentinel)).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Changes a watched item and reads up to that change, which detects a watch that has gone silent.
    async fn catch_up(
        &self,
        call: &Activity<'_>,
        mut watch: Watch,
        sentinel: &Item,
    ) -> Result<(), Interrupted> {
        let session = self.session(&Recipe::default()).await?;
        // The attach changes nothing if the session already holds the item, but then the detach does.
        let change = async {
            let handle = &self.handle;
            let lease = session.lease();
            let index = self.retry(async || handle.attach(lease, [sentinel.clone()]).await).await?;
            self.retry(async || handle.detach(lease, [sentinel.clone()]).await).await?;
            Ok::<_, Error>(index)
        };
        let Ok(index) = change.await else { return Ok(()) };
        while watch.index() < index {
            recv(call, &mut watch).await?;
        }
        Ok(())
    }

    /// Calls `recv` until it fails, with the operation's interruptions.
    async fn follow(
        &self,
        recipe: &Recipe,
        mut recv: impl AsyncFnMut() -> Result<(), Interrupted>,
    ) -> Result<Infallible, Interrupted> {
        let first = recipe.interrupt.map(|span| span.0).filter(|span| !span.is_zero());
        let mut timeout = first;
        loop {
            let Some(after) = timeout else {
                recv().await?;
                continue;
            };
            timeout = match self.handle.executor().timeout(after, recv()).await.transpose()? {
                Some(()) => first,
                None => Some(after.saturating_mul(2)),
            };
        }
    }
}

async fn recv(call: &Activity<'_>, watch: &mut Watch) -> Result<(), Interrupted> {
    let event = call.check(watch.recv().await)?;
    call.report(&Outcome::Watched(watch.index(), &event));
    Ok(())
}

fn report_leader(call: &Activity<'_>, leader: Option<concurrency::Leader>) -> Option<LogIndex> {
    let leader =
        leader.map(|it| Leader { token: it.token, lease: it.lease, value: it.value.into() });
    call.report(&Outcome::Leader(leader.as_ref()));
    leader.map(|leader| leader.token)
}
