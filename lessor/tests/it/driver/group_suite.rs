//! `group_suite` passes a correct group, and names the rule that each broken one violates.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lessor::driver::{Log, LogError, LogEvent, TokioRuntime};
use lessor::testing::{LogGroup, group_suite};
use lessor::{Confirmation, Entry, LogIndex, MemberId, Proposal, Role, StateAt, Term};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

#[derive(Clone, Copy, PartialEq, Debug)]
enum Bug {
    SkipsOwnEntries,
    LosesEntriesAtRestart,
    RetriesInLaterTerm,
    AppendsTwice,
    ReusesTerm,
    ResumesTerm,
    BarrierIsZero,
    ConfirmsAlone,
    NeverConfirms,
    IgnoresResign,
    ElectsOnce,
    DropsHostState,
    LabelsSnapshotWithLastIndex,
    DropsProposals,
}

/// Consensus by a shared log. Only an isolated member lags.
#[derive(Default)]
struct Consensus {
    bug: Option<Bug>,
    entries: Vec<Entry>,
    term: Term,
    leader: Option<MemberId>,
    isolated: Option<MemberId>,
    members: BTreeMap<MemberId, Seat>,
}

struct Seat {
    events: UnboundedSender<LogEvent>,
    delivered: usize,
    leads: Option<Term>,
}

impl Consensus {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn end(&self) -> LogIndex {
        LogIndex(self.entries.len() as u64)
    }

    fn send(&self, member: MemberId, event: LogEvent) {
        // The member may be down.
        let _ = self.members[&member].events.send(event);
    }

    fn is_leading(&self, member: MemberId) -> bool {
        self.leader == Some(member) && self.isolated != Some(member)
    }

    fn lead(&mut self, member: MemberId) {
        let older = self.entries.iter().take_while(|entry| entry.term < self.term).count();
        let barrier = LogIndex(if self.has(Bug::BarrierIsZero) { 0 } else { older as u64 });
        self.leader = Some(member);
        self.members.get_mut(&member).unwrap().leads = Some(self.term);
        self.send(member, LogEvent::Role(Role::Leader { term: self.term, barrier }));
    }

    fn append(&mut self, proposal: Option<Proposal>) {
        self.entries.push(Entry { index: self.end().next(), term: self.term, proposal });
        self.replicate();
    }

    fn replicate(&mut self) {
        let connected = self.members.keys().copied().filter(|it| self.isolated != Some(*it));
        for member in Vec::from_iter(connected) {
            let seat = self.members.get_mut(&member).unwrap();
            if self.leader != Some(member) && seat.leads.take().is_some() {
                self.send(member, LogEvent::Role(Role::Follower { leader: self.leader }));
            }
            let missing = self.entries.get(self.members[&member].delivered..).unwrap_or_default();
            if let Some(leader) = self.leader.filter(|it| *it != member && missing.len() > 10) {
                self.send(leader, LogEvent::StateWanted);
            } else {
                let is_sent =
                    |it: &&Entry| it.proposal.is_some() || !self.has(Bug::SkipsOwnEntries);
                self.send(
                    member,
                    LogEvent::Committed(missing.iter().filter(is_sent).cloned().collect()),
                );
                self.members.get_mut(&member).unwrap().delivered = self.entries.len();
            }
        }
    }
}

#[derive(Clone)]
struct Group(Arc<Mutex<Consensus>>);

impl Group {
    fn lock(&self) -> MutexGuard<'_, Consensus> {
        self.0.lock().unwrap()
    }
}

impl LogGroup for Group {
    type Log = SharedLog;

    fn members(&self) -> Vec<MemberId> {
        (1..=3).map(MemberId).collect()
    }

    async fn open(&mut self, member: MemberId) -> Result<SharedLog, LogError> {
        let (sender, events) = unbounded_channel();
        self.lock().members.insert(member, Seat { events: sender, delivered: 0, leads: None });
        Ok(SharedLog { group: self.clone(), member, events })
    }

    fn isolate(&mut self, member: Option<MemberId>) {
        self.lock().isolated = member;
        self.lock().replicate();
    }
}

struct SharedLog {
    group: Group,
    member: MemberId,
    events: UnboundedReceiver<LogEvent>,
}

impl Log for SharedLog {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        let mut group = self.group.lock();
        group.members.get_mut(&self.member).unwrap().delivered = applied.0.try_into()?;
        if group.leader == Some(self.member) && group.has(Bug::ResumesTerm) {
            group.lead(self.member);
        } else if group.leader.take_if(|it| *it == self.member).is_some()
            && group.has(Bug::LosesEntriesAtRestart)
        {
            group.entries.pop();
            group.members.values_mut().for_each(|seat| seat.delivered = 0);
        }
        Ok(())
    }

    fn propose(&mut self, proposal: Proposal) {
        let mut group = self.group.lock();
        let is_current = proposal.term == group.term && group.is_leading(self.member);
        if (is_current || group.has(Bug::RetriesInLaterTerm)) && !group.has(Bug::DropsProposals) {
            for _ in 0..=u8::from(group.has(Bug::AppendsTwice)) {
                group.append(Some(proposal.clone()));
            }
        }
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        let group = self.group.lock();
        let seat = &group.members[&self.member];
        let committed = match group.bug {
            Some(Bug::NeverConfirms) => None,
            Some(Bug::ConfirmsAlone) if group.isolated == Some(self.member) => {
                seat.leads.map(|_| LogIndex(seat.delivered as u64))
            }
            _ => group.is_leading(self.member).then(|| group.end()),
        };
        group.send(self.member, LogEvent::Confirmed { confirmation, committed });
    }

    fn applied(&mut self, _: LogIndex) {}

    fn campaign(&mut self) {
        let mut group = self.group.lock();
        let has_leader = group.leader.is_some_and(|it| group.is_leading(it));
        let is_later = group.term > Term(0);
        if has_leader
            || group.isolated == Some(self.member)
            || is_later && group.has(Bug::ElectsOnce)
        {
            return;
        }
        if !(group.leader.is_some() && group.has(Bug::ReusesTerm)) {
            group.term.0 += 1;
        }
        group.lead(self.member);
        group.append(None);
    }

    fn resign(&mut self) {
        let mut group = self.group.lock();
        if group.is_leading(self.member) && !group.has(Bug::IgnoresResign) {
            group.leader = None;
            group.replicate();
        }
    }

    fn state(&mut self, mut state: StateAt) {
        let mut group = self.group.lock();
        if group.has(Bug::DropsHostState) {
            state.host.clear();
        } else if group.has(Bug::LabelsSnapshotWithLastIndex) {
            state.applied = LogIndex(group.members[&self.member].delivered as u64);
        }
        let applied = state.applied.0.try_into().unwrap();
        let isolated = group.isolated;
        for (member, seat) in &mut group.members {
            if isolated != Some(*member) && seat.delivered < applied {
                seat.delivered = applied;
                let _ = seat.events.send(LogEvent::Installed(state.clone()));
            }
        }
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        Ok(self.events.recv().await.ok_or("the member has restarted")?)
    }
}

async fn broken_rule(bug: Option<Bug>, seed: u64) -> Option<&'static str> {
    let group = Group(Arc::new(Mutex::new(Consensus { bug, ..Consensus::default() })));
    let pace = Duration::from_millis(1);
    let violation = group_suite(&TokioRuntime::new(), group, pace, seed).await.err()?;
    assert!(violation.to_string().ends_with(&format!("(rule `{}`)", violation.rule())));
    Some(violation.rule())
}

#[tokio::test(start_paused = true)]
async fn correct_group_passes() {
    for seed in 0..20 {
        assert_eq!(broken_rule(None, seed).await, None, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn canary_each_rule_of_a_log() {
    let guide = include_str!("../../../../docs/reference/contracts.md");
    for (bug, rule) in [
        (Bug::SkipsOwnEntries, "no-gaps"),
        (Bug::LosesEntriesAtRestart, "same-entries"),
        (Bug::RetriesInLaterTerm, "own-term"),
        (Bug::AppendsTwice, "in-order"),
        (Bug::ReusesTerm, "one-leader"),
        (Bug::ResumesTerm, "new-term"),
        (Bug::BarrierIsZero, "barrier"),
        (Bug::ConfirmsAlone, "read-index"),
        (Bug::NeverConfirms, "confirm"),
        (Bug::IgnoresResign, "resign"),
        (Bug::ElectsOnce, "election"),
        (Bug::DropsHostState, "snapshot"),
        (Bug::LabelsSnapshotWithLastIndex, "snapshot"),
        (Bug::DropsProposals, "progress"),
    ] {
        for seed in 0..3 {
            assert_eq!(broken_rule(Some(bug), seed).await, Some(rule), "{bug:?}, seed {seed}");
        }
        assert!(guide.contains(&format!("| `{rule}` |")), "the guide lacks {rule}");
    }
}
