//! A queue of deadlines, earliest first: at most one entry for each lease.
//!
//! A hierarchical timing wheel (Varghese and Lauck, 1987) with buckets of about half a second, linked through one small
//! node per lease. The current bucket is [sorted](Front), so deadlines fire exactly, in (time, ID) order.
//!
//! *Postponing* a deadline is free: the owner stores the new one, and the wheel reads it when the old one fires
//! ([`Source::due`]). etcd: `lease_queue.go`.

use alloc::vec::Vec;

use super::due::{Due, Source};
use super::front::Front;
use crate::Instant;
use crate::lessor::capacity::shrink_target;
#[cfg(feature = "recording")]
use crate::recording::state as record;

/// Deadlines by slot of the lease table.
#[derive(Clone, Debug)]
pub(crate) struct Wheel {
    nodes: Vec<Node>,
    /// Everything armed for a tick up to `elapsed`, in order.
    front: Front,
    levels: [Level; LEVELS],
    /// The tick up to which buckets were emptied into `front`.
    elapsed: u64,
    len: usize,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    armed: Instant,
    next: u32,
    prev: u32,
}

#[derive(Clone, Copy, Debug)]
struct Level {
    /// A bit for each bucket that holds something.
    occupied: u64,
    heads: [u32; BUCKETS],
}

/// The place in the wheel where a deadline belongs.
enum Position {
    Front,
    Bucket { level: usize, bucket: usize },
}

impl Wheel {
    pub(crate) fn new() -> Self {
        Self {
            nodes: Vec::new(),
            front: Front::default(),
            levels: [Level { occupied: 0, heads: [NIL; BUCKETS] }; LEVELS],
            elapsed: 0,
            len: 0,
        }
    }

    /// Reserves capacity for `slots` slots.
    pub(crate) fn reserve(&mut self, slots: usize) {
        self.nodes.reserve(slots.saturating_sub(self.nodes.len()));
    }

    /// Arms or moves a slot's deadline. Inlined with its callees, or a grant would cost 10% more.
    #[inline(always)]
    pub(crate) fn set(&mut self, slot: u32, at: Instant, source: &impl Source) {
        if self.nodes.len() <= slot as usize {
            self.nodes.resize(slot as usize + 1, Node::IDLE);
        } else if self.nodes[slot as usize].next != IDLE {
            self.clear(slot, source);
        }
        self.len += 1;
        self.link(slot, at, source);
    }

    /// Disarms the deadline of a slot, if it has one.
    pub(crate) fn clear(&mut self, slot: u32, source: &impl Source) {
        let Some(&node) = self.nodes.get(slot as usize) else { return };
        match node.next {
            IDLE => return,
            FRONT => self.front.remove(Due::new(node.armed, source.id(slot), slot)),
            _ => self.unlink(node),
        }
        self.nodes[slot as usize] = Node::IDLE;
        self.len -= 1;
    }

    /// Follows a lease that moves from slot `from`, the last of the table, to slot `to`, which has
    /// no deadline.
    pub(crate) fn rename(&mut self, from: u32, to: u32) {
        let Some(&node) = self.nodes.get(from as usize) else { return };
        match node.next {
            IDLE => return,
            // The front keeps the old slot, and looks up the new one when the deadline fires.
            FRONT => {}
            _ => {
                if node.next != NIL {
                    self.nodes[node.next as usize].prev = to;
                }
                if node.prev == NIL {
                    *self.head_of(node.armed) = to;
                } else {
                    self.nodes[node.prev as usize].next = to;
                }
            }
        }
        self.nodes[to as usize] = node;
        self.nodes[from as usize] = Node::IDLE;
    }

    /// Shrinks to `slots` slots. Higher slots must have no deadline.
    pub(crate) fn shrink(&mut self, slots: usize) {
        if self.nodes.len() > slots {
            self.nodes.truncate(slots);
            if let Some(capacity) = shrink_target(self.nodes.capacity(), slots) {
                self.nodes.shrink_to(capacity);
            }
        }
    }

    /// Pops the earliest deadline if it is due. The wheel must have been [advanced](Self::advance) to `now`.
    pub(crate) fn pop_due(&mut self, now: Instant, source: &impl Source) -> Option<u32> {
        while let Some(front) = self.front.pop_due(now, source) {
            let slot = source.slot(&front);
            let due = source.due(slot);
            if due <= front.at {
                self.nodes[slot as usize] = Node::IDLE;
                self.len -= 1;
                return Some(slot);
            }
            self.link(slot, due, source);
        }
        None
    }

    /// Processes the buckets up to `now`: afterwards [`first`](Self::first) is later than `now` unless something is
    /// due.
    pub(crate) fn advance(&mut self, now: Instant, source: &impl Source) {
        let to = tick(now);
        let is_new = self.front.is_drained();
        while let Some((start, level, bucket)) = self.next_bucket() {
            if start > to {
                break;
            }
            self.elapsed = start;
            let level = &mut self.levels[level];
            level.occupied &= !(1 << bucket);
            let mut slot = core::mem::replace(&mut level.heads[bucket], NIL);
            while slot != NIL {
                let node = self.nodes[slot as usize];
                let at = node.armed.max(source.due(slot));
                if tick(at) > to {
                    self.link(slot, at, source);
                } else {
                    // Straight to the front, without cascading through lower levels.
                    let due = Due::new(at, source.id(slot), slot);
                    if is_new {
                        self.front.gather(due);
                    } else {
                        self.front.insert(due);
                    }
                    self.nodes[slot as usize] = Node { armed: at, next: FRONT, prev: NIL };
                }
                slot = node.next;
            }
        }
        if is_new && !self.front.is_drained() {
            self.front.sort();
        }
        self.elapsed = self.elapsed.max(to);
    }

    /// A lower bound on the earliest deadline, exact within the current bucket.
    pub(crate) fn first(&self) -> Option<Instant> {
        let next = || self.next_bucket().map(|(start, ..)| Instant::from_nanos(start << TICK_BITS));
        self.front.first().or_else(next)
    }

    /// How many deadlines are armed.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The instant for which a slot is armed.
    pub(crate) fn armed(&self, slot: u32) -> Option<Instant> {
        self.nodes.get(slot as usize).filter(|node| node.next != IDLE).map(|node| node.armed)
    }

    /// Panics unless every entry is in its correct position.
    pub(crate) fn check(&self, source: &impl Source) {
        let mut found = 0;
        for due in self.front.iter() {
            let armed = due.at;
            let slot = source.slot(&due);
            let node = self.nodes[slot as usize];
            assert!(
                node.next == FRONT && node.armed == armed,
                "slot {slot} mismatches its front entry at {armed}"
            );
            assert!(
                tick(armed) <= self.elapsed,
                "slot {slot} is in the front too early for {armed}"
            );
            found += 1;
        }
        for (index, level) in self.levels.iter().enumerate() {
            let any = if level.heads == [NIL; BUCKETS] { 0..0 } else { 0..BUCKETS };
            let mut left = any.fold(0, |bits, at| bits | u64::from(level.heads[at] != NIL) << at);
            assert!(left == level.occupied, "wrong occupancy mask at level {index}");
            while left != 0 {
                let bucket = left.trailing_zeros() as usize;
                let mut slot = level.heads[bucket];
                let mut prev = NIL;
                while slot != NIL {
                    let node = self.nodes[slot as usize];
                    assert!(node.prev == prev, "slot {slot} has a wrong prev link");
                    assert!(
                        matches!(self.position(node.armed), Position::Bucket { level, bucket: position }
                            if level == index && position == bucket),
                        "slot {slot} is in the wrong bucket for {}",
                        node.armed
                    );
                    found += 1;
                    prev = slot;
                    slot = node.next;
                }
                left &= left - 1;
            }
        }
        assert!(found == self.len, "{found} deadlines found, {} counted", self.len);
    }

    #[inline(always)]
    fn link(&mut self, slot: u32, at: Instant, source: &impl Source) {
        let mut node = Node { armed: at, next: FRONT, prev: NIL };
        match self.position(at) {
            Position::Front => self.front.insert(Due::new(at, source.id(slot), slot)),
            Position::Bucket { level, bucket } => {
                let level = &mut self.levels[level];
                level.occupied |= 1 << bucket;
                node.next = core::mem::replace(&mut level.heads[bucket], slot);
                if node.next != NIL {
                    self.nodes[node.next as usize].prev = slot;
                }
            }
        }
        self.nodes[slot as usize] = node;
    }

    fn unlink(&mut self, node: Node) {
        if node.next != NIL {
            self.nodes[node.next as usize].prev = node.prev;
        }
        if node.prev == NIL {
            *self.head_of(node.armed) = node.next;
            if node.next == NIL
                && let Position::Bucket { level, bucket } = self.position(node.armed)
            {
                self.levels[level].occupied &= !(1 << bucket);
            }
        } else {
            self.nodes[node.prev as usize].next = node.next;
        }
    }

    fn head_of(&mut self, armed: Instant) -> &mut u32 {
        match self.position(armed) {
            Position::Bucket { level, bucket } => &mut self.levels[level].heads[bucket],
            Position::Front => unreachable!("a linked deadline is in a bucket"),
        }
    }

    /// A deadline's position, given `elapsed`. Stable until the wheel reaches the start of its bucket, so entries can
    /// be found again.
    fn position(&self, at: Instant) -> Position {
        let at = tick(at);
        if at <= self.elapsed {
            return Position::Front;
        }
        let level = (63 - (at ^ self.elapsed).leading_zeros()) as usize / LEVEL_BITS;
        let bucket = ((at >> (level * LEVEL_BITS)) & 0x3f) as usize;
        Position::Bucket { level, bucket }
    }

    /// The first tick of the earliest bucket that holds something, with its position.
    fn next_bucket(&self) -> Option<(u64, usize, usize)> {
        let (index, level) = self.levels.iter().enumerate().find(|(_, l)| l.occupied != 0)?;
        let bucket = level.occupied.trailing_zeros() as usize;
        let above = self.elapsed >> ((index + 1) * LEVEL_BITS) << LEVEL_BITS;
        Some(((above + bucket as u64) << (index * LEVEL_BITS), index, bucket))
    }
}

impl Node {
    const IDLE: Self = Self { armed: Instant::MAX, next: IDLE, prev: NIL };
}

/// The number of the bucket of the lowest level that an instant falls into.
fn tick(at: Instant) -> u64 {
    at.as_nanos() >> TICK_BITS
}

/// A bucket of the lowest level is 2^29 ns long, 537 ms.
const TICK_BITS: u32 = 29;
const LEVEL_BITS: usize = 6;
const BUCKETS: usize = 1 << LEVEL_BITS;
/// Six levels cover the 2^35 ticks that there are.
const LEVELS: usize = 6;
/// The end of a list.
const NIL: u32 = u32::MAX;
/// Sentinel for `next`: the entry is in the front.
const FRONT: u32 = u32::MAX - 1;
/// Sentinel for `next`: the slot has no deadline.
const IDLE: u32 = u32::MAX - 2;
/// Slots must stay below the sentinels.
pub(crate) const MAX_SLOTS: usize = IDLE as usize;

#[cfg(feature = "recording")]
record::convert!(Node, Node { armed, next, prev });

#[cfg(feature = "recording")]
impl Wheel {
    pub(crate) fn to_record(&self) -> record::Wheel {
        let level = |Level { occupied, heads }| record::Level {
            occupied,
            heads: (0..).zip(heads).filter(|(_, head)| *head != NIL).collect(),
        };
        record::Wheel {
            nodes: record::all(&self.nodes),
            front: self.front.to_record(),
            levels: self.levels.map(level),
            elapsed: self.elapsed,
            len: self.len,
        }
    }

    /// Restores a wheel from its record, or returns `None` if a bucket number is out of range.
    pub(crate) fn from_record(record: record::Wheel) -> Option<Self> {
        let mut levels = Self::new().levels;
        for (level, saved) in levels.iter_mut().zip(record.levels) {
            level.occupied = saved.occupied;
            for (bucket, head) in saved.heads {
                *level.heads.get_mut(usize::from(bucket))? = head;
            }
        }
        let nodes = record::all(record.nodes);
        let front = Front::from_record(record.front);
        Some(Self { nodes, front, levels, elapsed: record.elapsed, len: record.len })
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::vec;
    use core::time::Duration;

    use proptest::collection::vec as vec_of;
    use proptest::prelude::*;

    use super::*;
    use crate::LeaseId;
    use crate::test_util::{panic_message, proptest_config};

    proptest! {
        #![proptest_config(proptest_config())]

        #[test]
        fn wheel_matches_sorted_map(steps in vec_of(step(), 1..120)) {
            let mut both = Both::new();
            for step in steps {
                both.step(step)?;
                both.check()?;
            }
            both.pass_until_empty()?;
        }
    }

    /// Covers the ticks at level and bucket boundaries.
    #[test]
    fn bucket_boundaries_are_exact() {
        for level in 0..LEVELS {
            let edge = 1_u64 << (TICK_BITS as usize + level * LEVEL_BITS);
            for at in [edge - 1, edge, edge + 1, edge.saturating_mul(31)] {
                for start in [0, 1, edge / 2, edge - 2] {
                    let rows = vec![row(1, at)];
                    let mut wheel = Wheel::new();
                    wheel.advance(Instant::from_nanos(start), &rows);
                    wheel.set(0, Instant::from_nanos(at), &rows);
                    assert_eq!(pop_due(&mut wheel, Instant::from_nanos(at - 1), &rows), None);
                    wheel.check(&rows);
                    assert_eq!(wheel.first(), Some(Instant::from_nanos(at)));
                    assert_eq!(pop_due(&mut wheel, Instant::from_nanos(at), &rows), Some(0));
                    assert_eq!((wheel.len(), wheel.first()), (0, None));
                }
            }
        }
    }

    #[test]
    fn deadline_at_max_instant() {
        let rows = vec![row(1, u64::MAX), row(2, u64::MAX - 1)];
        let mut wheel = Wheel::new();
        for slot in 0..2 {
            wheel.set(slot, rows[slot as usize].due, &rows);
        }
        let last = Instant::from_nanos(u64::MAX - 1);
        assert_eq!(pop_due(&mut wheel, last, &rows), Some(1));
        assert_eq!(pop_due(&mut wheel, last, &rows), None);
        wheel.check(&rows);
        assert_eq!(wheel.first(), Some(Instant::MAX));
    }

    #[test]
    fn equal_deadlines_order_by_id() {
        let rows: Vec<_> = [5, -3, 9, i64::MIN, 1].map(|id| row(id, 7_000_000_000)).into();
        let mut wheel = Wheel::new();
        for slot in 0..5 {
            wheel.set(slot, rows[slot as usize].due, &rows);
        }
        let now = Instant::from_secs(8);
        let popped: Vec<u32> = core::iter::from_fn(|| pop_due(&mut wheel, now, &rows)).collect();
        assert_eq!(popped, [3, 1, 4, 0, 2]);
    }

    /// If later buckets were in the front too, all deadlines would be sorted, and moving one would not be O(1).
    #[test]
    fn only_current_bucket_is_near() {
        let rows = vec![row(1, 1), row(2, 600_000_000), row(3, 60_000_000_000)];
        let mut wheel = Wheel::new();
        for slot in 0..3 {
            wheel.set(slot, rows[slot as usize].due, &rows);
        }
        assert!(wheel.front.iter().map(|due| due.slot).eq([0]));
        wheel.advance(Instant::from_nanos(550_000_000), &rows);
        let mut front: Vec<_> = wheel.front.iter().map(|due| due.slot).collect();
        front.sort_unstable();
        assert_eq!(front, [0, 1]);
    }

    #[test]
    fn check_detects_corruption() {
        type Damage = fn(&mut Wheel, &mut Vec<Row>);
        let damages: [(&str, Damage); 8] = [
            ("slot 0 mismatches its front entry at 1.000", |wheel, _| {
                wheel.nodes[0].armed = Instant::ZERO;
            }),
            ("slot 0 mismatches its front entry at 1.000", |wheel, _| wheel.nodes[0].next = NIL),
            ("a deadline's lease must exist", |_, rows| rows[0] = row(9, 1_000_000_000)),
            ("slot 0 is in the front too early for 1.000", |wheel, _| wheel.elapsed = 0),
            ("wrong occupancy mask at level 2", |wheel, _| {
                wheel.levels[2].occupied ^= 1 << 7;
            }),
            ("slot 1 has a wrong prev link", |wheel, _| wheel.nodes[1].prev = 0),
            ("slot 2 is in the wrong bucket for 9.000", |wheel, _| {
                wheel.nodes[2].armed = Instant::from_secs(9);
            }),
            ("3 deadlines found, 4 counted", |wheel, _| wheel.len += 1),
        ];
        for (what, damage) in damages {
            let mut rows =
                vec![row(1, 1_000_000_000), row(2, 60_000_000_000), row(3, 60_000_000_000)];
            let mut wheel = Wheel::new();
            wheel.advance(Instant::from_secs(1), &rows);
            for slot in 0..3 {
                wheel.set(slot, rows[slot as usize].due, &rows);
            }
            wheel.check(&rows);
            damage(&mut wheel, &mut rows);
            let said = panic_message(|| wheel.check(&rows));
            assert!(said.contains(what), "{what}: {said}");
        }
    }

    #[test]
    fn memory_shrinks_with_slots() {
        let mut rows: Vec<_> = (1..=10_000).map(|id| row(id, 1_000_000_000)).collect();
        let mut wheel = Wheel::new();
        for slot in 0..10_000 {
            wheel.set(slot, Instant::from_secs(1), &rows);
        }
        for slot in (0..10_000).rev() {
            wheel.clear(slot, &rows);
            rows.pop();
            wheel.shrink(rows.len());
        }
        wheel.check(&rows);
        assert!(wheel.nodes.capacity() <= 4 * 64, "{} nodes are left", wheel.nodes.capacity());
    }

    /// Slots are taken modulo the slot count.
    #[derive(Clone, Copy, Debug)]
    enum Step {
        /// A new lease in a new slot, with an optional deadline relative to now.
        Insert(Option<u64>),
        Set(u32, u64),
        /// The owner postpones the deadline without notifying the wheel.
        Later(u32, u64),
        Clear(u32),
        /// The last lease moves into the slot of a removed one.
        Remove(u32),
        /// Advances time and pops at most this many deadlines.
        Pass(u64, usize),
        Advance(u64),
    }

    fn step() -> impl Strategy<Value = Step> {
        let slot = any::<u32>;
        prop_oneof![
            6 => prop::option::weighted(0.9, span()).prop_map(Step::Insert),
            3 => (slot(), span()).prop_map(|(slot, span)| Step::Set(slot, span)),
            4 => (slot(), span()).prop_map(|(slot, span)| Step::Later(slot, span)),
            2 => slot().prop_map(Step::Clear),
            2 => slot().prop_map(Step::Remove),
            4 => (span(), 0_usize..6).prop_map(|(span, most)| Step::Pass(span, most)),
            1 => span().prop_map(Step::Advance),
        ]
    }

    /// Spans of every magnitude, with frequent duplicates.
    fn span() -> impl Strategy<Value = u64> {
        prop_oneof![
            2 => prop::sample::select(&[0, 1, 1 << TICK_BITS, 500_000_000, 1_000_000_000][..]),
            4 => (0_u32..50).prop_flat_map(|bits| 0..=1_u64 << bits),
            4 => 0_u64..3_000_000_000,
            1 => prop::sample::select(&[u64::MAX, u64::MAX / 2, 1 << 62][..]),
        ]
    }

    struct Row {
        id: LeaseId,
        due: Instant,
    }

    impl Source for Vec<Row> {
        fn id(&self, slot: u32) -> LeaseId {
            self[slot as usize].id
        }

        fn slot(&self, due: &Due) -> u32 {
            let slot = self.iter().position(|row| row.id == due.id());
            slot.expect("a deadline's lease must exist").try_into().unwrap()
        }

        fn due(&self, slot: u32) -> Instant {
            self[slot as usize].due
        }
    }

    /// Advances the wheel and then pops a due deadline, as the lessor does.
    fn pop_due(wheel: &mut Wheel, now: Instant, rows: &Vec<Row>) -> Option<u32> {
        wheel.advance(now, rows);
        wheel.pop_due(now, rows)
    }

    fn row(id: i64, due: u64) -> Row {
        Row { id: LeaseId::new(id).unwrap(), due: Instant::from_nanos(due) }
    }

    /// The wheel, its rows, and a model that keeps the deadlines in a map and searches them linearly.
    struct Both {
        wheel: Wheel,
        rows: Vec<Row>,
        model: BTreeMap<LeaseId, Instant>,
        now: u64,
        granted: i64,
    }

    impl Both {
        fn new() -> Self {
            Self {
                wheel: Wheel::new(),
                rows: Vec::new(),
                model: BTreeMap::new(),
                now: 0,
                granted: 0,
            }
        }

        fn step(&mut self, step: Step) -> Result<(), TestCaseError> {
            match step {
                Step::Insert(span) => {
                    // An odd factor yields unique, unordered IDs.
                    self.granted += 1;
                    let id = self.granted.wrapping_mul(0x5851_f42d_4c95_7f2d);
                    let at = self.now.saturating_add(span.unwrap_or(0));
                    self.rows.push(row(id, at));
                    if span.is_some() {
                        self.set(u32::try_from(self.rows.len() - 1).unwrap(), at);
                    }
                }
                Step::Set(slot, span) => {
                    if let Some(slot) = self.slot(slot) {
                        self.set(slot, self.now.saturating_add(span));
                    }
                }
                Step::Later(slot, span) => {
                    if let Some(slot) = self.slot(slot) {
                        let row = &mut self.rows[slot as usize];
                        row.due = row.due.saturating_add(Duration::from_nanos(span));
                        if let Some(at) = self.model.get_mut(&row.id) {
                            *at = row.due.max(*at);
                        }
                    }
                }
                Step::Clear(slot) => {
                    if let Some(slot) = self.slot(slot) {
                        self.wheel.clear(slot, &self.rows);
                        self.model.remove(&self.rows[slot as usize].id);
                    }
                }
                Step::Remove(slot) => {
                    if let Some(slot) = self.slot(slot) {
                        self.remove(slot);
                    }
                }
                Step::Pass(span, most) => {
                    self.pass(span);
                    self.pop(most)?;
                }
                Step::Advance(span) => {
                    self.pass(span);
                    self.wheel.advance(Instant::from_nanos(self.now), &self.rows);
                }
            }
            Ok(())
        }

        fn slot(&self, slot: u32) -> Option<u32> {
            slot.checked_rem(u32::try_from(self.rows.len()).unwrap())
        }

        /// Advances the clock, but never to `Instant::MAX`, where saturated deadlines would wrongly become due.
        fn pass(&mut self, span: u64) {
            self.now = self.now.saturating_add(span).min(u64::MAX - 1);
        }

        fn set(&mut self, slot: u32, at: u64) {
            let at = Instant::from_nanos(at);
            self.rows[slot as usize].due = at;
            self.wheel.set(slot, at, &self.rows);
            self.model.insert(self.rows[slot as usize].id, at);
        }

        /// Removes a lease and moves the last one into its slot, as the lessor does.
        fn remove(&mut self, slot: u32) {
            self.wheel.clear(slot, &self.rows);
            let last = u32::try_from(self.rows.len() - 1).unwrap();
            if slot != last {
                self.wheel.rename(last, slot);
            }
            let row = self.rows.swap_remove(slot as usize);
            self.model.remove(&row.id);
            self.wheel.shrink(self.rows.len());
        }

        fn pop(&mut self, most: usize) -> Result<(), TestCaseError> {
            let now = Instant::from_nanos(self.now);
            for _ in 0..most {
                let expected = self.earliest().filter(|(at, _)| *at <= now).map(|(_, id)| id);
                let popped = pop_due(&mut self.wheel, now, &self.rows);
                let popped = popped.map(|slot| self.rows[slot as usize].id);
                prop_assert_eq!(popped, expected);
                let Some(id) = popped else {
                    let first = self.wheel.first();
                    prop_assert!(first.is_none_or(|at| at > now), "{first:?} is not after {now}");
                    break;
                };
                self.model.remove(&id);
            }
            Ok(())
        }

        fn earliest(&self) -> Option<(Instant, LeaseId)> {
            self.model.iter().map(|(id, at)| (*at, *id)).min()
        }

        fn check(&self) -> Result<(), TestCaseError> {
            self.wheel.check(&self.rows);
            prop_assert_eq!(self.wheel.len(), self.model.len());
            let first = self.wheel.first();
            let earliest = self.earliest().map(|(at, _)| at);
            prop_assert_eq!(first.is_some(), earliest.is_some());
            prop_assert!(first <= earliest, "{first:?} is after {earliest:?}");
            for (slot, row) in (0..).zip(&self.rows) {
                let armed = self.wheel.armed(slot);
                let at = self.model.get(&row.id).copied();
                prop_assert_eq!(armed.is_some(), at.is_some(), "slot {}", slot);
                prop_assert!(armed <= at, "slot {slot} is armed for {armed:?} and due at {at:?}");
            }
            Ok(())
        }

        /// Follows the wheel's wake-up times, which must terminate and skip no deadline.
        fn pass_until_empty(&mut self) -> Result<(), TestCaseError> {
            let mut looks = 0;
            while let Some(first) = self.wheel.first().filter(|at| *at < Instant::MAX) {
                self.now = self.now.max(first.as_nanos());
                self.pop(usize::MAX)?;
                self.check()?;
                looks += 1;
                prop_assert!(looks <= 10 * self.rows.len(), "too many spurious wake-ups");
            }
            prop_assert!(self.model.values().all(|at| *at == Instant::MAX));
            Ok(())
        }
    }
}
