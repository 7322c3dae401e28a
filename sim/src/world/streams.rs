//! Runs the herds that imitate etcd's client, and shows them the members as TCP would.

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
            Some(Output::Renew(member)) => (Some(member), "unacknowledged"),
            Some(Output::Broken(member, why)) => (Some(member), why),
            Some(Output::GaveUp) => {
                self.herds.client_mut(number).give_up();
                (None, "gave up")
            }
        };
        self.observers.recorder_mut().record_stream(now, member, &renew, label);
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
        let leaderless_since = self.herds.leaderless_since.remove(&member).unwrap_or(self.now());
        let drops = |kind| self.faults.active().has(kind, member);
        let process = self.process_number(member);
        if self.power_is_off(member)
            || drops(FaultKind::LoseRequests)
            || drops(FaultKind::LoseAnswers)
        {
            return Reach::Silent;
        }
        if !self.machines.is_up(member) {
            return Reach::Refusing;
        }
        if self.machines.process(member).is_paused() {
            return Reach::Frozen { process };
        }
        let leads = |leader| self.can_lead(leader) && self.are_connected(leader, member);
        if !self.parts().follows_log() || self.running_leader().is_some_and(leads) {
            return Reach::Serving { process, leaderless: Duration::ZERO };
        }
        self.herds.leaderless_since.insert(member, leaderless_since);
        Reach::Serving { process, leaderless: self.now() - leaderless_since }
    }
}
