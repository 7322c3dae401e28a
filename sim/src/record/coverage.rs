//! Coverage marks: situations that a campaign must reach. A mark that is never reached makes the
//! campaign vacuous, unless it is so rare that a healthy campaign misses it by chance (`Chance`).
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a mark is about a few kinds of events, and a new kind need not be one"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{
    Change, Command, Entry, Error, Item, LeaseId, LogIndex, Member, MemberId, MemberInput, Output,
    Request, RequestError, Response, Role, Ticket, Ttl,
};

use crate::env::disk::{DiskFailures, PowerCut};
use crate::env::raft::Note;
use crate::judge::oracle::Oracle;
use crate::judge::{Disturbance, Doing, Event, Exchange, GuardNews, Kind, Situation};
use crate::model::State;
use crate::record::reach::{Reach, number_of};
use crate::scenario::{Configs, CrashWhen, Fault, FaultKind, Need, Signed};

macro_rules! marks {
    ($($mark:ident $name:literal $what:literal $([$($need:ident)*])?)*) => {
        /// A situation that a campaign must reach.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub(crate) enum Mark {
            $(#[doc = $what] $mark,)*
        }

        /// All marks, with their names and descriptions.
        pub(crate) const MARKS: [(Mark, &str, &str); [$($name),*].len()] = [$((Mark::$mark, $name, $what),)*];

        /// The requirements of each mark, in the order of `MARKS`.
        pub(crate) const MARK_NEEDS: [&[Need]; MARKS.len()] = [$(&[$($(Need::$need),*)?],)*];
    };
}

marks! {
    TwoLeaders "two-leaders" "two members believed that they lead" [Peers]
    FencedRevoke "fenced-revoke" "a stale leader's revoke was rejected or overwritten" [ModelledLog]
    Overwritten "overwritten" "a newer leader overwrote uncommitted entries" [ModelledLog]
    Survived "survived" "entries of an earlier term were still to commit when a leader was elected" [ModelledLog]
    NotElected "not-elected" "a candidate was not elected" [ModelledLog]
    TookOver "took-over" "a different member was promoted" [Peers]
    GroupGrew "group-grew" "a new member became a voter" [Raft]
    GroupShrank "group-shrank" "a removed member was shut down" [Raft]
    Installed "installed" "a member installed a snapshot" [Peers]
    InstalledWithLeases "installed-with-leases" "a member with leases installed a snapshot" [Peers]
    InstalledInPart "installed-in-part" "a member installed a snapshot during a large command" [Peers Chance]
    Blocked "blocked" "a message was lost on a blocked link" [Peers Datagrams]
    Lost "lost" "a message was dropped at random" [Peers Datagrams]
    Slowed "slowed" "a message was overtaken on a slow link" [Peers]
    Doubled "doubled" "a message was duplicated" [Peers Datagrams]
    EntryAgain "entry-again" "a member was handed an entry that it had applied" [ModelledLog]
    TornWrite "torn-write" "a power cut tore a write"
    DroppedWrites "dropped-writes" "a power cut dropped writes"
    KeptWrites "kept-writes" "a power cut kept everything that was not synced"
    CutBeforePropose "cut-before-propose" "power was lost before a proposal"
    CutBeforeCommit "cut-before-commit" "power was lost before a commit"
    CutDuringCommit "cut-during-commit" "power was lost during a commit"
    CutAfterCommit "cut-after-commit" "power was lost between a commit and its acknowledgement"
    StoreBehind "store-behind" "a store opened behind the last commit that was handed to it"
    CommitGone "commit-gone" "a commit that the log had yet to make durable was lost" [LogInStore]
    FailedSync "failed-sync" "a failed fsync stopped a member"
    FullDisk "full-disk" "a full disk stopped a member"
    RotRefused "rot-refused" "a corrupt store was rejected" [LogDisk]
    RotHarmless "rot-harmless" "flipped bits left a store's content intact" [LogDisk]
    EmptyDisk "empty-disk" "a member came back with an empty disk" [Replication]
    OldDisk "old-disk" "a member came back with a store that was older" [Replication]
    Restored "restored" "all members were restored from a copy of the disk of one" [ModelledLog]
    AbortedInCommit "aborted-in-commit" "an engine was aborted with a commit in flight"
    LockedOut "locked-out" "a store was locked by another engine"
    CreatedAtOnce "created-at-once" "engines created the same store concurrently"
    HeldBySubscriber "held-by-subscriber" "a full subscriber held back expired batches" [Handle]
    Missed "missed" "a slow subscriber was notified of missed batches" [Handle Chance]
    HeldByHost "held-by-host" "a commit waited for a transaction of the host"
    KeysKept "keys-kept" "a host did not delete the keys of a lease that ended" [HostKeys]
    KeysDeletedLater "keys-deleted-later" "a host deleted keys of a lease that had ended before" [HostKeys]
    AllDown "all-down" "all members were down" [Peers]
    PrimaryPaused "primary-paused" "a primary was paused"
    PrimaryBack "primary-back" "the clock of a primary stepped back"
    PrimaryAhead "primary-ahead" "the clock of a primary stepped ahead"
    PrimaryStill "primary-still" "the clock of a primary stalled" [Chance]
    PromotedWithLeases "promoted-with-leases" "a member with leases was promoted"
    PromotedByOwnSettings "promoted-by-own-settings" "a member with settings of its own was promoted"
    PromotedFromCheckpoint "promoted-from-checkpoint" "a promotion started from what a checkpoint left"
    WaitedForBarrier "waited-for-barrier" "a leader had entries to apply before it could be promoted" [Peers]
    PromotedAgain "promoted-again" "a primary got a promote request"
    DemotedByLog "demoted-by-log" "a primary learnt of another leader"
    DemotedInDoubt "demoted-in-doubt" "a failed ReadIndex demoted a primary" [ModelledLog]
    WaitingRenewDemoted "waiting-renew-demoted" "a renew waited, and was answered by demotion"
    RenewTooLate "renew-too-late" "a renew waited for the revoke of its lease"
    ExpiredAgain "expired-again" "an expired lease came again, as its revoke was lost"
    FullBatch "full-batch" "an expired batch was as large as one may be" [Chance]
    ItemMoved "item-moved" "an item moved to another lease"
    ItemMovedFromExpiring "item-moved-from-expiring" "an item moved while its old lease was expiring"
    RenewedWhileExpiring "renewed-while-expiring" "a client tried to renew a lease that was expiring"
    RevokedByLesseeWhileExpiring "revoked-while-expiring" "a client revoked a lease that was expiring"
    Checkpointed "checkpointed" "a checkpoint was applied"
    CheckpointUnset "checkpoint-unset" "a checkpoint was overtaken by a renew"
    CheckpointOfGone "checkpoint-of-gone" "a checkpoint named a lease that was gone"
    RevokeOfGone "revoke-of-gone" "a revoke came for a lease that was gone"
    RangeOfMany "range-of-many" "a revoke deleted several items"
    Claimed "claimed" "free items were claimed"
    ClaimedAgain "claimed-again" "a lease claimed an item that it held already"
    ClaimRefused "claim-refused" "an item that was claimed was held by another lease"
    ClaimedFromRevoked "claimed-from-revoked" "an item was claimed that a revoked lease had held"
    HostCommand "host-command" "a host command was applied" [HostCommands]
    HostCommandRefused "host-command-refused" "a host command named a lease that was gone" [HostCommands]
    FoundAgain "found-again" "a repeated idempotent grant found its lease"
    ExistsRefused "exists-refused" "a grant of an id in use was refused"
    GrantedAnew "granted-anew" "an id was granted again after its revoke"
    PickedId "picked-id" "a member picked the id of a lease"
    MostTtl "most-ttl" "a lease got the maximum TTL"
    ExtremeId "extreme-id" "a lease had the minimum or the maximum ID"
    AnsweredUnknown "answered-unknown" "a request's outcome was unknown"
    AskedElsewhere "asked-elsewhere" "a client contacted a non-primary"
    Forwarded "forwarded" "a member forwarded a request to the leader" [Peers Handle]
    GaveUp "gave-up" "a client timed out"
    RequestLost "request-lost" "a request was lost in transit"
    AnswerLost "answer-lost" "a successful response was lost in transit"
    ServedElsewhere "served-elsewhere" "a client's retry succeeded at another member"
    GuardLost "guard-lost" "a guard lost its lease" [Handle]
    GuardOutlived "guard-outlived" "a guard survived a commit of 1 s or longer" [Handle Chance]
    Stalled "stalled" "a commit of a primary took 5 s or longer" [Chance]
    Crowded "crowded" "a member's request queue was full"
    ThousandLeases "thousand-leases" "a member held a thousand leases" [Chance]
    CoreEnding "core-ending" "only a majority healed" [Peers]
}

/// Counts how often a run reaches each of [`MARKS`].
#[derive(Clone, Debug)]
pub(crate) struct Coverage {
    counts: [u64; MARKS.len()],
    expiring: BTreeSet<LeaseId>,
    revoked: BTreeSet<LeaseId>,
    /// The index of each lease's last grant.
    granted: BTreeMap<LeaseId, LogIndex>,
    /// Items that a revoked lease held.
    freed: BTreeSet<Item>,
    renews: BTreeMap<(MemberId, Ticket), Duration>,
    config: Configs,
    /// The members that have applied a part of a large command.
    applying: BTreeSet<MemberId>,
    /// The kind of input that each member is handling.
    inputs: BTreeMap<MemberId, u32>,
    /// The members that consider themselves leader.
    leaders: BTreeSet<MemberId>,
    /// The member that was promoted last.
    promoted: Option<MemberId>,
    /// The live keep-alive guards, by lease.
    guards: BTreeMap<LeaseId, Guard>,
    reach: Reach,
}

/// A live keep-alive guard.
#[derive(Clone, Copy, Debug)]
struct Guard {
    /// The member to which the guard sends renews.
    member: Option<MemberId>,
    /// The end of that member's current or last stalled commit.
    stalled: Option<Duration>,
}

impl Coverage {
    /// Creates empty counts for members with these settings.
    #[must_use]
    pub(crate) fn new(config: &Configs) -> Self {
        Self {
            counts: [0; MARKS.len()],
            expiring: BTreeSet::new(),
            revoked: BTreeSet::new(),
            granted: BTreeMap::new(),
            freed: BTreeSet::new(),
            renews: BTreeMap::new(),
            config: config.clone(),
            applying: BTreeSet::new(),
            inputs: BTreeMap::new(),
            leaders: BTreeSet::new(),
            promoted: None,
            guards: BTreeMap::new(),
            reach: Reach::default(),
        }
    }

    /// Counts the marks that an event reaches. Call it before the oracle sees the event.
    pub(crate) fn observe(&mut self, event: &Event<'_>, oracle: &Oracle) {
        let primary = event.member.is_some_and(|member| oracle.is_primary(member));
        let state = event.member.and_then(|member| oracle.applied(member));
        match &event.kind {
            Kind::Log(note) => self.note(note),
            Kind::Committed(entry) => self.agreed(oracle.agreed_state(), entry),
            Kind::Disturbed { disturbance, .. } => match disturbance {
                Disturbance::Blocked => self.mark(Mark::Blocked),
                Disturbance::Lost => self.mark(Mark::Lost),
                Disturbance::Slowed => self.mark(Mark::Slowed),
                Disturbance::Doubled => self.mark(Mark::Doubled),
                Disturbance::Dead => {}
            },
            Kind::Input(input) => {
                let Some(member) = event.member else { return };
                self.inputs.insert(member, number_of(input));
                self.before(event.now, member, primary, state, input);
                let comes = matches!(input, MemberInput::Request { .. });
                let asked = oracle.unanswered(member) + usize::from(comes);
                let queue = self.config.of(member).queue.get();
                self.mark_if(asked >= queue as usize, Mark::Crowded);
            }
            Kind::Handled { member, was_primary, .. } => {
                if member.is_primary() && !was_primary {
                    self.promoted(member);
                    let last = std::mem::replace(&mut self.promoted, event.member);
                    self.mark_if(last.is_some() && last != event.member, Mark::TookOver);
                    let own = event.member.is_some_and(|id| self.config.own.contains_key(&id));
                    self.mark_if(own, Mark::PromotedByOwnSettings);
                }
                let Some(id) = event.member else { return };
                if member.lessor().is_applying() {
                    self.applying.insert(id);
                } else {
                    self.applying.remove(&id);
                }
                let asked = oracle.unanswered(id);
                let more = [
                    asked > 0,
                    asked > 1,
                    !self.expiring.is_empty(),
                    !self.freed.is_empty(),
                    oracle.agreed_state().applied > member.applied(),
                ];
                self.reach.record_input(self.inputs.get(&id).copied().unwrap_or(0), member, more);
            }
            Kind::Output(output) => {
                let Some(member) = event.member else { return };
                self.output(event.now, member, output);
            }
            Kind::Opened { stored, exchanged, rotten } => {
                let behind = state.is_some_and(|was| was.applied > stored.applied);
                self.mark_if(behind && exchanged.is_none(), Mark::StoreBehind);
                let committed = event.member.and_then(|member| oracle.persisted(member));
                self.mark_if(
                    committed > Some(stored.applied) && exchanged.is_none(),
                    Mark::CommitGone,
                );
                self.mark_if(*exchanged == Some(Exchange::Empty), Mark::EmptyDisk);
                self.mark_if(*exchanged == Some(Exchange::Older), Mark::OldDisk);
                self.mark_if(*rotten, Mark::RotHarmless);
            }
            Kind::BeganAnew { .. } => {
                self.mark(Mark::Restored);
                self.expiring.clear();
                self.revoked.clear();
                self.granted.clear();
                self.freed.clear();
                self.leaders.clear();
            }
            Kind::LockedOut | Kind::OpenedAgain(Some(_)) => self.mark(Mark::LockedOut),
            Kind::CreatedAtOnce(_) => self.mark(Mark::CreatedAtOnce),
            Kind::Failed {
                met: DiskFailures { refused, failed_syncs }, rotten, opening, ..
            } => {
                self.mark_if(*failed_syncs > 0, Mark::FailedSync);
                self.mark_if(*refused > 0, Mark::FullDisk);
                self.mark_if(*rotten && *opening, Mark::RotRefused);
            }
            Kind::Down { all } => {
                self.mark_if(*all, Mark::AllDown);
                self.applying.retain(|member| Some(*member) != event.member);
            }
            Kind::PowerLost { waited, cut } => {
                if let Some(when) = waited {
                    self.mark(match when {
                        CrashWhen::BeforePropose => Mark::CutBeforePropose,
                        CrashWhen::AfterCommit => Mark::CutAfterCommit,
                        CrashWhen::DuringCommit => Mark::CutDuringCommit,
                        CrashWhen::BeforeCommit | CrashWhen::Now => Mark::CutBeforeCommit,
                    });
                }
                self.power_cut(cut.unwrap_or_default());
            }
            Kind::SlowDisk(by) => {
                self.mark_if(*by >= STALL && primary, Mark::Stalled);
                if *by >= SLOW && primary {
                    let guards = self.guards.values_mut();
                    for guard in guards.filter(|guard| guard.member == event.member) {
                        guard.stalled = Some(event.now + *by);
                    }
                }
            }
            Kind::StoreHeld => self.mark(Mark::HeldByHost),
            Kind::DeletionRefused(_) => self.mark(Mark::KeysKept),
            Kind::KeysLeft { leases, before, .. } => {
                self.mark_if(leases < before, Mark::KeysDeletedLater);
            }
            Kind::Forwarded { .. } => self.mark(Mark::Forwarded),
            Kind::BatchTaken { batch, .. } => self.mark_if(batch.is_err(), Mark::Missed),
            Kind::Fault { fault, .. } => match fault {
                Fault::Pause { .. } => self.mark_if(primary, Mark::PrimaryPaused),
                Fault::Jump { by: Signed { back: true, .. }, .. } => {
                    self.mark_if(primary, Mark::PrimaryBack);
                }
                Fault::Jump { by: Signed { back: false, .. }, .. } => {
                    self.mark_if(primary, Mark::PrimaryAhead);
                }
                Fault::Drift { ppm: -1_000_000, .. } => self.mark_if(primary, Mark::PrimaryStill),
                _ => {}
            },
            Kind::Struck { fault, members } => {
                self.reach.record_fault(fault.kind(), members);
                let commits =
                    |it: &Situation| matches!(it, Situation::Running(_, Doing::Committing));
                let aborted = fault.kind() == FaultKind::Abort && members.iter().any(commits);
                self.mark_if(aborted, Mark::AbortedInCommit);
            }
            Kind::GroupChanged { joins: true } => self.mark(Mark::GroupGrew),
            Kind::GroupChanged { joins: false } => self.mark(Mark::GroupShrank),
            Kind::Healed { all, .. } => self.mark_if(!all, Mark::CoreEnding),
            Kind::Asked { request, .. } => self.asked(request),
            Kind::Answered { request, answer, elsewhere, .. } => {
                self.mark_if(*elsewhere, Mark::ServedElsewhere);
                self.answered(request, answer);
            }
            Kind::LostOnTheWay { answer: None, .. } => self.mark(Mark::RequestLost),
            Kind::LostOnTheWay { answer: Some(Ok(_)), .. } => self.mark(Mark::AnswerLost),
            Kind::GaveUp { .. } => self.mark(Mark::GaveUp),
            Kind::Guard { lease, news, .. } => self.guard(event, *lease, *news),
            _ => {}
        }
    }

    /// How often each of [`MARKS`] was reached.
    #[must_use]
    pub(crate) fn counts(&self) -> [u64; MARKS.len()] {
        self.counts
    }

    /// The fault and state coverage.
    #[must_use]
    pub(crate) fn reach(&self) -> &Reach {
        &self.reach
    }

    /// Counts a mark.
    fn mark(&mut self, mark: Mark) {
        self.counts[mark as usize] += 1;
    }

    /// Counts a mark if the condition holds.
    fn mark_if(&mut self, holds: bool, mark: Mark) {
        if holds {
            self.mark(mark);
        }
    }

    fn note(&mut self, note: &Note) {
        match note {
            Note::Elected { leader, survived, .. } => {
                self.leaders.insert(*leader);
                self.mark_if(self.leaders.len() > 1, Mark::TwoLeaders);
                self.mark_if(*survived > 0, Mark::Survived);
            }
            Note::Deposed { leader, .. } => {
                self.leaders.remove(leader);
            }
            Note::NotElected { .. } => self.mark(Mark::NotElected),
            Note::Overwritten { revokes, .. } => {
                self.mark(Mark::Overwritten);
                self.mark_if(*revokes > 0, Mark::FencedRevoke);
            }
            Note::Installed { .. } => self.mark(Mark::Installed),
            Note::Fenced { proposal, .. } => {
                let revoke = matches!(proposal.command, Command::Revoke { .. });
                self.mark_if(revoke, Mark::FencedRevoke);
            }
            Note::Repeated => self.mark(Mark::Doubled),
            Note::Lost { .. } => {}
        }
    }

    fn guard(&mut self, event: &Event<'_>, lease: LeaseId, news: GuardNews<'_>) {
        match news {
            GuardNews::Wanted { .. } => {}
            GuardNews::Lives { .. } => {
                let guard = Guard { member: event.member, stalled: None };
                self.guards.insert(lease, guard);
            }
            GuardNews::Looks => {
                let stalled = self.guards.get_mut(&lease).map(|guard| &mut guard.stalled);
                let outlived = stalled.and_then(|it| it.take_if(|until| *until <= event.now));
                self.mark_if(outlived.is_some(), Mark::GuardOutlived);
            }
            GuardNews::Lost { .. } => {
                self.guards.remove(&lease);
                self.mark(Mark::GuardLost);
            }
            GuardNews::Dropped => {
                self.guards.remove(&lease);
            }
        }
    }

    fn power_cut(&mut self, cut: PowerCut) {
        self.mark_if(cut.torn > 0, Mark::TornWrite);
        self.mark_if(cut.dropped > 0, Mark::DroppedWrites);
        self.mark_if(cut.kept > 0 && cut.kept == cut.unsynced, Mark::KeptWrites);
    }

    /// Handles an entry that the log has committed on top of `state`.
    fn agreed(&mut self, state: &State, entry: &Entry) {
        let Some(proposal) = &entry.proposal else { return };
        let known = |id: &LeaseId| state.leases.contains_key(id);
        match &proposal.command {
            Command::Grant { id, ttl } if !known(id) => {
                self.mark_if(*ttl == Ttl::MAX, Mark::MostTtl);
                self.mark_if([i64::MIN, i64::MAX].contains(&id.get()), Mark::ExtremeId);
                self.mark_if(self.revoked.contains(id), Mark::GrantedAnew);
                self.granted.insert(*id, entry.index);
            }
            Command::Grant { .. } => {}
            Command::Revoke { id } => {
                self.mark_if(!known(id), Mark::RevokeOfGone);
                self.expiring.remove(id);
                self.revoked.insert(*id);
                self.freed.extend(state.leases.get(id).into_iter().flat_map(|l| l.items.clone()));
            }
            Command::Attach { id, items } => {
                for old in items.iter().filter_map(|item| state.holders.get(item)) {
                    self.mark_if(old != id, Mark::ItemMoved);
                    let expiring = old != id && self.expiring.contains(old);
                    self.mark_if(expiring, Mark::ItemMovedFromExpiring);
                }
            }
            Command::Claim { id, items } if known(id) => {
                let mut holders = items.iter().filter_map(|item| state.holders.get(item));
                let refused = holders.any(|holder| holder != id);
                let own = items.iter().any(|item| state.holders.get(item) == Some(id));
                self.mark_if(refused, Mark::ClaimRefused);
                self.mark_if(!refused, Mark::Claimed);
                self.mark_if(!refused && own, Mark::ClaimedAgain);
                let freed = items.iter().any(|item| self.freed.contains(item));
                self.mark_if(!refused && freed, Mark::ClaimedFromRevoked);
            }
            Command::Claim { .. } | Command::Detach { .. } => {}
            Command::Host(command) => {
                let refused = command.lease.is_some_and(|id| !known(&id));
                self.mark(if refused { Mark::HostCommandRefused } else { Mark::HostCommand });
            }
            Command::Checkpoint { checkpoints } => {
                for checkpoint in checkpoints {
                    let unset = checkpoint.remaining.is_none();
                    self.mark(if unset { Mark::CheckpointUnset } else { Mark::Checkpointed });
                    self.mark_if(!known(&checkpoint.id), Mark::CheckpointOfGone);
                }
            }
        }
    }

    fn asked(&mut self, request: &Request) {
        match request {
            Request::Renew { id } if self.expiring.contains(id) => {
                self.mark(Mark::RenewedWhileExpiring);
            }
            Request::Revoke { id } if self.expiring.contains(id) => {
                self.mark(Mark::RevokedByLesseeWhileExpiring);
            }
            _ => {}
        }
    }

    /// Counts the marks that an input reaches, before the member handles it.
    fn before(
        &mut self,
        now: Duration,
        member: MemberId,
        primary: bool,
        state: Option<&State>,
        input: &MemberInput,
    ) {
        let applied = state.map_or(LogIndex(0), |state| state.applied);
        let holds = state.is_some_and(|state| !state.leases.is_empty());
        match input {
            MemberInput::Request { ticket, request } => {
                if matches!(request, Request::Renew { .. }) && primary {
                    self.renews.insert((member, *ticket), now);
                }
                self.mark_if(*request == Request::Promote && primary, Mark::PromotedAgain);
                self.mark_if(!primary, Mark::AskedElsewhere);
            }
            MemberInput::Role(Role::Leader { barrier, .. }) => {
                self.mark_if(*barrier > applied, Mark::WaitedForBarrier);
            }
            MemberInput::Role(Role::Follower { .. }) => self.mark_if(primary, Mark::DemotedByLog),
            MemberInput::Confirmed { committed: None, .. } => {
                self.mark_if(primary, Mark::DemotedInDoubt);
            }
            MemberInput::Installed(_) => {
                self.mark_if(holds, Mark::InstalledWithLeases);
                self.mark_if(self.applying.contains(&member), Mark::InstalledInPart);
            }
            MemberInput::HoldExpired(true) => self.mark(Mark::HeldBySubscriber),
            MemberInput::Committed(entries) => {
                let again = entries.iter().any(|entry| entry.index <= applied);
                self.mark_if(again, Mark::EntryAgain);
                let many = state.is_some_and(|state| state.leases.len() >= 1_000);
                self.mark_if(many, Mark::ThousandLeases);
            }
            _ => {}
        }
    }

    fn promoted(&mut self, member: &Member) {
        let leases = member.lessor().snapshot().leases;
        self.mark_if(!leases.is_empty(), Mark::PromotedWithLeases);
        let checkpointed = leases.iter().any(|lease| lease.remaining.is_some());
        self.mark_if(checkpointed, Mark::PromotedFromCheckpoint);
    }

    fn output(&mut self, now: Duration, member: MemberId, output: &Output) {
        match output {
            Output::Expired(batch) => {
                let most = self.config.of(member).revoke_rate.get().div_ceil(2) as usize;
                self.mark_if(most > 1 && batch.leases.len() >= most, Mark::FullBatch);
                for lease in &batch.leases {
                    let again = !self.expiring.insert(*lease);
                    self.mark_if(again, Mark::ExpiredAgain);
                }
            }
            Output::Commit(transaction) => {
                let many = transaction.changes.iter().any(|change| {
                    matches!(change, Change::RangeDelete(delete) if delete.items.len() > 1)
                });
                self.mark_if(many, Mark::RangeOfMany);
            }
            Output::Answer { ticket, answer } => {
                let waited = self.renews.remove(&(member, *ticket)).is_some_and(|at| at < now);
                match answer {
                    Err(RequestError::NotPrimary { .. }) => {
                        self.mark_if(waited, Mark::WaitingRenewDemoted);
                    }
                    Err(RequestError::Refused(Error::LeaseNotFound)) => {
                        self.mark_if(waited, Mark::RenewTooLate);
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    fn answered(&mut self, request: &Request, answer: &Result<Response, RequestError>) {
        self.mark_if(*answer == Err(RequestError::Unknown), Mark::AnsweredUnknown);
        let picked = matches!((request, answer), (Request::Grant { id: None, .. }, Ok(_)));
        self.mark_if(picked, Mark::PickedId);
        let exists = *answer == Err(RequestError::Refused(Error::LeaseExists));
        self.mark_if(exists, Mark::ExistsRefused);
        if let (Request::GrantOnce { .. }, Ok(Response::Granted { id, index, .. })) =
            (request, answer)
        {
            self.mark_if(self.granted.get(id) != Some(index), Mark::FoundAgain);
        }
    }
}

/// A commit of this duration is long enough for leases to expire.
const STALL: Duration = Duration::from_secs(5);
/// A commit of this duration outlasts the renew interval of a short lease's guard.
const SLOW: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_names_are_unique() {
        let names: BTreeSet<_> = MARKS.iter().map(|(_, name, _)| name).collect();
        assert_eq!(names.len(), MARKS.len());
        assert!(MARKS.len() >= 40);
        assert!(MARKS.iter().enumerate().all(|(position, (mark, ..))| *mark as usize == position));
    }

    #[test]
    fn item_leaves_expiring_lease() {
        let lease = |id| LeaseId::new(id).expect("it is not 0");
        let entry = |index, command| {
            let term = lessor::Term(1);
            let proposal = lessor::Proposal { term, sequence: index, command };
            Entry { index: LogIndex(index), term, proposal: Some(proposal) }
        };
        let mut coverage = Coverage::new(&Configs::default());
        let mut state = State::default();
        let ttl = Ttl::from_secs(1);
        let attach = |id| Command::Attach { id: lease(id), items: vec!["k".into()] };
        let commands = [
            Command::Grant { id: lease(1), ttl },
            Command::Grant { id: lease(2), ttl },
            attach(1),
            attach(2),
        ];
        for (index, command) in (1..).zip(commands) {
            if index == 4 {
                let batch = lessor::ExpiredBatch { leases: vec![lease(1)] };
                coverage.output(Duration::ZERO, MemberId(1), &Output::Expired(batch));
            }
            let entry = entry(index, command);
            coverage.agreed(&state, &entry);
            state.apply(&entry);
        }
        let count = |mark| coverage.counts()[mark as usize];
        assert_eq!((count(Mark::ItemMoved), count(Mark::ItemMovedFromExpiring)), (1, 1));
        assert_eq!((count(Mark::ExpiredAgain), count(Mark::RevokeOfGone)), (0, 0));
    }
}
