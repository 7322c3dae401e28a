//! A client that watches, and compares each event with the log.

use lessor::driver::WatchEvent;
use lessor::internal::knobs;
use lessor::{Item, LogIndex};

use super::Client;
use super::engine::expect_running;
use super::requests::KEYS;
use super::world::{World, expect_eq};

struct Model {
    key: &'static str,
    is_prefix: bool,
    /// The index of the last `Holders`, or `None` if `Holders` comes next.
    start: Option<LogIndex>,
    /// The number of events since then.
    read: usize,
    index: LogIndex,
}

pub(super) async fn watch(client: Client) {
    let Client { shared, handle, name, turn } = client;
    let is_prefix = shared.lock().one_in(2);
    let is_slow = shared.lock().one_in(3);
    let prefixes = ["", "a", "a/", "lessor.", "lessor.queue/", "lessor.queue/a"];
    let key = shared.lock().pick(if is_prefix { &prefixes } else { &KEYS });
    let kind = if is_prefix { "prefix" } else { "item" };
    shared.lock().say(format_args!("{name} watches the {kind} {key:?}"));
    let index = shared.lock().log.reported;
    let mut model = Model { key, is_prefix, start: None, read: 0, index };
    let open =
        async { if is_prefix { handle.watch_prefix(key).await } else { handle.watch(key).await } };
    let error = match shared.checking(open, |world| model.check_waiting(world)).await {
        Err(error) => error,
        Ok(mut watch) => loop {
            // A turn that comes during the wait cancels `recv`, which must lose no event.
            let event = tokio::select! {
                biased;
                () = turn.notified() => continue,
                event = shared.checking(watch.recv(), |world| model.check_waiting(world)) => event,
            };
            match event {
                Err(error) => break error,
                Ok(event) => {
                    let world = &mut *shared.lock();
                    world.say(format_args!("  {name} sees {event:?} at {}", watch.index()));
                    model.check_event(world, &event, watch.index());
                }
            }
            if is_slow {
                turn.notified().await;
            }
        },
    };
    assert!(shared.lock().engine.explains(&error), "expected a watch event, but got: {error}");
}

impl Model {
    fn check_waiting(&self, world: &World) {
        let key = self.key;
        expect_running(world, format_args!("the watch of {key:?}"));
        if world.jobs == 0 && world.engine.is_serving() {
            assert!(self.start.is_some(), "expected the holders of {key:?}, but the watch waits");
            if let Some(event) = self.next(world, world.store.applied) {
                panic!("expected {event:?} or `Lagged`, but the watch of {key:?} waits");
            }
        }
    }

    fn check_event(&mut self, world: &mut World, event: &WatchEvent, index: LogIndex) {
        let key = self.key;
        let range = self.index..=world.store.applied;
        assert!(range.contains(&index), "expected a watch at {range:?}, but it is at {index}");
        self.index = index;
        let subject = format_args!("the next event of the watch of {key:?}");
        let Some(start) = self.start else {
            let holders = world.history.at(index).snapshot.items.iter();
            let holders = holders.filter(|(item, _)| self.matches(item)).cloned().collect();
            self.start = Some(index);
            self.read = 0;
            return expect_eq(subject, &WatchEvent::Holders(holders), event);
        };
        let next = self.next(world, index);
        let has_installed = world.engine.observer.installed > start;
        let was_full = next.is_some() && self.read + 1 >= knobs::WATCH_CAPACITY.get();
        if *event == WatchEvent::Lagged && (has_installed || was_full) {
            world.reach("a watch lags behind a snapshot", has_installed);
            world.reach("a slow watch lags", !has_installed);
            self.start = None;
        } else {
            expect_eq(subject, &next.as_ref(), &Some(event));
            self.read += 1;
        }
    }

    fn next(&self, world: &World, last: LogIndex) -> Option<WatchEvent> {
        let events = world.history.between(self.start?, last).flat_map(|state| &state.events);
        events.filter(|(item, _)| self.matches(item)).nth(self.read).map(|it| it.1.clone())
    }

    fn matches(&self, item: &Item) -> bool {
        let rest = item.key().strip_prefix(self.key.as_bytes());
        rest.is_some_and(|rest| self.is_prefix || rest.is_empty())
    }
}
