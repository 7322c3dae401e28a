//! Allocation budgets: none for a renew or a demotion, none per lease for a promotion, and a fixed size per lease. An
//! engine retains nothing of completed work.

use std::future::{Future, pending, ready};
use std::mem;
use std::time::Duration;

use allocation_counter::measure;
use lessor::backend::{Backend, BackendError, MemoryBackend, Stored};
use lessor::driver::{Driver, Log, LogError, LogEvent, Runtime};
use lessor::{
    Change, Command, Config, Confirmation, Entry, Instant, LeaseId, Lessor, LogIndex, Proposal,
    Term, Ticket, Transaction, Ttl,
};
use tokio::sync::oneshot;

#[test]
fn renew_and_role_change_allocations() {
    let mut promoted = Vec::new();
    for leases in [4_000, 64_000] {
        let mut lessor = Lessor::new(&Config::default());
        lessor.promote(NOW, Duration::ZERO);
        for number in 1..=leases {
            let id = LeaseId::new(number).unwrap();
            let ttl = Ttl::from_secs(60);
            lessor.apply(NOW, Command::Grant { id, ttl }).unwrap();
            while lessor.poll_effect().is_some() {}
        }
        let renews = allocations(|| {
            for number in 1..=leases {
                lessor.renew(NOW, Ticket(number.unsigned_abs()), LeaseId::new(number).unwrap());
                assert!(lessor.poll_effect().is_some());
            }
        });
        assert_eq!(renews, 0, "{leases} renews");
        assert_eq!(allocations(|| lessor.demote(NOW)), 0, "of {leases} leases");
        promoted.push(allocations(|| lessor.promote(NOW, Duration::ZERO)));
    }
    // A growing array reallocates once more each time the number of leases doubles.
    assert!(promoted[1] <= promoted[0] + 12 && promoted[1] < 40, "{promoted:?}");
}

/// The bytes allocated per lease, for a given number of items of 10 or 11 bytes. Lower the figures when they improve.
#[test]
fn memory_per_lease() {
    let before = [(0, 85), (1, 146), (10, 535), (100, 6_611)];
    let now = before.map(|(items, _)| (items, bytes_of_a_lease(items)));
    // Tight enough to detect eight more bytes per lease or per item.
    let is_as_before = |(now, before): (i64, i64)| 100 * (now - before).abs() <= 3 * before;
    let mut both = now.iter().zip(before).map(|(now, before)| (now.1, before.1));
    assert!(both.all(is_as_before), "items and bytes: {now:?}, where they were {before:?}");
}

fn bytes_of_a_lease(items: i64) -> i64 {
    let mut lessor = Lessor::new(&Config::default());
    let held = measure(|| {
        lessor.promote(NOW, Duration::ZERO);
        for number in 1..=LEASES {
            let id = LeaseId::new(number).unwrap();
            let ttl = Ttl::from_secs(60);
            lessor.apply(NOW, Command::Grant { id, ttl }).unwrap();
            let items = (0..items).map(|item| format!("{number:08}/{item}").into()).collect();
            lessor.apply(NOW, Command::Attach { id, items }).unwrap();
            while lessor.poll_effect().is_some() {}
        }
    });
    held.bytes_current / LEASES
}

const LEASES: i64 = 20_000;

fn allocations(work: impl FnOnce()) -> u64 {
    measure(work).count_total
}

const NOW: Instant = Instant::from_secs(1);

/// Followers apply host commands, but no caller collects the replies.
#[test]
fn follower_retains_no_host_replies() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let mut handle = None;
    let held = measure(|| {
        runtime.block_on(async {
            let (done, all_applied) = oneshot::channel();
            let log = CommandsOfOthers { done: Some(done), next: LogIndex(1) };
            let backend = Replying { store: MemoryBackend::new(), replies: Vec::new() };
            let config = Config::default();
            let (leases, driver) = Driver::open(&config, OneThread, backend, log).await.unwrap();
            handle = Some(leases);
            tokio::spawn(driver.run());
            all_applied.await.unwrap();
        });
    });
    let replied = i64::try_from(LAST.0).unwrap() * i64::try_from(REPLY).unwrap();
    assert!(held.bytes_current < replied / 10, "{} of {replied} bytes", held.bytes_current);
}

const LAST: LogIndex = LogIndex(1_000);
const REPLY: usize = 10_000;

/// A log that delivers host commands one at a time.
struct CommandsOfOthers {
    next: LogIndex,
    done: Option<oneshot::Sender<()>>,
}

impl Log for CommandsOfOthers {
    fn start(&mut self, _: LogIndex) -> Result<(), LogError> {
        Ok(())
    }

    fn propose(&mut self, _: Proposal) {}

    fn confirm(&mut self, _: Confirmation) {}

    fn applied(&mut self, applied: LogIndex) {
        if applied == LAST {
            self.done.take().unwrap().send(()).unwrap();
        }
    }

    fn campaign(&mut self) {}

    fn resign(&mut self) {}

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        if self.next > LAST {
            return pending().await;
        }
        let index = self.next;
        self.next = index.next();
        let command = Command::Host(Box::default());
        let proposal = Some(Proposal { term: Term(1), sequence: index.0, command });
        Ok(LogEvent::Committed(vec![Entry { index, term: Term(1), proposal }]))
    }
}

/// A store that returns a long reply to each host command.
struct Replying {
    store: MemoryBackend,
    replies: Vec<(LogIndex, Vec<u8>)>,
}

impl Backend for Replying {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.store.load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        for change in &transaction.changes {
            if let Change::Host(index, _) = change {
                self.replies.push((*index, vec![0; REPLY]));
            }
        }
        self.store.commit(transaction)
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        mem::take(&mut self.replies)
    }
}

/// A runtime with a frozen clock that runs blocking work inline.
struct OneThread;

impl Runtime for OneThread {
    fn now(&self) -> Instant {
        NOW
    }

    fn sleep_until(&self, _: Instant) -> impl Future<Output = ()> + Send {
        pending()
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        ready(work())
    }
}
