//! A bare core whose snapshot announces a recovery.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{
    Command, Config, Effect, Error, Instant, LeaseId, LeaseRecord, Lessor, Snapshot, Ticket, Ttl,
    Write,
};

const OLD: LeaseId = LeaseId::new(i64::MAX).unwrap();
const TTL: Ttl = Ttl::from_secs(10);

/// A host's stored leases.
struct Rows(BTreeMap<LeaseId, LeaseRecord>);

impl Rows {
    fn new() -> Self {
        Self([(OLD, LeaseRecord { id: OLD, ttl: TTL, remaining: None })].into())
    }

    fn start(&mut self, is_copy: bool) -> Lessor {
        let leases = self.0.values().copied().collect();
        let mut snapshot = Snapshot { leases, items: vec![("key".into(), OLD)] };
        if is_copy {
            snapshot.announce_recovery();
        }
        let mut lessor = Lessor::new(&Config::default());
        lessor.recover(Instant::ZERO, &snapshot).unwrap();
        assert_eq!(lessor.snapshot(), snapshot);
        lessor.promote(Instant::ZERO, Duration::ZERO);
        self.commit(&mut lessor);
        lessor
    }

    /// Runs the timers until the lessor is primary or `end` has come, and returns the time.
    fn run(&mut self, lessor: &mut Lessor, end: Instant) -> Instant {
        let mut now = Instant::ZERO;
        while !lessor.is_primary() && now < end {
            assert_eq!(lessor.apply(now, claim()), Err(Error::NotPrimary));
            now = lessor.poll_timeout().unwrap();
            lessor.handle_timeout(now);
            self.commit(lessor);
        }
        now
    }

    fn commit(&mut self, lessor: &mut Lessor) {
        while let Some(effect) = lessor.poll_effect() {
            if let Effect::Write(Write::PutLease(row)) = effect {
                self.0.insert(row.id, row);
            } else if let Effect::Write(Write::DeleteLease(id)) = effect {
                self.0.remove(&id);
            }
        }
        lessor.check();
        assert!(self.0.values().eq(&lessor.snapshot().leases));
    }
}

fn claim() -> Command {
    Command::Claim { id: OLD, items: vec!["lock".into()] }
}

#[test]
fn announced_recovery_waits_and_retires() {
    let mut rows = Rows::new();
    let mut lessor = rows.start(true);
    assert_eq!(lessor.digest(), Rows::new().start(false).digest());
    assert_eq!(lessor.recovery_wait(), Some(Duration::from_secs(62)));
    let now = rows.run(&mut lessor, Instant::MAX);
    assert_eq!((now, lessor.recovery_wait()), (Instant::from_secs(62), None));

    lessor.renew(now, Ticket(1), OLD);
    let refused = Effect::Renewed { ticket: Ticket(1), result: Err(Error::LeaseNotFound) };
    assert_eq!(lessor.poll_effect(), Some(refused));
    assert_eq!(lessor.apply(now, Command::Grant { id: OLD, ttl: TTL }), Err(Error::LeaseExists));
    assert_eq!(lessor.apply(now, claim()), Ok(()));
    assert_eq!((lessor.items(OLD).count(), lessor.remaining(now, OLD)), (2, Some(TTL.into())));
    assert!(rows.start(false).is_primary());
}

#[test]
fn restart_goes_on_with_the_wait() {
    let mut rows = Rows::new();
    let mut lessor = rows.start(true);
    rows.run(&mut lessor, Instant::from_secs(40));
    let mut lessor = rows.start(false);
    assert_eq!(rows.run(&mut lessor, Instant::MAX), Instant::from_secs(22));
    assert!(lessor.is_retired(OLD));
}

#[test]
fn second_announcement_starts_the_wait_again() {
    let mut rows = Rows::new();
    let mut lessor = rows.start(true);
    rows.run(&mut lessor, Instant::from_secs(40));
    assert_eq!(rows.start(true).recovery_wait(), Some(Duration::from_secs(62)));
}

#[test]
fn demotion_cancels_the_promotion() {
    let mut lessor = Rows::new().start(true);
    lessor.demote(Instant::ZERO);
    assert_eq!(lessor.poll_timeout(), None);
    lessor.handle_timeout(Instant::from_secs(100));
    assert!(!lessor.is_primary());
}

#[test]
fn ordinary_start_neither_waits_nor_retires() {
    let lessor = Rows::new().start(false);
    assert!(lessor.is_primary() && !lessor.is_retired(OLD));
}
