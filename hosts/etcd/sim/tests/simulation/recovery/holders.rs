//! A recovery that may keep a lease and lose its lock. The holder renews however long the outage lasts, and a contender tries
//! to take the lock all the time.

use std::cell::Cell;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use lessor::driver::{CallError, Handle};
use lessor::{Error, LeaseId};
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;
use super::machine::Machine;
use super::run::Rule;

/// Longer than most recoveries take, and short enough for the bound on liveness.
const TTL: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(250);

struct Holder {
    lease: LeaseId,
    /// The time until which the holder relies on its lease.
    deadline: Cell<Duration>,
}

impl Cluster {
    pub(crate) async fn lose_lock(&mut self, survivor: &Arc<Machine>) {
        let run = self.run.clone();
        let name = format!("lock {}", run.random());
        let other = self.others(survivor).pop().unwrap_or(survivor.clone());
        let grant = async || call(&other, async |it| it.grant(None, TTL).await).await?.ok();
        let lease = run.eventually(Rule::Recoverable, "a grant", grant).await.id;
        let holder = Holder { lease, deadline: Cell::default() };
        let is_forced = run.one_in(2);
        let take_lock = async {
            self.must_back_up().await;
            if is_forced && self.members.len() > 1 {
                self.crash(survivor).await;
            }
            let claim =
                async || call(&other, async |it| it.claim(lease, [&*name]).await).await?.ok();
            run.eventually(Rule::Recoverable, "a claim", claim).await;
            other.note(format_args!("gives {name} to lease {lease}"));
            for machine in &self.members {
                self.crash(machine).await;
            }
        };
        tokio::select! {
            biased;
            never = holder.keep_renewing(&other) => match never {},
            () = take_lock => {}
        }

        let usual = std::mem::replace(&mut self.lock_ttl, TTL);
        let recover = async {
            if is_forced {
                self.force(survivor).await;
            } else {
                self.restore_everywhere(&self.backups[self.backups.len() - 1]).await;
            }
            self.settle().await;
        };
        let is_recovered = Cell::new(false);
        let contend = async {
            while !is_recovered.get() && holder.contend(survivor, &name).await.is_none() {
                sleep(PAUSE).await;
            }
            let contend = async || holder.contend(survivor, &name).await;
            run.eventually(Rule::Recoverable, "a contender's claim to be decided", contend).await;
        };
        tokio::join!(biased; async { recover.await; is_recovered.set(true) }, contend);
        self.lock_ttl = usual;
    }
}

impl Holder {
    async fn keep_renewing(&self, machine: &Machine) -> Infallible {
        loop {
            self.renew(machine).await;
            sleep(PAUSE).await;
        }
    }

    /// Returns `None` if the member does not serve.
    async fn renew(&self, machine: &Machine) -> Option<()> {
        let sent = machine.run.operator.elapsed();
        match call(machine, async |it| it.renew(self.lease).await).await? {
            Ok(ttl) => self.deadline.set(sent + ttl.as_duration()),
            Err(error) => {
                error.refusal()?;
                self.deadline.set(Duration::ZERO);
            }
        }
        Some(())
    }

    /// A contender claims the lock, and then the holder renews. Returns `None` if the member does not serve.
    async fn contend(&self, machine: &Machine, name: &str) -> Option<()> {
        let claim = async |it: Handle| it.claim(it.grant(None, TTL).await?.id, [name]).await;
        match call(machine, claim).await? {
            Ok(_) => {}
            Err(error) => return matches!(error.refusal(), Some(Error::ItemHeld(_))).then_some(()),
        }
        self.must_have_given_up(machine, name, "before its TTL has passed").await;
        let renew = async || self.renew(machine).await;
        machine.run.eventually(Rule::Recoverable, "a response to a renew", renew).await;
        self.must_have_given_up(machine, name, "and still renews it").await;
        Some(())
    }

    async fn must_have_given_up(&self, machine: &Machine, name: &str, how: &str) {
        if machine.run.operator.elapsed() < self.deadline.get() {
            let what =
                format!("{machine} gives {name} of lease {} to a contender, {how}", self.lease);
            machine.run.fail::<()>(Rule::Exclusive, what).await;
        }
    }
}

/// Returns `None` if the member does not run, or takes too long.
async fn call<T>(
    machine: &Machine,
    work: impl AsyncFnOnce(Handle) -> Result<T, CallError>,
) -> Option<Result<T, CallError>> {
    let process = machine.process();
    let handle = process.server()?.handle;
    timeout(Duration::from_secs(3), process.run(work(handle))).await.ok()?
}
