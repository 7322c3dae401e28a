//! Follows what clients send to the members' servers, and what reaches them. Only for `lessor-etcd-sim`, which knows the
//! protocol; not a stable API.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use lessor::{Item, LogIndex, MemberId};

use super::process::Process;
use crate::host::socket::{Decoder, Link};
use crate::scenario::client_fault::ClientWindow;
use crate::world::{Route, Warning};

/// Each run has one.
pub trait Monitor: Any + Send + Sync {
    /// A client has connected to a member.
    fn decoder(self: Arc<Self>, connection: Connection) -> Box<dyn Decoder>;
    /// At the end of the run, the clients that have been stuck since this time or longer.
    fn warnings(&self, since: Duration) -> Vec<Warning>;
}

/// A client's connection to a member.
#[derive(Clone)]
pub struct Connection {
    /// The client.
    pub caller: Caller,
    /// The member.
    pub member: MemberId,
    link: Link,
}

impl Connection {
    pub(super) fn new(process: Process, member: MemberId, link: Link) -> Self {
        Self { caller: Caller(process), member, link }
    }

    /// Whether the member would get what the client sends now.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.link.route() == Route::Open
    }
}

/// A step of a client that only its server's protocol can tell.
pub enum Observation<'a> {
    /// It sends a renew, by the RPC of this name.
    Renew(&'a str),
    /// It sends another request.
    Request(&'a str),
    /// It asks for a lease with this TTL.
    Grant(Duration),
    /// A response of this RPC is in flight to it.
    Response(&'a str),
    /// It has got this lock or leadership, with this token.
    Acquired(Item, LogIndex),
    /// A line for its lane.
    Call(&'a str),
    /// Its server has imitated this behaviour of etcd. A failure lists these first.
    Deviation(&'a str),
}

/// Begins the text of an [`Observation::Deviation`] in the trace.
pub(crate) const DEVIATION: &str = "as in etcd, ";

/// One process of a client.
#[derive(Clone)]
pub struct Caller(pub(super) Process);

impl Caller {
    /// The client's name.
    #[must_use]
    pub fn name(&self) -> String {
        self.0.shared.world().clients.name(self.0.client).to_owned()
    }

    /// Tells it from the other processes of the run.
    #[must_use]
    pub fn id(&self) -> (usize, u64) {
        (self.0.client, self.0.number)
    }

    /// Whether it has not ended.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.0.is_alive()
    }

    /// The time since the start of the run.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.0.shared.now()
    }

    /// Reports one of its steps.
    pub fn observe(&self, observation: &Observation<'_>) {
        use ClientWindow::{Renew, Request, Response};
        let client = self.0.client;
        self.0.shared.update(|world| match observation {
            // A process that is killed within a poll runs on until it yields, and its requests still arrive.
            _ if !world.clients[client].is_up() || !self.is_alive() => {}
            Observation::Renew(rpc) => world.client_reaches_in(client, Renew, Some(rpc)),
            Observation::Request(rpc) => world.client_reaches_in(client, Request, Some(rpc)),
            Observation::Grant(ttl) => world.client_asks_for_lease(*ttl),
            Observation::Response(rpc) => world.client_reaches_in(client, Response, Some(rpc)),
            Observation::Acquired(name, token) => world.client_acquires(client, name, *token, None),
            Observation::Call(text) => world.client_note(client, "call", text),
            Observation::Deviation(text) => {
                world.client_note(client, "call", &format!("{DEVIATION}{text}"));
            }
        });
    }
}
