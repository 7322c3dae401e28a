//! Limits on calls in flight. Each class has its own, so that a flood of one kind refuses no other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use lessor_etcd::Error;

const MAX_CALLS: usize = 4_096;
/// Of request bodies, in each class.
const MAX_BYTES: usize = 128 << 20;
const MAX_UNSENT_BYTES: usize = 512 << 20;
const LARGE_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Class {
    Request,
    /// Frees keys or leases.
    Release,
    KeepAlive,
    /// Lasts as long as the client wants.
    Waiting,
}

pub(crate) struct Admission {
    pools: [Arc<Pool>; 4],
    /// Of large responses that are still in a connection's buffers.
    unsent_bytes: Arc<AtomicUsize>,
}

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
        Self {
            pools: [MAX_CALLS, MAX_CALLS, max_streams, max_streams].map(pool),
            unsent_bytes: Arc::default(),
        }
    }

    pub(crate) fn admit(&self, class: Class) -> Result<Permit, Error> {
        let permit = Permit { pool: self.pools[class as usize].clone(), bytes: 0.into() };
        check(permit.pool.calls.fetch_add(1, Ordering::Relaxed) < permit.pool.max_calls)
            .map(|()| permit)
    }

    pub(crate) fn calls(&self, class: Class) -> usize {
        self.pools[class as usize].calls.load(Ordering::Relaxed)
    }

    /// Whether a response may be sent. HTTP/2 buffers all of it, even if the client never reads.
    pub(crate) fn has_room_for(&self, response: &[u8]) -> bool {
        check(
            response.len() < LARGE_BYTES
                || self.unsent_bytes.load(Ordering::Relaxed) < MAX_UNSENT_BYTES,
        )
        .is_ok()
    }

    /// Counts a part of a response until its connection has written or dropped it.
    pub(crate) fn track(&self, bytes: Bytes) -> Bytes {
        if bytes.len() < LARGE_BYTES {
            return bytes;
        }
        self.unsent_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        Bytes::from_owner(Unsent(bytes, self.unsent_bytes.clone()))
    }
}

struct Unsent(Bytes, Arc<AtomicUsize>);

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.1.fetch_sub(self.0.len(), Ordering::Relaxed);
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
    fn unsent_responses_hold_back_only_large_ones() {
        let (admission, large) = (Admission::new(1), Bytes::from(vec![0; MAX_UNSENT_BYTES / 8]));
        let mut unsent = Vec::from_iter((0..8).map(|_| admission.track(large.clone()).slice(..1)));
        assert!(admission.has_room_for(b"small") && !admission.has_room_for(&large));
        unsent.pop();
        assert!(admission.has_room_for(&large));
    }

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
