//! Incidents and procedures on an otherwise healthy Raft cluster, which must therefore stay available.

use std::time::Duration;

use lessor::internal::knobs::Knob;
use lessor::{LeaseId, MemberId, Request, Ttl};
use lessor_raft::internal::knobs::MAX_ROW_BYTES;
use strum::VariantArray as _;

use super::{limits, rate};
use crate::generate::draw::Draw;
use crate::generate::triggers::{abort_at_reconfiguration, aim_at};
use crate::generate::{step, to_leader};
use crate::scenario::operation::{Activity, LogEdit, Procedure, Rebuild, Workload};
use crate::scenario::trigger::Window;
use crate::scenario::{Fault, Instruction, ScriptStep, Span, Unsynced};

/// The length of an episode: twice as long as a failover may take.
pub(super) const EPISODE: Duration = Duration::from_secs(8);

#[derive(Clone, Copy)]
enum Incident {
    SlowDisk,
    SlowFollowers,
    ThrottledDisk,
    FailedFsyncs,
    HangBeforeSnapshot,
    HangWithoutQuorum,
    OneWayPartition,
    UnawareLeader,
    ReplacedTail,
    LaggingFollower,
    OvertakenCommand,
    RollingRestart,
    Demotion,
}

const INCIDENTS: [(u32, Incident); 13] = [
    (4, Incident::SlowDisk),
    (4, Incident::SlowFollowers),
    (2, Incident::ThrottledDisk),
    (2, Incident::FailedFsyncs),
    (2, Incident::HangBeforeSnapshot),
    (2, Incident::HangWithoutQuorum),
    (2, Incident::OneWayPartition),
    (4, Incident::UnawareLeader),
    (4, Incident::ReplacedTail),
    (3, Incident::LaggingFollower),
    (1, Incident::OvertakenCommand),
    (4, Incident::RollingRestart),
    (2, Incident::Demotion),
];

pub(super) struct Plan<'a> {
    draw: &'a mut Draw,
    pub(super) members: u8,
    max_log_bytes: u32,
    /// The start of the current episode.
    pub(super) start: Duration,
    pub(super) steps: Vec<ScriptStep>,
    /// Whether the cluster has no clients.
    pub(super) is_idle: bool,
    /// Whether the members' stores may defer commits.
    pub(super) defers_commits: bool,
    /// The knobs that must have their minimum value.
    pub(super) lowest: Vec<Knob>,
}

impl<'a> Plan<'a> {
    /// Draws one or two episodes.
    pub(super) fn draw(
        draw: &'a mut Draw,
        members: u8,
        max_log_bytes: u32,
        datagrams: bool,
    ) -> Self {
        // Some clusters are idle, so that the members must detect problems which a new entry would otherwise reveal.
        let start = draw.span_ms(500, 2_500);
        let is_idle = draw.chance(15);
        let mut plan = Self {
            draw,
            members,
            max_log_bytes,
            start,
            steps: Vec::new(),
            is_idle,
            defers_commits: true,
            lowest: Vec::new(),
        };
        match plan.draw.below(20) {
            0 => plan.incident(),
            1..4 => plan.routine(),
            _ => {}
        }
        if plan.draw.chance(15) {
            let member = plan.draw.member(members);
            plan.add(2_000, Activity::Client(Workload::Oversized {}).at(member, None));
        }
        match plan.draw.below(20) {
            _ if datagrams => plan.catch_up(),
            0..10 => plan.incident(),
            10 | 11 => plan.catch_up(),
            _ => plan.procedure(),
        }
        plan
    }

    /// Promotes a random member, and waits until its leadership has settled. Returns that leader and a follower.
    fn settle(&mut self) -> (MemberId, MemberId) {
        let leader = self.draw.member(self.members);
        self.add(0, Instruction::request(Some(leader), Request::Promote));
        self.start += self.draw.span_ms(5_300, 5_800);
        (leader, self.draw.other(leader, self.members))
    }

    /// Adds an episode in which nothing fails, so that the bounds on latency and traffic apply.
    fn routine(&mut self) {
        let (leader, follower) = self.settle();
        if self.draw.chance(50) {
            let member = self.draw.pick(&[leader, follower]);
            self.fault(0, Fault::Descriptors { member, limit: 100, span: Some(Span(EPISODE)) });
        }
        self.admin(0, leader, Procedure::Mistakes {});
        self.admin(1_500, follower, Procedure::Mistakes {});
        self.start += Duration::from_secs(3);
    }

    /// A follower returns after 4 s of writes, over a slow link.
    fn fall_behind(&mut self, follower: MemberId) {
        self.fault(0, Fault::Kill { member: follower });
        self.load(0);
        self.fault(4_000, Fault::Restart { member: follower });
        self.throttle(follower);
    }

    /// A follower falls behind, and faults interrupt it while it catches up.
    fn catch_up(&mut self) {
        let (leader, follower) = self.settle();
        self.fall_behind(follower);
        for _ in 0..1 + self.draw.below(3) {
            let at_ms = 4_000 + u64::from(self.draw.below(3_000));
            let member = self.draw.pick(&[leader, follower]);
            let span = self.draw.span_ms(100, 2_000);
            let (from, to) = self.draw.pick(&[(leader, follower), (follower, leader)]);
            match self.draw.below(6) {
                0 => self.fault(at_ms, Fault::Reset { member, span: None }),
                1 => self.fault(3_900, Fault::FullSpool { member: leader, span: Some(Span(span)) }),
                2 => self.add(at_ms, to_leader(Request::Demote)),
                3 => self.fault(at_ms, Fault::Block { from, to, span: Some(Span(span)) }),
                4 => {
                    let span = Some(Span(span * 2));
                    self.fault(
                        4_000,
                        Fault::Noise { loss_ppm: 100_000, duplicate_ppm: 50_000, span },
                    );
                }
                _ => {
                    self.fault(at_ms, Fault::Kill { member });
                    self.fault(at_ms + 200, Fault::Restart { member });
                }
            }
        }
        self.rehearse_rebuild();
        let on = self.draw.pick(&[Window::SnapshotSend, Window::SnapshotReceive, Window::Snapshot]);
        self.maybe_aim_at(on, 40);
        self.end_episode();
    }

    /// Adds an incident: a fault that lasts longer than a failover may take.
    fn incident(&mut self) {
        let (leader, follower) = self.settle();
        let member = self.draw.pick(&[leader, follower]);
        let by = Span(EPISODE);
        let span = Some(by);
        match self.draw.weighted(&INCIDENTS) {
            Incident::ReplacedTail => self.replace_tail(leader),
            Incident::FailedFsyncs => {
                // A write lost by a failed fsync must not count for a quorum. Reopen the disks soon, because the next
                // checkpoint would hide the loss.
                self.load(0);
                for member in self.all() {
                    let unsynced = Unsynced::Drop;
                    self.fault(1_000, Fault::FailSync { member, count: 1, unsynced });
                    self.fault(3_000, Fault::Restart { member });
                }
                for at_ms in [1_030, 1_070, 1_130] {
                    self.add(at_ms, Activity::Admin(Procedure::Reopen {}).once());
                }
            }
            Incident::HangBeforeSnapshot => {
                // Only the snapshot that a follower needs can show that the leader's disk hangs.
                self.is_idle = true;
                self.fault(0, Fault::Kill { member: follower });
                self.load_for(0, Duration::from_secs(3));
                self.hang(3_900, leader);
                self.fault(4_000, Fault::Restart { member: follower });
                self.start += Duration::from_secs(4);
            }
            Incident::HangWithoutQuorum => {
                // The leader's disk hangs while the other members form no quorum against which to compare it.
                self.is_idle = true;
                self.fault(
                    0,
                    Fault::Isolate { member: follower, span: Some(Span(Duration::from_secs(3))) },
                );
                self.hang(500, leader);
                self.load_for(600, Duration::from_millis(500));
                self.start += Duration::from_secs(3);
            }
            Incident::SlowDisk => {
                self.fault(
                    0,
                    Fault::SlowDisk { member, by, span: Some(Span(Duration::from_secs(1))) },
                );
                self.load(0);
            }
            Incident::SlowFollowers => {
                let shortest = self.draw.pick(&[1_000, 3_000, 3_000]);
                let by = Span(self.draw.span_ms(shortest, 4_000));
                for member in self.all().filter(|member| *member != leader) {
                    self.fault(0, Fault::SlowDisk { member, by, span: Some(Span(EPISODE / 2)) });
                }
                self.load_for(0, Duration::from_secs(2));
            }
            Incident::UnawareLeader => self.depose_unaware(leader),
            Incident::OneWayPartition => {
                let is_inbound = self.draw.chance(50);
                for other in self.all().filter(|other| *other != member) {
                    let (from, to) = if is_inbound { (other, member) } else { (member, other) };
                    self.fault(0, Fault::Block { from, to, span });
                }
            }
            Incident::OvertakenCommand => {
                // A snapshot overtakes a large command that a starved follower is still applying.
                let id = LeaseId::new(700_000).expect("it is not 0");
                let items = (0..200).map(|item| format!("large/{item:03}").into()).collect();
                self.add(0, to_leader(Request::Grant { id: Some(id), ttl: Ttl::from_secs(30) }));
                self.add(100, to_leader(Request::Attach { id, items }));
                self.fault(
                    0,
                    Fault::Starve { member: follower, by: Span(Duration::from_millis(100)), span },
                );
                self.fault(
                    1_000,
                    Fault::Isolate { member: follower, span: Some(Span(EPISODE / 4)) },
                );
                self.load(0);
            }
            Incident::LaggingFollower => self.fall_behind(follower),
            Incident::RollingRestart => {
                for (turn, member) in (0..)
                    .zip([leader].into_iter().chain(self.all().filter(|member| *member != leader)))
                {
                    self.fault(turn * 2_000, Fault::Stop { member });
                    self.fault(turn * 2_000 + 1_200, Fault::Restart { member });
                }
            }
            Incident::Demotion => self.add(0, to_leader(Request::Demote)),
            Incident::ThrottledDisk => {
                let bytes_per_second = rate(20_000 << self.draw.below(6));
                self.fault(
                    0,
                    Fault::ThrottleDisk { member, bytes_per_second, span: Some(Span(EPISODE / 2)) },
                );
                self.load(0);
            }
        }
        self.rehearse_rebuild();
        let on = self.draw.pick(&[Window::Vote, Window::Vote, Window::Handover]);
        self.maybe_aim_at(on, 25);
        self.end_episode();
    }

    /// A leader resumes after its successor has revoked a lease, and finds requests about that lease waiting.
    fn depose_unaware(&mut self, leader: MemberId) {
        let id = LeaseId::new(710_000).expect("it is not 0");
        self.add(0, to_leader(Request::Grant { id: Some(id), ttl: Ttl::from_secs(30) }));
        self.fault(100, Fault::Pause { member: leader, span: Span(EPISODE * 5 / 8) });
        if self.draw.chance(70) {
            self.fault(100, Fault::Isolate { member: leader, span: Some(Span(EPISODE * 3 / 4)) });
        }
        self.add(4_200, to_leader(Request::Revoke { id }));
        for request in [Request::Renew { id }, Request::Lookup { id }] {
            self.add(4_800, Instruction::request(Some(leader), request));
        }
    }

    /// An isolated leader persists a long tail of entries, which its successor replaces with a shorter one.
    fn replace_tail(&mut self, leader: MemberId) {
        self.is_idle = true;
        self.lowest.push(MAX_ROW_BYTES);
        self.fault(0, Fault::Isolate { member: leader, span: Some(Span(EPISODE / 2)) });
        for turn in 1..4 + u64::from(self.draw.below(8)) {
            let grant = Request::Grant { id: None, ttl: Ttl::from_secs(30) };
            self.add(turn * 30, Instruction::request(Some(leader), grant));
        }
        self.fault(6_000, Fault::Stop { member: leader });
        self.fault(7_000, Fault::Restart { member: leader });
    }

    /// An operator changes the cluster permanently. Member 1 stays, at its address.
    fn procedure(&mut self) {
        let second = MemberId(2);
        let last = MemberId(self.members.into());
        let leave = |member| Fault::Leave { member, loses_disk: false, gets_copy: false };
        match self.draw.weighted(&[(2, 0), (3, 1), (3, 2), (2, 3), (2, 4), (4, 5), (5, 6)]) {
            6 => {
                // A follower fails at each step of a replacement. Its slow disk makes it apply each change before it
                // has persisted it.
                let by = Span(self.draw.span_ms(100, 200));
                let span = Some(Span(EPISODE));
                self.add(0, Instruction::request(Some(MemberId(1)), Request::Promote));
                self.load(0);
                self.fault(1_000, Fault::SlowDisk { member: last, by, span });
                let trigger = abort_at_reconfiguration(self.draw, last);
                self.add(1_500, trigger);
                // A deferred commit is lost with the engine, and its entries are applied again.
                self.defers_commits = self.draw.chance(25);
                // Three voters remain.
                self.members = self.members.max(4);
                self.fault(2_500, leave(second));
                // Wait long enough for the cluster's status to settle.
                self.start += Duration::from_secs(8);
            }
            5 => {
                // A member returns with an empty disk, or with a copy from before its last restart.
                let gets_copy = self.draw.chance(60);
                self.is_idle |= self.draw.chance(60);
                self.start = self.start.max(Duration::from_secs(3));
                if self.draw.chance(60) {
                    self.add(1_500, Instruction::request(Some(second), Request::Promote));
                } else {
                    self.add(0, Instruction::request(Some(MemberId(1)), Request::Promote));
                    self.start += Duration::from_secs(1);
                }
                if gets_copy {
                    self.fault(0, Fault::CopyDisk { member: second });
                    self.fault(200, Fault::Kill { member: second });
                    self.fault(400, Fault::Restart { member: second });
                }
                self.fault(7_500, Fault::Leave { member: second, loses_disk: true, gets_copy });
                if self.draw.chance(30) {
                    // In a cluster of three, this member cannot be removed until member 2 has been.
                    self.fault(8_500, leave(last));
                }
                self.start += Duration::from_secs(6);
            }
            4 => {
                // A healthy member is replaced or retired.
                if self.draw.chance(50) {
                    self.add(0, Instruction::request(Some(second), Request::Promote));
                }
                if self.draw.chance(50) {
                    self.fault(1_000, Fault::Join { member: last });
                }
                self.fault(3_000, leave(second));
                if self.draw.chance(50) {
                    // Add load and slow disks, so that the membership change waits behind another disk write.
                    self.load(0);
                    let by = Span(self.draw.span_ms(100, 400));
                    let span = Some(Span(EPISODE));
                    for member in self.all() {
                        self.fault(0, Fault::SlowDisk { member, by, span });
                    }
                    self.start += Duration::from_secs(1);
                    self.maybe_aim_at(Window::Reconfiguration, 100);
                    self.start += Duration::from_secs(6);
                }
            }
            0 => {
                self.load(0);
                self.throttle(last);
                if self.draw.chance(50) {
                    let member = self.draw.pick(&[second, last]);
                    self.fault(3_000, Fault::Kill { member });
                }
                self.fault(4_000, Fault::Join { member: last });
            }
            1 => {
                if self.draw.chance(50) {
                    self.fault(0, Fault::Kill { member: second });
                } else {
                    for from in self.all().filter(|from| *from != second) {
                        self.fault(0, Fault::Block { from, to: second, span: None });
                    }
                }
                let member = self.draw.pick(&[second, last, last]);
                self.fault(4_000, leave(member));
            }
            2 => {
                self.admin(0, second, Procedure::Move {});
                self.admin(5_000, last, Procedure::Move {});
                self.add(10_000, Instruction::request(Some(last), Request::Promote));
                if self.draw.chance(60) {
                    // Restarted together, the two know each other's addresses only from the log.
                    self.start += Duration::from_secs(15);
                    for member in [second, last] {
                        self.fault(0, Fault::Kill { member });
                        self.fault(100, Fault::Restart { member });
                    }
                    self.fault(2_000, Fault::Kill { member: MemberId(1) });
                }
            }
            _ => {
                let member = self.draw.member(self.members);
                let from_backup = self.draw.chance(50);
                let how = Rebuild { from_backup, dry_run: false, edit_log: None };
                self.admin(6_000, member, Procedure::Rebuild(how));
            }
        }
        self.end_episode();
    }

    /// The operator tests a backup, or `leave_group` on a copy, in the middle of the episode.
    fn rehearse_rebuild(&mut self) {
        if self.draw.chance(50) {
            let member = self.draw.member(self.members);
            let from_backup = self.draw.chance(50);
            let edit_log = self.draw.chance(50).then(|| self.draw.pick(LogEdit::VARIANTS));
            let at_ms = self.draw.below(6_000).into();
            self.admin(
                at_ms,
                member,
                Procedure::Rebuild(Rebuild { from_backup, dry_run: true, edit_log }),
            );
        }
    }

    /// Hangs the member's disk: its next operation outlasts the episode.
    fn hang(&mut self, at_ms: u64, member: MemberId) {
        let by = Span(EPISODE * 3 / 2);
        let span = Some(Span(Duration::from_secs(1)));
        self.fault(at_ms, Fault::SlowDisk { member, by, span });
    }

    fn maybe_aim_at(&mut self, on: Window, percent: u32) {
        if self.draw.chance(percent) {
            let trigger = aim_at(self.draw, on, &limits(self.members));
            self.add(0, trigger);
        }
    }

    fn end_episode(&mut self) {
        let last = self.steps.iter().map(|step| step.at).max().unwrap_or_default();
        self.start = (self.start + EPISODE).max(last + Duration::from_secs(1));
    }

    /// Adds a write load, which either fills the log several times over or hardly at all.
    fn load(&mut self, at_ms: u64) {
        self.load_for(at_ms, Duration::from_secs(7));
    }

    fn load_for(&mut self, at_ms: u64, span: Duration) {
        let lease = 960_000 + i64::from(self.draw.below(1_000));
        let keys = self.draw.pick(&[4, 40]);
        let key_bytes = self.max_log_bytes / self.draw.pick(&[20, 400]);
        let lease = LeaseId::new(lease).expect("it is not 0");
        let every = Span(Duration::from_millis(100));
        let load = Workload::Load {
            lease,
            every,
            keys,
            key_bytes: key_bytes.try_into().expect("the log is small"),
        };
        self.add(at_ms, Activity::Client(load).at(MemberId(1), Some(Span(span))));
    }

    fn throttle(&mut self, member: MemberId) {
        let bytes_per_second = rate((self.max_log_bytes / 8) << self.draw.below(3));
        self.fault(0, Fault::Throttle { member, bytes_per_second, span: Some(Span(EPISODE)) });
    }

    fn all(&self) -> impl Iterator<Item = MemberId> + use<> {
        (1..=self.members.into()).map(MemberId)
    }

    fn fault(&mut self, at_ms: u64, fault: Fault) {
        self.add(at_ms, Instruction::Fault(fault));
    }

    fn admin(&mut self, at_ms: u64, member: MemberId, procedure: Procedure) {
        self.add(at_ms, Activity::Admin(procedure).at(member, None));
    }

    fn add(&mut self, at_ms: u64, action: Instruction) {
        self.steps.push(step(self.start + Duration::from_millis(at_ms), action));
    }
}
