//! A process's session, which its operations share.

use std::cell::Cell;

use lessor::Ttl;
use lessor::concurrency::{Mutex, Session};

use super::{Interrupted, Worker};
use crate::model::queue::Queue;
use crate::model::recipe::{Method, Outcome};
use crate::scenario::recipe::{DEFAULT_TTL, Op, Recipe};

#[derive(Default)]
pub(super) struct Sessions {
    /// Locked while a session is being opened.
    current: tokio::sync::Mutex<Option<Session>>,
    ttl: Cell<Option<Ttl>>,
    failed_opens: Cell<u64>,
}

impl Worker {
    /// The current session, or a new one with the operation's TTL if that has ended.
    pub(super) async fn session(&self, recipe: &Recipe) -> Result<Session, Interrupted> {
        self.session_for(&Recipe { ttl: recipe.ttl, ..Recipe::default() }).await
    }

    /// As [`session`](Self::session), but an `open` operation always gets a new one.
    pub(super) async fn session_for(&self, recipe: &Recipe) -> Result<Session, Interrupted> {
        let failed_opens = self.sessions.failed_opens.get();
        let mut current = self.sessions.current.lock().await;
        let usable = |session: &&Session| recipe.op != Op::Open && session.is_valid();
        if let Some(session) = current.as_ref().filter(usable) {
            return Ok(session.clone());
        }
        // An open has failed while this operation waited. Fail too, or each waiting operation would sit out a 30 s
        // timeout in turn.
        if self.sessions.failed_opens.get() != failed_opens {
            return Err(Interrupted::Failed);
        }
        let opened = self.open(recipe).await;
        if let Err(Interrupted::Failed) = opened {
            self.sessions.failed_opens.set(failed_opens + 1);
        }
        Ok(current.insert(opened?).clone())
    }

    async fn open(&self, recipe: &Recipe) -> Result<Session, Interrupted> {
        let ttl = recipe.ttl.map(|ttl| ttl.0.into()).or(self.sessions.ttl.get());
        let ttl = ttl.unwrap_or(DEFAULT_TTL.into());
        let open = self.begin(Method::Open(ttl), None);
        let session = open.call(recipe, Session::new(&self.handle, ttl)).await?;
        open.report(&Outcome::Opened(session.lease()));
        self.sessions.ttl.set(Some(ttl));
        Ok(session)
    }

    /// Closes a session, and then tries to use it.
    pub(super) async fn close(
        &self,
        session: &Session,
        recipe: &Recipe,
    ) -> Result<(), Interrupted> {
        let close = self.begin(Method::Close, Some(session));
        if close.call(recipe, session.close()).await.is_ok() {
            close.report(&Outcome::Done);
        }
        if session.is_valid() {
            close.report(&Outcome::StillValid);
        }
        session.lost().await;
        drop(close);
        let queue = Queue { is_election: false, name: "closed".into() };
        let lock = self.begin(Method::TryLock(queue), Some(session));
        let guard = lock.check(lock.check(Mutex::new(session, "closed"))?.try_lock().await)?;
        lock.report(&guard.map_or(Outcome::Refused, |guard| Outcome::Acquired(guard.token())));
        Ok(())
    }
}
