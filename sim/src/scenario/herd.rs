//! A client group, with the settings that the released [`Herd`] has no fields for.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use super::Herd;
use super::defaults::third;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ScriptHerd {
    pub(crate) base: Herd,
    pub(crate) policy: Policy,
    /// Whether each client knows only one member.
    pub(crate) has_one_endpoint: bool,
}

/// How a client keeps its lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Policy {
    /// As `renew_every` or `keep_alive` says.
    Plain,
    /// The client commits a write before each renew.
    Writes,
    /// As `KeepAlive` of etcd's Go client, with or without etcdctl's gRPC pings.
    Etcd { pings: bool },
}

impl ScriptHerd {
    /// The time between a client's renews, or a third of its TTL if it sends none.
    pub(crate) fn renew_interval(&self, min_ttl: Duration) -> Duration {
        self.renew_every.unwrap_or(third(self.ttl.as_duration().max(min_ttl)))
    }

    /// What the clients stand for, unless they never renew.
    pub(crate) fn describe_client(&self) -> Option<&'static str> {
        match self.policy {
            Policy::Etcd { pings: true } => Some("etcd's Go client with pings"),
            Policy::Etcd { pings: false } => Some("etcd's Go client without pings"),
            Policy::Writes => Some("a loop that writes and renews"),
            Policy::Plain if self.keep_alive => Some("a guard on an embedded member's handle"),
            Policy::Plain => self.renew_every.and(Some("a loop that renews")),
        }
    }
}

impl From<Herd> for ScriptHerd {
    fn from(base: Herd) -> Self {
        Self { base, policy: Policy::Plain, has_one_endpoint: false }
    }
}

impl Deref for ScriptHerd {
    type Target = Herd;

    fn deref(&self) -> &Herd {
        &self.base
    }
}

impl DerefMut for ScriptHerd {
    fn deref_mut(&mut self) -> &mut Herd {
        &mut self.base
    }
}
