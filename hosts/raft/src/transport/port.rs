//! Closes a listening socket at once. Its acceptor's task ends only when it is next scheduled, which can be after a
//! stopped member was reopened.

use std::sync::{Arc, Mutex};
use std::task::Poll;

use futures_util::stream::{self, StreamExt as _};

use super::platform::Listener;
use crate::lock;

/// Frees the port when dropped. Its listener then stays pending.
pub(crate) struct PortGuard(Arc<Mutex<Option<Listener>>>);

impl PortGuard {
    pub(crate) fn wrap(listener: Listener) -> (Listener, Self) {
        let shared = Arc::new(Mutex::new(Some(listener)));
        let guard = Self(shared.clone());
        let incoming = stream::poll_fn(move |cx| {
            lock(&shared).as_mut().map_or(Poll::Pending, |listener| listener.poll_next_unpin(cx))
        });
        (incoming.boxed(), guard)
    }
}

impl Drop for PortGuard {
    fn drop(&mut self) {
        *lock(&self.0) = None;
    }
}
