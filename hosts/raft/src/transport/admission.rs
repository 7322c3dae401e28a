//! Bounds the incoming connections. Each class has its own limit, so filling one costs the others nothing, and a full
//! class evicts instead of refusing, so that no connection can keep a new one out.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tracing::warn;

use super::platform::Task;
use crate::limits::MAX_CONNECTIONS_PER_CLASS;
use crate::lock;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Class {
    /// Nothing has arrived yet. A peer speaks first, so it leaves this class long before a TLS handshake ends.
    Silent,
    Handshaking,
    /// Carries Raft messages.
    Lane,
    Forwarding,
    Admin,
}

/// The incoming connections. Dropping it closes them.
#[derive(Default)]
pub(super) struct Admission {
    table: Arc<Mutex<Table>>,
    clock: Arc<AtomicU64>,
}

/// The place of one connection, through which its task reports.
pub(super) struct Slot {
    /// The reference is weak, because the table owns the task that owns this slot.
    table: Weak<Mutex<Table>>,
    clock: Arc<AtomicU64>,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Default)]
struct Table {
    connections: Vec<(Arc<Mutex<Usage>>, Task)>,
    /// The classes whose overflow was logged, until they are half empty again.
    overflowing: Vec<Class>,
}

#[derive(Clone, Copy)]
struct Usage {
    class: Class,
    has_calls: bool,
    last_used: u64,
}

impl Admission {
    /// Adds a silent connection. Returns whether it evicted another.
    pub(super) fn admit(&self, spawn: impl FnOnce(Slot) -> Task) -> bool {
        let last_used = self.clock.fetch_add(1, Ordering::Relaxed);
        let usage =
            Arc::new(Mutex::new(Usage { class: Class::Silent, has_calls: false, last_used }));
        let table = Arc::downgrade(&self.table);
        let clock = self.clock.clone();
        let task = spawn(Slot { table, clock, usage: usage.clone() });
        let mut table = lock(&self.table);
        // On another thread the task may have changed its class already.
        let class = lock(&usage).class;
        table.connections.push((usage, task));
        table.enforce_limit(class)
    }

    /// Evicts the older half of the connections without a handshake. Returns whether it evicted any.
    pub(super) fn shed_pending(&self) -> bool {
        let mut table = lock(&self.table);
        let mut has_evicted = false;
        for class in [Class::Silent, Class::Handshaking] {
            for _ in 0..table.count(class) / 2 {
                table.evict(class);
                has_evicted = true;
            }
        }
        has_evicted
    }
}

impl Slot {
    pub(super) fn set_class(&self, class: Class) {
        self.record_use(false);
        let Some(table) = self.table.upgrade() else { return };
        let mut table = lock(&table);
        lock(&self.usage).class = class;
        table.enforce_limit(class);
    }

    /// Notes a message, a call or a reply, and whether calls are in flight after it.
    pub(super) fn record_use(&self, has_calls: bool) {
        let mut usage = lock(&self.usage);
        usage.has_calls = has_calls;
        usage.last_used = self.clock.fetch_add(1, Ordering::Relaxed);
    }
}

impl Table {
    /// Returns whether it evicted a connection.
    fn enforce_limit(&mut self, class: Class) -> bool {
        let count = self.count(class);
        if count <= MAX_CONNECTIONS_PER_CLASS / 2 {
            self.overflowing.retain(|other| *other != class);
        }
        if count <= MAX_CONNECTIONS_PER_CLASS {
            return false;
        }
        if !self.overflowing.contains(&class) {
            self.overflowing.push(class);
            warn!(
                ?class,
                limit = MAX_CONNECTIONS_PER_CLASS,
                "connection limit reached; closing the least recently used"
            );
        }
        self.evict(class);
        true
    }

    fn count(&mut self, class: Class) -> usize {
        self.connections.retain(|(_, task)| !task.is_finished());
        self.usages(class).count()
    }

    /// Closes the least recently used connection, if possible one without a call in flight. The newest is spared,
    /// since it has had no time to make a call.
    fn evict(&mut self, class: Class) {
        let newest = self.usages(class).map(|(_, usage)| usage.last_used).max();
        let others = self.usages(class).filter(|(_, usage)| Some(usage.last_used) != newest);
        if let Some((at, _)) = others.min_by_key(|(_, usage)| (usage.has_calls, usage.last_used)) {
            self.connections.remove(at);
        }
    }

    fn usages(&self, class: Class) -> impl Iterator<Item = (usize, Usage)> {
        let all = self.connections.iter().map(|(usage, _)| *lock(usage)).enumerate();
        all.filter(move |(_, usage)| usage.class == class)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::super::platform::TokioPlatform;
    use super::*;

    fn admit_admin(admission: &Admission) -> Slot {
        let mut admitted = None;
        admission.admit(|slot| {
            admitted = Some(slot);
            Task::spawn(&TokioPlatform::current(), pending())
        });
        admitted.inspect(|slot| slot.set_class(Class::Admin)).unwrap()
    }

    fn evicted(slots: &[Slot]) -> Vec<usize> {
        (0..slots.len()).filter(|at| Arc::strong_count(&slots[*at].usage) == 1).collect()
    }

    #[tokio::test]
    async fn eviction_spares_busy_and_recently_used_connections() {
        let admission = Admission::default();
        let mut slots = vec![admit_admin(&admission)];
        slots[0].record_use(true);
        slots.extend((1..MAX_CONNECTIONS_PER_CLASS).map(|_| admit_admin(&admission)));
        slots[1].record_use(false);
        slots.push(admit_admin(&admission));
        assert_eq!(evicted(&slots), [2]);
    }

    #[tokio::test]
    async fn busy_connections_do_not_keep_a_new_one_out() {
        let admission = Admission::default();
        let slots = (0..=MAX_CONNECTIONS_PER_CLASS).map(|_| admit_admin(&admission));
        let slots: Vec<_> = slots.inspect(|slot| slot.record_use(true)).collect();
        assert_eq!(evicted(&slots), [0]);
    }
}
