//! Raft's election, replication and `ReadIndex` rules.

#[allow(clippy::wildcard_imports, reason = "one module in two files")]
use super::*;
use crate::scenario::MOST_MEMBERS;

impl Raft {
    /// Handles a message. A peer that is down drops it.
    pub(crate) fn received(&mut self, now: Duration, envelope: Envelope) {
        let Envelope { from, to, term, message } = envelope;
        if !self.peer(to).up {
            return;
        }
        if term > self.peer(to).term {
            self.step_down_silently(now, to);
            let names_leader = matches!(message, Message::Append(_) | Message::Install(..));
            if names_leader && let Some(leader) = self.peer_mut(to).leader() {
                // The message names the new leader; pending `ReadIndex` requests get no response.
                leader.reads.clear();
                self.step_down(to);
            } else if self.step_down(to) {
                self.notify_role(to);
            }
            let peer = self.peer_mut(to);
            peer.term = term;
            peer.voted = None;
            peer.role = PeerRole::default();
        }
        let is_stale = term < self.peer(to).term;
        match message {
            Message::Vote(last_term, last) => {
                self.handle_vote(from, to, is_stale, (last_term, last));
            }
            Message::Voted(granted) if granted && !is_stale => {
                if let PeerRole::Candidate { votes, .. } = &mut self.peer_mut(to).role {
                    votes.insert(from);
                    self.count_votes(now, to);
                }
            }
            Message::Voted(_) => {}
            Message::Append(append) => self.handle_append(now, from, to, is_stale, append),
            Message::Install(..) if is_stale => self.reject_stale(to, from),
            Message::Install(index, at, round) => {
                self.follow(to, from);
                self.restore_snapshot(to, index, at);
                self.send_append_response(to, from, index, true, round);
            }
            Message::Appended { matched, agrees, committed, round } if !is_stale => {
                self.handle_append_response(now, from, to, (matched, agrees, committed, round));
            }
            Message::Appended { .. } => {}
        }
        self.advance(now);
    }

    /// Runs the timers that are due.
    pub(crate) fn advance(&mut self, now: Duration) {
        for member in self.members() {
            if !self.peer(member).is_running() {
                continue;
            }
            self.request_votes(now, member);
            if matches!(self.peer(member).role, PeerRole::Leader(_)) {
                self.commit(now, member);
                self.confirm_reads(now, member);
                self.retransmit(now, member);
            }
            self.deliver_committed(now, member);
            if self.peer_mut(member).role_due.take_if(|due| *due <= now).is_some() {
                self.notify_role(member);
            }
        }
    }

    /// When to call [`advance`](Self::advance).
    #[must_use]
    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        let running = self.members().filter(|member| self.peer(*member).is_running());
        running.filter_map(|member| self.next_timeout(member)).min()
    }

    fn next_timeout(&self, member: MemberId) -> Option<Duration> {
        let peer = self.peer(member);
        let delivered = peer.ready.front().map(|(_, at)| (*at).max(peer.deliver_after));
        let own = match &peer.role {
            PeerRole::Follower { .. } => None,
            PeerRole::Candidate { retry_at, .. } => Some(*retry_at),
            PeerRole::Leader(leader) => {
                let may_commit = |(index, _): &&(LogIndex, _)| *index <= self.quorum_index(member);
                let commit = leader.proposed.front().filter(may_commit);
                let read = leader.reads.front().filter(|read| {
                    read.round <= self.quorum_round(member)
                        && peer.term_at(peer.committed) == Some(peer.term)
                });
                let is_behind = |follower: &&Follower| {
                    follower.is_behind(peer.last(), peer.committed, leader.round)
                };
                let retry_at =
                    leader.followers.values().filter(is_behind).map(|f| f.retry_at).min();
                let commit = commit.map(|(_, ready)| *ready);
                [commit, read.map(|read| read.ready), retry_at].into_iter().flatten().min()
            }
        };
        delivered.into_iter().chain(own).chain(peer.role_due).min()
    }

    fn handle_vote(
        &mut self,
        from: MemberId,
        to: MemberId,
        is_stale: bool,
        last: (Term, LogIndex),
    ) {
        let peer = self.peer_mut(to);
        let mut granted = !is_stale
            && peer.voted.is_none_or(|voted| voted == from)
            && last >= (peer.last_term(), peer.last());
        #[cfg(test)]
        {
            let up_to_date = last >= (self.peer(to).last_term(), self.peer(to).last());
            granted |= !is_stale && self.has(tests::InjectedBug::VotesTwice) && up_to_date;
            granted |= !is_stale && self.has(tests::InjectedBug::AcceptsShortLogs) && !up_to_date;
        }
        let peer = self.peer_mut(to);
        if granted {
            peer.voted = Some(from);
        }
        granted &= !is_stale;
        self.send(to, from, Message::Voted(granted));
    }

    /// Makes a candidate with a majority of votes the leader.
    pub(super) fn count_votes(&mut self, now: Duration, member: MemberId) {
        let PeerRole::Candidate { votes, .. } = &self.peer(member).role else { return };
        if 2 * votes.len() <= self.peers.len() {
            return;
        }
        let term = self.peer(member).term;
        let barrier = self.peer(member).last();
        let other = self.leaders.insert(term, member);
        assert!(other.is_none_or(|other| other == member), "two leaders in term {term}");
        let last = self.last().0;
        let longest = self.peers.iter().map(|peer| peer.last().0).max().unwrap_or_default();
        self.notes.push(Note::Elected {
            leader: member,
            term,
            barrier,
            in_flight: longest.saturating_sub(last),
            survived: barrier.0.saturating_sub(last),
        });
        let follower = Follower {
            matched: LogIndex(0),
            next: barrier.next(),
            committed: LogIndex(0),
            round: 0,
            retry_at: now,
            backoff: INITIAL_BACKOFF,
        };
        let others = self.members().filter(|other| *other != member);
        let followers = others.map(|other| (other, follower)).collect();
        self.peer_mut(member).role =
            PeerRole::Leader(Leader { barrier, followers, ..Leader::default() });
        self.peer_mut(member).role_due = None;
        self.events.push_back((member, LogEvent::Role(Role::Leader { term, barrier })));
        self.append(now, member, now + self.delays.commit, None);
    }

    /// Sends or resends `RequestVote`, and abandons the campaign after the last attempt.
    fn request_votes(&mut self, now: Duration, member: MemberId) {
        let PeerRole::Candidate { attempts, retry_at, .. } = &mut self.peer_mut(member).role else {
            return;
        };
        if *retry_at > now {
            return;
        }
        *attempts += 1;
        *retry_at = now + INITIAL_BACKOFF * (1 << *attempts);
        if *attempts > MAX_VOTE_ATTEMPTS {
            self.peer_mut(member).role = PeerRole::default();
            let why = "no majority has answered";
            return self.notes.push(Note::NotElected { candidate: member, why });
        }
        let term = self.peer(member).last_term();
        let last = self.peer(member).last();
        for other in self.members().filter(|other| *other != member) {
            self.send(member, other, Message::Vote(term, last));
        }
    }

    /// Appends an entry to a leader's log, and replicates it.
    pub(super) fn append(
        &mut self,
        now: Duration,
        member: MemberId,
        ready: Duration,
        proposal: Option<Proposal>,
    ) {
        let peer = self.peer_mut(member);
        let index = peer.last().next();
        let term = peer.term;
        peer.log.push_back(Entry { index, term, proposal });
        if let Some(leader) = peer.leader() {
            leader.proposed.push_back((index, ready));
        }
        self.broadcast(now, member);
    }

    /// Sends each follower its pending updates.
    pub(super) fn broadcast(&mut self, now: Duration, member: MemberId) {
        for other in self.members().filter(|other| *other != member) {
            self.replicate_to(now, member, other);
        }
    }

    /// Sends a follower its pending entries, the commit index and the `ReadIndex` round.
    fn replicate_to(&mut self, now: Duration, member: MemberId, other: MemberId) {
        let peer = &mut self.peers[position(member)];
        let base = peer.base;
        let last = peer.last();
        let committed = peer.committed;
        let PeerRole::Leader(leader) = &mut peer.role else { return };
        let round = leader.round;
        let Some(follower) = leader.followers.get_mut(&other) else { return };
        if !follower.is_behind(last, committed, round) {
            return;
        }
        if follower.retry_at <= now {
            follower.retry_at = now + follower.backoff;
        }
        let next = follower.next;
        let sent = LogIndex(last.0.min(next.0 - 1 + self.max_entries));
        follower.next = if next <= base { base.next() } else { sent.next() };
        let message = if next <= base {
            Message::Install(base, self.peer(member).base_term, round)
        } else {
            let previous = LogIndex(next.0 - 1);
            let peer = self.peer(member);
            let previous_term = peer.term_at(previous).unwrap_or_default();
            let entries = peer.between(next, sent);
            Message::Append(Append { previous, previous_term, entries, committed, round })
        };
        self.send(member, other, message);
    }

    /// Resends unacknowledged messages, with exponential backoff.
    fn retransmit(&mut self, now: Duration, member: MemberId) {
        for other in self.members().filter(|other| *other != member) {
            let peer = &mut self.peers[position(member)];
            let last = peer.last();
            let committed = peer.committed;
            let PeerRole::Leader(leader) = &mut peer.role else { return };
            let round = leader.round;
            let Some(follower) = leader.followers.get_mut(&other) else { continue };
            if follower.retry_at <= now && follower.is_behind(last, committed, round) {
                follower.next = follower.matched.next();
                follower.backoff = (follower.backoff * 2).min(MAX_BACKOFF);
                self.replicate_to(now, member, other);
            }
        }
    }

    /// Resets the retransmission backoff when a peer becomes reachable, as heartbeats would.
    pub(crate) fn reconnected(&mut self, now: Duration) {
        for leader in self.peers.iter_mut().filter_map(Peer::leader) {
            for follower in leader.followers.values_mut() {
                follower.backoff = INITIAL_BACKOFF;
                follower.retry_at = follower.retry_at.min(now + INITIAL_BACKOFF);
            }
        }
    }

    fn handle_append(
        &mut self,
        now: Duration,
        from: MemberId,
        to: MemberId,
        is_stale: bool,
        append: Append,
    ) {
        if is_stale {
            return self.reject_stale(to, from);
        }
        self.follow(to, from);
        let previous = append.previous;
        let count = append.entries.len() as u64;
        let peer = self.peer(to);
        let known =
            previous <= peer.committed || peer.term_at(previous) == Some(append.previous_term);
        if !known {
            // Skip the whole conflicting term: backing up one entry per round trip is too slow for
            // a long log.
            let mut hint = previous.min(peer.last().next());
            let wrong = peer.term_at(previous);
            loop {
                hint = LogIndex(hint.0.saturating_sub(1));
                if hint <= peer.committed || wrong.is_none() || peer.term_at(hint) != wrong {
                    break;
                }
            }
            let hint = hint.max(peer.committed);
            return self.send_append_response(to, from, hint, false, append.round);
        }
        let peer = self.peer_mut(to);
        let mut dropped = 0;
        let mut revokes = 0;
        for entry in append.entries {
            if entry.index <= peer.committed || peer.term_at(entry.index) == Some(entry.term) {
                continue;
            }
            let keep = usize::try_from(entry.index.0 - peer.base.0 - 1).unwrap_or(usize::MAX);
            dropped += peer.log.len().saturating_sub(keep) as u64;
            revokes += peer.log.iter().skip(keep).filter(|entry| is_revoke(entry)).count() as u64;
            peer.log.truncate(keep);
            peer.log.push_back(entry);
        }
        let matched = LogIndex(previous.0 + count);
        let committed = append.committed.min(matched);
        if committed > peer.committed {
            peer.committed = committed;
            let ready = now + self.delays.apply;
            self.peer_mut(to).ready.push_back((committed, ready));
        }
        if dropped > 0 {
            self.notes.push(Note::Overwritten { member: to, count: dropped, revokes });
        }
        self.send_append_response(to, from, matched, true, append.round);
    }

    /// Sends the current term to the sender of a stale message. The round is zero: the sender may
    /// lead the current term too, and would mistake its old round for an acknowledgement of new
    /// ones.
    fn reject_stale(&mut self, member: MemberId, sender: MemberId) {
        self.send_append_response(member, sender, LogIndex(0), false, 0);
    }

    fn handle_append_response(
        &mut self,
        now: Duration,
        from: MemberId,
        to: MemberId,
        (matched, agrees, committed, round): (LogIndex, bool, LogIndex, u64),
    ) {
        let last = self.peer(to).last();
        // The sender may have restarted since, and lost its commit index. Heartbeats would resend it.
        let committed = committed.min(self.peer(from).committed);
        let Some(leader) = self.peer_mut(to).leader() else { return };
        let Some(follower) = leader.followers.get_mut(&from) else { return };
        follower.round = follower.round.max(round);
        follower.committed = follower.committed.max(committed);
        follower.backoff = INITIAL_BACKOFF;
        follower.retry_at = now + INITIAL_BACKOFF;
        if agrees {
            follower.matched = follower.matched.max(matched).min(last);
            follower.next = follower.next.max(follower.matched.next());
        } else {
            follower.next = matched.next().max(follower.matched.next());
        }
        if follower.next <= last {
            self.replicate_to(now, to, from);
        }
    }

    /// The highest index replicated on a quorum.
    fn quorum_index(&self, member: MemberId) -> LogIndex {
        let PeerRole::Leader(leader) = &self.peer(member).role else { return LogIndex(0) };
        let followers = leader.followers.values().map(|f| f.matched);
        self.quorum_value(followers.chain([self.peer(member).last()]))
    }

    /// The highest `ReadIndex` round acknowledged by a quorum.
    fn quorum_round(&self, member: MemberId) -> u64 {
        let PeerRole::Leader(leader) = &self.peer(member).role else { return 0 };
        #[cfg(test)]
        if self.has(tests::InjectedBug::ConfirmsAlone) {
            return leader.round;
        }
        self.quorum_value(leader.followers.values().map(|f| f.round).chain([leader.round]))
    }

    /// The highest value that a quorum has reached. Called at every event, so it does not allocate.
    fn quorum_value<T: Copy + Default + Ord>(&self, each: impl Iterator<Item = T>) -> T {
        let mut sorted = [T::default(); MOST_MEMBERS as usize];
        for (count, one) in each.enumerate() {
            let behind = sorted[..count].partition_point(|other| *other <= one);
            sorted.copy_within(behind..count, behind + 1);
            sorted[behind] = one;
        }
        sorted[(self.peers.len() - 1) / 2]
    }

    /// Commits the entries on a quorum whose commit delay has passed. Entries of earlier terms
    /// commit only together with one of the current term.
    fn commit(&mut self, now: Duration, member: MemberId) {
        let peer = self.peer_mut(member);
        let nothing = peer.leader().is_some_and(|leader| leader.proposed.is_empty());
        let mut to = if nothing { LogIndex(0) } else { self.quorum_index(member) };
        let peer = self.peer_mut(member);
        let term = peer.term;
        let mut own = None;
        if let Some(leader) = peer.leader() {
            while let Some((index, ready)) = leader.proposed.front()
                && *index <= to
                && *ready <= now
            {
                own = Some(*index);
                leader.proposed.pop_front();
            }
            if own.is_none() || leader.proposed.front().is_some() {
                to = own.unwrap_or(LogIndex(0));
            }
        }
        #[cfg(test)]
        if self.has(tests::InjectedBug::CommitsByCounting) {
            to = to.max(self.quorum_index(member));
        }
        let peer = self.peer_mut(member);
        if to <= peer.committed {
            return;
        }
        let fresh: Vec<_> = (peer.committed.0 + 1..=to.0)
            .filter_map(|index| peer.entry(LogIndex(index)).cloned())
            .collect();
        peer.committed = to;
        peer.ready.push_back((to, now));
        for entry in fresh {
            let known = usize::try_from(entry.index.0 - 1).ok().and_then(|i| self.committed.get(i));
            match known {
                Some(known) => assert_eq!(*known, entry, "a commit was undone in term {term}"),
                None => self.committed.push(entry),
            }
        }
        self.broadcast(now, member);
    }

    fn confirm_reads(&mut self, now: Duration, member: MemberId) {
        if self.peer_mut(member).leader().is_none_or(|leader| leader.reads.is_empty()) {
            return;
        }
        let quorum_round = self.quorum_round(member);
        let peer = self.peer_mut(member);
        let committed = peer.committed;
        if peer.term_at(committed) != Some(peer.term) {
            return;
        }
        let term = peer.term;
        let Some(leader) = peer.leader() else { return };
        let barrier = leader.barrier;
        let mut confirmed = Vec::new();
        while let Some(read) = leader.reads.front()
            && read.round <= quorum_round
            && read.ready <= now
            && let Some(read) = leader.reads.pop_front()
        {
            confirmed.push(read.confirmation);
        }
        for confirmation in confirmed {
            let committed = Some(committed);
            if self.take_duplication(member) {
                self.events.push_back((member, LogEvent::Role(Role::Leader { term, barrier })));
                self.events.push_back((member, LogEvent::Confirmed { confirmation, committed }));
            }
            self.events.push_back((member, LogEvent::Confirmed { confirmation, committed }));
        }
    }

    /// Delivers committed entries to a member, and compacts its log periodically.
    fn deliver_committed(&mut self, now: Duration, member: MemberId) {
        let every = self.compact_every;
        let peer = self.peer_mut(member);
        let mut entries = Vec::new();
        while let Some((to, at)) = peer.ready.front()
            && (*at).max(peer.deliver_after) <= now
        {
            let to = *to;
            peer.ready.pop_front();
            for index in peer.delivered.0 + 1..=to.0 {
                entries.extend(peer.entry(LogIndex(index)).cloned());
            }
            peer.delivered = peer.delivered.max(to);
        }
        let delivered = peer.delivered;
        let base = peer.base;
        if every.is_some_and(|every| delivered.0 >= base.0 + every)
            && let Some(term) = peer.term_at(delivered)
        {
            peer.compact(delivered, term);
        }
        if entries.is_empty() {
            return;
        }
        if matches!(peer.role, PeerRole::Follower { .. })
            && std::mem::take(&mut peer.wants_snapshot)
        {
            self.install(member, delivered);
        } else {
            self.events.push_back((member, LogEvent::Committed(entries)));
        }
    }

    /// Restores a snapshot in place of entries that the leader has compacted.
    fn restore_snapshot(&mut self, member: MemberId, index: LogIndex, term: Term) {
        let peer = self.peer_mut(member);
        if index <= peer.committed {
            return;
        }
        if peer.term_at(index) == Some(term) {
            peer.compact(index, term);
        } else {
            peer.log.clear();
            peer.base = index;
            peer.base_term = term;
        }
        peer.committed = index;
        peer.ready.clear();
        self.install(member, index);
    }

    /// Delivers to a member a snapshot of the committed state at `index`.
    pub(super) fn install(&mut self, member: MemberId, index: LogIndex) {
        let mut state = State::default();
        for entry in self.committed.iter().take_while(|entry| entry.index <= index) {
            state.apply(entry);
        }
        self.peer_mut(member).delivered = index;
        self.notes.push(Note::Installed { member, index });
        let state =
            StateAt { applied: index, snapshot: state.snapshot(), host: state.host.encode() };
        self.events.push_back((member, LogEvent::Installed(state)));
    }

    /// Makes a member follow `leader`.
    fn follow(&mut self, member: MemberId, leader: MemberId) {
        let peer = self.peer_mut(member);
        if !matches!(peer.role, PeerRole::Follower { leader: Some(known) } if known == leader) {
            peer.role = PeerRole::Follower { leader: Some(leader) };
            self.notify_role(member);
        }
    }

    /// Steps down and fails pending `ReadIndex` requests. Returns whether the member was a leader.
    pub(super) fn step_down(&mut self, member: MemberId) -> bool {
        let peer = self.peer_mut(member);
        let term = peer.term;
        let Some(leader) = peer.leader() else { return false };
        for read in std::mem::take(&mut leader.reads) {
            let confirmation = read.confirmation;
            self.events.push_back((member, LogEvent::Confirmed { confirmation, committed: None }));
        }
        self.peer_mut(member).role = PeerRole::default();
        self.notes.push(Note::Deposed { leader: member, term });
        true
    }

    /// With late roles, a leader steps down and its member learns of that later, as from a library whose role is polled.
    /// Meanwhile it may get its successor's entries, or lead again.
    pub(super) fn step_down_silently(&mut self, now: Duration, member: MemberId) {
        if self.has_late_roles
            && let Some(leader) = self.peer_mut(member).leader()
        {
            leader.reads.clear();
            self.step_down(member);
            let delay = Duration::from_millis(self.random.next_u64() % MAX_ROLE_DELAY_MS);
            self.peer_mut(member).role_due = Some(now + self.delays.apply + delay);
        }
    }

    pub(super) fn notify_role(&mut self, member: MemberId) {
        if self.peer(member).role_due.is_some() {
            return;
        }
        let leader = match &self.peer(member).role {
            PeerRole::Follower { leader } => *leader,
            PeerRole::Candidate { .. } | PeerRole::Leader(_) => None,
        };
        self.events.push_back((member, LogEvent::Role(Role::Follower { leader })));
    }

    fn send_append_response(
        &mut self,
        from: MemberId,
        to: MemberId,
        matched: LogIndex,
        agrees: bool,
        round: u64,
    ) {
        let committed = self.peer(from).committed;
        self.send(from, to, Message::Appended { matched, agrees, committed, round });
    }

    fn send(&mut self, from: MemberId, to: MemberId, message: Message) {
        let term = self.peer_mut(from).term;
        let twice = matches!(message, Message::Append(_)) && self.take_duplication(from);
        let envelope = Envelope { from, to, term, message };
        if twice {
            self.messages.push_back(envelope.clone());
        }
        self.messages.push_back(envelope);
    }

    /// Consumes one injected duplication, if any is left.
    fn take_duplication(&mut self, member: MemberId) -> bool {
        let peer = self.peer_mut(member);
        let repeats = peer.repeats > 0;
        if repeats {
            peer.repeats -= 1;
            self.notes.push(Note::Repeated);
            self.repeaters.push_back(member);
        }
        repeats
    }
}

fn is_revoke(entry: &Entry) -> bool {
    let command = entry.proposal.as_ref().map(|proposal| &proposal.command);
    matches!(command, Some(Command::Revoke { .. }))
}

/// The initial retransmission timeout. It doubles up to `MAX_BACKOFF`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(4);
/// How many times a candidate sends `RequestVote` before it gives up.
const MAX_VOTE_ATTEMPTS: u32 = 4;
/// How long a late role can lag behind the entries.
const MAX_ROLE_DELAY_MS: u64 = 500;
