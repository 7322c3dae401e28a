//! Takes from the tap what the testbed's store and log would report, for a host that has its own.

use lessor::backend::Stored;
use lessor::{
    Instant, LeaseRecord, Lessor, LogIndex, Member, MemberId, MemberInput, Output, Role, Snapshot,
};

use super::World;
use super::parts::process::Start;
use crate::env::raft::Note;
use crate::judge::parts::LogPart;
use crate::judge::{Finding, Kind, PropertyDef, Subject};
use crate::scenario::PartName;

impl World {
    /// A host shows its member before the first input.
    pub(crate) fn member_opened(&mut self, id: MemberId, clock: Instant, member: &Member) {
        // The built-in host starts from what its store has loaded.
        if self.is_dead(id) || self.scenario.host == PartName::DRIVER {
            return;
        }
        let stored = state_of(member.applied(), member.lessor());
        match self.machines.process_mut(id).replace_start(Start::Tapped) {
            Start::Loaded { applied, digest, id_salt } => {
                if (applied, digest) != (stored.applied, stored.digest) {
                    self.starts_from(id, &Stored { id_salt, ..stored });
                }
            }
            Start::Unknown | Start::FirstInput(..) | Start::Tapped => self.starts_from(id, &stored),
        }
        self.observers.oracle_mut().replace_twin(id, clock, Some(member));
    }

    /// Holds back an input if the state to which it applies is unknown. Returns whether it did.
    pub(super) fn defer_first_input(
        &mut self,
        member: MemberId,
        clock: Instant,
        input: &MemberInput,
    ) -> bool {
        let process = self.machines.process_mut(member);
        let is_unknown =
            matches!(process.replace_start(Start::Tapped), Start::Unknown | Start::FirstInput(..));
        if is_unknown {
            process.replace_start(Start::FirstInput(clock, Box::new(input.clone())));
        }
        is_unknown
    }

    /// Infers the starting state of a member that has handled its first input, and then reports that input.
    pub(super) fn resume_first_input(&mut self, id: MemberId, member: &Member) {
        let start = self.machines.process_mut(id).replace_start(Start::Tapped);
        let Start::FirstInput(clock, input) = start else { return };
        let committed_after = member.outputs().find_map(|output| {
            if let Output::Commit(transaction) = output { Some(transaction.after) } else { None }
        });
        // If the input has changed the state, only the starting index is left. The checks of that input then compare
        // the member with the log.
        let stored = match committed_after.or(member.is_applying().then(|| member.applied())) {
            Some(applied) => self.logged_state(id, applied),
            None => state_of(member.applied(), member.lessor()),
        };
        self.starts_from(id, &stored);
        // A twin would need the member's ID salt.
        self.observers.oracle_mut().replace_twin(id, clock, None);
        self.before_input(id, clock, &input);
    }

    fn logged_state(&self, member: MemberId, applied: LogIndex) -> Stored {
        let state = self.observers.oracle().state_at(applied);
        let leases = state.leases.iter();
        let leases =
            leases.map(|(id, it)| LeaseRecord { id: *id, ttl: it.ttl, remaining: it.remaining });
        let snapshot =
            Snapshot { leases: leases.collect(), items: state.holders.into_iter().collect() };
        let mut lessor = Lessor::new(self.config(member));
        lessor.recover(Instant::ZERO, &snapshot).expect("the model's state is consistent");
        state_of(applied, &lessor)
    }

    /// Reports the state from which a member starts, as its store or its tap shows it.
    pub(super) fn starts_from(&mut self, member: MemberId, stored: &Stored) {
        if stored.applied > LogIndex(0) {
            self.expect_log();
        }
        if self.is_log_tapped() {
            self.log.consensus_mut().stands(member, stored.applied);
        }
        let storage = self.machines.storage_mut(member);
        let exchanged = storage.open();
        let rotten = storage.is_corrupt();
        self.emit(Some(member), Kind::Opened { stored, exchanged, rotten });
    }

    /// Whether entries and roles come from the tap, because the host replicates by itself.
    pub(crate) fn is_log_tapped(&self) -> bool {
        self.parts().log == LogPart::Tapped
    }

    /// Call it when the host must have a log by now. If it has not started the testbed's, it has its own, which only
    /// the tap can show.
    pub(super) fn expect_log(&mut self) {
        if self.parts_mut().decide_log() {
            self.log.replace_by_own();
        }
    }

    /// Treats an input from the host's own replication as a custom log's event.
    pub(super) fn tap_log_input(&mut self, member: MemberId, input: &MemberInput) {
        if let MemberInput::Committed(_) | MemberInput::Role(Role::Leader { .. }) = input {
            self.expect_log();
        }
        if !self.is_log_tapped() {
            return;
        }
        match input {
            MemberInput::Committed(entries) => {
                for entry in entries {
                    self.entry_delivered(member, entry);
                }
            }
            // A host may repeat a role, which is no election.
            MemberInput::Role(Role::Leader { term, .. })
                if self.log.consensus().was_told_to_lead(member, *term) =>
            {
                return;
            }
            MemberInput::Role(role) => self.log.consensus_mut().role(member, role),
            MemberInput::Installed(state) => self.snapshot_tapped(member, state.applied),
            MemberInput::Request { .. }
            | MemberInput::Confirmed { .. }
            | MemberInput::GoOn
            | MemberInput::Persisted(_)
            | MemberInput::Forget(_)
            | MemberInput::HoldExpired(_)
            | MemberInput::Timeout
            | MemberInput::Stop => return,
        }
        self.drain_log();
    }

    fn snapshot_tapped(&mut self, member: MemberId, index: LogIndex) {
        // A snapshot may skip entries, and a stale one takes none back.
        self.log.consensus_mut().hands(member, index);
        self.handle_log_note(&Note::Installed { member, index });
        let last = self.observers.oracle().last_committed();
        if index > last && self.parts().shows_state() {
            let what =
                format!("expected a snapshot of a committed index, at most {last}, got {index}");
            self.report_violation(
                Finding::new(PropertyDef::S5, what).of(member).with([Subject::Entry(last)]),
            );
        }
    }

    /// Treats an output for the host's own replication as a call of a custom log, at which faults can aim.
    pub(super) fn tap_log_output(&mut self, member: MemberId, output: &Output) {
        if !self.is_log_tapped() {
            return;
        }
        if let Output::Propose(proposal) = output {
            self.proposed(member, proposal.clone());
        } else if let Output::Confirm(confirmation) = output {
            self.read_index_sent(member, *confirmation);
        }
    }
}

fn state_of(applied: LogIndex, lessor: &Lessor) -> Stored {
    Stored { applied, digest: lessor.digest(), id_salt: 0, snapshot: lessor.snapshot() }
}
