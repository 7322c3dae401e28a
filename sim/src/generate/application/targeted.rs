//! Faults for the windows and calls that an application uses. Seeds rotate through three lists: the pairs of a window
//! and a fault, the faults of clients that wait for no window, and the faults of the cluster.

use std::time::Duration;

use super::calibration::{Calibration, Site};
use super::rotation::rotate;
use super::servers::{self, ServerFault};
use crate::generate::clients::{client_step, longest_fault_ms};
use crate::generate::draw::Draw;
use crate::generate::swarm::faults::Limits;
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow};
use crate::scenario::{FaultKind, ScriptStep, Span};

/// The numbers of faults vary by seed: with few faults a bug's effect stays visible at the end, and with many the
/// faults overlap. The three periods have no common factor, so all combinations occur.
const PAIRS_PER_SEED: [u8; 4] = [2, 4, 1, 5];
const EPISODES_PER_SEED: [u8; 3] = [1, 0, 2];
const CLUSTER_FAULTS_PER_SEED: [u8; 5] = [1, 0, 3, 0, 2];

/// The time allowed for a lease to be revoked, once its TTL has passed.
const EXPIRY_MARGIN: Duration = Duration::from_secs(1);

/// The RPCs of etcd that stream the history.
const WATCHES: [&str; 2] = ["Watch", "Observe"];

pub(super) struct Targeted<'a> {
    pub(super) draw: Draw,
    pub(super) calibration: &'a Calibration,
    pub(super) clients: &'a [String],
    pub(super) limits: Limits,
    pub(super) has_servers: bool,
    /// Whether every seed's clients reach the members over connections.
    pub(super) has_connections: bool,
    pub(super) steps: &'a mut Vec<ScriptStep>,
}

/// A fault of clients that waits for no window.
#[derive(Clone, Copy)]
enum Episode {
    Any(ClientAction),
    /// Two or three clients fail at about the same time: all in this way, as in a power cut, or each in its own way.
    Together(Option<ClientAction>),
    /// A client is cut off from one member, which the others may still name as their leader.
    LoseMember,
    ClockStep(ClientAction),
    BrokenWatch(ClientAction),
    /// A fault that comes after all others, because they could end a process that it has left stuck.
    Last(ClientAction),
}

#[derive(Clone, Copy)]
enum ClusterFault {
    Member(FaultKind),
    Server(ServerFault),
}

impl Targeted<'_> {
    pub(super) fn add_faults(&mut self, seed: u64) {
        let calibration = self.calibration;
        let with_actions = |site| self.actions(site).into_iter().map(move |action| (site, action));
        let pairs = Vec::from_iter(calibration.sites().iter().flat_map(with_actions));
        for (site, action) in rotate(&pairs, "pairs", seed, &PAIRS_PER_SEED) {
            self.add_pair(site, *action);
        }
        for episode in rotate(&self.episodes(), "episodes", seed, &EPISODES_PER_SEED) {
            self.add_episode(*episode);
        }
        for fault in rotate(&self.cluster_faults(), "cluster", seed, &CLUSTER_FAULTS_PER_SEED) {
            match fault {
                ClusterFault::Member(kind) => kind.inject(&mut self.draw, &self.limits, self.steps),
                ClusterFault::Server(fault) => {
                    fault.inject(&mut self.draw, &self.limits, self.steps);
                }
            }
        }
    }

    /// Returns the faults that have distinct effects in this site's window.
    fn actions(&self, site: &Site) -> Vec<ClientAction> {
        use ClientAction::{
            CutOff, Delay, Disconnect, FailCalls, HalfOpen, HangCalls, Kill, LoseResponses,
            Overtake, Partition, Pause, Stop,
        };
        let mut actions = match site.window {
            ClientWindow::Acquire | ClientWindow::Check => vec![Pause, Kill, CutOff, Delay],
            ClientWindow::Call => vec![Pause, Kill, CutOff, Delay, Overtake],
            ClientWindow::Renew | ClientWindow::Request => {
                vec![Pause, Kill, CutOff, Delay, Disconnect]
            }
            ClientWindow::Response => vec![Pause, Kill, Delay, Disconnect, HalfOpen],
            ClientWindow::Await | ClientWindow::Clock => vec![Pause, Kill],
            ClientWindow::TryCall => vec![FailCalls, LoseResponses, HangCalls, Kill],
            ClientWindow::Write => vec![Kill],
            ClientWindow::Send => vec![Pause, Kill, Delay, Disconnect, Partition, HalfOpen],
        };
        let acquires = self.calibration.reaches(ClientWindow::Acquire);
        let has_connections = self.has_connections || site.window == ClientWindow::Send;
        actions.retain(|it| (*it != Overtake || acquires) && (*it != HalfOpen || has_connections));
        actions.extend(self.calibration.handles_stop().then_some(Stop));
        actions
    }

    fn add_pair(&mut self, site: &Site, action: ClientAction) {
        let clients = Vec::from_iter(site.clients.iter().cloned());
        let mut client = self.draw.chance(40).then(|| self.draw.pick(&clients));
        let (at, skip) = if site.count == 0 {
            // Only a recovery reaches this site, so disconnect a client first.
            let lasts = self.span();
            let victim = self.draw.pick(&clients);
            let at = self.draw.moment(self.limits.until / 2);
            client = Some(victim);
            self.push(at, &ClientFault::new(ClientAction::Disconnect, lasts, client.clone()));
            (at, self.draw.below(2))
        } else if site.recurs && self.draw.chance(80) {
            (self.early_moment(), self.draw.pick(&[0, 0, 1, 2]))
        } else {
            let callers = u32::try_from(clients.len()).unwrap_or(u32::MAX);
            let count = if client.is_some() { site.count.div_ceil(callers) } else { site.count };
            let most = if site.window == ClientWindow::Await { 60 } else { 4 };
            (Duration::ZERO, self.draw.below(count.min(most)))
        };
        let acquires = site.recurs && self.calibration.reaches(ClientWindow::Acquire);
        let holder = (acquires && client.is_none() && self.draw.chance(50)).then_some(true);
        let on = Some(site.window);
        let call = site.call.clone();
        let skip = (skip > 0).then_some(skip);
        let lasts = self.span();
        self.push(
            at,
            &ClientFault { on, call, holder, skip, ..ClientFault::new(action, lasts, client) },
        );
    }

    fn episodes(&self) -> Vec<Episode> {
        use ClientAction::{
            ClockBack, ClockForward, CutOff, Disconnect, HalfOpen, Kill, Pause, Stop,
        };
        let mut all = Vec::from([Pause, Kill, CutOff, Disconnect].map(Episode::Any));
        all.extend((self.limits.members > 1).then_some(Episode::LoseMember));
        all.extend(self.calibration.handles_stop().then_some(Episode::Any(Stop)));
        if self.clients.len() > 1 {
            all.extend([Some(Kill), Some(Disconnect), Some(Pause), None].map(Episode::Together));
        }
        if self.calibration.reaches(ClientWindow::Clock) {
            all.extend([ClockBack, ClockForward].map(Episode::ClockStep));
        }
        if self.calibration.reaches(ClientWindow::TryCall) {
            all.push(Episode::Last(ClientAction::HangCalls));
        }
        if self.calibration.reaches(ClientWindow::Send) {
            all.push(Episode::Last(HalfOpen));
        }
        if !self.calibration.callers(&WATCHES).is_empty() {
            all.extend([Disconnect, HalfOpen].map(Episode::BrokenWatch));
        }
        all
    }

    fn add_episode(&mut self, episode: Episode) {
        let at = self.early_moment();
        // Without a client's name, the fault hits the client that acquired last.
        let is_named = !self.calibration.reaches(ClientWindow::Acquire) || self.draw.chance(40);
        let client = is_named.then(|| self.draw.pick(self.clients));
        let lasts = self.span();
        match episode {
            Episode::Any(action) => self.push(at, &ClientFault::new(action, lasts, client)),
            Episode::Last(action) => {
                let lasts = self.limits.until / 10;
                let at = self.limits.until.saturating_sub(lasts);
                self.push(at, &ClientFault::new(action, Span(lasts), client));
            }
            Episode::Together(common) => {
                let draw = &mut self.draw;
                let until = self.limits.until;
                self.steps.extend(crate::generate::clients::correlated(
                    draw,
                    self.clients,
                    until,
                    common,
                ));
            }
            Episode::LoseMember => {
                let from = Some(self.draw.member(self.limits.members));
                let cut_off = ClientFault::new(ClientAction::CutOff, lasts, client);
                self.push(at, &ClientFault { from, ..cut_off });
            }
            // A clock step misleads a client most while the client cannot renew.
            Episode::ClockStep(action) => {
                let on = Some(ClientWindow::Clock);
                let holder = client.is_none().then_some(true);
                let cut_off = ClientFault::new(ClientAction::CutOff, lasts, client.clone());
                if self.draw.chance(70) {
                    let before = at.saturating_sub(self.draw.span_ms(1, 2_000));
                    self.push(before, &ClientFault { on, holder, ..cut_off });
                }
                self.push(at, &ClientFault::new(action, lasts, client));
            }
            Episode::BrokenWatch(action) => {
                let client = Some(self.draw.pick(&self.calibration.callers(&WATCHES)));
                let fault = ClientFault::new(action, lasts, client);
                servers::break_streams(&mut self.draw, at, &fault, self.limits.until, self.steps);
            }
        }
    }

    fn cluster_faults(&self) -> Vec<ClusterFault> {
        let kinds = member_faults().filter(|it| self.limits.members > 1 || !it.is_link_fault());
        let mut all = Vec::from_iter(kinds.map(ClusterFault::Member));
        if self.has_servers {
            all.extend(ServerFault::ALL.map(ClusterFault::Server));
        }
        all
    }

    /// A time that leaves room for a long fault.
    fn early_moment(&mut self) -> Duration {
        let quarters = self.draw.pick(&[3, 3, 4]);
        self.draw.moment(self.limits.until * quarters / 4)
    }

    /// Draws a fault's duration. Most bugs need a fault that outlasts a lease.
    fn span(&mut self) -> Span {
        let ttls = Vec::from_iter(
            self.calibration.ttls().filter(|ttl| can_outlast(self.limits.until, *ttl)),
        );
        if !ttls.is_empty() && self.draw.chance(25) {
            let ttl = self.draw.pick(&ttls);
            return Span(ttl + EXPIRY_MARGIN + self.draw.moment(ttl / 2 + EXPIRY_MARGIN));
        }
        let longest = longest_fault_ms(self.limits.until);
        let shortest = self.draw.pick(&[100, longest / 2, longest / 2]);
        Span(self.draw.span_ms(shortest, longest))
    }

    fn push(&mut self, at: Duration, fault: &ClientFault) {
        self.steps.push(client_step(at, fault));
    }
}

/// Whether a fault that starts early can outlast a lease, and still end by `until`.
pub(super) fn can_outlast(until: Duration, ttl: Duration) -> bool {
    ttl.saturating_add(EXPIRY_MARGIN) <= until * 7 / 8
}

/// Returns the kinds of member faults. The engine tolerates them all: none loses a disk, restores a backup or steps a
/// clock.
pub(super) fn member_faults() -> impl Iterator<Item = FaultKind> {
    use FaultKind::{Block, Crash, Delay, Isolate, Kill, Noise, Partition, Pause, SlowDisk, Stop};
    [Crash, Kill, Stop, Pause, SlowDisk, Isolate, Partition, Block, Delay, Noise].into_iter()
}
