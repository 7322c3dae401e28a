//! Power cuts at the commit of one chosen write. On a host without a tap, only such a cut reveals a commit that is not
//! atomic, and faults at random times mostly hit grants.

use std::time::Duration;

use lessor::{Item, LeaseId, Request, Ttl};

use super::faults::UNSYNCED;
use crate::generate::draw::Draw;
use crate::generate::{step, to_leader};
use crate::scenario::{Crash, CrashWhen, Ending, Fault, Instruction, Script};

/// Adds leases with items, and interrupts one more write to each. The audit reads them back.
pub(crate) fn add_interrupted_writes(scenario: &mut Script) {
    let Some(Ending { at: until, .. }) = scenario.ending else { return };
    let draw = &mut Draw::stream(scenario.seed, "interrupted-writes");
    if scenario.is_calm() || !draw.chance(40) {
        return;
    }
    let second = Duration::from_secs(1);
    for number in 0..=draw.below(4) {
        let id = LeaseId::new(960_000 + i64::from(number)).expect("it is not 0");
        let items = |names: [&str; 2]| names.map(|name| Item::from(format!("{id}/{name}"))).into();
        let write = match draw.below(4) {
            0 => Request::Claim { id, items: items(["c", "d"]) },
            1 => Request::Detach { id, items: items(["a", "b"]) },
            _ => Request::Revoke { id },
        };
        let member = draw.member(scenario.members);
        let during = (CrashWhen::DuringCommit, u64::from(1 + draw.below(3)));
        let (when, disk_operation) = draw.pick(&[during, (CrashWhen::AfterCommit, 1)]);
        let crash = Crash { member, when, disk_operation, unsynced: draw.pick(&UNSYNCED) };
        let at = draw.moment(until.saturating_sub(2 * second));
        scenario.steps.extend([
            step(at, to_leader(Request::Grant { id: Some(id), ttl: Ttl::from_secs(300) })),
            step(at + second / 2, to_leader(Request::Claim { id, items: items(["a", "b"]) })),
            step(at + second, Instruction::Fault(Fault::Crash(crash))),
            step(at + second, to_leader(write)),
            step(at + second * 3 / 2, Instruction::Fault(Fault::Restart { member })),
        ]);
    }
    scenario.steps.sort_by_key(|step| step.at);
}
