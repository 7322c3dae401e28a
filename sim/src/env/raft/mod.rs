//! A sans-IO model of Raft that exhibits all the behaviour that the protocol allows.
//!
//! Each peer acts only on its own state and its messages, which the network may drop, delay,
//! duplicate and reorder. The caller decides who campaigns ([`elect`](Raft::elect)), so there are
//! no heartbeats, and an idle cluster sends nothing. A partitioned leader does not step down. The
//! model asserts two invariants of its own: a term has at most one leader, and a committed entry is
//! never lost.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lessor::driver::LogEvent;
use lessor::{Command, Confirmation, Entry, LogIndex, MemberId, Proposal, Role, StateAt, Term};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

pub(crate) use self::message::{Append, Envelope, Message};
use self::peer::{Follower, Leader, Peer, PeerRole, PendingRead};
use crate::model::State;
use crate::scenario::{Delays, Loss};

mod message;
mod peer;
mod rules;
#[cfg(test)]
mod suite;
#[cfg(test)]
mod tests;

/// The replicated log and leadership of a cluster.
#[derive(Debug)]
pub(crate) struct Raft {
    delays: Delays,
    compact_every: Option<u64>,
    /// The maximum number of entries per message. The rest follow its acknowledgement.
    max_entries: u64,
    /// Whether the entries mean something else than their commands, so that no snapshot can be built from them.
    is_opaque: bool,
    has_late_roles: bool,
    random: ChaCha8Rng,
    peers: Vec<Peer>,
    /// The committed entries: a global view that no member has.
    committed: Vec<Entry>,
    leaders: BTreeMap<Term, MemberId>,
    messages: VecDeque<Envelope>,
    events: VecDeque<(MemberId, LogEvent)>,
    /// Log events for the trace.
    notes: Vec<Note>,
    /// The member of each [`Note::Repeated`], which has no field for it.
    repeaters: VecDeque<MemberId>,
    #[cfg(test)]
    bug: Option<tests::InjectedBug>,
}

/// An event of the log itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Note {
    /// A member was elected leader.
    Elected {
        leader: MemberId,
        term: Term,
        /// The last entry of earlier terms.
        barrier: LogIndex,
        /// The number of uncommitted entries in the longest log.
        in_flight: u64,
        /// How many of these are in the new leader's log.
        survived: u64,
    },
    /// A campaign failed.
    NotElected { candidate: MemberId, why: &'static str },
    /// A leader stepped down.
    Deposed { leader: MemberId, term: Term },
    /// An injected fault dropped a proposal.
    Lost { member: MemberId, proposal: Proposal },
    /// A newer leader overwrote uncommitted entries.
    Overwritten {
        member: MemberId,
        count: u64,
        /// How many of these were revokes.
        revokes: u64,
    },
    /// A lagging member installed a snapshot.
    Installed { member: MemberId, index: LogIndex },
    /// An injected fault duplicated a message.
    Repeated,
    /// A non-leader's proposal was rejected.
    Fenced { member: MemberId, proposal: Proposal },
}

impl Raft {
    /// Replaces the RNG.
    pub(crate) fn draw_from(&mut self, random: ChaCha8Rng) {
        self.random = random;
    }

    /// Sets the delays of operations that start from now on.
    pub(crate) fn set_delays(&mut self, delays: Delays) {
        self.delays = delays;
    }

    /// Creates a cluster of `members` members with IDs from 1, all down. Each compacts its log
    /// every `compact_every` entries.
    #[must_use]
    pub(crate) fn new(
        members: u8,
        delays: Delays,
        compact_every: Option<u64>,
        random: ChaCha8Rng,
    ) -> Self {
        Self {
            delays,
            compact_every,
            max_entries: 64,
            is_opaque: false,
            has_late_roles: false,
            random,
            peers: (0..members).map(|_| Peer::default()).collect(),
            committed: Vec::new(),
            leaders: BTreeMap::new(),
            messages: VecDeque::new(),
            events: VecDeque::new(),
            notes: Vec::new(),
            repeaters: VecDeque::new(),
            #[cfg(test)]
            bug: None,
        }
    }

    /// Restarts the log after `applied`, as in a restore, and returns the term at that index. All
    /// members must be down and have the state at `applied`. Later terms are reused.
    pub(crate) fn begin_anew(&mut self, applied: LogIndex) -> Term {
        self.committed.truncate(usize::try_from(applied.0).unwrap_or(usize::MAX));
        let term = self.committed.last().map_or(Term(0), |entry| entry.term);
        self.leaders.retain(|known, _| *known <= term);
        self.messages.clear();
        self.events.clear();
        for peer in &mut self.peers {
            *peer = Peer { term, base: applied, base_term: term, ..Peer::default() };
        }
        term
    }

    /// Starts a member whose store has the entries up to `applied`. The log may redeliver some of
    /// them. If the log is compacted past `applied`, it delivers a snapshot first.
    pub(crate) fn start(&mut self, now: Duration, member: MemberId, applied: LogIndex) {
        let redelivered = self.random.next_u64() % (MAX_REDELIVERED + 1);
        let deliver_after = now + self.delays.apply;
        let peer = self.peer_mut(member);
        peer.up = true;
        peer.paused = false;
        peer.role = PeerRole::default();
        peer.deliver_after = deliver_after;
        peer.ready.clear();
        peer.committed = peer.base;
        peer.delivered = LogIndex(applied.0.saturating_sub(redelivered)).max(peer.base);
        let base = peer.base;
        if applied < base {
            self.install(member, base);
        }
        self.notify_role(member);
        for leader in self.peers.iter_mut().filter_map(Peer::leader) {
            // The member has lost its commit index, which heartbeats would resend.
            if let Some(follower) = leader.followers.get_mut(&member) {
                follower.committed = LogIndex(0);
            }
        }
        self.reconnected(now);
        self.advance(now);
    }

    /// Crashes a member. Its term, vote and log persist.
    pub(crate) fn crash(&mut self, now: Duration, member: MemberId) {
        self.step_down(member);
        let peer = self.peer_mut(member);
        peer.up = false;
        peer.role_due = None;
        peer.paused = false;
        peer.role = PeerRole::default();
        self.events.retain(|(to, _)| *to != member);
        self.advance(now);
    }

    /// Pauses or resumes a member's process. Its messages wait for it in the network.
    pub(crate) fn pause(&mut self, now: Duration, member: MemberId, paused: bool) {
        self.peer_mut(member).paused = paused;
        self.reconnected(now);
        self.advance(now);
    }

    /// Makes a member campaign in a new term; with late roles, even the leader.
    pub(crate) fn elect(&mut self, now: Duration, candidate: MemberId) {
        if self.peer(candidate).is_running() {
            self.step_down_silently(now, candidate);
        }
        self.campaign(now, candidate);
    }

    /// Handles a member's request to campaign, which changes nothing at a leader.
    pub(crate) fn campaign(&mut self, now: Duration, candidate: MemberId) {
        let peer = self.peer_mut(candidate);
        if !peer.is_running() || matches!(peer.role, PeerRole::Leader(_)) {
            let why =
                if peer.is_running() { "it is already the leader" } else { "it is not running" };
            return self.notes.push(Note::NotElected { candidate, why });
        }
        peer.term = Term(peer.term.0 + 1);
        peer.voted = Some(candidate);
        let votes = BTreeSet::from([candidate]);
        peer.role = PeerRole::Candidate { votes, attempts: 0, retry_at: now };
        self.notify_role(candidate);
        self.count_votes(now, candidate);
        self.advance(now);
    }

    /// Makes the newest leader step down.
    pub(crate) fn depose(&mut self, now: Duration) {
        if let Some(leader) = self.leader() {
            self.step_down_silently(now, leader);
            self.resign(now, leader);
        }
    }

    /// Drops the member's next `count` proposals of this kind.
    pub(crate) fn lose(&mut self, member: MemberId, loss: Loss, count: u64) {
        self.peer_mut(member).loss = Some((loss, count));
    }

    /// Duplicates the member's next `count` appends and `ReadIndex` responses.
    pub(crate) fn repeat(&mut self, member: MemberId, count: u64) {
        self.peer_mut(member).repeats = count;
    }

    /// Delivers a member's next committed entries as a snapshot, once it is a follower.
    pub(crate) fn send_snapshot_next(&mut self, member: MemberId) {
        self.peer_mut(member).wants_snapshot = !self.is_opaque;
    }

    pub(crate) fn set_late_roles(&mut self, has_late_roles: bool) {
        self.has_late_roles = has_late_roles;
    }

    pub(crate) fn set_opaque(&mut self) {
        self.is_opaque = true;
        self.compact_every = None;
    }

    /// Cancels [`lose`](Self::lose) and [`repeat`](Self::repeat).
    pub(crate) fn lose_nothing(&mut self, member: MemberId) {
        let peer = self.peer_mut(member);
        peer.loss = None;
        peer.repeats = 0;
    }

    /// Handles a member's proposal.
    pub(crate) fn propose(&mut self, now: Duration, member: MemberId, proposal: Proposal) {
        let ready = now + self.delays.commit;
        let peer = self.peer_mut(member);
        if !matches!(peer.role, PeerRole::Leader(_)) || proposal.term != peer.term {
            return self.notes.push(Note::Fenced { member, proposal });
        }
        if let Some((loss, left)) = &mut peer.loss
            && *left > 0
            && is_dropped(*loss, &proposal.command)
        {
            *left -= 1;
            return self.notes.push(Note::Lost { member, proposal });
        }
        self.append(now, member, ready, Some(proposal));
        self.advance(now);
    }

    /// Handles a member's `ReadIndex` request. A partitioned member gets no response.
    pub(crate) fn confirm(&mut self, now: Duration, member: MemberId, confirmation: Confirmation) {
        let ready = now + self.delays.confirm;
        if let Some(leader) = self.peer_mut(member).leader() {
            leader.round += 1;
            let round = leader.round;
            leader.reads.push_back(PendingRead { confirmation, round, ready });
            self.broadcast(now, member);
        } else if self.peer(member).role_due.is_none() {
            self.events.push_back((member, LogEvent::Confirmed { confirmation, committed: None }));
        }
        self.advance(now);
    }

    /// Handles a member's request to step down.
    pub(crate) fn resign(&mut self, now: Duration, member: MemberId) {
        if self.step_down(member) {
            self.notify_role(member);
        }
        self.advance(now);
    }

    /// The next message to send.
    pub(crate) fn poll_message(&mut self) -> Option<Envelope> {
        self.messages.pop_front()
    }

    /// The next event for a member.
    pub(crate) fn poll_event(&mut self) -> Option<(MemberId, LogEvent)> {
        self.events.pop_front()
    }

    /// Drains the log's events since the last call.
    pub(crate) fn take_notes(&mut self) -> Vec<Note> {
        std::mem::take(&mut self.notes)
    }

    /// The member of the next [`Note::Repeated`].
    pub(crate) fn poll_repeater(&mut self) -> Option<MemberId> {
        self.repeaters.pop_front()
    }

    /// The leader of the newest term that has one.
    #[must_use]
    pub(crate) fn leader(&self) -> Option<MemberId> {
        let leads = |member: &MemberId| matches!(self.peer(*member).role, PeerRole::Leader(_));
        self.members().filter(leads).max_by_key(|member| self.peer(*member).term)
    }

    /// The last committed index.
    #[must_use]
    pub(crate) fn last(&self) -> LogIndex {
        LogIndex(self.committed.len() as u64)
    }

    pub(crate) fn term_of(&self, member: MemberId) -> Term {
        self.peer(member).term
    }

    /// Returns the term and index of a member's last entry. The member rejects a candidate whose log is behind that.
    pub(crate) fn last_of(&self, member: MemberId) -> (Term, LogIndex) {
        let peer = self.peer(member);
        (peer.last_term(), peer.last())
    }

    /// The committed entries after an index.
    pub(crate) fn committed_after(&self, index: LogIndex) -> impl Iterator<Item = &Entry> {
        let index = usize::try_from(index.0).expect("a log fits into memory");
        self.committed.iter().skip(index)
    }

    /// The number of injected proposal losses that are still pending.
    #[must_use]
    pub(crate) fn losses_left(&self) -> u64 {
        self.peers.iter().filter_map(|peer| peer.loss).map(|(_, left)| left).sum()
    }

    /// The IDs of all members.
    pub(crate) fn members(&self) -> impl Iterator<Item = MemberId> + use<> {
        (1..=self.peers.len() as u64).map(MemberId)
    }

    fn peer(&self, member: MemberId) -> &Peer {
        &self.peers[position(member)]
    }

    fn peer_mut(&mut self, member: MemberId) -> &mut Peer {
        &mut self.peers[position(member)]
    }

    #[cfg(test)]
    fn has(&self, bug: tests::InjectedBug) -> bool {
        self.bug == Some(bug)
    }
}

/// The maximum number of entries redelivered to a member at start-up.
const MAX_REDELIVERED: u64 = 3;

fn position(member: MemberId) -> usize {
    usize::try_from(member.0 - 1).expect("members are few")
}

/// Whether an injected loss applies to a command.
fn is_dropped(loss: Loss, command: &Command) -> bool {
    match loss {
        Loss::Revokes => matches!(command, Command::Revoke { .. }),
        Loss::Checkpoints => matches!(command, Command::Checkpoint { .. }),
        Loss::Proposals => true,
        Loss::Unsets => matches!(
            command,
            Command::Checkpoint { checkpoints } if checkpoints.iter().any(|one| one.remaining.is_none())
        ),
    }
}
