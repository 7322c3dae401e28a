//! Faults of clients, and the windows that they wait for.

use std::time::Duration;

use lessor::{Item, LeaseId, LogIndex};

use super::{ClientState, Clients};
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow};
use crate::world::{ClientTask, HostAction, World};

impl World {
    pub(crate) fn client_acquires(
        &mut self,
        client: usize,
        name: &Item,
        token: LogIndex,
        lease: Option<LeaseId>,
    ) {
        let lease = lease.map_or(String::new(), |lease| format!(" (lease {lease})"));
        self.client_note(client, "acquire", &format!("acquires {name} with token {token}{lease}"));
        self.clients.holder = client;
        if let Some(previous) = self.clients.holders.insert(name.clone(), client) {
            self.clients.all[previous].successor = Some(client);
        }
        self.client_reaches(client, ClientWindow::Acquire);
    }

    pub(crate) fn client_reaches(&mut self, client: usize, window: ClientWindow) {
        let Clients { names, armed, holder, .. } = &mut self.clients;
        let counts = |fault: &ClientFault| {
            fault.on == Some(window)
                && fault.client.as_ref().is_none_or(|name| *name == names[client])
                && (fault.holder != Some(true) || *holder == client)
        };
        let Some(position) = armed.iter().position(counts) else { return };
        if let Some(skip @ 1..) = &mut armed[position].skip {
            *skip -= 1;
        } else {
            let fault = armed.remove(position);
            self.strike_client(client, &fault);
        }
    }

    /// Whether [`client_wakes`](Self::client_wakes) has anything to do.
    pub(crate) fn watches_awaits(&self, client: usize) -> bool {
        self.clients.all[client].stalled_until > self.now
            || self.clients.armed.iter().any(|fault| fault.on == Some(ClientWindow::Await))
    }

    /// A task is about to continue from an `await`. Returns the time until which it must not.
    pub(crate) fn client_wakes(&mut self, client: usize) -> Duration {
        self.client_reaches(client, ClientWindow::Await);
        std::mem::take(&mut self.clients.all[client].stalled_until)
    }

    /// A client calls the resource. Returns the time there, the longest time that it is then held, and the time back.
    pub(crate) fn client_calls(&mut self, client: usize) -> [Duration; 3] {
        self.client_reaches(client, ClientWindow::Call);
        let ClientState { random: (_, draw), delay, hold, .. } = &mut self.clients.all[client];
        [draw.span_ms(1, 20) + std::mem::take(delay), std::mem::take(hold), draw.span_ms(1, 20)]
    }

    pub(crate) fn call_arrives(&mut self, client: usize, label: &str, called: Duration) {
        let took = self.now - called;
        let late = if took > Duration::from_millis(50) {
            format!(", {took:.1?} late")
        } else {
            String::new()
        };
        self.client_note(client, "call", &format!("{label} reaches the resource{late}"));
        for (other, state) in self.clients.all.iter_mut().enumerate() {
            if state.successor.take_if(|successor| *successor == client).is_some() {
                self.actions.push_back(HostAction::Client(ClientTask::ReleaseCalls(other)));
            }
        }
    }

    /// Returns whether there is such a client.
    pub(in crate::world) fn inject_at_clients(&mut self, fault: ClientFault) -> bool {
        self.prepare_recipes();
        let Clients { names, all, holder, .. } = &self.clients;
        let client = fault
            .client
            .as_ref()
            .map_or(Some(*holder), |name| names.iter().position(|it| it == name));
        let Some(client) = client.filter(|_| !all.is_empty()) else { return false };
        if fault.on.is_some() {
            self.clients.armed.push(fault);
        } else {
            self.strike_client(client, &fault);
        }
        true
    }

    fn strike_client(&mut self, client: usize, fault: &ClientFault) {
        let healed = self.scenario.ending.as_ref().map_or(Duration::MAX, |ending| ending.at);
        let lasts = fault.lasts.0.min(healed.saturating_sub(self.now));
        let (state, until) = (&mut self.clients.all[client], self.now.saturating_add(lasts));
        if lasts.is_zero() || !state.is_up {
            return;
        }
        let what = match fault.action {
            ClientAction::Pause => {
                state.paused_until = state.paused_until.max(until);
                "paused"
            }
            ClientAction::CutOff => {
                state.cut_off_until = state.cut_off_until.max(until);
                "cut off"
            }
            ClientAction::Delay => {
                state.delay = lasts;
                "next message delayed"
            }
            ClientAction::Overtake => {
                (state.cut_off_until, state.hold, state.successor) =
                    (state.cut_off_until.max(until), lasts, None);
                "next call held back, cut off"
            }
            ClientAction::Stall => {
                state.stalled_until = until;
                "one task stalled"
            }
            ClientAction::Kill => {
                self.kill_client(client, Some(lasts));
                "killed, down"
            }
        };
        self.note_until(client, "fault", &format!("{what} for {lasts:.1?}"), Some(until));
    }
}
