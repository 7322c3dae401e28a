//! Follows what clients send to the members' servers, and what reaches them. Only for `lessor-etcd-sim`, which knows the
//! protocol; not a stable API.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use lessor::{Item, LeaseId, LogIndex, MemberId};

use super::process::Process;
use crate::host::socket::{Decoder, Link};
use crate::judge::{KeyRange, Subject, Topic};
use crate::record::tag::Tag;
use crate::scenario::client_fault::ClientWindow;
use crate::world::{Route, Warning};

/// Observes the clients' connections to the members. Each run has its own monitor.
pub trait Monitor: Any + Send + Sync {
    /// Returns the decoder for a client's new connection to a member.
    fn decoder(self: Arc<Self>, connection: Connection) -> Box<dyn Decoder>;
    /// Compares each client with the cluster's state. Called at the end of the run.
    fn warnings(&self, scope: &Scope<'_>) -> Vec<Warning>;
    /// Says for each call that has no response yet which client waits for it.
    fn open_calls(&self) -> Vec<String>;
}

/// The kind of the warning about a client that returns before it can be judged.
pub const EARLY_EXIT: &str = "early-exit";
/// The kind of the warning about a client whose messages cannot be decoded.
pub const OPAQUE_CLIENT: &str = "opaque-client";

/// What a monitor warns of.
pub struct Scope<'a> {
    /// A difference counts if it arose before this time.
    pub since: Duration,
    /// Whether the run had no faults, so that nothing excuses a lost lease.
    pub is_faultless: bool,
    /// The prefixes of the keys that clients may lose.
    pub losable: &'a [Vec<u8>],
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

/// A client's action that can be recognized only by decoding its server's protocol.
pub enum Observation<'a> {
    /// The client sends a renew, by the RPC of this name.
    Renew(&'a str),
    /// The client sends any other request, by the RPC of this name.
    Request(&'a str),
    /// The client requests a lease with this TTL.
    Grant(Duration),
    /// A response of this RPC is in flight to the client.
    Response(&'a str),
    /// The client has acquired this lock or leadership, with this token.
    Acquired(Item, LogIndex),
    /// A line for the client's lane in the timeline.
    Call(Note),
    /// The client's server has imitated this behaviour of etcd. A failure report lists these first.
    Deviation(&'a str),
}

/// A line of the trace, with what it is about.
#[derive(Clone, Debug)]
pub struct Note {
    /// The line's text.
    pub text: String,
    /// The kind of event.
    pub kind: NoteKind,
    /// The keys that it concerns. A lock or an election counts as its name.
    pub keys: Vec<KeyRange>,
    /// The leases that it concerns.
    pub leases: Vec<LeaseId>,
}

/// What a [`Note`] reports. A failure's evidence has room for some of each kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoteKind {
    /// A request or a response.
    Call,
    /// A renew that was sent or has succeeded.
    Renew,
    /// A failed call, a broken connection or a lost lease.
    Error,
    /// A write that the cluster has applied.
    Write,
    /// A compaction of the history.
    Compaction,
}

impl Note {
    /// A line about no particular key or lease.
    #[must_use]
    pub fn new(kind: NoteKind, text: String) -> Self {
        Self { text, kind, keys: Vec::new(), leases: Vec::new() }
    }

    pub(super) fn tag(&self) -> Tag {
        let topic = match self.kind {
            NoteKind::Call => Topic::Call,
            NoteKind::Renew => Topic::Renew,
            NoteKind::Error => Topic::Error,
            NoteKind::Write => Topic::Write,
            NoteKind::Compaction => Topic::Compaction,
        };
        Tag::new(topic, self.subjects())
    }

    pub(super) fn subjects(&self) -> impl Iterator<Item = Subject> {
        let leases = self.leases.iter().copied().map(Subject::Lease);
        leases.chain(self.keys.iter().cloned().map(Subject::Keys))
    }
}

/// One process of a client.
#[derive(Clone)]
pub struct Caller(pub(super) Process);

impl Caller {
    /// The client's name.
    #[must_use]
    pub fn name(&self) -> String {
        self.0.shared.world().clients.name(self.0.client).to_owned()
    }

    /// An ID that is unique among the processes of the run.
    #[must_use]
    pub fn id(&self) -> (usize, u64) {
        (self.0.client, self.0.number)
    }

    /// Whether the process has not ended.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.0.is_alive()
    }

    /// When this process returned `Ok`, if that has ended its client for good.
    #[must_use]
    pub fn returned_at(&self) -> Option<Duration> {
        let clients = &self.0.shared.world().clients;
        let is_last = clients[self.0.client].starts() == self.0.number;
        clients.life(self.0.client, |life| life.returned_at).filter(|_| is_last)
    }

    /// The time since the start of the run.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.0.shared.now()
    }

    /// Reports an action of this process.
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
            Observation::Call(note) => {
                world.client_note_about(client, "call", &note.text, note.tag());
            }
            Observation::Deviation(text) => {
                let text = format!("as in etcd, {text}");
                let tag = Tag { imitation: Some(text.as_str().into()), ..Topic::Imitation.into() };
                world.client_note_about(client, "call", &text, tag);
            }
        });
    }
}
