//! One member's part in the group, without I/O: ticks, messages and requests go in; messages, batches to save and
//! events for the member come out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use lessor::driver::{LogError, LogEvent};
use lessor::{Confirmation, Entry, LogIndex, MemberId, Proposal, Role, StateAt, Term};
use protobuf::Message as _;
use raft::eraftpb::{self, ConfChange, ConfChangeType, EntryType, HardState, Message, MessageType};
use raft::{INVALID_ID, ProgressState, RawNode, Ready, SnapshotStatus, StateRole};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tracing::{info, warn};

use crate::memory::Memory;
use crate::store::{Batch, LOST, Saved, Voters};
use crate::stores::{Stores, Stranger};
use crate::{GroupError, GroupMember, Status};

/// What the members of a group agree on, and what one of them may set for itself.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This member.
    pub member: MemberId,
    /// The members that found the group, this one among them; none if this one joins a group that exists. Who
    /// has a store already goes by that.
    pub founders: Vec<MemberId>,
    /// A number that the members of this group have and those of others have not, for instance made of the list of
    /// founders. Who joins gets it from the others, and so does who has a store already.
    pub group: u64,
    /// After how many ticks without a leader an election begins: by chance, up to twice as many. A leader
    /// that hears from no majority for as long steps down.
    pub election_ticks: u32,
    /// How many entries are kept for members that are behind. Further behind they get the whole state.
    pub keep: u64,
    /// From where chance is drawn. It must be another one each time that a member is opened: members with the same seed
    /// campaign at the same time, and a new store could be taken for one that is lost.
    pub seed: u64,
}

/// A member of the group.
pub(crate) struct Peer {
    node: RawNode<Memory>,
    settings: Settings,
    random: ChaCha8Rng,
    stores: Stores,
    /// The members that know another store of this one, or belong to another group.
    denied_by: BTreeSet<u64>,
    /// Those who do not belong here and have sent something.
    strangers: BTreeSet<u64>,
    /// Of whom it was told that nobody listens to them.
    ignored: BTreeSet<u64>,
    /// How many ticks have passed.
    ticks: u32,
    /// The election timeout that was drawn last, and the term and state in which it was.
    patience: (usize, u64, StateRole),
    /// What is to be saved next.
    batch: Batch,
    /// The last piece of work in the batch that is being saved.
    saving: Option<u64>,
    saved: Option<u64>,
    /// Work that is not saved yet, or comes after such work.
    waiting: VecDeque<Waiting>,
    /// The piece of work with which the latest members of the group are saved.
    voters_saved_with: Option<u64>,
    outputs: VecDeque<Output>,
    /// The last term in which this member led and its first entry was committed, and the barrier of it.
    opened: Option<(Term, LogIndex)>,
    /// The term in which it has given up leading.
    resigned: Option<u64>,
    role: Option<Role>,
    questions: BTreeSet<Confirmation>,
    /// The last entry that the store has.
    applied: LogIndex,
    /// How many ticks ago each member was last heard.
    silent: BTreeMap<u64, u32>,
    /// For how many more ticks a member may take the state that was sent to it.
    states_sent: BTreeMap<u64, u32>,
    /// The index of the state that is saved beside the log, as the leases may not have it.
    state_saved: Option<u64>,
    state_asked: bool,
    /// What is to be appended, if this member leads the term.
    proposed: Vec<(Term, Vec<u8>)>,
    /// For how many more ticks the state of this member is kept for those who need it.
    state_kept: u32,
}

/// What a peer wants done.
pub(crate) enum Output {
    Send(MemberId, Vec<u8>),
    /// One at a time; [`Peer::saved`] says that it is done.
    Save(Box<Batch>),
    Event(LogEvent),
}

/// What has to wait until something is saved.
#[derive(Default)]
struct Waiting {
    number: u64,
    saves: bool,
    messages: Vec<Message>,
    event: Option<LogEvent>,
}

impl Peer {
    /// A member whose leases stand at `applied`, with what it had saved.
    pub(crate) fn new(
        settings: Settings,
        saved: Option<Saved>,
        applied: LogIndex,
    ) -> Result<Self, LogError> {
        let (mut batch, is_founded) = (Batch::default(), saved.is_none());
        let mut random = ChaCha8Rng::seed_from_u64(settings.seed);
        let saved = match saved {
            Some(saved) => saved,
            None => found(&settings, applied, &mut batch)?,
        };
        let Saved { base, entries, mut hard_state, voters, mut stores, state, .. } = saved;
        let last = base.0 + entries.len() as u64;
        stores.has_entries = last > FOUNDED.0;
        stores.open(settings.member.0, random.next_u32());
        batch.stores = Some(stores.clone());
        if applied.0 > last {
            let text = format!(
                "the leases of this member stand at {applied}, but its log ends at {}; {LOST}",
                LogIndex(last)
            );
            return Err(text.into());
        }
        // The leases may know of commits that the log had not noted.
        hard_state.commit = hard_state.commit.max(applied.0).max(base.0);
        let state_saved = state.as_ref().map(|state| state.get_metadata().index);
        let missing = missing(applied, base, state)?;
        // The leases must not know of a log that is not there after a loss of power.
        let first = Waiting { saves: is_founded, event: missing, ..Waiting::default() };
        // Nobody may hear of this opening before it is saved.
        let opening = Waiting { saves: true, ..Waiting::default() };
        let election_tick = settings.election_ticks as usize;
        let config = raft::Config {
            id: settings.member.0,
            election_tick,
            heartbeat_tick: 1,
            applied: applied.0.max(base.0),
            max_size_per_msg: MOST_BYTES,
            // What is proposed together is sent together.
            batch_append: true,
            check_quorum: true,
            pre_vote: true,
            max_committed_size_per_ready: MOST_BYTES,
            ..raft::Config::default()
        };
        let voters_at = voters.at;
        let memory = Memory::new(base, entries, hard_state, voters);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, memory, &logger)?;
        let mut peer = Self {
            node,
            settings,
            random,
            stores,
            denied_by: BTreeSet::new(),
            strangers: BTreeSet::new(),
            ignored: BTreeSet::new(),
            ticks: 0,
            patience: (election_tick, 0, StateRole::Follower),
            batch,
            saving: None,
            saved: None,
            waiting: VecDeque::from([first, opening]),
            voters_saved_with: None,
            outputs: VecDeque::new(),
            opened: None,
            resigned: None,
            role: None,
            questions: BTreeSet::new(),
            applied,
            silent: BTreeMap::new(),
            states_sent: BTreeMap::new(),
            state_saved,
            state_asked: false,
            proposed: Vec::new(),
            state_kept: 0,
        };
        // What the leases have is not committed again, but who votes may not have been saved since.
        for entry in peer.node.store().between(voters_at, applied.0) {
            peer.change_voters(&entry)?;
        }
        peer.draw_patience();
        Ok(peer)
    }

    /// A tick has passed.
    pub(crate) fn tick(&mut self) {
        // Alone, it would lead a new term before the end of the old one is saved.
        if !self.leads() && self.waiting.iter().any(|waiting| waiting.saves) {
            return;
        }
        self.introduce();
        let campaigns = self.node.tick() && !self.leads();
        for ticks in self.silent.values_mut() {
            *ticks = ticks.saturating_add(1);
        }
        self.promote_learner();
        let term = self.node.raft.term;
        if self.resigned == Some(term) && self.leads() && self.node.raft.lead_transferee.is_none() {
            // Nobody has taken over.
            self.node.raft.become_follower(term, INVALID_ID);
        }
        self.append_proposals();
        for (to, left) in std::mem::take(&mut self.states_sent) {
            let progress = self.node.raft.prs().get(to);
            if progress.is_none_or(|progress| progress.state != ProgressState::Snapshot) {
                continue;
            }
            match left.checked_sub(1) {
                Some(left) => drop(self.states_sent.insert(to, left)),
                // It was lost on the way. Else raft-rs would wait for ever.
                None => self.node.report_snapshot(to, SnapshotStatus::Failure),
            }
        }
        if self.states_sent.is_empty() {
            self.state_kept = self.state_kept.saturating_sub(1);
        }
        if self.state_kept == 0 {
            self.node.mut_store().state = None;
        }
        if campaigns {
            self.draw_patience();
        } else {
            self.keep_patience();
        }
    }

    /// Now and then tells all other members of the stores that this one knows, and strangers, who may not know that they
    /// are. Else a member that hears only from the leader would not know the stores of the others.
    fn introduce(&mut self) {
        self.ticks = self.ticks.wrapping_add(1);
        if !self.ticks.is_multiple_of(self.settings.election_ticks.div_ceil(3)) {
            return;
        }
        let eraftpb::ConfState { voters, learners, .. } = &self.node.store().voters.members;
        let others = voters.iter().chain(learners).filter(|id| **id != self.settings.member.0);
        let mut to = std::mem::take(&mut self.strangers);
        to.extend(others);
        let introduction = self.introduction();
        let send = |to| Output::Send(MemberId(to), introduction.clone());
        self.outputs.extend(to.into_iter().map(send));
    }

    /// What this member knows of stores. Each message begins with it.
    fn introduction(&self) -> Vec<u8> {
        postcard::to_stdvec(&self.stores).expect("it is data")
    }

    /// Whether a message counts that comes with this.
    fn listens(&mut self, from: MemberId, other: &Stores) -> Result<bool, LogError> {
        let own = self.settings.member;
        let why = match self.stores.learn(own.0, from.0, other) {
            Ok(learned) => {
                if learned {
                    self.batch.stores = Some(self.stores.clone());
                }
                self.denied_by.remove(&from.0);
                return Ok(true);
            }
            Err(Stranger::Earlier) => return Ok(false),
            Err(why) => why,
        };
        let text = why.in_words(from, own);
        if why != Stranger::OtherStore {
            self.denied_by.insert(from.0);
            let voters = &self.node.store().voters.members.voters;
            let denials = voters.iter().filter(|id| self.denied_by.contains(id)).count();
            if !self.stores.has_entries || 2 * denials > voters.len() {
                return Err(text.into());
            }
        }
        self.strangers.insert(from.0);
        if self.ignored.insert(from.0) {
            warn!(member = from.0, "{text}");
        }
        Ok(false)
    }

    /// A message has come from another member.
    ///
    /// # Errors
    ///
    /// This member has lost a part of its log, or all of it, so it must not vote any more; or it is of another group.
    pub(crate) fn receive(&mut self, from: MemberId, bytes: &[u8]) -> Result<(), LogError> {
        let Ok((stores, message)) = postcard::take_from_bytes(bytes) else { return Ok(()) };
        if !self.listens(from, &stores)? {
            return Ok(());
        }
        self.silent.insert(from.0, 0);
        if message.is_empty() {
            return Ok(());
        }
        let Ok(message) = Message::parse_from_bytes(message) else { return Ok(()) };
        // A proposal counts in the term of its member, and a question is asked of it alone: neither is passed on.
        let passed_on =
            [MessageType::MsgPropose, MessageType::MsgReadIndex, MessageType::MsgReadIndexResp];
        let is_between_us = (message.from, message.to) == (from.0, self.settings.member.0);
        if !is_between_us || passed_on.contains(&message.get_msg_type()) {
            return Ok(());
        }
        let last = self.node.raft.raft_log.last_index();
        // A leader tells a member only of commits that this one has confirmed to have. Raft-rs would panic.
        if message.get_msg_type() == MessageType::MsgHeartbeat && message.commit > last {
            let text = format!(
                "this member had the log up to {}, and now it ends at {}: an old copy of the store was put back; {LOST}",
                LogIndex(message.commit),
                LogIndex(last)
            );
            return Err(text.into());
        }
        let has_more =
            message.get_msg_type() == MessageType::MsgAppendResponse && message.index > last;
        if has_more && !message.reject && message.term == self.node.raft.term {
            if self.ignored.insert(from.0) {
                warn!(
                    member = from.0,
                    "a member has entries that the group has lost; replace it by a new one"
                );
            }
            return Ok(());
        }
        // What raft-rs refuses, such as an answer of somebody who has left, is as good as lost.
        let _ = self.node.step(message);
        self.keep_patience();
        Ok(())
    }

    /// Appends a proposal, if its term is the one in which this member leads.
    pub(crate) fn propose(&mut self, proposal: &Proposal) {
        let data = postcard::to_stdvec(proposal).expect("a proposal is data");
        self.proposed.push((proposal.term, data));
        self.append_proposals();
    }

    /// While another member is to take over, raft-rs takes no proposals. If it does not, they are appended after that.
    fn append_proposals(&mut self) {
        if self.node.raft.lead_transferee.is_some() {
            return;
        }
        for (of, data) in std::mem::take(&mut self.proposed) {
            if matches!(self.role(), Role::Leader { term, .. } if term == of) {
                // One that is refused is lost, and its member notices.
                let _ = self.node.propose(Vec::new(), data);
            }
        }
    }

    /// Asks a majority whether this member leads.
    pub(crate) fn confirm(&mut self, confirmation: Confirmation) {
        self.questions.insert(confirmation);
        if matches!(self.role(), Role::Leader { .. }) {
            self.node.read_index(confirmation.0.to_be_bytes().to_vec());
        }
    }

    /// The leases have everything up to here, and on the disk with the next batch.
    pub(crate) fn applied(&mut self, applied: LogIndex) {
        self.applied = applied;
        let is_applied = self.state_saved.take_if(|index| *index <= applied.0).is_some();
        self.batch.state_is_applied |= is_applied;
        let (base, _) = self.node.store().base();
        let end = applied.0.saturating_sub(self.settings.keep);
        // Not one by one.
        if end > base + self.settings.keep / 4 {
            self.node.mut_store().compact(end);
            self.batch.base = Some(self.node.store().base());
        }
    }

    /// Tries to lead: asks the leader to hand over, or begins an election if there is none.
    pub(crate) fn campaign(&mut self) {
        // raft-rs lets any node campaign, and panics if one that is not a voter wins.
        if !self.node.raft.promotable() {
            return;
        }
        match self.node.raft.leader_id {
            INVALID_ID if self.waiting.is_empty() => drop(self.node.campaign()),
            INVALID_ID => {}
            _ => self.node.transfer_leader(self.settings.member.0),
        }
        self.keep_patience();
    }

    /// Gives up leading, in favour of the member that has most of the log.
    pub(crate) fn resign(&mut self) {
        if !self.leads() {
            return;
        }
        let (own, term) = (self.settings.member.0, self.node.raft.term);
        self.resigned = Some(term);
        let voters = &self.node.store().voters.members.voters;
        let others = self.node.raft.prs().iter();
        let others = others.filter(|(id, _)| **id != own && voters.contains(id));
        let able = others.filter(|(id, _)| self.is_heard(**id));
        match able.map(|(id, progress)| (progress.matched, *id)).max() {
            Some((_, next)) => self.node.transfer_leader(next),
            None => self.node.raft.become_follower(term, INVALID_ID),
        }
        self.keep_patience();
    }

    /// Takes the whole state of this member, which an event had asked for.
    pub(crate) fn state(&mut self, state: &StateAt) {
        self.state_asked = false;
        let index = state.applied.0;
        let voters = &self.node.store().voters;
        // Those in it must be those of its index. Who needs a state asks again.
        let Some(term) = self.node.store().term_of(index).filter(|_| index >= voters.at) else {
            return;
        };
        let mut snapshot = eraftpb::Snapshot::default();
        let mut data = postcard::to_stdvec(&state.snapshot).expect("a state is data");
        data.extend_from_slice(&state.host);
        snapshot.data = data.into();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (index, term);
        metadata.set_conf_state(voters.members.clone());
        self.node.mut_store().state = Some(snapshot);
        self.state_kept = self.patience_for_states();
    }

    /// The last batch is on the disk.
    pub(crate) fn saved(&mut self) {
        self.saved = self.saving.take();
    }

    /// What is to be done next.
    pub(crate) fn poll_output(&mut self) -> Result<Option<Output>, LogError> {
        if self.outputs.is_empty() {
            while self.release() || self.node.has_ready() {
                if self.node.has_ready() {
                    let ready = self.node.ready();
                    self.work_off(ready)?;
                }
            }
            self.tell_role();
            if self.node.store().wants_state.take() && !self.state_asked {
                self.state_asked = true;
                self.outputs.push_back(Output::Event(LogEvent::StateWanted));
            }
            let saves =
                self.batch.stores.is_some() || self.waiting.iter().any(|waiting| waiting.saves);
            if self.saving.is_none() && saves {
                self.saving =
                    self.waiting.back().map(|waiting| waiting.number).max(self.saved).or(Some(0));
                self.outputs.push_back(Output::Save(Box::new(std::mem::take(&mut self.batch))));
            }
        }
        Ok(self.outputs.pop_front())
    }

    fn work_off(&mut self, mut ready: Ready) -> Result<(), LogError> {
        // A leader may send entries before it has saved them; they count when they are saved.
        self.send(ready.take_messages());
        let mut waiting = Waiting {
            number: ready.number(),
            saves: ready.must_sync(),
            messages: ready.take_persisted_messages(),
            event: None,
        };
        if let Some(hard_state) = ready.hs() {
            self.batch.hard_state = Some(HardState::clone(hard_state));
        }
        if !ready.snapshot().is_empty() {
            let state = ready.snapshot().clone();
            waiting.event = Some(LogEvent::Installed(read_state(&state)?));
            self.state_saved = Some(state.get_metadata().index);
            self.node.mut_store().restore(&state);
            self.batch.restore(state);
        }
        let entries = ready.take_entries();
        self.node.mut_store().append(&entries);
        self.batch.append(entries);
        self.stores.has_entries = self.node.store().last() > FOUNDED.0;
        for state in ready.take_read_states() {
            let confirmation = state.request_ctx.try_into().map(u64::from_be_bytes);
            let confirmation = Confirmation(confirmation.expect("it is the number of a question"));
            if self.questions.remove(&confirmation) {
                let committed = Some(LogIndex(state.index));
                let event = LogEvent::Confirmed { confirmation, committed };
                self.outputs.push_back(Output::Event(event));
            }
        }
        let committed = ready.take_committed_entries();
        self.node.advance_append_async(ready);
        self.waiting.push_back(waiting);
        self.commit(&committed)
    }

    fn commit(&mut self, entries: &[eraftpb::Entry]) -> Result<(), LogError> {
        let Some(last) = entries.last() else { return Ok(()) };
        let term = Term(self.node.raft.term);
        let mut committed = Vec::with_capacity(entries.len());
        for entry in entries {
            self.change_voters(entry)?;
            let entry = read_entry(entry)?;
            if self.leads() && entry.term == term && self.opened.is_none_or(|(of, _)| of != term) {
                self.opened = Some((term, LogIndex(entry.index.0 - 1)));
            }
            committed.push(entry);
        }
        self.outputs.push_back(Output::Event(LogEvent::Committed(committed)));
        self.node.advance_apply_to(last.index);
        Ok(())
    }

    /// If an entry says so, the group has other members from here on.
    fn change_voters(&mut self, entry: &eraftpb::Entry) -> Result<(), LogError> {
        let is_new = entry.index > self.node.store().voters.at;
        if entry.get_entry_type() != EntryType::EntryConfChange || !is_new {
            return Ok(());
        }
        let members = self.node.apply_conf_change(&ConfChange::parse_from_bytes(&entry.data)?)?;
        let voters = Voters { at: entry.index, members };
        if !voters.has(self.settings.member) {
            warn!(
                member = self.settings.member.0,
                "removed from the group; stop this member when another one leads, and delete its store"
            );
            if self.leads() {
                // Raft-rs would miss itself. Until the others know of this, they may need its vote.
                let term = self.node.raft.term;
                self.node.raft.become_follower(term, INVALID_ID);
            }
        }
        self.batch.voters = Some(voters.clone());
        // Whoever has left may be switched off when this is saved, and not before: alone, this member would wait for its
        // vote.
        if let Some(waiting) = self.waiting.back_mut() {
            waiting.saves = true;
            self.voters_saved_with = Some(waiting.number);
        }
        let store = self.node.mut_store();
        // Who joins would refuse a state of which it is no part.
        (store.voters, store.state) = (voters, None);
        Ok(())
    }

    /// Lets a member vote that has joined and caught up.
    fn promote_learner(&mut self) {
        if !matches!(self.role(), Role::Leader { .. }) {
            return;
        }
        let learners = &self.node.store().voters.members.learners;
        let last = self.node.store().last();
        let has_caught_up = |id: &&u64| {
            let progress = self.node.raft.prs().get(**id);
            progress.is_some_and(|progress| progress.matched + NEARLY >= last)
                && self.is_heard(**id)
        };
        if let Some(learner) = learners.iter().find(has_caught_up).copied() {
            self.propose_change(learner, ConfChangeType::AddNode);
        }
    }

    /// Takes a step towards a group with this member, or without it. True if that is so already.
    pub(crate) fn change(&mut self, member: MemberId, belongs: bool) -> Result<bool, GroupError> {
        self.check_leads()?;
        if member.0 == 0 {
            return Err(GroupError::Zero);
        }
        let eraftpb::ConfState { voters, learners, .. } = &self.node.store().voters.members;
        let (votes, learns) = (voters.contains(&member.0), learners.contains(&member.0));
        let is_saved = self.voters_saved_with <= self.saved;
        let change = match belongs {
            // It is promoted when it has caught up.
            true if votes || learns => return Ok(votes && is_saved),
            true => ConfChangeType::AddLearnerNode,
            false if !votes && !learns => return Ok(is_saved),
            false if member == self.settings.member => return Err(GroupError::Leads),
            false => {
                let left = voters.iter().filter(|id| **id != member.0);
                let heard = left.clone().filter(|id| self.is_heard(**id)).count();
                if votes && heard * 2 <= left.count() {
                    return Err(GroupError::NoMajority(member));
                }
                ConfChangeType::RemoveNode
            }
        };
        self.propose_change(member.0, change);
        Ok(false)
    }

    /// The members of the group, with what the leader knows of each.
    pub(crate) fn members(&self) -> Result<Vec<GroupMember>, GroupError> {
        self.check_leads()?;
        let eraftpb::ConfState { voters, learners, .. } = &self.node.store().voters.members;
        let last = self.node.store().last();
        let member = |id: &u64| GroupMember {
            member: MemberId(*id),
            votes: voters.contains(id),
            is_heard: self.is_heard(*id),
            behind: last - self.node.raft.prs().get(*id).map_or(0, |of| of.matched.min(last)),
        };
        let mut members: Vec<_> = voters.iter().chain(learners).map(member).collect();
        members.sort_by_key(|member| member.member);
        Ok(members)
    }

    /// How this member stands.
    pub(crate) fn status(&self) -> Status {
        Status {
            member: self.settings.member,
            leader: self.leader(),
            term: Term(self.node.raft.term),
            committed: LogIndex(self.node.raft.raft_log.committed),
            applied: self.applied,
            members: self.members().unwrap_or_default(),
        }
    }

    /// Who leads, as far as this member knows.
    fn leader(&self) -> Option<MemberId> {
        match self.role() {
            Role::Leader { .. } => Some(self.settings.member),
            Role::Follower { leader } => leader,
        }
    }

    fn check_leads(&self) -> Result<(), GroupError> {
        match self.role() {
            Role::Leader { .. } => Ok(()),
            Role::Follower { leader } => Err(GroupError::NotLeader { leader }),
        }
    }

    /// One change at a time; what does not get through now is asked for again.
    fn propose_change(&mut self, member: u64, kind: ConfChangeType) {
        if !self.node.raft.has_pending_conf() {
            let mut change = ConfChange::default();
            change.set_change_type(kind);
            change.node_id = member;
            let _ = self.node.propose_conf_change(Vec::new(), change);
        }
    }

    fn is_heard(&self, member: u64) -> bool {
        let silent = self.silent.get(&member);
        member == self.settings.member.0
            || silent.is_some_and(|ticks| *ticks < self.settings.election_ticks)
    }

    /// Goes on with what has waited until something was saved; false if there is nothing.
    fn release(&mut self) -> bool {
        let saved = self.saved;
        let is_saved =
            |first: &mut Waiting| !first.saves || saved.is_some_and(|saved| first.number <= saved);
        let Some(waiting) = self.waiting.pop_front_if(is_saved) else {
            return false;
        };
        self.node.on_persist_ready(waiting.number);
        if let Some(event) = waiting.event {
            if let LogEvent::Installed(state) = &event {
                self.node.advance_apply_to(state.applied.0);
            }
            self.outputs.push_back(Output::Event(event));
        }
        self.send(waiting.messages);
        true
    }

    fn send(&mut self, messages: Vec<Message>) {
        for message in messages {
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.states_sent.insert(message.to, self.patience_for_states());
            }
            let mut bytes = self.introduction();
            message.write_to_vec(&mut bytes).expect("a message is data");
            self.outputs.push_back(Output::Send(MemberId(message.to), bytes));
        }
    }

    /// Goes on waiting for members to which a state is still on its way.
    pub(crate) fn keep_states(&mut self, is_sending: impl Fn(MemberId) -> bool) {
        let patience = self.patience_for_states();
        let on_their_way = self.states_sent.iter_mut().filter(|(to, _)| is_sending(MemberId(**to)));
        on_their_way.for_each(|(_, left)| *left = patience);
    }

    /// For how many ticks a member may take a state that has come.
    fn patience_for_states(&self) -> u32 {
        self.settings.election_ticks * 3
    }

    fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// The role of this member. It leads for its host when its first entry of the term is committed: only then
    /// does it know what was committed before.
    fn role(&self) -> Role {
        let raft = &self.node.raft;
        match self.opened {
            Some((term, barrier))
                if self.leads() && term.0 == raft.term && self.resigned != Some(raft.term) =>
            {
                Role::Leader { term, barrier }
            }
            _ => {
                let other = raft.leader_id != INVALID_ID && raft.leader_id != raft.id;
                Role::Follower { leader: other.then_some(MemberId(raft.leader_id)) }
            }
        }
    }

    /// Tells the member its role if that has changed; one that does not lead need not ask.
    fn tell_role(&mut self) {
        let role = self.role();
        if self.role != Some(role) {
            let led = matches!(self.role, Some(Role::Leader { .. }));
            if led && matches!(role, Role::Leader { .. }) {
                let event = LogEvent::Role(Role::Follower { leader: None });
                self.outputs.push_back(Output::Event(event));
            }
            self.role = Some(role);
            let (term, leader) = (self.node.raft.term, self.leader().map(|leader| leader.0));
            info!(term, leader, "the leader has changed");
            self.outputs.push_back(Output::Event(LogEvent::Role(role)));
        }
        if matches!(role, Role::Follower { .. }) {
            for confirmation in std::mem::take(&mut self.questions) {
                let event = LogEvent::Confirmed { confirmation, committed: None };
                self.outputs.push_back(Output::Event(event));
            }
        }
    }

    /// Draws how long this member waits for a leader.
    fn draw_patience(&mut self) {
        let ticks = u64::from(self.settings.election_ticks);
        let drawn = ticks + self.random.next_u64() % ticks;
        let raft = &self.node.raft;
        self.patience = (usize::try_from(drawn).unwrap_or(usize::MAX), raft.term, raft.state);
        self.keep_patience();
    }

    /// Raft-rs draws it from the generator of the thread with each new term or state. That does not replay, so
    /// what was drawn here is put in its place.
    fn keep_patience(&mut self) {
        let (patience, term, state) = self.patience;
        if (term, state) != (self.node.raft.term, self.node.raft.state) {
            return self.draw_patience();
        }
        self.node.raft.set_randomized_election_timeout(patience);
    }
}

/// What comes before the entries that are saved, if the leases stand before it.
fn missing(
    applied: LogIndex,
    base: (u64, u64),
    state: Option<eraftpb::Snapshot>,
) -> Result<Option<LogEvent>, LogError> {
    let (index, term) = (LogIndex(base.0), Term(base.1));
    if applied >= index {
        return Ok(None);
    }
    Ok(Some(match state {
        Some(state) => LogEvent::Installed(read_state(&state)?),
        None if base == FOUNDED => LogEvent::Committed(vec![Entry { index, term, proposal: None }]),
        None => {
            let text = format!(
                "the leases of this member stand at {applied}, but its log begins after {index}; {LOST}"
            );
            return Err(text.into());
        }
    }))
}

/// All that the log of a member has and its leases have not, as if a majority had committed it.
pub(crate) fn rest(saved: Saved, applied: LogIndex) -> Result<Vec<LogEvent>, LogError> {
    let mut events: Vec<LogEvent> =
        missing(applied, saved.base, saved.state)?.into_iter().collect();
    let entries = saved.entries.iter().filter(|entry| entry.index > applied.0);
    let entries: Vec<Entry> = entries.map(read_entry).collect::<Result<_, _>>()?;
    if !entries.is_empty() {
        events.push(LogEvent::Committed(entries));
    }
    Ok(events)
}

/// The first member of a group, or one of several that begin with nothing.
fn found(settings: &Settings, applied: LogIndex, batch: &mut Batch) -> Result<Saved, LogError> {
    if applied > LogIndex(0) && settings.founders.len() != 1 {
        let text = "this store has leases of its own, which the other members of the group do not have; begin with an empty store, or found the group with this member alone";
        return Err(text.into());
    }
    let base = match settings.founders.len() {
        // Who joins has nothing, and gets the whole state.
        0 => (0, 0),
        // After the terms of `LocalLog`, none of which is above its index.
        _ if applied > LogIndex(0) => (applied.0, applied.0),
        _ => FOUNDED,
    };
    let group = if settings.founders.is_empty() { 0 } else { settings.group };
    let stores = Stores { group, ..Stores::default() };
    let mut hard_state = HardState::default();
    (hard_state.term, hard_state.commit) = (base.1, base.0);
    let voters = settings.founders.iter().map(|founder| founder.0);
    let voters = Voters { at: base.0, members: eraftpb::ConfState::from((voters, [])) };
    batch.base = Some(base);
    batch.hard_state = Some(hard_state.clone());
    batch.voters = Some(voters.clone());
    let (member, refused) = (settings.member, None);
    Ok(Saved {
        member,
        refused,
        base,
        entries: Vec::new(),
        hard_state,
        voters,
        stores,
        state: None,
    })
}

fn read_entry(entry: &eraftpb::Entry) -> Result<Entry, LogError> {
    let index = LogIndex(entry.index);
    let unknown = || -> LogError {
        format!("this version does not understand entry {index} of the log; use a newer one").into()
    };
    let proposal = match entry.get_entry_type() {
        EntryType::EntryNormal if entry.data.is_empty() => None,
        EntryType::EntryNormal => Some(postcard::from_bytes(&entry.data).map_err(|_| unknown())?),
        EntryType::EntryConfChange => None,
        EntryType::EntryConfChangeV2 => return Err(unknown()),
    };
    Ok(Entry { index, term: Term(entry.term), proposal })
}

fn read_state(state: &eraftpb::Snapshot) -> Result<StateAt, LogError> {
    let (snapshot, host) = postcard::take_from_bytes(&state.data).map_err(
        |_| "this version does not understand the state of another member; use a newer one",
    )?;
    Ok(StateAt { applied: LogIndex(state.get_metadata().index), snapshot, host: host.to_vec() })
}

/// Every group begins after an entry that nobody has. So who joins later finds something missing, and gets
/// the whole state, with the members in it.
const FOUNDED: (u64, u64) = (1, 1);

/// A member has caught up when it is behind by no more entries than these.
const NEARLY: u64 = 100;

/// How much a message holds, unless a single entry is larger.
const MOST_BYTES: u64 = 1 << 20;
