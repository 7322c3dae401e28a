//! Clients that check the guarantees: sessions last their TTL, a lock has one holder, and grants are durable.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::{Error, Item, LeaseId, LogIndex, Request, RequestError, Response, Ttl};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::cluster::Cluster;
use super::member::GUARD_TTL;
use crate::group::{DAY, lease};

pub(super) struct Workload {
    cluster: Arc<Cluster>,
    ledger: Arc<Ledger>,
    clients: JoinSet<()>,
}

impl Workload {
    pub(super) fn start(cluster: &Arc<Cluster>) -> Self {
        let ledger = Arc::new(Ledger::default());
        let mut clients = JoinSet::new();
        for number in 0..4 {
            clients.spawn(keep_sessions(cluster.clone(), ledger.clone(), number));
            clients.spawn(contend_for_lock(cluster.clone(), ledger.clone(), number));
            clients.spawn(grant_long_leases(cluster.clone(), ledger.clone(), number));
        }
        Self { cluster: cluster.clone(), ledger, clients }
    }

    /// Panics on a violation. Returns a summary of the work so far.
    pub(super) fn check(&self) -> String {
        assert_eq!(*self.ledger.broken.lock().unwrap(), [""; 0]);
        self.ledger.summary()
    }

    /// Ends the clients and the cluster. Every acknowledged grant must exist, and no keep-alive may be lost.
    pub(super) async fn finish(mut self) {
        self.ledger.is_over.store(true, Ordering::Relaxed);
        std::mem::take(&mut self.clients).join_all().await;
        // A keep-alive that has stopped renewing reports its loss meanwhile.
        let expired = sleep(GUARD_TTL + Duration::from_secs(2));
        let granted = self.ledger.long.lock().unwrap().clone();
        for id in granted {
            let found = self.cluster.submit(&Request::Lookup { id }).await;
            assert!(
                matches!(found, Ok(Response::Lookup(Some(_)))),
                "lease {id} was granted: {found:?}"
            );
        }
        expired.await;
        self.cluster.assert_none_lost(&self.cluster.running()).await;
        println!("in the end: {}", self.check());
        self.cluster.stop_and_compare().await;
    }
}

/// What the clients were guaranteed, and the violations.
#[derive(Default)]
struct Ledger {
    is_over: AtomicBool,
    renewed: AtomicU64,
    /// One-day leases whose grant was acknowledged.
    long: Mutex<Vec<LeaseId>>,
    /// The lock holder's deadline and fencing token.
    holder: Mutex<Option<(Instant, LogIndex)>>,
    turns: AtomicU64,
    broken: Mutex<Vec<String>>,
}

impl Ledger {
    fn record_violation(&self, what: String) {
        self.broken.lock().unwrap().push(what);
    }

    /// Records that a client holds the lock from now to `until`, by the claim at `index`.
    fn record_acquire(&self, until: Instant, index: LogIndex) {
        let now = Instant::now();
        let mut holder = self.holder.lock().unwrap();
        if now >= until {
            return;
        }
        if let Some((other, token)) = *holder
            && (now < other || index <= token)
        {
            self.record_violation(format!(
                "the lock is held by the claims at {token} and at {index}"
            ));
        }
        *holder = Some((until, index));
        self.turns.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that the holder of this claim has released the lock.
    fn record_release(&self, index: LogIndex) {
        self.holder.lock().unwrap().take_if(|(_, token)| *token == index);
    }

    fn is_running(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    fn summary(&self) -> String {
        let granted = self.long.lock().unwrap().len();
        let renewed = &self.renewed;
        let turns = &self.turns;
        let renewed = renewed.load(Ordering::Relaxed);
        let turns = turns.load(Ordering::Relaxed);
        format!("{granted} grants, {renewed} renews, {turns} turns with the lock")
    }
}

/// Renews one lease after another; none may expire early.
async fn keep_sessions(cluster: Arc<Cluster>, ledger: Arc<Ledger>, number: i64) {
    let ttl = Ttl::from_secs(4);
    for id in (1..).map(|id| lease(1_000_000 * (number + 1) + id)) {
        let mut asked = Instant::now();
        let mut answer = cluster.submit(&Request::Grant { id: Some(id), ttl }).await;
        let mut until = None;
        while ledger.is_running() {
            match answer {
                Ok(_) => until = Some(asked + ttl.as_duration()),
                // The grant was applied, but its response was lost.
                Err(RequestError::Refused(Error::LeaseExists)) => {}
                Err(RequestError::Refused(error)) => {
                    if until.is_some_and(|until| Instant::now() < until) {
                        ledger.record_violation(format!("session {id}: {error}, before its time"));
                    }
                    break;
                }
                Err(error) => unreachable!("{error}"),
            }
            ledger.renewed.fetch_add(1, Ordering::Relaxed);
            sleep(Duration::from_millis(200)).await;
            asked = Instant::now();
            answer = cluster.submit(&Request::Renew { id }).await;
        }
        if !ledger.is_running() {
            return;
        }
    }
}

/// Repeatedly holds the lock for a moment, and checks mutual exclusion.
async fn contend_for_lock(cluster: Arc<Cluster>, ledger: Arc<Ledger>, number: i64) {
    let ttl = Ttl::from_secs(2);
    for id in (1..).map(|id| lease(1_000_000_000 * (number + 1) + id)) {
        if !ledger.is_running() {
            return;
        }
        let asked = Instant::now();
        if cluster.submit(&Request::Grant { id: Some(id), ttl }).await.is_err() {
            continue;
        }
        let until = asked + ttl.as_duration();
        let claim = Request::Claim { id, items: vec![Item::new("lock")] };
        if let Ok(Response::Applied { index }) = cluster.submit(&claim).await {
            ledger.record_acquire(until, index);
            sleep(Duration::from_millis(20)).await;
            ledger.record_release(index);
        }
        let _ = cluster.submit(&Request::Revoke { id }).await;
    }
}

/// Grants leases that must still exist at the end.
async fn grant_long_leases(cluster: Arc<Cluster>, ledger: Arc<Ledger>, number: i64) {
    for id in (1..).map(|id| lease(1_000_000_000_000 * (number + 1) + id)) {
        if !ledger.is_running() {
            return;
        }
        if cluster.submit(&Request::Grant { id: Some(id), ttl: DAY }).await.is_ok() {
            ledger.long.lock().unwrap().push(id);
        }
        sleep(Duration::from_millis(5)).await;
    }
}
