//! The hosts that a client operates. To the network and the timeline each is one more client, which is always up.

use std::time::Duration;

use super::client::Client;
use crate::generate::draw::Draw;
use crate::scenario::Span;
use crate::scenario::client_fault::{ClientAction, ClientFault};
use crate::world::World;

impl World {
    /// Adds a host unless it exists, and returns its index among the clients.
    pub(crate) fn add_host(&mut self, name: &str, max_latency: Duration) -> usize {
        self.clients.position(name).unwrap_or_else(|| {
            let links = Draw::stream(self.scenario.seed, &format!("links/{name}"));
            let mut host = Client::new(&self.scenario, name, links, true);
            host.max_hop_ms = max_latency.as_millis().try_into().expect("a latency is short");
            host.start();
            self.clients.names.push(name.to_owned());
            self.clients.all.push(host);
            self.clients.all.len() - 1
        })
    }

    pub(crate) fn isolate_host(&mut self, host: usize, lasts: Duration) {
        _ = self
            .inject_at_client(host, &ClientFault::new(ClientAction::Partition, Span(lasts), None));
    }
}
