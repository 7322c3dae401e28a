//! S26, safe membership change: a member votes only once it has the state, and a removal succeeds
//! only if a majority of the remaining voters was reachable after the request.

use std::collections::{BTreeMap, BTreeSet};

use lessor::MemberId;

use crate::env::raft::Note;
use crate::judge::Topic;
use crate::judge::{Check, Checker, Event, Health, Kind, PropertyDef};
use crate::scenario::{Fault, Script};

#[derive(Default)]
pub(crate) struct Membership {
    applies: bool,
    health: Health,
    with_state: BTreeSet<MemberId>,
    /// For each removal in progress, the voters that have been cut off ever since its request.
    removals: BTreeMap<MemberId, Vec<MemberId>>,
}

impl Membership {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self { applies: scenario.runs_raft_host(), ..Self::default() }
    }
}

impl Checker for Membership {
    const PROPERTY: PropertyDef =
        PropertyDef::safety("S26", "safe membership change").rare().showing(&[Topic::Snapshot]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        if let Kind::Health(health) = event.kind {
            for cut_off in self.removals.values_mut() {
                cut_off.retain(|member| health.cut_off.contains(member));
            }
            self.health.clone_from(health);
        }
        let Some(member) = event.member else { return Check::skip() };
        match event.kind {
            Kind::Log(Note::Installed { .. }) => drop(self.with_state.insert(member)),
            Kind::Opened { stored, .. } if stored.applied.0 > 0 => {
                self.with_state.insert(member);
            }
            Kind::Fault { fault: Fault::Leave { .. }, .. } => {
                self.removals.entry(member).or_insert_with(|| self.health.cut_off.clone());
            }
            Kind::GroupChanged { joins: true } if !self.with_state.contains(&member) => {
                return Check::fail("a snapshot before the member votes", "none");
            }
            Kind::GroupChanged { joins: true } => return Check::pass(),
            Kind::GroupChanged { joins: false } => {
                let cut_off = self.removals.remove(&member).unwrap_or_default().len();
                let voters = (self.health.voters + self.health.changing).saturating_sub(1);
                // A sole voter needs to reach no other.
                if voters < 2 || 2 * cut_off < voters {
                    return Check::pass();
                }
                return Check::fail(
                    format_args!(
                        "a refusal with {cut_off} of {voters} remaining voters unreachable"
                    ),
                    "its removal",
                );
            }
            _ => {}
        }
        Check::skip()
    }
}
