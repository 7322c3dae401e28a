//! The streams of expired batches, each with a model of what it has not read yet.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;

use futures_core::Stream as _;
use lessor::ExpiredBatch;
use lessor::driver::{Expired, Handle, Missed};
use lessor::internal::knobs;

use super::engine::expect_running;
use super::poll_once;
use super::world::{Shared, World, expect_eq};

pub(super) struct Subscriber {
    stream: Expired,
    unread: VecDeque<Result<ExpiredBatch, Missed>>,
}

impl Subscriber {
    /// Returns whether the subscriber misses the batch.
    pub(super) fn publish(&mut self, batch: &ExpiredBatch) -> bool {
        if !self.lags() {
            self.unread.push_back(Ok(batch.clone()));
            return false;
        }
        let earlier = self.unread.pop_back_if(|it| it.is_err()).and_then(Result::err);
        let mut missed = earlier.unwrap_or_default();
        missed.batches += 1;
        missed.leases += batch.leases.len() as u64;
        self.unread.push_back(Err(missed));
        true
    }

    pub(super) fn held_batches(&self) -> usize {
        self.unread.iter().skip(knobs::EXPIRED_BATCHES.get()).flatten().count()
    }

    fn lags(&self) -> bool {
        self.unread.len() > knobs::EXPIRED_BATCHES.get()
    }
}

pub(super) async fn subscribe(shared: Shared, handle: Handle) {
    let result = shared.checking(handle.expired(), |it| expect_running(it, "`expired`")).await;
    let engine = &mut shared.lock().engine;
    match result {
        Ok(stream) => {
            engine.observer.subscribers.push(Subscriber { stream, unread: VecDeque::new() });
        }
        Err(error) => assert!(engine.explains(&error), "expected a stream, but got: {error}"),
    }
}

pub(super) fn drop_stream(world: &mut World) {
    let position = world.index(world.engine.observer.subscribers.len());
    world.say(format_args!("subscriber {position} drops its stream"));
    drop(world.engine.observer.subscribers.remove(position));
}

/// Lets a subscriber read once.
pub(super) fn read(world: &mut World) {
    let position = world.index(world.engine.observer.subscribers.len());
    world.say(format_args!("subscriber {position} reads"));
    let is_stream = world.one_in(2);
    let Subscriber { stream, unread } = &mut world.engine.observer.subscribers[position];
    let read = match is_stream {
        true => poll_once(poll_fn(|cx| Pin::new(&mut *stream).poll_next(cx))),
        false => poll_once(stream.recv()),
    };
    let expected = unread.front().cloned();
    if let Some(Some(batch)) = read {
        unread.pop_front();
        world.reach("a subscriber misses batches", batch.is_err());
        expect_eq("the next expired batch", &expected, &Some(batch));
    } else if world.engine.is_serving() {
        assert!(read.is_none(), "expected a stream to last as long as the engine, but it ends");
        expect_eq("the next expired batch", &expected, &None);
    } else if read.is_none() {
        expect_running(world, "a subscriber");
    }
}

/// The rule for an idle driver.
pub(super) fn check(world: &World) {
    let observer = &world.engine.observer;
    let lags = observer.subscribers.iter().any(Subscriber::lags);
    expect_eq("whether a subscriber's backpressure holds back expiry", &lags, &observer.is_holding);
}
