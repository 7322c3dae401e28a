//! What a client reaches besides the cluster: the resource, other clients, its storage and its wall clock.

use std::time::Duration;

use super::parts::client::CallFault;
use super::parts::client_storage::ClientStorage;
use super::{ClientTask, Endpoint, HostAction, World};
use crate::scenario::client_fault::ClientWindow;

impl World {
    /// A client calls the resource. Returns the time there, the longest time that it is then held, and the time back.
    pub(crate) fn client_calls(&mut self, client: usize) -> [Duration; 3] {
        self.client_reaches(client, ClientWindow::Call);
        self.clients.get_mut(client).call_latencies()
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

    /// A client is about to make a fallible call.
    pub(crate) fn client_tries(&mut self, client: usize) -> Option<CallFault> {
        self.client_reaches(client, ClientWindow::TryCall);
        self.clients.get(client).call_fault(self.now())
    }

    /// The client has a handler for a graceful stop.
    pub(crate) fn client_awaits_stop(&mut self, client: usize) {
        self.clients.get_mut(client).await_stop();
    }

    /// Returns how many nanoseconds the clock is ahead of the true time.
    pub(crate) fn client_reads_wall_clock(&mut self, client: usize) -> i64 {
        let offset = self.clients.get(client).wall_clock_offset(self.now());
        self.client_reaches(client, ClientWindow::Clock);
        offset
    }

    pub(crate) fn client_storage(&mut self, client: usize) -> &mut ClientStorage {
        self.clients.get_mut(client).storage_mut()
    }

    pub(crate) fn client_writes(&mut self, client: usize, key: &str, value: Option<Vec<u8>>) {
        let verb = if value.is_some() { "writes" } else { "removes" };
        self.client_storage(client).write(key, value);
        self.client_note(client, "operation", &format!("{verb} {key} in its storage"));
        self.client_reaches(client, ClientWindow::Write);
    }

    /// Starts an fsync. Returns the number of writes that it covers, and how long it takes.
    pub(crate) fn client_syncs(&mut self, client: usize) -> (usize, Duration) {
        (self.client_storage(client).written(), 2 * self.clients.get_mut(client).hop())
    }

    /// How long until the client can open connections again.
    pub(crate) fn client_disconnect_left(&self, client: usize) -> Duration {
        self.clients.get(client).disconnect_left(self.now())
    }

    /// Bytes enter a client's connection, at either end. Returns their latency.
    pub(super) fn client_transmits(&mut self, from: Endpoint, to: Endpoint) -> Duration {
        let mut delay = Duration::ZERO;
        if let Endpoint::Client(sender) = from {
            if to.member().is_none() {
                self.client_reaches(sender, ClientWindow::Send);
            }
            delay = self.clients.get_mut(sender).take_delay();
        }
        delay + self.clients.latency(self.run.now(), from, to)
    }
}
