//! A failure points at its cause, and a correct host gets none.
#![expect(clippy::disallowed_methods, reason = "threads and children are what is tested")]

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use lessor::{Config, Instant, LeaseId, Request};
use lessor_test::{Call, Guarantees, Host, HostError, Step, check};
use test_support::standby::{CORRECT, Standby, TIME_LEFT_IS_FROZEN, VOLATILE_IDS};

use crate::hosts::{grant, search};

/// A host with the standby's bug `BUG`, which also does something at each turn with calls.
struct Wrapped<const ACTION: u8, const BUG: u8 = CORRECT>(Standby<BUG>);

const PANICS: u8 = 0;
const HANGS: u8 = 1;
const LOGS: u8 = 2;
const GENERATES_ALL_IDS: u8 = 3;

fn log() {
    tracing::info!("a shared call site");
}

impl<const ACTION: u8, const BUG: u8> Host for Wrapped<ACTION, BUG> {
    fn guarantees() -> Guarantees {
        let all = Standby::<BUG>::guarantees();
        if ACTION == GENERATES_ALL_IDS { all.without_chosen_ids() } else { all }
    }

    fn start(now: Instant, config: &Config, directory: &Path) -> Result<Self, HostError> {
        Standby::start(now, config, directory).map(Self)
    }

    fn turn(&mut self, now: Instant, calls: Vec<Call>) -> Result<(), HostError> {
        let has_chosen_id =
            calls.iter().any(|it| matches!(it.request, Request::Grant { id: Some(_), .. }));
        match ACTION {
            PANICS | GENERATES_ALL_IDS => assert!(!has_chosen_id, "a chosen ID"),
            HANGS if has_chosen_id => thread::sleep(Duration::MAX),
            LOGS => {
                thread::spawn(log).join().unwrap();
                log();
            }
            _ => {}
        }
        self.0.turn(now, calls)
    }

    fn deadline(&self) -> Option<Instant> {
        self.0.deadline()
    }
}

/// Runs this test alone in a child, and returns its stderr. In that child it returns `None`.
fn in_child(test: &str) -> Option<(std::process::Child, impl Iterator<Item = String>)> {
    env::var("IS_CHILD").is_err().then_some(())?;
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", "--nocapture", &format!("reports::{test}")]).env("IS_CHILD", "1");
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    Some((child, lines))
}

#[test]
fn panic_is_printed_once_with_its_place() {
    let Some((mut child, lines)) = in_child("panic_is_printed_once_with_its_place") else {
        let steps = search::<Wrapped<PANICS>>(0).unwrap();
        return eprintln!("{}", check::<Wrapped<PANICS>>(&steps).unwrap_err());
    };
    let lines = Vec::from_iter(lines.filter(|line| line.contains("panicked")));
    child.wait().unwrap();
    assert!(matches!(&lines[..], [line] if line.contains("reports.rs:")), "{lines:?}");
}

#[test]
fn endless_turn_prints_its_steps() {
    let Some((mut child, mut lines)) = in_child("endless_turn_prints_its_steps") else {
        return drop(check::<Wrapped<HANGS>>(&[grant(7, 5)]));
    };
    assert!(lines.any(|line| line.contains("Grant { id: LeaseId::new(7)")));
    assert_eq!(child.try_wait().unwrap(), None, "a debugger's run would have ended");
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn call_site_that_another_thread_reaches_first_is_shown() {
    let Some((mut child, lines)) = in_child("call_site_that_another_thread_reaches_first_is_shown")
    else {
        return eprintln!("{}", check::<Wrapped<LOGS>>(&[]).unwrap().with_tracing());
    };
    let count = lines.filter(|line| line.contains("a shared call site")).count();
    child.wait().unwrap();
    assert!(count > 0);
}

#[test]
fn standby_answers_after_the_kill_of_its_primary() {
    let Step::Call(grant) = grant(1, 5) else { unreachable!() };
    check::<Standby<CORRECT>>(&[Step::Queue(grant), Step::Kill { after: 0 }, Step::Promote])
        .unwrap();
}

#[test]
fn run_ends_with_its_response_and_has_no_needless_cut() {
    let failure = check::<Standby<TIME_LEFT_IS_FROZEN>>(&[grant(1, 5)]).unwrap_err().to_string();
    let run = failure.split("\n\n").nth(1).unwrap();
    assert!(!run.contains("power") && run.contains("the clients wait"), "{failure}");
    assert!(run.ends_with("left, no items"), "{failure}");
}

#[test]
fn steps_use_the_ids_that_a_host_generates() {
    let id = LeaseId::new(2).unwrap();
    let steps = [grant(2, 5), grant(1, 9), Step::Call(Request::Renew { id })];
    let run = check::<Wrapped<GENERATES_ALL_IDS>>(&steps).unwrap().to_string();
    assert!(run.contains(&format!("renew lease {}: renewed, ttl 5s", 1_u64 << 50)), "{run}");
    assert_eq!(search::<Wrapped<GENERATES_ALL_IDS>>(0), None);
    assert!(search::<Wrapped<GENERATES_ALL_IDS, VOLATILE_IDS>>(0).is_some());
}
