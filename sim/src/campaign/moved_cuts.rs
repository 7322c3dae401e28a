//! Keeps a saved failure meaningful after the user has changed how a commit is written.
//!
//! Its `disk_operation` may then be another operation. So a file that passes is tried with its cut at each of them.

use crate::host::{Job, Options, Testbed};
use crate::record::report::Verdict;
use crate::scenario::{Crash, CrashWhen, Fault, Instruction, Script};

/// A commit with more disk operations is cut only at its first ones.
const MOST_OPERATIONS: u64 = 64;

/// Returns a variant of the file that fails, if the file itself passes. A variant has no expectations or answers,
/// because those may depend on the operation.
pub(crate) fn failing_variant(testbed: &Testbed, file: &Script) -> Option<Script> {
    let mut file = file.drawn();
    let cuts = cuts_of(&mut file).len();
    if cuts == 0 || !file.has_own_parts() {
        return None;
    }
    let run = |scenario: &Script| {
        let report = testbed.run(scenario, Job::Verdict(&Options::default()));
        (
            matches!(report.verdict(), Verdict::Clean | Verdict::Vacuous),
            report.own_use.most_disk_operations,
        )
    };
    run(&file).0.then_some(())?;
    file.expects.clear();
    file.drop_answers(|_| true);
    file.ends_early = false;
    for cut in 0..cuts {
        for operation in 1..=MOST_OPERATIONS {
            let mut variant = file.clone();
            cuts_of(&mut variant)[cut].disk_operation = operation;
            match run(&variant) {
                (false, _) => return Some(variant),
                (true, most) if most < operation => break,
                (true, _) => {}
            }
        }
    }
    None
}

fn cuts_of(scenario: &mut Script) -> Vec<&mut Crash> {
    let faults = scenario.steps.iter_mut().flat_map(|step| match &mut step.action {
        Instruction::Fault(Fault::Trigger(trigger)) => &mut trigger.faults[..],
        Instruction::Fault(fault) => std::slice::from_mut(fault),
        Instruction::Request { .. } | Instruction::Operation(_) | Instruction::Inject(_) => &mut [],
    });
    let crashes =
        faults.filter_map(|fault| if let Fault::Crash(crash) = fault { Some(crash) } else { None });
    crashes.filter(|crash| crash.when == CrashWhen::DuringCommit).collect()
}
