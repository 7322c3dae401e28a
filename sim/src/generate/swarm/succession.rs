//! Leader rotation: elections are the only faults, and they go on for so long that an unrenewed lease would outlive its
//! bound if each new leader extended it. Random scenarios rarely show that, because it takes many terms, each shorter
//! than the lease's remaining time and longer than the bound's margin.

use std::time::Duration;

use lessor::{Config, LeaseId, MemberId, Request, Ttl};

use crate::generate::draw::Draw;
use crate::generate::{step, to_leader};
use crate::scenario::{Ending, Fault, Herd, Instruction, PartName, Policy, Script, ScriptStep};

/// Turns a scenario into one of many short terms.
pub(super) fn rotate_leaders(draw: &mut Draw, scenario: &mut Script) {
    let rest = scenario.duration - scenario.ending.as_ref().map_or(FAULT_PHASE, |ending| ending.at);
    scenario.story = format!("Drawn from seed {}. Members lead in turn.", scenario.seed);
    scenario.members = 3;
    scenario.store = PartName::JOURNAL;
    scenario.clocks.members.clear();
    scenario.duration = FAULT_PHASE + rest;
    scenario.ending = Some(Ending { at: FAULT_PHASE, core: Vec::new() });
    scenario.config.all.checkpoint_interval = Duration::from_secs(1);
    scenario.config.all.extend = scenario.config.all.extend.min(Duration::from_millis(500));
    scenario.config.all.retry_interval = Duration::from_millis(500);
    scenario.config.all.revoke_rate = Config::default().revoke_rate;
    scenario.steps.clear();
    let lease = |number| LeaseId::new(number).expect("it is not 0");
    // The first leader checkpoints the unrenewed lease. The client group keeps the log busy, with a
    // grant every 500 ms.
    let steps: &mut Vec<ScriptStep> = &mut scenario.steps;
    let request = Request::Grant { id: Some(lease(7)), ttl: Ttl::from_secs(40) };
    let grant = to_leader(request);
    steps.push(step(Duration::from_millis(500), grant));
    scenario.herds = vec![Herd {
        name: "herd".to_owned(),
        leases: 2 * u32::try_from(FAULT_PHASE.as_secs()).expect("it is minutes"),
        first_lease: lease(1_000),
        ttl: Ttl::from_secs(2),
        start: Duration::from_secs(1),
        over: FAULT_PHASE - Duration::from_secs(1),
        renew_every: None,
        until: None,
        items: 0,
        timeout: None,
        keep_alive: false,
        drift_ppm: None,
        policy: Policy::Plain,
        has_one_endpoint: false,
    }];
    let mut at = Duration::from_secs(6);
    let mut leader = MemberId(1);
    while at < FAULT_PHASE {
        leader = draw.other(leader, scenario.members);
        steps.push(step(at, Instruction::Fault(Fault::Elect { member: leader })));
        at += draw.span(20, 28);
    }
}

const FAULT_PHASE: Duration = Duration::from_secs(400);
