//! A recorder of metrics, and the values that it must show.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};

use super::subscribers::Subscriber;
use super::world::{World, expect_eq};

#[derive(Default)]
pub(super) struct Metrics {
    described: Mutex<BTreeSet<String>>,
    /// The counters of the last engine, and the number of samples in its histograms.
    counts: Mutex<BTreeMap<String, Arc<AtomicU64>>>,
    /// All engines share the gauges.
    gauges: Mutex<BTreeMap<String, Arc<AtomicU64>>>,
}

impl Metrics {
    /// The rules for an idle runtime.
    pub(super) fn check(&self, world: &World) {
        let observer = &world.engine.observer;
        let gauges = self.gauges.lock().unwrap();
        let gauge = |name: &str| f64::from_bits(gauges[name].load(Ordering::Relaxed));
        for name in gauges.keys().filter(|_| !world.engine.is_running) {
            expect_eq(format_args!("{name} after the engine's end"), &0.0, &gauge(name));
        }
        if !world.engine.is_serving() {
            return;
        }
        let expect = |name, value: usize| expect_eq(name, &(value as f64), &gauge(name));
        expect("lessor_leases", world.history.at(observer.applied).snapshot.leases.len());
        expect("lessor_is_primary", observer.is_primary.into());
        expect("lessor_requests_pending", observer.requests.len());
        let held = observer.subscribers.iter().map(Subscriber::held_batches).sum();
        expect("lessor_expired_batches_held", held);
        if world.healthy_since.is_some() {
            expect("lessor_renews_waiting", observer.waiting_renews.len());
        }
        if world.jobs == 0 {
            expect("lessor_leases_undeleted", world.store.deletions.owed.len());
            for (name, count) in self.counts.lock().unwrap().iter() {
                let expected = observer.counts.get(&**name).map_or(0, |it| *it as u64);
                let subject = format_args!("the count of {name}");
                expect_eq(subject, &expected, &count.load(Ordering::Relaxed));
            }
        }
    }

    fn describe(&self, name: &KeyName) {
        self.described.lock().unwrap().insert(name.as_str().into());
    }

    fn described_name(&self, key: &Key) -> String {
        let name = self.described.lock().unwrap().get(key.name()).cloned();
        name.unwrap_or_else(|| panic!("expected a description of {}, but got none", key.name()))
    }

    fn new_count(&self, key: &Key) -> Arc<AtomicU64> {
        let count = Arc::<AtomicU64>::default();
        self.counts.lock().unwrap().insert(self.described_name(key), count.clone());
        count
    }
}

impl Recorder for Metrics {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.describe(&name);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.describe(&name);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.describe(&name);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.new_count(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let name = self.described_name(key);
        Gauge::from_arc(self.gauges.lock().unwrap().entry(name).or_default().clone())
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(Arc::new(Samples(self.new_count(key))))
    }
}

struct Samples(Arc<AtomicU64>);

impl HistogramFn for Samples {
    fn record(&self, _: f64) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}
