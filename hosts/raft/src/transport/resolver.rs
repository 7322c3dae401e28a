//! Looks up host names apart from the timeout of a handshake. A look-up outlives its caller, and while one is slow the
//! last result stands in for it.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;

use super::platform::{Platform, timeout};
use crate::limits::{MAX_LOOK_UPS_PER_NAME, MAX_REMEMBERED_NAMES};
use crate::lock;

/// Outlasts two tries of the system's resolver, which take 5 s each by default.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a caller waits for a fresh result before it uses the last one.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Default, Debug)]
pub(crate) struct Resolver(Mutex<BTreeMap<String, Name>>);

#[derive(Default, Debug)]
struct Name {
    last: watch::Sender<Option<Found>>,
    started: u64,
    /// Each look-up in flight holds a clone.
    in_flight: Arc<()>,
}

#[derive(Debug)]
struct Found {
    /// The number of the look-up. One that ends after a later one is out of date.
    number: u64,
    result: io::Result<Vec<String>>,
}

impl Resolver {
    /// Returns the addresses to connect to, in the order of preference.
    pub(crate) async fn resolve(
        &self,
        platform: &dyn Platform,
        address: &str,
    ) -> io::Result<Vec<String>> {
        let Some(mut last) = self.start(platform, address) else {
            return Ok(vec![address.to_owned()]);
        };
        let limit = if last.borrow().is_some() { REFRESH_TIMEOUT } else { LOOK_UP_TIMEOUT };
        let _ = timeout(platform, limit, last.changed()).await;
        match last.borrow().as_ref().map(|found| &found.result) {
            Some(Ok(addresses)) => Ok(addresses.clone()),
            Some(Err(error)) => Err(io::Error::new(error.kind(), error.to_string())),
            None => Err(io::Error::new(io::ErrorKind::TimedOut, "the name look-up timed out")),
        }
    }

    /// Starts a look-up, unless enough are in flight. Returns `None` if the address needs none.
    fn start(
        &self,
        platform: &dyn Platform,
        address: &str,
    ) -> Option<watch::Receiver<Option<Found>>> {
        let look_up = platform.look_up(address)?;
        let mut names = lock(&self.0);
        if names.len() >= MAX_REMEMBERED_NAMES {
            names.retain(|_, name| Arc::strong_count(&name.in_flight) > 1);
        }
        let name = names.entry(address.to_owned()).or_default();
        let receiver = name.last.subscribe();
        if Arc::strong_count(&name.in_flight) <= MAX_LOOK_UPS_PER_NAME {
            name.started += 1;
            let number = name.started;
            let last = name.last.clone();
            let in_flight = name.in_flight.clone();
            platform.spawn_detached(Box::pin(async move {
                let result = look_up.await;
                drop(in_flight);
                last.send_if_modified(|last| {
                    let is_newest = last.as_ref().is_none_or(|found| found.number < number);
                    if is_newest {
                        *last = Some(Found { number, result });
                    }
                    is_newest
                });
            }));
        }
        Some(receiver)
    }
}
