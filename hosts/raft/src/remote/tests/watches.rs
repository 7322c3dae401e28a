//! The fuzzer's watches. Each shows the holders at its index, which falls only as far as a recovery has lost entries.
#![expect(clippy::disallowed_methods, reason = "the runtime's clock is paused")]

use std::time::Duration;

use lessor::driver::{Handle, WatchEvent};
use lessor::{Item, LogIndex, RequestError};
use test_support::fuzz::Case;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::calls::TIMER_SLACK;
use super::cluster::Holders;

pub(super) struct Watch {
    pub(super) prefix: Item,
    pub(super) task: JoinHandle<()>,
    events: mpsc::UnboundedReceiver<(LogIndex, WatchEvent)>,
    index: LogIndex,
    /// The part of the log up to `index` that no recovery has lost.
    kept: LogIndex,
    /// `None` until the holders arrive.
    holders: Option<Holders>,
}

impl Watch {
    pub(super) fn start(client: Handle, is_prefix: bool, timeout: Duration) -> Self {
        let prefix = Item::from(if is_prefix { "a" } else { "b" });
        let key = prefix.clone();
        let (sender, events) = mpsc::unbounded_channel();
        let task = tokio::spawn(async move {
            let start = Instant::now();
            let started =
                if is_prefix { client.watch_prefix(key).await } else { client.watch(key).await };
            let time = start.elapsed();
            assert!(
                time <= timeout + TIMER_SLACK,
                "expected a watch to begin or fail within {timeout:?}, but it has waited {time:?}"
            );
            let mut watch = match started.map_err(RequestError::from) {
                Ok(watch) => watch,
                Err(RequestError::NotPrimary { .. }) if time >= timeout => return,
                Err(error) => panic!(
                    "expected a watch to begin, or NotPrimary after {timeout:?}, but after {time:?} it fails: {error}"
                ),
            };
            loop {
                let event = watch.recv().await.expect("expected an event, but a watch fails");
                sender.send((watch.index(), event)).unwrap();
            }
        });
        Self { prefix, task, events, index: LogIndex(0), kept: LogIndex(0), holders: None }
    }

    /// The cluster has lost the entries after `index`.
    pub(super) fn handle_recovery(&mut self, index: LogIndex) {
        self.kept = self.kept.min(index);
    }

    /// Checks the new events against the holders at each index of the `log`.
    pub(super) fn check_events<A>(&mut self, case: &Case<A>, log: &[Holders]) {
        while let Ok((index, event)) = self.events.try_recv() {
            let prefix = &self.prefix;
            case.say(|| format!("    a watch of `{prefix}` gets {event:?} at {index}"));
            case.reach("lower index", index < self.index);
            let least = if matches!(event, WatchEvent::Lagged) { self.kept } else { self.index };
            assert!(
                index >= least,
                "expected a watch of `{prefix}` at {least} or later, but it goes back to {index}"
            );
            self.index = index;
            self.kept = index;
            match (event, &mut self.holders) {
                (WatchEvent::Holders(all), None) => self.holders = Some(all.into_iter().collect()),
                (WatchEvent::Attached(item, id), Some(holders)) => drop(holders.insert(item, id)),
                (WatchEvent::Detached(item), Some(holders)) => drop(holders.remove(&item)),
                (WatchEvent::Lagged, Some(_)) => {
                    case.reach("lagged", true);
                    self.holders = None;
                    continue;
                }
                (event, holders) => {
                    let expected = if holders.is_some() { "a change" } else { "the holders" };
                    panic!("expected {expected}, but a watch of `{prefix}` gets {event:?}");
                }
            }
            let Some(state) = log.get(usize::try_from(index.0).unwrap()) else {
                panic!("expected an index below {}, but a watch is at {index}", log.len());
            };
            assert!(self.shows(state), "at {index}, {}", self.difference(state));
        }
    }

    pub(super) fn shows(&self, state: &Holders) -> bool {
        self.holders == Some(self.watched(state))
    }

    pub(super) fn difference(&self, state: &Holders) -> String {
        let expected = describe(&self.watched(state));
        let actual = self.holders.as_ref().map_or("nothing yet".to_owned(), describe);
        format!("expected a watch of `{}` to show {expected}, but it shows {actual}", self.prefix)
    }

    fn watched(&self, state: &Holders) -> Holders {
        let watched = state.iter().filter(|(item, _)| item.key().starts_with(self.prefix.key()));
        watched.map(|(item, id)| (item.clone(), *id)).collect()
    }
}

fn describe(holders: &Holders) -> String {
    let all = Vec::from_iter(holders.iter().map(|(item, id)| format!("`{item}` at lease {id}")));
    if all.is_empty() { "no holder".to_owned() } else { all.join(" and ") }
}
