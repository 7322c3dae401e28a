//! Each mistake is found and shrinks, and the host without it passes.

use std::path::{Path, PathBuf};

use lessor::{Config, Instant, LeaseId, Request, Ttl};
use lessor_test::{Call, Failure, Guarantees, Host, HostError, RequestKind, Step, check, steps};
use proptest::test_runner::{self, RngSeed, TestError, TestRunner};
use test_support::standby::{self, CORRECT, Standby, Store};

use crate::current::Current;

/// The shrunk steps of a run of 256 cases, if it fails.
pub(crate) fn search<H: Host>(seed: u64) -> Option<Vec<Step>> {
    let config = test_runner::Config {
        rng_seed: RngSeed::Fixed(seed),
        failure_persistence: None,
        ..Default::default()
    };
    match TestRunner::new(config).run(&steps(), |steps| Ok(check::<H>(&steps).map(drop)?)) {
        Ok(()) => None,
        Err(TestError::Fail(_, steps)) => Some(steps),
        Err(TestError::Abort(why)) => panic!("{why}"),
    }
}

pub(crate) fn grant(id: i64, secs: u64) -> Step {
    Step::Call(Request::Grant { id: LeaseId::new(id), ttl: Ttl::from_secs(secs) })
}

#[test]
fn correct_host_passes() {
    if let Some(steps) = search::<Standby<CORRECT>>(0) {
        check::<Standby<CORRECT>>(&steps).unwrap();
        panic!("{steps:?} fails only sometimes");
    }
}

/// `LESSOR_SIM_SEEDS` selects other runs, of which nine in ten must find the mistake.
#[track_caller]
pub(crate) fn assert_found<H: Host, Correct: Host>(properties: &str) {
    let seeds = test_support::seeds::or(0..1);
    let found = Vec::from_iter(seeds.clone().filter_map(search::<H>));
    println!("{}: {:?}", std::any::type_name::<H>(), Vec::from_iter(found.iter().map(Vec::len)));
    assert!(10 * found.len() >= 9 * seeds.count(), "only {} runs find it", found.len());
    let mut seen = Vec::new();
    for steps in found {
        let failure = check::<H>(&steps).unwrap_err();
        assert!(steps.len() <= 10, "{failure}");
        seen.push(failure.property());
        check::<Correct>(&steps).unwrap();
    }
    assert!(seen.iter().any(|property| properties.contains(property)), "it breaks {seen:?}");
}

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "it needs power cuts")]
fn pointer_precedes_its_file() {
    assert_found::<Standby<CORRECT, Current<false>>, Standby<CORRECT, Current<true>>>("S43");
}

macro_rules! mistakes {
    ($($test:ident: $bug:ident breaks $properties:literal,)*) => {$(
        #[test]
        #[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "it needs power cuts")]
        fn $test() {
            assert_found::<Standby<{ standby::$bug }>, Standby<CORRECT>>($properties);
        }
    )*};
}

mistakes! {
    no_directory_sync: NO_DIRECTORY_SYNC breaks "S38",
    no_file_sync: NO_FILE_SYNC breaks "S43",
    stale_takeover: STALE_TAKEOVER breaks "S38, S40",
    serves_unlocked: SERVES_UNLOCKED breaks "S38, S40, H3, H8",
    unsaved_token: UNSAVED_TOKEN breaks "S41",
    volatile_ids: VOLATILE_IDS breaks "S42",
    dirty_read: DIRTY_READ breaks "S38",
    unsaved_renew: UNSAVED_RENEW breaks "S38, H8",
    unsynced_takeover: UNSYNCED_TAKEOVER breaks "S38, S39",
    unsaved_expiry: UNSAVED_EXPIRY breaks "S39",
    early_response: EARLY_RESPONSE breaks "S38, S39",
    starved_timer: STARVED_TIMER breaks "H5",
    no_storage: NO_STORAGE breaks "H6",
    no_lock: NO_LOCK breaks "S38, S40, H8",
    stored_deadline: STORED_DEADLINE breaks "S38",
    second_transaction: SECOND_TRANSACTION breaks "S43",
    late_renews: LATE_RENEWS breaks "H1",
    stale_time: STALE_TIME breaks "S38, H8",
    timer_stays_late: TIMER_STAYS_LATE breaks "H2",
    long_ttl_is_replaced: LONG_TTL_IS_REPLACED breaks "H8",
    time_left_is_frozen: TIME_LEFT_IS_FROZEN breaks "S38, H8",
    rewrite_forgets_keys: REWRITE_FORGETS_KEYS breaks "S40, H8",
    fsync_error_is_ignored: FSYNC_ERROR_IS_IGNORED breaks "S43",
    strict_checkpoints: STRICT_CHECKPOINTS breaks "S43",
    restored_index: RESTORED_INDEX breaks "S41, S42",
    no_wait: NO_WAIT breaks "S38",
    late_sweep: LATE_SWEEP breaks "S40, H8",
}

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "it needs power cuts")]
fn token_must_not_repeat() {
    let failure = check::<Standby<{ standby::UNSAVED_TOKEN }>>(&[]).unwrap_err();
    assert_eq!(failure.property(), "S41", "{failure}");
}

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "it needs power cuts")]
fn power_fails_before_a_later_write_syncs_what_a_kill_has_left() {
    let steps = [grant(1, 5), Step::KillAtSync { after: 1 }, grant(2, 5), grant(3, 5)];
    let failure = check::<Standby<{ standby::UNSYNCED_TAKEOVER }>>(&steps).unwrap_err();
    assert_eq!(failure.property(), "S38", "{failure}");
    check::<Standby<CORRECT>>(&steps).unwrap();
}

/// The correct host, with a flaw in its adapter. `IS_DECLARED` says whether its guarantees admit the flaw.
struct Flawed<const FLAW: u8, const IS_DECLARED: bool = false> {
    host: Standby<CORRECT>,
    _elsewhere: Option<tempfile::TempDir>,
    turns: u32,
}

const DROPS_REVOKES: u8 = 0;
const KEEPS_REVOKES: u8 = 1;
const WRITES_ELSEWHERE: u8 = 2;
const IS_ALWAYS_DUE: u8 = 3;
const HAS_SLOW_CLOCK: u8 = 4;
const BREAKS_INVARIANT: u8 = 5;
const PANICS: u8 = 6;
const IGNORES_ARRIVAL: u8 = 7;
const LOOKS_UP_ANOTHER: u8 = 8;
const NONE: u8 = 9;

impl<const FLAW: u8, const IS_DECLARED: bool> Flawed<FLAW, IS_DECLARED> {
    const SLOWNESS: u64 = if FLAW == HAS_SLOW_CLOCK { 2 } else { 1 };
}

impl<const FLAW: u8, const IS_DECLARED: bool> Host for Flawed<FLAW, IS_DECLARED> {
    fn guarantees() -> Guarantees {
        use RequestKind::{GrantOnce, Items, Revoke, TimeToLive};
        let alone = Guarantees::default().without_requests([GrantOnce, Items, TimeToLive]);
        if IS_DECLARED { alone.without_durability().without_requests([Revoke]) } else { alone }
    }

    fn start(now: Instant, config: &Config, directory: &Path) -> Result<Self, HostError> {
        let elsewhere = (FLAW == WRITES_ELSEWHERE).then(tempfile::tempdir).transpose()?;
        let host =
            Standby::start(now, config, elsewhere.as_ref().map_or(directory, |it| it.path()))?;
        Ok(Self { host, _elsewhere: elsewhere, turns: 0 })
    }

    fn turn(&mut self, now: Instant, mut calls: Vec<Call>) -> Result<(), HostError> {
        self.turns += 1;
        let is_revoke = |call: &mut Call| matches!(call.request, Request::Revoke { .. });
        match FLAW {
            DROPS_REVOKES => calls.extract_if(.., is_revoke).for_each(drop),
            KEEPS_REVOKES => {
                calls.extract_if(.., is_revoke).for_each(|call| call.reply.send_when(|| None));
            }
            PANICS => assert!(self.turns < 3, "the third turn"),
            IGNORES_ARRIVAL => calls.iter_mut().for_each(|call| call.arrived = now),
            LOOKS_UP_ANOTHER => {
                for call in &mut calls {
                    if let Request::Lookup { id } = &mut call.request {
                        *id = LeaseId::new(1).unwrap();
                    }
                }
            }
            _ => {}
        }
        self.host.turn(Instant::from_nanos(now.as_nanos() / Self::SLOWNESS), calls)
    }

    fn deadline(&self) -> Option<Instant> {
        if FLAW == IS_ALWAYS_DUE {
            return Some(Instant::ZERO);
        }
        self.host.deadline().map(|at| Instant::from_nanos(at.as_nanos() * Self::SLOWNESS))
    }

    fn invariant(&self) -> Result<(), HostError> {
        if FLAW == BREAKS_INVARIANT && self.turns > 0 {
            Err("a key outlives its lease".into())
        } else {
            Ok(())
        }
    }
}

#[track_caller]
fn assert_breaks<const FLAW: u8>(steps: &[Step], property: &str, words: &str) {
    let failure = check::<Flawed<FLAW>>(steps).unwrap_err();
    assert!(failure.property() == property && failure.to_string().contains(words), "{failure}");
    check::<Flawed<NONE>>(steps).unwrap();
}

#[test]
fn request_without_a_response_names_the_declaration() {
    let steps = [Step::Call(Request::Revoke { id: LeaseId::new(1).unwrap() })];
    assert_breaks::<DROPS_REVOKES>(&steps, "H4", "without_requests([RequestKind::Revoke])");
    assert_breaks::<KEEPS_REVOKES>(&steps, "H4", "without_requests([RequestKind::Revoke])");
    check::<Flawed<DROPS_REVOKES, true>>(&steps).unwrap();
}

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "it needs power cuts")]
fn durable_host_must_write_in_its_directory() {
    assert_breaks::<WRITES_ELSEWHERE>(&[grant(1, 5)], "H6", "without_durability");
    check::<Flawed<WRITES_ELSEWHERE, true>>(&[grant(1, 5)]).unwrap();
}

#[test]
fn timer_must_not_stay_due() {
    assert_breaks::<IS_ALWAYS_DUE>(&[grant(1, 5)], "H5", "still due");
}

#[test]
fn slow_clock_shows_in_the_time_left() {
    assert_breaks::<HAS_SLOW_CLOCK>(&[grant(1, 5), Step::Wait(9_000)], "H8", "to have at most");
}

#[test]
fn invariant_and_panic_fail() {
    assert_breaks::<BREAKS_INVARIANT>(&[], "H7", "a key outlives its lease");
    assert_breaks::<PANICS>(&[grant(1, 5)], "S43", "panicked: the third turn");
}

#[test]
fn only_a_timely_renew_must_succeed() {
    let renew = Step::Queue(Request::Renew { id: LeaseId::new(1).unwrap() });
    assert_breaks::<IGNORES_ARRIVAL>(
        &[grant(1, 2), renew.clone(), Step::Stall(3_000)],
        "H1",
        "in time",
    );
    check::<Flawed<IGNORES_ARRIVAL>>(&[grant(1, 2), Step::Stall(3_000), renew]).unwrap();
}

#[test]
fn lease_needs_a_grant() {
    let lookup = Step::Call(Request::Lookup { id: LeaseId::new(2).unwrap() });
    assert_breaks::<LOOKS_UP_ANOTHER>(&[grant(1, 5), lookup], "H3", "no request has granted");
}

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "it needs power cuts")]
fn failure_says_if_no_fsync_was_seen() {
    struct Unsynced(PathBuf);
    impl Store for Unsynced {
        fn open(directory: &Path, _: u8) -> Result<Self, HostError> {
            Ok(Self(directory.join("state")))
        }

        fn load(&mut self) -> Result<Option<String>, HostError> {
            Ok(std::fs::read_to_string(&self.0).ok())
        }

        fn save(&mut self, state: &str) -> Result<(), HostError> {
            Ok(std::fs::write(&self.0, state)?)
        }
    }
    let says_so = |failure: Failure| failure.to_string().contains("No fsync was seen");
    assert!(says_so(check::<Standby<CORRECT, Unsynced>>(&[grant(1, 5)]).unwrap_err()));
    assert!(!says_so(check::<Standby<{ standby::NO_FILE_SYNC }>>(&[grant(1, 5)]).unwrap_err()));
}
