//! The crate works with insta, quickcheck, `tracing` and the user's own strategies.

use std::path::Path;

use lessor::{Config, Instant, Lessor, Request};
use lessor_test::{Call, Guarantees, Host, HostError, Step, check};
use proptest::prelude::*;
use test_support::standby::{CORRECT, NO_DIRECTORY_SYNC, STALE_TAKEOVER, Standby};

use crate::hosts::grant;

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "it needs power cuts")]
fn run_and_failure_are_stable_text() {
    let steps = [grant(1, 5), Step::Demote, Step::PowerCut { after: 3, seed: 0 }, grant(2, 5)];
    insta::assert_snapshot!("transcript", check::<Standby<CORRECT>>(&steps).unwrap());
    insta::assert_snapshot!(
        "failure",
        check::<Standby<NO_DIRECTORY_SYNC>>(&steps[..1]).unwrap_err()
    );
}

macro_rules! pasted {
    ($($step:expr,)*) => { [$(($step, stringify!($step))),*] };
}

#[test]
fn step_prints_as_its_expression() {
    use lessor::*;
    let steps = pasted![
        Step::Call(Request::Grant { id: LeaseId::new(1), ttl: Ttl::from_millis(5) }),
        Step::Call(Request::GrantOnce { request: RequestId(1), ttl: Ttl::from_millis(5) }),
        Step::Queue(Request::Claim {
            id: LeaseId::new(2).unwrap(),
            items: vec!["a\"".into(), b"\xff"[..].into()]
        }),
        Step::Call(Request::LeaseOf { item: "c".repeat(600).into() }),
        Step::CallStandby(Request::Items { id: LeaseId::new(2).unwrap(), after: None, limit: 10 }),
        Step::PowerCut { after: 1, seed: 2 },
        Step::Kill { after: 1 },
        Step::Stall(7),
    ];
    for (step, source) in steps {
        let words = |text: &str| String::from_iter(text.split_whitespace());
        assert_eq!(words(&format!("{step:?}")), words(source));
    }
}

#[test]
fn quickcheck_shrinks() {
    fn holds<const BUG: u8>(steps: &[Step]) -> bool {
        check::<Standby<BUG>>(steps).is_ok()
    }
    let tests =
        || quickcheck::QuickCheck::new().rng(quickcheck::Gen::from_size_and_seed(30, 0)).tests(50);
    let correct: fn(Vec<Step>) -> bool = |steps| holds::<CORRECT>(&steps);
    assert_eq!(tests().quicktest(correct).ok(), Some(50));
    let stale: fn(Vec<Step>) -> bool = |steps| holds::<STALE_TAKEOVER>(&steps);
    let shrunk = format!("{:?}", tests().quicktest(stale).unwrap_err());
    assert!(shrunk.matches("Step::").count() <= 3, "{shrunk}");
}

#[test]
fn tracing_is_shown_on_request() {
    struct Logging(Standby<CORRECT>);
    impl Host for Logging {
        fn guarantees() -> Guarantees {
            Standby::<CORRECT>::guarantees()
        }

        fn start(now: Instant, config: &Config, directory: &Path) -> Result<Self, HostError> {
            tracing::info!(directory = %directory.display(), "opening");
            Standby::start(now, config, directory).map(Self)
        }

        fn turn(&mut self, now: Instant, calls: Vec<Call>) -> Result<(), HostError> {
            self.0.turn(now, calls)
        }

        fn deadline(&self) -> Option<Instant> {
            self.0.deadline()
        }
    }
    let transcript = check::<Logging>(&[]).unwrap();
    assert!(
        transcript
            .with_tracing()
            .to_string()
            .contains("| INFO it::ecosystem: opening directory=DIRECTORY")
    );
    assert!(!transcript.to_string().contains("opening"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..test_support::seeds::proptest_config() })]

    #[test]
    fn own_mix_of_steps(steps in prop::collection::vec(lessor_test::step(grants()), 0..10)) {
        check::<Standby<CORRECT>>(&steps)?;
    }

    #[test]
    fn commands_fit_the_core(commands in prop::collection::vec(lessor_test::command(), 0..20)) {
        let mut lessor = Lessor::new(&Config::default());
        for command in commands {
            let _ = lessor.apply(Instant::ZERO, command);
        }
        let mut copy = Lessor::new(&Config::default());
        copy.recover(Instant::ZERO, &lessor.snapshot())?;
        prop_assert_eq!(copy.digest(), lessor.digest());
    }
}

fn grants() -> impl Strategy<Value = Request> {
    lessor_test::ttl().prop_map(|ttl| Request::Grant { id: None, ttl })
}
