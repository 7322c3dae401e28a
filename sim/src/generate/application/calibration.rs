//! Records, in one run, which windows an application reaches. The application's seeds aim their faults at these.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::generate::clients::client_step;
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow};
use crate::scenario::{ScriptStep, Span};

/// The windows that an application has reached. The calibration run has no faults at first. Then all clients are
/// disconnected until the faults end, which shows how they recover.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Calibration {
    calm_until: Duration,
    /// The sites, in the order in which they were first reached.
    sites: Vec<Site>,
    handles_stop: bool,
    /// The TTLs of the leases that clients have requested.
    ttls: BTreeSet<Duration>,
    /// When the first lease was requested, or the last client sent its first request if that is later.
    started_at: Duration,
}

/// A window of one kind of call.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Site {
    pub(super) window: ClientWindow,
    pub(super) call: Option<String>,
    pub(super) clients: BTreeSet<String>,
    /// How often the site was reached in the fault-free part of the run; 0 if only a recovery reaches it.
    pub(super) count: u32,
    /// Whether the site was reached in the second half of the fault-free part, and so not only at start-up.
    pub(super) recurs: bool,
}

impl Calibration {
    /// Creates an empty calibration for runs whose faults end at this time.
    pub(crate) fn new(faults_end: Duration) -> Self {
        Self {
            calm_until: faults_end / 2,
            sites: Vec::new(),
            handles_stop: false,
            ttls: BTreeSet::new(),
            started_at: Duration::ZERO,
        }
    }

    /// Returns the faults of the calibration run, which disconnect each client.
    pub(super) fn steps(&self, clients: &[String]) -> Vec<ScriptStep> {
        let disconnect = |client: &String| {
            let lasts = Span(self.calm_until);
            let client = Some(client.clone());
            client_step(self.calm_until, &ClientFault::new(ClientAction::Disconnect, lasts, client))
        };
        clients.iter().map(disconnect).collect()
    }

    pub(crate) fn record(
        &mut self,
        now: Duration,
        client: &str,
        window: ClientWindow,
        call: Option<&str>,
    ) {
        if window == ClientWindow::Request && !self.has_seen(client, &[window]) {
            self.started_at = now;
        }
        let find = |sites: &[Site], call| {
            sites.iter().position(|it| (it.window, it.call.as_deref()) == (window, call))
        };
        // Calls with generated names share a site.
        let call =
            call.filter(|_| self.sites.len() < MAX_SITES || find(&self.sites, call).is_some());
        let position = find(&self.sites, call).unwrap_or_else(|| {
            let call = call.map(str::to_owned);
            self.sites.push(Site {
                window,
                call,
                clients: BTreeSet::new(),
                count: 0,
                recurs: false,
            });
            self.sites.len() - 1
        });
        let site = &mut self.sites[position];
        if !site.clients.contains(client) {
            site.clients.insert(client.to_owned());
        }
        if now < self.calm_until {
            site.count = site.count.saturating_add(1);
            site.recurs |= now > self.calm_until / 2;
        }
    }

    pub(crate) fn record_stop_handler(&mut self) {
        self.handles_stop = true;
    }

    pub(crate) fn record_ttl(&mut self, now: Duration, ttl: Duration) {
        if self.ttls.is_empty() {
            self.started_at = now;
        }
        self.ttls.insert(ttl);
    }

    /// How long the clients take until they all use the cluster, in whole seconds.
    pub(crate) fn start_up(&self) -> Duration {
        Duration::from_secs(self.started_at.as_secs() + 1)
    }

    /// Returns the requested TTLs in ascending order.
    pub(crate) fn ttls(&self) -> impl Iterator<Item = Duration> {
        self.ttls.iter().copied()
    }

    /// Whether this client has reached any of these windows.
    pub(crate) fn has_seen(&self, client: &str, windows: &[ClientWindow]) -> bool {
        self.sites
            .iter()
            .any(|site| windows.contains(&site.window) && site.clients.contains(client))
    }

    pub(super) fn sites(&self) -> &[Site] {
        &self.sites
    }

    pub(super) fn reaches(&self, window: ClientWindow) -> bool {
        self.sites.iter().any(|site| site.window == window)
    }

    /// The clients that make an RPC of one of these names.
    pub(super) fn callers(&self, names: &[&str]) -> Vec<String> {
        let is_named = |site: &&Site| site.call.as_deref().is_some_and(|it| names.contains(&it));
        let clients = self.sites.iter().filter(is_named).flat_map(|site| site.clients.clone());
        Vec::from_iter(BTreeSet::from_iter(clients))
    }

    pub(super) fn handles_stop(&self) -> bool {
        self.handles_stop
    }
}

const MAX_SITES: usize = 64;
