//! What a client reaches besides the cluster: the resource, other clients, its storage and its wall clock.

use std::time::Duration;

use super::client::CallFault;
use crate::scenario::client_fault::{ClientWindow, Exposure};
use crate::world::{ClientTask, Endpoint, HostAction, World};

impl World {
    /// Starts a client's call of the resource. Returns the request's latency, the longest time that it is then held
    /// back, and the response's latency.
    pub(crate) fn client_calls(&mut self, client: usize, label: &str) -> [Duration; 3] {
        self.client_reaches_in(client, ClientWindow::Call, name_of_call(label));
        self.clients[client].call_latencies()
    }

    pub(crate) fn call_arrives(&mut self, client: usize, label: &str, called: Duration) {
        let took = self.now() - called;
        let late = if took > Duration::from_millis(50) {
            format!(", {took:.1?} late")
        } else {
            String::new()
        };
        self.client_note(client, "call", &format!("{label} reaches the resource{late}"));
        for other in self.clients.take_overtaken(client) {
            self.agenda.push_action(HostAction::Client(ClientTask::ReleaseCalls(other)));
        }
    }

    /// Returns the fault, if any, of the fallible call that a client is about to make.
    pub(crate) fn client_tries(&mut self, client: usize, label: &str) -> Option<CallFault> {
        self.client_reaches_in(client, ClientWindow::TryCall, name_of_call(label));
        self.expose(&[Endpoint::Client(client)], Exposure::FallibleCalls);
        self.clients[client].call_fault(self.now())
    }

    /// Returns how many nanoseconds the client's wall clock is ahead of the true time.
    pub(crate) fn client_reads_wall_clock(&mut self, client: usize) -> i64 {
        self.expose(&[Endpoint::Client(client)], Exposure::WallClock);
        let offset = self.clients[client].wall_clock_offset(self.now());
        self.client_reaches(client, ClientWindow::Clock);
        offset
    }

    pub(crate) fn client_writes(&mut self, client: usize, key: &str, value: Option<Vec<u8>>) {
        let verb = if value.is_some() { "writes" } else { "removes" };
        self.clients[client].storage_mut().write(key, value);
        self.client_note(client, "operation", &format!("{verb} {key} in its storage"));
        self.client_reaches(client, ClientWindow::Write);
    }

    /// Starts an fsync. Returns the number of writes that it covers, and how long it takes.
    pub(crate) fn client_syncs(&mut self, client: usize) -> (usize, Duration) {
        (self.clients[client].storage_mut().written(), 2 * self.clients[client].hop())
    }

    /// Returns the latency of bytes that are written to either end of a client's connection.
    pub(in crate::world) fn client_transmits(&mut self, from: Endpoint, to: Endpoint) -> Duration {
        let mut delay = Duration::ZERO;
        if let Endpoint::Client(sender) = from {
            if to.member().is_none() {
                self.client_reaches(sender, ClientWindow::Send);
            }
            delay = self.clients[sender].take_delay();
        } else if let Endpoint::Client(receiver) = to {
            delay = self.clients[receiver].take_response_delay();
        }
        self.expose_link(from, to);
        delay + self.clients.latency(self.run.now(), from, to)
    }

    /// A packet crosses a link that may be between two clients.
    pub(in crate::world) fn expose_link(&mut self, from: Endpoint, to: Endpoint) {
        if from != to && from.member().or(to.member()).is_none() {
            self.expose(&[from, to], Exposure::OtherClients);
        }
    }
}

/// The first word of a label, because the rest may differ from call to call.
fn name_of_call(label: &str) -> Option<&str> {
    label.split(|it: char| !it.is_alphabetic()).find(|word| !word.is_empty())
}
