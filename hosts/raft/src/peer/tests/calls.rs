//! The operator's calls in the fuzzer. A change that succeeds is on the member's disk, and an error states a fact.

use std::fmt;

use lessor::MemberId;
use test_support::fuzz::Case;

use super::fuzzer::{MAX_MEMBERS, Step};
use super::world::{Machine, World};
use crate::GroupError;
use crate::group::Flush;
use crate::peer::Tick;

/// Why a member has stopped that the operator has switched off.
pub(super) const REMOVED: &str = "it was removed";

/// A call that a member has yet to answer.
#[derive(Clone, Copy)]
pub(super) enum Call {
    Change {
        goal: Goal,
        member: MemberId,
        since: Tick,
    },
    /// A backup, with the index and the term at which the log ended.
    Flush {
        index: u64,
        term: u64,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Add,
    Register,
    Remove,
}

impl Call {
    /// Draws the call of a step. A member that it adds is started.
    pub(super) fn draw(case: &Case<Step>, world: &mut World, at: u64, step: Step) -> Self {
        let peer = &world.machines[&at].peer;
        if step == Step::Backup(at) {
            return Self::Flush {
                index: peer.last_index(),
                term: peer.node.raft.raft_log.last_term(),
            };
        }
        let since = peer.now();
        let goal = if step == Step::Remove(at) {
            Goal::Remove
        } else if world.setup.has_addresses && case.one_in(3) {
            Goal::Register
        } else {
            Goal::Add
        };
        let count = world.machines.len() as u64;
        let is_new = goal != Goal::Remove && count < MAX_MEMBERS && !case.one_in(5);
        let member = 1 + if is_new { count } else { case.below(count) };
        if is_new {
            world.start(member, Vec::new());
        }
        Self::Change { goal, member: MemberId(member), since }
    }

    /// Returns whether the call is answered.
    pub(super) fn poll(self, case: &Case<Step>, world: &mut World, at: u64) -> bool {
        let (goal, member, since) = match self {
            Self::Change { goal, member, since } => (goal, member, since),
            Self::Flush { index, term } => {
                return poll_flush(case, &world.machines[&at], index, term);
            }
        };
        let mut result = Ok(false);
        world.with(at, |Machine { peer, .. }| {
            result = match goal {
                Goal::Add => peer.poll_add(member),
                Goal::Register => peer.poll_register(member, &format!("m{member}:1")),
                Goal::Remove => peer.poll_remove(member, since),
            };
        });
        let Machine { peer, log, .. } = &world.machines[&at];
        let is_removed = peer.directory.is_removed(member.0);
        match result {
            Ok(false) => return false,
            Ok(true) => {
                case.say(|| format!("    member {at} finishes the call {self}"));
                let address = peer.directory.address(member.0);
                let (situation, is_done) = match goal {
                    Goal::Add => ("added", log.voters.votes(member.0)),
                    Goal::Register => ("registered", log.voters.has(member.0) && address.is_some()),
                    Goal::Remove => ("removed", !log.voters.has(member.0)),
                };
                case.reach(situation, is_removed == (goal == Goal::Remove));
                assert!(
                    is_done,
                    "expected member {member} to be {situation} when member {at} says so, but its disk has voters {:?} and learners {:?}, and the address is {}",
                    log.voters.members.voters,
                    log.voters.members.learners,
                    address.unwrap_or("unknown")
                );
                // The operator may switch a removed member off.
                if is_removed {
                    world.ended.insert(member.0, REMOVED.to_owned());
                }
            }
            Err(error) => {
                case.say(|| format!("    member {at} refuses {self}: {error}"));
                let has_waited = peer.now() - since > world.setup.election_ticks.into();
                let is_true = match error {
                    GroupError::NotLeader { leader } => {
                        leader == peer.status().leader && leader != Some(MemberId(at))
                    }
                    GroupError::Leads => goal == Goal::Remove && member.0 == at,
                    GroupError::NoMajority(it) => {
                        goal == Goal::Remove && it == member && has_waited
                    }
                    GroupError::Removed(it) => goal != Goal::Remove && it == member && is_removed,
                    GroupError::Zero | GroupError::Stopped => false,
                };
                assert!(
                    is_true,
                    "expected member {at} {self}, but it refuses without cause: {error}"
                );
            }
        }
        true
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Change { goal: Goal::Add, member, .. } => write!(f, "to add member {member}"),
            Self::Change { goal: Goal::Register, member, .. } => {
                write!(f, "to register member {member}")
            }
            Self::Change { goal: Goal::Remove, member, .. } => {
                write!(f, "to remove member {member}")
            }
            Self::Flush { index, .. } => write!(f, "for a backup up to entry {index}"),
        }
    }
}

fn poll_flush(case: &Case<Step>, machine: &Machine, index: u64, term: u64) -> bool {
    let Machine { peer, stored, .. } = machine;
    let at = peer.settings.member;
    match peer.poll_flush(index) {
        None => return false,
        Some(Flush::Done) => {
            case.say(|| format!("    member {at} takes the backup"));
            case.reach("backup", true);
            let is_kept = peer.node.raft.raft_log.match_term(index, term);
            assert!(
                !is_kept || *stored >= index,
                "expected a backup up to entry {index}, but that of member {at} ends at {stored}"
            );
        }
        Some(Flush::UndecidedTail(count)) => {
            case.say(|| format!("    member {at} refuses the backup"));
            let status = peer.status();
            assert!(
                status.leader.is_none() && status.committed.0 < index,
                "expected a backup from member {at}, which has a leader or has committed entry {index}, but it calls {count} entries undecided"
            );
        }
    }
    true
}
