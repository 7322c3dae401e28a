//! Lists the obligations that are still pending.

use std::time::Duration;

use lessor::MemberId;
use lessor::internal::simulation::QUEUES;

use super::stages::Audit;
use crate::judge::PropertyDef;
use crate::judge::obligation::{MEMBERSHIP_PROGRESS, Obligation, WAKE_UP};
use crate::model::recipe::Pending;
use crate::model::text;
use crate::world::World;
use crate::world::parts::process::ProcessState;

impl World {
    /// The pending obligations of these members, causes before their effects. Only the oldest request, entry and lease
    /// are listed.
    pub(in crate::world) fn obligations(&self, members: &[MemberId]) -> Vec<Obligation> {
        let mut pending = Vec::new();
        pending.extend(members.iter().filter_map(|member| self.unfinished_transition(*member)));
        let primary = self.primary().filter(|primary| members.contains(primary));
        let shows_inside = self.parts().shows_state();
        if primary.is_none() && shows_inside {
            let expected = format!("a primary among members {}", text::list(members, "none"));
            pending.push(Obligation::new(PropertyDef::L7, Duration::ZERO, expected));
        }
        pending.extend(self.deployment.changing().first().map(|member| {
            let expected = format!("the addition or removal of member {member} to complete");
            Obligation::new(MEMBERSHIP_PROGRESS, Duration::ZERO, expected).at(*member)
        }));
        pending.extend(self.calls.oldest_at(members).map(|call| {
            let expected = format!("a response to {}", call.request);
            Obligation::new(PropertyDef::L6, call.sent, expected)
                .at(call.member)
                .about(call.request.lease())
        }));
        pending.extend(self.deployment.oldest_call().map(|sent| {
            let expected = format!("a response to the operator's call of {}", text::moment(sent));
            Obligation::new(PropertyDef::L6, sent, expected)
        }));
        pending.extend(self.run.audit().into_iter().flat_map(Audit::unfinished_probes));
        if shows_inside {
            pending.extend(members.iter().filter_map(|member| self.missing_entry(*member)));
            pending.extend(primary.and_then(|primary| self.next_expiry(primary)));
        }
        pending.extend(members.iter().filter_map(|member| self.undeleted_keys(*member)));
        pending.extend(primary.and_then(|primary| self.unfinished_recipe(primary)));
        pending.extend(self.busy_resources(members));
        pending
    }

    fn unfinished_transition(&self, member: MemberId) -> Option<Obligation> {
        let process = self.machines.process(member);
        let verb = match process.state() {
            ProcessState::Down | ProcessState::Opening => "start",
            ProcessState::Stopping => "stop",
            ProcessState::Up | ProcessState::Gone => return None,
        };
        let expected = format!("member {member} to {verb}");
        Some(Obligation::new(PropertyDef::L10, process.since(), expected).at(member))
    }

    fn missing_entry(&self, member: MemberId) -> Option<Obligation> {
        let (index, committed_at) = self.observers.oracle().first_unstored(member)?;
        let mut expected = format!("member {member} to store entry {index}");
        if self.observers.oracle().is_applying(member) {
            expected += " (it is still applying, so its host must pass `MemberInput::GoOn`)";
        }
        Some(Obligation::new(PropertyDef::L3, committed_at, expected).at(member))
    }

    fn next_expiry(&self, primary: MemberId) -> Option<Obligation> {
        let deadlines = self.observers.oracle().latest_deadlines(primary);
        let (lease, deadline) = deadlines.min_by_key(|(_, deadline)| *deadline)?;
        let expected = format!("the expired lease {lease} to be revoked");
        let since = self.true_time(primary, deadline);
        Some(Obligation::new(PropertyDef::L1, since, expected).at(primary).about(lease))
    }

    fn undeleted_keys(&self, member: MemberId) -> Option<Obligation> {
        self.machines.storage(member).has_undeleted_keys().then(|| {
            let expected = format!("the host of member {member} to delete keys of ended leases");
            Obligation::new(PropertyDef::L11, Duration::ZERO, expected).at(member)
        })
    }

    /// The obligation of the built-in clients to finish. It allows for a dead client, which blocks the others until its
    /// lease expires.
    fn unfinished_recipe(&self, primary: MemberId) -> Option<Obligation> {
        let recipes = self.clients.recipes()?;
        let state = self.observers.oracle().agreed_state();
        let Pending { text, lease } = recipes.pending(state)?;
        let queued = state.holders.iter().filter(|(item, _)| item.key().starts_with(QUEUES));
        let ttl = queued.map(|(_, lease)| state.leases[lease].ttl.as_duration()).max();
        let blocked =
            ttl.map_or(Duration::ZERO, |ttl| self.config(primary).extend.saturating_add(ttl));
        let since = self.scenario.recipes_end().saturating_add(blocked);
        Some(
            Obligation::new(WAKE_UP, since, format!("the clients to finish ({text})")).about(lease),
        )
    }

    /// The true time at which a member's clock shows this reading, assuming its present rate.
    fn true_time(&self, member: MemberId, reading: lessor::Instant) -> Duration {
        let shown = self.clock(member).read(self.now());
        let ahead = self.now().saturating_add(reading.saturating_since(shown));
        ahead.saturating_sub(shown.saturating_since(reading))
    }
}
