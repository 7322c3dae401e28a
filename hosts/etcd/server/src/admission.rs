//! Limits on calls in flight. Each class has its own, so that a flood of one kind refuses no other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lessor_etcd::Error;

const MAX_CALLS: usize = 4_096;
/// Of request bodies, in each class.
const MAX_BYTES: usize = 128 << 20;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Class {
    Request,
    /// Frees keys or leases.
    Release,
    KeepAlive,
    /// Lasts as long as the client wants.
    Waiting,
}

pub(crate) struct Admission([Arc<Pool>; 4]);

struct Pool {
    max_calls: usize,
    calls: AtomicUsize,
    bytes: AtomicUsize,
}

/// A call's share of the limits, until it is dropped.
pub(crate) struct Permit {
    pool: Arc<Pool>,
    bytes: AtomicUsize,
}

impl Admission {
    pub(crate) fn new(max_streams: usize) -> Self {
        let pool = |max_calls| Arc::new(Pool { max_calls, calls: 0.into(), bytes: 0.into() });
        Self([MAX_CALLS, MAX_CALLS, max_streams, max_streams].map(pool))
    }

    pub(crate) fn admit(&self, class: Class) -> Result<Permit, Error> {
        let permit = Permit { pool: self.0[class as usize].clone(), bytes: 0.into() };
        check(permit.pool.calls.fetch_add(1, Ordering::Relaxed) < permit.pool.max_calls)
            .map(|()| permit)
    }

    pub(crate) fn calls(&self, class: Class) -> usize {
        self.0[class as usize].calls.load(Ordering::Relaxed)
    }

    /// Returns when only streams are left.
    pub(crate) async fn drained(&self) {
        while self.calls(Class::Request) + self.calls(Class::Release) > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

impl Permit {
    /// Counts received bytes of the request.
    pub(crate) fn charge(&self, bytes: usize) -> Result<(), Error> {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        check(self.pool.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= MAX_BYTES)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.pool.calls.fetch_sub(1, Ordering::Relaxed);
        self.pool.bytes.fetch_sub(*self.bytes.get_mut(), Ordering::Relaxed);
    }
}

fn check(is_within_limit: bool) -> Result<(), Error> {
    if is_within_limit {
        return Ok(());
    }
    metrics::counter!("lessor_server_calls_refused_total").increment(1);
    Err(Error::TooManyRequests)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_class_refuses_only_its_own_calls_until_one_ends() {
        let admission = Admission::new(1);
        let mut permits =
            Vec::from_iter((0..MAX_CALLS).map(|_| admission.admit(Class::Request).unwrap()));
        assert_eq!(permits[0].charge(MAX_BYTES), Ok(()));
        assert_eq!(permits[1].charge(1), Err(Error::TooManyRequests));
        assert!(admission.admit(Class::Request).is_err());
        assert_eq!(admission.admit(Class::Release).unwrap().charge(MAX_BYTES), Ok(()));
        permits.drain(..2);
        assert_eq!(admission.admit(Class::Request).unwrap().charge(MAX_BYTES), Ok(()));
    }
}
