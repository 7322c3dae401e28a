//! Shows the members to the herds' clients as TCP would, and runs those that imitate etcd's client.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{MemberId, Request};

use super::World;
use super::parts::calls::Caller;
use crate::env::etcd_client::{Output, Reach, Servers};
use crate::scenario::FaultKind;

impl World {
    pub(super) fn run_stream(&mut self, number: usize, renew: Request) {
        let now = self.now();
        let servers = Servers {
            count: self.scenario.members,
            endpoint: self.endpoint_of(number),
            forward: self.scenario.forwards && self.parts().has_handle,
            election_timeout: self.scenario.election_timeout(),
        };
        let reach = BTreeMap::from_iter(self.machines.ids().map(|it| (it, self.reach(it))));
        let (output, timeout) = self.herds.poll_stream(now, number, servers, &|it| reach[&it]);
        self.plan_herd_client(number, Some(timeout));
        let has_given_up = output == Some(Output::GaveUp);
        self.herd_client_relies(number, has_given_up.then(|| self.herd_clock(number).read(now)));
        let (member, label) = match output {
            None => return,
            Some(Output::Renew(member)) if self.machines.is_up(member) => {
                return self.send_request(Caller::Herd(number), Some(member), renew, false);
            }
            Some(Output::Renew(member)) => return self.note_silence(number, member, &renew),
            Some(Output::Broken(member, why)) => (Some(member), why),
            Some(Output::GaveUp) => {
                self.herds.client_mut(number).give_up();
                (None, "gave up")
            }
        };
        self.note_connection(number, member, &renew, label);
    }

    /// The only member that a client knows, if its herd has one endpoint each.
    pub(super) fn endpoint_of(&self, number: usize) -> Option<MemberId> {
        let lease = self.herds.client(number).lease();
        self.scenario.herd_of(lease).filter(|herd| herd.has_one_endpoint)?;
        let founders = Vec::from_iter(self.scenario.founders());
        let turn =
            lease.get().cast_unsigned().wrapping_add(self.scenario.seed) % founders.len() as u64;
        founders.get(usize::try_from(turn).ok()?).copied()
    }

    /// Whether a loop's call gets no response from this member's machine.
    pub(super) fn is_silent_to(&self, number: usize, member: MemberId) -> bool {
        self.herds.client(number).is_loop() && self.power_is_off(member)
    }

    /// Whether a herd's client would wait for this member, rather than see at once that it cannot connect.
    pub(super) fn takes_calls_of(&self, number: usize, member: MemberId) -> bool {
        self.has_joined(member)
            && (self.machines.is_up(member) || self.is_silent_to(number, member))
    }

    /// Lets a loop wait for a machine without power, until its call times out.
    pub(super) fn await_silent(&mut self, number: usize, member: MemberId, request: &Request) {
        let client = self.herds.client_mut(number);
        let next = client.gave_up(self.run.now() + client.timeout(), member);
        self.note_silence(number, member, request);
        self.plan_herd_client(number, next.at);
    }

    fn note_silence(&mut self, number: usize, member: MemberId, request: &Request) {
        self.note_connection(number, Some(member), request, "unacknowledged");
        if let Some(events) = self.observers.events_mut() {
            events.unacknowledged(self.run.now(), request);
        }
    }

    fn note_connection(
        &mut self,
        number: usize,
        member: Option<MemberId>,
        request: &Request,
        label: &str,
    ) {
        let lease = self.herds.client(number).lease();
        let name = self.client_of(lease).unwrap_or_default();
        self.observers.note_connection(self.now(), (&name, lease), member, request, label);
    }

    fn has_joined(&self, member: MemberId) -> bool {
        self.deployment.voters().contains(&member) || self.deployment.is_leaving(member)
    }

    /// Closes the connections of a process that has exited. A machine without power sends nothing.
    pub(super) fn close_streams(&mut self, member: MemberId) {
        if self.herds.stream_timers.is_empty() || self.reach(member) == Reach::Silent {
            return;
        }
        for number in Vec::from_iter(self.herds.stream_timers.keys().copied()) {
            self.herds.client_mut(number).handle_exit(self.run.now(), member);
            self.plan_herd_client(number, Some(self.now()));
        }
    }

    fn reach(&mut self, member: MemberId) -> Reach {
        let leaderless_since = self.herds.leaderless_since.remove(&member);
        let drops = |kind| self.faults.active().has(kind, member);
        let process = self.process_number(member);
        if self.power_is_off(member)
            || drops(FaultKind::LoseRequests)
            || drops(FaultKind::LoseAnswers)
        {
            return Reach::Silent;
        }
        if !self.machines.is_up(member) || !self.has_joined(member) {
            return Reach::Refusing;
        }
        if self.machines.process(member).is_paused() {
            return Reach::Frozen { process };
        }
        let leads = |leader| self.can_lead(leader) && self.are_connected(leader, member);
        if !self.parts().follows_log() || self.running_leader().is_some_and(leads) {
            return Reach::Serving { process, leaderless: Duration::ZERO };
        }
        let timeout = self.scenario.election_timeout();
        let since =
            leaderless_since.unwrap_or_else(|| self.now() + self.herds.draw_timeout(timeout));
        self.herds.leaderless_since.insert(member, since);
        Reach::Serving { process, leaderless: self.now().saturating_sub(since) }
    }
}
