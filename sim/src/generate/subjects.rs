//! Short scenarios about one subject. A swarm of all faults rarely keeps one mechanism busy, and reaches its windows
//! only by luck. Here the settings and the clients open those windows all the time, and a few kinds of faults hit them
//! repeatedly.

use std::time::Duration;

use lessor::internal::knobs::{EXPIRED_BATCHES, WATCH_CAPACITY};
use lessor::{Item, LeaseId, LeaseOrder, MemberId, Request, Ttl};
use strum::VariantArray as _;

use super::clients::add_focused_recipes;
use super::draw::Draw;
use super::raft::{deploy, rate};
use super::swarm::faults::{self, Limits};
use super::swarm::{draw_settings, fit_duration, workload};
use super::{step, to_leader, triggers, whole_millis};
use crate::scenario::operation::{Activity, Procedure};
use crate::scenario::trigger::{Related, Window};
use crate::scenario::{
    Delays, Fault, FaultKind, Herd, Instruction, Need, PartName, Policy, Script, ScriptStep, Span,
    Then,
};

#[derive(Clone, Copy, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub(super) enum Subject {
    Checkpoints,
    Deadlines,
    Subscribers,
    /// Nothing happens for a long time, so only timers make progress.
    Silence,
    Storage,
    Locks,
    /// One window is held open repeatedly, and a different input may arrive in it each time.
    Overlaps,
}

pub(super) fn generate(seed: u64, subject: Subject, is_raft: bool) -> Script {
    use Subject::*;
    let draw = &mut Draw::stream(seed, "focus");
    let until = match subject {
        Silence => draw.span(10, 16),
        Locks | Overlaps => draw.span(6, 9),
        Checkpoints | Deadlines | Subscribers | Storage => draw.span(4, 6),
    };
    let members = if is_raft { 3 } else { draw.weighted(&[(2, 1), (1, 2), (5, 3)]) };
    let mut scenario = draw_settings(seed, members, until, Duration::from_secs(1));
    scenario.story = format!("Drawn from seed {seed}. Its subject is {subject}.");
    scenario.store = PartName::JOURNAL;
    scenario.upkeep.election_timeout = Some(Duration::from_millis(500));
    scenario.log = Delays {
        commit: draw.span_ms(1, 100),
        apply: draw.span_ms(1, 100),
        confirm: draw.span_ms(1, 100),
    };
    if subject == Overlaps && (is_raft || draw.chance(20)) {
        scenario.store = PartName::REDB;
    }
    let mut focus = Focus { draw, scenario, until };
    focus.arrange(subject);
    if is_raft {
        focus.scenario = focus.scenario.on_log(PartName::RAFT);
        deploy(focus.draw, &mut focus.scenario, false);
    }
    if subject == Overlaps {
        focus.overlap();
    } else if subject == Storage && !is_raft && Draw::stream(seed, "restore").chance(15) {
        focus.restore_repeatedly();
    } else {
        focus.disturb(subject);
    }
    if !is_raft && matches!(subject, Checkpoints | Deadlines) {
        focus.use_database_server(&mut Draw::stream(seed, "database"));
    }
    focus.finish()
}

#[expect(clippy::wildcard_enum_match_arm, reason = "each method singles out a few")]
impl Subject {
    /// Returns the windows that the subject opens, the requests to send in them, and the faults that matter to it.
    fn targets(self) -> (&'static [Window], &'static [Related], &'static [FaultKind]) {
        use FaultKind::*;
        use Related::{
            Attach, Claim, Demote, Detach, Grant, GrantNew, Lookup, Promote, Renew, Revoke,
        };
        use Window::{
            Checkpoint, Commit, Deletion, Demotion, Expiry, Open, ReadIndex, WaitingRenew,
        };
        match self {
            Self::Checkpoints => (
                &[Checkpoint, Checkpoint, Checkpoint, Demotion],
                &[Promote, Promote, Demote, Renew, Renew, Revoke],
                &[Depose, Isolate, Isolate, Delay, Lose],
            ),
            Self::Deadlines => (
                &[Expiry, WaitingRenew, ReadIndex],
                &[Renew, Renew, Grant, Lookup, Promote],
                &[Delay, Starve, Pause, Lose, Depose, SlowDisk],
            ),
            Self::Storage => (
                &[Commit, Commit, Deletion, Open],
                &[Attach, Detach, Claim, Revoke, Grant, GrantNew],
                &[
                    Crash, Kill, Stop, Stop, Abort, FailSync, FullDisk, SlowDisk, SlowDisk, Rot,
                    Rot, PutBack,
                ],
            ),
            Self::Silence => (&[], &[], &[Pause, Jump, Kill]),
            _ => (&[], &[], &[Depose, Kill, Isolate]),
        }
    }
}

struct Focus<'a> {
    draw: &'a mut Draw,
    scenario: Script,
    /// The end of the faults.
    until: Duration,
}

impl Focus<'_> {
    /// Chooses the settings and the clients.
    fn arrange(&mut self, subject: Subject) {
        self.scenario.config.all.min_ttl = Ttl::from_millis(250);
        match subject {
            Subject::Checkpoints => {
                self.scenario.config.all.checkpoint_interval = self.draw.span_ms(100, 400);
                let ttl = self.draw.span(2, 4);
                let every = self.draw.span_ms(200, 600);
                self.herd(3, ttl, Some(every));
                self.herd(3, Duration::from_millis(1_500), None);
            }
            Subject::Deadlines => self.deadlines(),
            Subject::Subscribers => self.subscribers(),
            Subject::Silence => self.silence(),
            Subject::Storage => self.storage(),
            Subject::Overlaps => self.overlaps(),
            Subject::Locks => {
                self.scenario.config.all.queue = lessor::Config::default().queue;
                self.scenario.log.apply = whole_millis(self.scenario.log.apply / 4);
                if self.draw.chance(40) {
                    self.lower(&WATCH_CAPACITY, 2);
                }
                add_focused_recipes(self.draw, &mut self.scenario);
            }
        }
    }

    /// Renews arrive just before and after their deadlines, and some of them time out at the client.
    fn deadlines(&mut self) {
        self.scenario.log.confirm = self.draw.span_ms(50, 400);
        let ttl = self.draw.span_ms(500, 1_500);
        let every = whole_millis(ttl * (85 + self.draw.below(25)) / 100);
        let timeout = self.draw.chance(60).then(|| self.draw.span_ms(50, 500));
        self.herd(6, ttl, Some(every)).timeout = timeout;
        for id in (7..19).filter_map(LeaseId::new) {
            let at = self.draw.moment(self.until - ttl);
            self.add(at, to_leader(Request::Grant { id: Some(id), ttl: ttl.into() }));
            let timeout = self.draw.chance(50).then(|| self.draw.span_ms(20, 300));
            let request = Request::Renew { id };
            let early = self.draw.span_ms(0, 100);
            let renew = Instruction::Request {
                request,
                member: None,
                client: None,
                expected: None,
                timeout,
                until: None,
            };
            self.add(at + ttl + self.scenario.log.commit - early, renew);
        }
    }

    /// A subscriber's buffer fills, and the subscriber then resumes reading or disconnects.
    fn subscribers(&mut self) {
        self.lower(&EXPIRED_BATCHES, 3);
        self.scenario.config.all.subscriber_patience = self.draw.span_ms(100, 2_000);
        self.scenario.config.all.revoke_rate = lessor::Config::default().revoke_rate;
        for _ in 0..=self.draw.below(2) {
            let at = self.draw.moment(self.until / 4);
            let span = Some(Span(self.draw.span(1, 4)));
            let then = self.draw.pick(&[Then::Read, Then::Read, Then::Leave]);
            for member in self.members() {
                self.add(at, Instruction::Fault(Fault::Subscribe { member, span, then }));
            }
        }
        let ttl = self.draw.span_ms(300, 1_000);
        let over = self.until * 3 / 4;
        let herd = self.herd(15, ttl, None);
        herd.leases += 10;
        herd.over = over;
        if self.draw.chance(60) {
            // Another timer fires while expiry is held back.
            self.scenario.config.all.checkpoint_interval = self.draw.span_ms(100, 400);
            self.herd(2, self.until, None);
        }
    }

    fn silence(&mut self) {
        if self.draw.chance(50) {
            self.scenario.store = PartName::REDB_KEYS;
            faults::refuse_deletions(self.draw, self.until, &mut self.scenario);
            faults::keep_only_owners(&mut self.scenario);
            self.scenario.herds[0].leases = self.scenario.herds[0].leases.min(20);
        } else if self.draw.chance(40) {
            let ttl = self.draw.span(4, 10);
            self.herd(3, ttl, None);
        } else {
            self.suspend();
        }
    }

    /// The whole cluster is suspended while a backlog of leases is due, and keeps its leader.
    fn suspend(&mut self) {
        self.scenario.upkeep.election_timeout = Some(Duration::from_secs(8));
        self.scenario.config.all.revoke_rate = rate(self.draw.pick(&[1, 3, 7]));
        let ttl = self.draw.span_ms(500, 1_000);
        let herd = self.herd(10, ttl, None);
        herd.leases += 10;
        herd.start = ttl;
        let at = 2 * ttl + herd.over;
        let span = Span(self.draw.span_ms(4_000, 7_000));
        for member in self.members() {
            self.add(at, Instruction::Fault(Fault::Pause { member, span }));
        }
    }

    /// Leases with items come and go, on members whose settings differ.
    fn storage(&mut self) {
        self.scenario.store = PartName::REDB;
        for id in (7..10 + i64::from(self.draw.below(6))).filter_map(LeaseId::new) {
            let items = vec![Item::from(format!("{id}/a")), self.draw.pick(&["a", "b"]).into()];
            let mut at = self.draw.moment(self.until);
            let ttl = self.draw.span_ms(250, 20_000).into();
            self.add(at, to_leader(Request::Grant { id: Some(id), ttl }));
            for request in [Request::Attach { id, items }, Request::Revoke { id }] {
                at += self.draw.span_ms(100, 1_000);
                self.add(at, to_leader(request));
            }
        }
        workload::host_commands(self.draw, self.until, &mut self.scenario);
        self.scenario.config.all.request_timeout = self.draw.span(2, 5);
        for member in self.members() {
            let min_ttl = self.draw.span_ms(250, 4_000);
            if self.draw.chance(40) {
                let config = self.scenario.config.all.clone().with_min_ttl(min_ttl);
                self.scenario.config.own.insert(member, config);
            }
        }
        let member = self.draw.member(self.scenario.members);
        let at = self.draw.moment(self.until);
        let count = self.draw.pick(&[4, 8, 16]);
        self.add(at, Activity::Admin(Procedure::ReopenAtFsyncs { count }).at(member, None));
    }

    /// Opens every window again and again: leases with several items are granted, checkpointed, listed, renewed too late
    /// and revoked, while the leader changes and members stop.
    fn overlaps(&mut self) {
        let config = &mut self.scenario.config.all;
        config.chunk_size = rate(self.draw.pick(&[1, 2]));
        config.checkpoint_interval = self.draw.span_ms(200, 500);
        config.request_timeout = self.draw.span(1, 5);
        self.scenario.forwards = self.scenario.members > 1 && self.draw.chance(40);
        self.herd(2, Duration::from_secs(3), Some(Duration::from_millis(900)));
        let ttl = Duration::from_millis(400);
        for (id, turn) in (7..).filter_map(LeaseId::new).zip(1..self.until.as_secs() * 2) {
            let at = Duration::from_millis(500 * turn);
            let items =
                Vec::from_iter((0..6).map(|item| Item::from(format!("{}/{item}", turn % 3))));
            self.add(at, to_leader(Request::Grant { id: Some(id), ttl: ttl.into() }));
            self.add(at + Duration::from_millis(1), to_leader(Request::Attach { id, items }));
            let late = at + ttl + self.scenario.log.commit + self.draw.span_ms(1, 100);
            self.add(late, to_leader(Request::Renew { id }));
        }
    }

    fn overlap(&mut self) {
        let log = self.scenario.log_name.clone();
        let exists = |window: &Window| log == PartName::RAFT || !window.needs_raft();
        let on = self.draw.pick(&Vec::from_iter(Window::VARIANTS.iter().copied().filter(exists)));
        let operations = if self.scenario.store == PartName::JOURNAL { 3 } else { 24 };
        let limits = &Limits { members: self.scenario.members, until: self.until, operations };
        for second in 1..self.until.as_secs() {
            let at = Duration::from_secs(second);
            let trigger = triggers::overlap(self.draw, on, &log, limits);
            self.add(at, trigger);
            self.open(on, at + Duration::from_millis(10));
        }
    }

    /// Opens a window that the clients do not.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the clients open the others")]
    fn open(&mut self, window: Window, at: Duration) {
        let member = self.draw.member(self.scenario.members);
        let restart = (Duration::from_millis(600), Instruction::Fault(Fault::Restart { member }));
        let now = |action| (Duration::ZERO, action);
        let steps = match window {
            Window::Open | Window::Stop => {
                vec![now(Instruction::Fault(Fault::Stop { member })), restart]
            }
            Window::Election
            | Window::Promotion
            | Window::Demotion
            | Window::Vote
            | Window::Handover => {
                vec![now(Instruction::request(Some(member), Request::Promote))]
            }
            Window::Listing => {
                let order = self.draw.pick(&[LeaseOrder::Id, LeaseOrder::Expiry]);
                vec![now(to_leader(Request::Leases { order, after: None, limit: 5 }))]
            }
            Window::Pause => {
                vec![now(Instruction::Fault(Fault::Pause {
                    member,
                    span: Span(self.draw.span_ms(100, 700)),
                }))]
            }
            Window::Snapshot | Window::SnapshotSend | Window::SnapshotReceive => {
                self.scenario.upkeep.compact_every =
                    (self.scenario.log_name == PartName::MODELLED).then_some(2);
                self.scenario.deployment.keep = 1;
                vec![now(Instruction::Fault(Fault::Kill { member })), restart]
            }
            _ => Vec::new(),
        };
        steps.into_iter().for_each(|(after, action)| self.add(at + after, action));
    }

    /// Aims at the subject's windows, and repeats a kind of fault or two.
    fn disturb(&mut self, subject: Subject) {
        let (windows, requests, kinds) = subject.targets();
        let Self { draw, scenario, until } = self;
        let operations = if scenario.store == PartName::JOURNAL { 3 } else { 24 };
        let limits = &Limits { members: scenario.members, until: *until, operations };
        for _ in 0..if windows.is_empty() { 0 } else { 1 + draw.below(3) } {
            let on = draw.pick(windows);
            let trigger = triggers::repeated(draw, on, requests, kinds, limits);
            scenario.steps.push(step(draw.moment(*until / 2), trigger));
        }
        let is_disturbed = draw.chance(if windows.is_empty() { 30 } else { 85 });
        for _ in 0..if is_disturbed { 1 + draw.below(2) } else { 0 } {
            let kind = draw.pick(kinds);
            for _ in (0..=draw.below(3)).filter(|_| limits.members > 1 || !kind.is_link_fault()) {
                kind.inject(draw, limits, &mut scenario.steps);
            }
        }
        let has_snapshots = matches!(subject, Subject::Storage | Subject::Locks);
        if has_snapshots && scenario.offers(&[Need::ModelledLog, Need::Peers]) && draw.chance(40) {
            let trigger = triggers::snapshots(draw, limits);
            scenario.steps.push(step(draw.moment(*until / 2), trigger));
        }
    }

    /// The cluster is restored from one copy again and again, so terms and indexes repeat. Generated lease IDs must not.
    fn restore_repeatedly(&mut self) {
        let member = self.draw.member(self.scenario.members);
        self.add(self.until / 8, Instruction::Fault(Fault::CopyDisk { member }));
        for at in [self.until / 4, self.until * 5 / 8] {
            self.add(at, Instruction::Fault(Fault::Restore { member }));
        }
        for turn in 1..32 {
            let grant = Request::Grant { id: None, ttl: self.until.into() };
            self.add(whole_millis(self.until * turn / 32), to_leader(grant));
        }
    }

    /// Sometimes the members' stores lose their locks or commit late. Each engine that ends of that is restarted.
    fn use_database_server(&mut self, draw: &mut Draw) {
        if !draw.chance(25) {
            return;
        }
        for _ in 0..=draw.below(3) {
            let loses_lock = draw.pick(&[true, false]);
            // Member 1 is the first leader.
            let member =
                if draw.chance(50) { MemberId(1) } else { draw.member(self.scenario.members) };
            let span = draw.span_ms(300, 1_000);
            let at = draw.moment(self.until - span);
            let fault = if loses_lock {
                Fault::LoseLock { member, span: Some(Span(span)) }
            } else {
                Fault::LateCommit { member, unfenced: false, span: Some(Span(span)) }
            };
            self.add(at, Instruction::Fault(fault));
            self.add(at + span, Instruction::Fault(Fault::Restart { member }));
        }
    }

    fn finish(self) -> Script {
        let mut scenario = self.scenario;
        let log = scenario.log_name.clone();
        scenario.steps.retain_mut(|ScriptStep { action, .. }| {
            if let Instruction::Fault(Fault::Trigger(spec)) = action {
                spec.faults.retain(|fault| fault.is_possible_on(&log));
            }
            action.fault().is_none_or(|fault| fault.is_possible_on(&log))
        });
        scenario.steps.sort_by_key(|step| step.at);
        fit_duration(&mut scenario);
        scenario
    }

    /// Adds up to `most` clients with a lease each.
    fn herd(&mut self, most: u32, ttl: Duration, renew_every: Option<Duration>) -> &mut Herd {
        let (name, first_lease) = [("herd", 1_000), ("flock", 100_000)][self.scenario.herds.len()];
        self.scenario.herds.push(Herd {
            name: name.to_owned(),
            leases: 1 + self.draw.below(most),
            first_lease: LeaseId::new(first_lease).expect("it is not 0"),
            ttl: ttl.into(),
            start: self.draw.moment(self.until / 4),
            over: self.draw.span_ms(1, 1_000),
            renew_every,
            until: Some(self.until),
            items: self.draw.below(2),
            timeout: None,
            keep_alive: false,
            drift_ppm: None,
            policy: Policy::Plain,
            has_one_endpoint: false,
        });
        self.scenario.herds.last_mut().expect("it was just added")
    }

    fn lower(&mut self, knob: &lessor::internal::knobs::Knob, most: u32) {
        let value = 1 + self.draw.below(most) as usize;
        self.scenario.deployment.knobs.insert(knob.name.to_owned(), value);
    }

    fn members(&self) -> impl Iterator<Item = MemberId> + use<> {
        (1..=self.scenario.members.into()).map(MemberId)
    }

    fn add(&mut self, at: Duration, action: Instruction) {
        self.scenario.steps.push(step(at, action));
    }
}
