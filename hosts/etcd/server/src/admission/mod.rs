//! Limits on calls in flight. Each class has its own limits, so that a flood of one class cannot crowd out another.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tonic::Status;

use self::budget::Budget;
use self::class::{CLASSES, Class};
use self::refusals::Refusals;
use crate::knobs::{MAX_ADMIN_CALLS, MAX_CALLS, MAX_RECEIVED_BYTES};
use crate::status::status;

pub(crate) mod budget;
pub(crate) mod class;
mod refusals;

pub(crate) struct Admission {
    pools: [Arc<Pool>; CLASSES],
    /// The unsent bytes of all connections.
    unsent_bytes: Arc<AtomicUsize>,
    streams_per_connection: usize,
    pub(crate) refusals: Arc<Refusals>,
}

struct Pool {
    max_calls: usize,
    calls: AtomicUsize,
    bytes: AtomicUsize,
}

/// A call's share of the limits, until it is dropped.
pub(crate) struct Permit {
    class: Class,
    pool: Arc<Pool>,
    budget: Arc<Budget>,
    bytes: AtomicUsize,
}

impl Admission {
    pub(crate) fn new(max_streams: usize, streams_per_connection: usize) -> Self {
        let pool = |max_calls| Arc::new(Pool { max_calls, calls: 0.into(), bytes: 0.into() });
        let short = MAX_CALLS.get();
        let admin = MAX_ADMIN_CALLS.get();
        Self {
            pools: [short, short, max_streams, max_streams, admin].map(pool),
            unsent_bytes: Arc::default(),
            streams_per_connection,
            refusals: Arc::default(),
        }
    }

    /// The budget of a new connection.
    pub(crate) fn connection(&self) -> Arc<Budget> {
        Arc::new(Budget::new(self.unsent_bytes.clone(), self.refusals.clone()))
    }

    pub(crate) fn admit(&self, class: Class, budget: &Arc<Budget>) -> Result<Permit, Status> {
        let pool = self.pools[class as usize].clone();
        // HTTP/2 makes the client queue its further calls, so the server never sees them.
        if budget.calls.fetch_add(1, Ordering::Relaxed) + 1 == self.streams_per_connection {
            let why = format!(
                "a connection has {} streams, and its next calls wait; end some, or open another connection",
                self.streams_per_connection
            );
            self.refusals.note("lessor_server_connections_full_total", &why);
        }
        let budget = budget.clone();
        let permit = Permit { class, pool, budget, bytes: 0.into() };
        let Pool { calls, max_calls, .. } = &*permit.pool;
        match class {
            _ if calls.fetch_add(1, Ordering::Relaxed) < *max_calls => Ok(permit),
            // After any other code, etcd's Go client gives up its watches for good.
            Class::KeepAlive | Class::Waiting => Err(self.refusals.refuse(Status::unavailable(
                format!("this member has {max_calls} streams; use another, or raise --max-streams"),
            ))),
            Class::Request | Class::Release | Class::Admin => {
                Err(too_many_requests(&self.refusals))
            }
        }
    }

    pub(crate) fn calls(&self, class: Class) -> usize {
        self.pools[class as usize].calls.load(Ordering::Relaxed)
    }

    /// How much of each limit is in use.
    pub(crate) fn load(&self) -> [(&'static str, usize); 4] {
        let sum = |of: fn(&Pool) -> &AtomicUsize| {
            self.pools.iter().map(|pool| of(pool).load(Ordering::Relaxed)).sum()
        };
        [
            ("connections", Arc::strong_count(&self.unsent_bytes) - 1),
            ("calls", sum(|pool| &pool.calls)),
            ("received bytes", sum(|pool| &pool.bytes)),
            ("unsent bytes", self.unsent_bytes.load(Ordering::Relaxed)),
        ]
    }
}

impl Permit {
    /// Counts received bytes of the request.
    pub(crate) fn charge(&self, bytes: usize) -> Result<(), Status> {
        let add = |sum: &AtomicUsize| sum.fetch_add(bytes, Ordering::Relaxed) + bytes;
        add(&self.bytes);
        let all = add(&self.pool.bytes);
        let own = add(&self.budget.received[self.class as usize]);
        let limit = MAX_RECEIVED_BYTES.get();
        if all <= limit && own <= limit / 2 {
            Ok(())
        } else {
            Err(too_many_requests(&self.budget.refusals))
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let bytes = *self.bytes.get_mut();
        self.pool.calls.fetch_sub(1, Ordering::Relaxed);
        self.budget.calls.fetch_sub(1, Ordering::Relaxed);
        self.pool.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.budget.received[self.class as usize].fetch_sub(bytes, Ordering::Relaxed);
    }
}

fn too_many_requests(refusals: &Refusals) -> Status {
    refusals.refuse(status(lessor_etcd::Error::TooManyRequests))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_class_refuses_only_its_own_calls_until_one_ends() {
        let admission = Admission::new(1, usize::MAX);
        let budget = admission.connection();
        let admit = |class| admission.admit(class, &budget);
        let mut permits =
            Vec::from_iter((0..MAX_CALLS.get()).map(|_| admit(Class::Request).unwrap()));
        assert!(admit(Class::Request).is_err() && admit(Class::Release).is_ok());
        permits.pop();
        assert!(admit(Class::Request).is_ok());
    }

    #[test]
    fn one_connection_leaves_half_of_the_bytes_to_the_others() {
        let admission = Admission::new(1, usize::MAX);
        let [first, second, third] = [(); 3].map(|()| admission.connection());
        let charge = |class, budget, bytes| {
            let permit = admission.admit(class, budget)?;
            permit.charge(bytes).map(|()| permit)
        };
        let held = charge(Class::Request, &first, MAX_RECEIVED_BYTES.get() / 2).unwrap();
        assert!(
            charge(Class::Request, &first, 1).is_err() && charge(Class::Release, &first, 1).is_ok()
        );
        let _other = charge(Class::Request, &second, MAX_RECEIVED_BYTES.get() / 2).unwrap();
        assert!(charge(Class::Request, &third, 1).is_err());
        drop(held);
        assert!(charge(Class::Request, &third, 1).is_ok());
    }
}
