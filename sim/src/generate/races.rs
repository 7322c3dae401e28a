//! Races that each replicated host must guard against. Without a tap, a mistake shows only once a client is harmed,
//! which takes more steps in the right order than a swarm draws.

use std::time::Duration;

use lessor::{Config, Item, LeaseId, MemberId, Request, Ttl};

use super::draw::Draw;
use super::swarm::draw_settings;
use super::{step, to_leader};
use crate::scenario::{DELAYS, Fault, Instruction, Script, Span};

pub(super) const MEMBERS: u8 = 3;
/// The first leader of the modelled log, and its successor.
const OLD: MemberId = MemberId(1);
const NEW: MemberId = MemberId(2);
const SHORT_TTL: u32 = 250;
const LONG_TTL: u32 = 60_000;

/// All its times are in milliseconds.
struct Race {
    draw: Draw,
    scenario: Script,
}

pub(super) fn generate(seed: u64) -> Script {
    let mut scenario = draw_settings(seed, MEMBERS, millis(9_000), millis(1_000));
    scenario.config.all.min_ttl = Ttl::from_millis(SHORT_TTL.into());
    scenario.config.all.extend = Duration::ZERO;
    scenario.log = DELAYS;
    scenario.forwards = false;
    let mut race = Race { draw: Draw::stream(seed, "race"), scenario };
    match race.draw.below(3) {
        0 => race.stale_leader(),
        1 => race.lagging_successor(),
        _ => race.grant_beside_expiry(),
    }
    race.scenario.steps.sort_by_key(|step| step.at);
    race.scenario
}

impl Race {
    /// The leader is cut off with a lock's holder, while a standby asks its successor. Then it leads again.
    fn stale_leader(&mut self) {
        let item = Item::from("lock");
        let claim = |id| to_leader(Request::Claim { id, items: vec![item.clone()] });
        let ttl = 1_200 + self.draw.below(1_000);
        let holder = self.grant(1_000, 7, ttl);
        let standby = self.grant(1_000, 8, ttl);
        self.add(1_300, claim(holder));
        self.add(
            1_500,
            Instruction::Fault(Fault::Isolate { member: OLD, span: Some(Span(millis(4_000))) }),
        );
        self.elect(1_700, NEW);
        for at in (2_000..8_000).step_by(500) {
            self.add(at, Instruction::request(Some(OLD), Request::Renew { id: holder }));
            self.add(at, Instruction::request(Some(OLD), Request::LeaseOf { item: item.clone() }));
            self.add(at, to_leader(Request::Renew { id: standby }));
            self.add(at, claim(standby));
        }
        self.elect(6_300, OLD);
    }

    /// A member is elected before it has applied the end of a lease, and the next grant of its ID.
    fn lagging_successor(&mut self) {
        self.scenario.log.apply = self.draw.span_ms(1_000, 1_500);
        let id = self.grant(2_000, 7, SHORT_TTL);
        for at in (2_100..4_000).step_by(100) {
            self.add(at, to_leader(Request::Renew { id }));
        }
        self.add(4_000, to_leader(Request::Revoke { id }));
        self.grant(4_150, 7, LONG_TTL);
        self.elect(4_300, NEW);
        self.add(8_500, to_leader(Request::Renew { id }));
    }

    /// The revoke of an expired lease is so slow that it is proposed again, behind the next grant of its ID.
    fn grant_beside_expiry(&mut self) {
        let lag = 700 + self.draw.below(300);
        self.scenario.log.commit = millis(lag);
        self.scenario.config.all.retry_interval = millis(500);
        self.scenario.config.all.revoke_rate = Config::default().revoke_rate;
        let id = self.grant(2_000, 7, 1_000);
        self.grant(3_200 + lag, 7, LONG_TTL);
        self.add(8_500, to_leader(Request::Renew { id }));
    }

    fn grant(&mut self, at: u32, number: i64, ttl: u32) -> LeaseId {
        let id = LeaseId::new(number).expect("it is not 0");
        self.add(at, to_leader(Request::Grant { id: Some(id), ttl: millis(ttl).into() }));
        id
    }

    fn elect(&mut self, at: u32, member: MemberId) {
        self.add(at, Instruction::Fault(Fault::Elect { member }));
    }

    fn add(&mut self, at: u32, action: Instruction) {
        self.scenario.steps.push(step(millis(at), action));
    }
}

fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}
