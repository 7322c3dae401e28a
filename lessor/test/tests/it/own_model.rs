//! A model of the user's own gets the faults, the standby, the shrinking and the reports.

use std::fs::File;
use std::path::Path;

use lessor::{Config, Instant};
use lessor_test::{
    Call, Draw, Exchange, Guarantees, Host, HostError, Model, Step, check_model, steps_of,
};
use proptest::prelude::*;
use proptest::test_runner::{TestError, TestRunner};
use test_support::standby::{CORRECT, NO_DIRECTORY_SYNC, Replaced, Store as _};

#[derive(Clone, Debug)]
enum Operation {
    Add(u8),
    Read,
}

impl Draw for Operation {
    fn strategy() -> impl Strategy<Value = Self> {
        (1..5_u8).prop_map(Self::Add)
    }
}

/// The sum that was last shown, and how much the calls with an unknown outcome may add.
#[derive(Default)]
struct Sum {
    least: u32,
    unknown: u32,
}

impl Model for Sum {
    type Choice = Operation;
    type Request = Operation;
    /// The sum, or `None` from a standby.
    type Answer = Option<u32>;

    fn request(&mut self, choice: &Operation) -> Option<Operation> {
        Some(choice.clone())
    }

    fn check(&mut self, call: &Exchange<Self>) -> Result<(), HostError> {
        let added = if let Operation::Add(number) = call.request { number.into() } else { 0 };
        match call.answer {
            None => self.unknown += added,
            Some(None) => {}
            Some(Some(sum)) => {
                let beyond = sum.checked_sub(self.least + added).ok_or("the sum has fallen")?;
                self.unknown = self.unknown.checked_sub(beyond).ok_or("the sum is too high")?;
                self.least = sum;
            }
        }
        Ok(())
    }

    fn probes(&self) -> Vec<Operation> {
        vec![Operation::Read]
    }

    fn is_not_primary(answer: &Option<u32>) -> bool {
        answer.is_none()
    }
}

/// After an error of its disk it drops its replies, and goes on. It then reads its file again,
/// unless `KEEPS_SUM`.
struct Counter<const BUG: u8, const KEEPS_SUM: bool = false> {
    lock: File,
    store: Replaced,
    sum: Option<u32>,
}

impl<const BUG: u8, const KEEPS_SUM: bool> Host<Sum> for Counter<BUG, KEEPS_SUM> {
    fn guarantees() -> Guarantees {
        Guarantees::default().with_standby()
    }

    fn start(_: Instant, _: &Config, directory: &Path) -> Result<Self, HostError> {
        Ok(Self {
            lock: File::create(directory.join("lock"))?,
            store: Replaced::open(directory, BUG)?,
            sum: None,
        })
    }

    fn turn(&mut self, _: Instant, calls: Vec<Call<Sum>>) -> Result<(), HostError> {
        for Call { request, reply, .. } in calls {
            if self.sum.is_none() && self.lock.try_lock().is_ok() {
                self.sum = Some(self.store.load()?.map_or(Ok(0), |text| text.parse())?);
            }
            if let (Operation::Add(number), Some(sum)) = (request, &mut self.sum) {
                *sum += u32::from(number);
                if self.store.save(&sum.to_string()).is_err() {
                    self.sum.take_if(|_| !KEEPS_SUM);
                    continue;
                }
            }
            reply.send(self.sum);
        }
        Ok(())
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

fn search<H: Host<Sum>>() -> Option<Vec<Step<Operation>>> {
    let test = |steps: Vec<_>| Ok(check_model::<H, Sum>(&steps).map(drop)?);
    let TestError::Fail(_, steps) = TestRunner::deterministic().run(&steps_of(), test).err()?
    else {
        panic!("the run was aborted")
    };
    Some(steps)
}

#[test]
fn correct_host_passes() {
    if let Some(steps) = search::<Counter<CORRECT>>() {
        panic!("{}", check_model::<Counter<CORRECT>, Sum>(&steps).unwrap_err());
    }
}

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "it needs power cuts")]
fn failure_is_shrunk_and_can_be_pasted() {
    let steps = search::<Counter<NO_DIRECTORY_SYNC>>().unwrap();
    let failure = check_model::<Counter<NO_DIRECTORY_SYNC>, Sum>(&steps).unwrap_err();
    insta::assert_snapshot!("failure", failure);
}

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "it needs power cuts")]
fn host_may_go_on_after_a_disk_error_but_not_show_what_it_has_lost() {
    let steps = search::<Counter<CORRECT, true>>().unwrap();
    let failure = check_model::<Counter<CORRECT, true>, Sum>(&steps).unwrap_err().to_string();
    assert!(
        failure.contains("has fallen") && failure.contains("the outcome is unknown"),
        "{failure}"
    );
}

#[test]
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), ignore = "it needs power cuts")]
fn quickcheck_draws_its_steps() {
    let holds: fn(Vec<Step<Operation>>) -> bool =
        |steps| check_model::<Counter<NO_DIRECTORY_SYNC>, Sum>(&steps).is_ok();
    let mut tests = quickcheck::QuickCheck::new().rng(quickcheck::Gen::from_size_and_seed(30, 0));
    let shrunk = format!("{:?}", tests.quicktest(holds).unwrap_err());
    assert_eq!(shrunk.matches("Step::").count(), 1, "{shrunk}");
}
