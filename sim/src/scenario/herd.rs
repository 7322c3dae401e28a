//! A group of similar clients.

use std::time::Duration;

use lessor::{Item, LeaseId, Ttl};

use super::defaults::third;

/// A client group: many similar clients with one lease each.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Herd {
    /// The group's name, which is also the prefix of its items.
    pub(crate) name: String,
    pub(crate) leases: u32,
    /// The first lease's ID. The others are consecutive.
    pub(crate) first_lease: LeaseId,
    pub(crate) ttl: Ttl,
    /// When the first client starts.
    pub(crate) start: Duration,
    /// The interval over which the clients' starts are spread.
    pub(crate) over: Duration,
    /// The renew interval, or `None` if the clients never renew.
    pub(crate) renew_every: Option<Duration>,
    /// When all clients disappear, if ever.
    pub(crate) until: Option<Duration>,
    /// The number of items that each client attaches.
    pub(crate) items: u32,
    /// The request timeout, after which a client tries another member. See [`Herd::timeout`] for
    /// the default.
    pub(crate) timeout: Option<Duration>,
    /// Whether each client uses the engine's keep-alive guard instead of sending renews itself.
    pub(crate) keep_alive: bool,
    /// The drift of the guards' clocks in parts per million; by default that of all clients.
    pub(crate) drift_ppm: Option<i32>,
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

impl Herd {
    /// The ID of the group's last lease.
    pub(crate) fn last_lease(&self) -> LeaseId {
        let id = self.first_lease.get() + i64::from(self.leases) - 1;
        LeaseId::new(id).expect("a herd's ids were checked")
    }

    /// Whether the lease belongs to this group.
    pub(crate) fn has(&self, lease: LeaseId) -> bool {
        (self.first_lease..=self.last_lease()).contains(&lease)
    }

    /// Whether the item has the prefix of this group's.
    pub(crate) fn has_item(&self, item: &Item) -> bool {
        item.key().strip_prefix(self.name.as_bytes()).is_some_and(|rest| rest.starts_with(b"/"))
    }

    /// The request timeout. The default is a third of the TTL, so that a client can try two more
    /// members before its lease expires, clamped to between 1 s, which the log may need, and 5 s.
    pub(crate) fn timeout(&self) -> Duration {
        let third = self.ttl.as_duration() / 3;
        self.timeout.unwrap_or(third.clamp(Duration::from_secs(1), Duration::from_secs(5)))
    }

    /// The time between a client's renews, or a third of its TTL if it sends none.
    pub(crate) fn renew_interval(&self, min_ttl: Duration) -> Duration {
        self.renew_every.unwrap_or(third(self.ttl.as_duration().max(min_ttl)))
    }

    pub(crate) fn renews(&self) -> bool {
        self.describe_client().is_some()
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
