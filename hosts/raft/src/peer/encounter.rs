//! Encounters with refused processes: gathers the facts for the [`decide`] table, and carries out its verdict.

use lessor::MemberId;
use raft::INVALID_ID;

use super::ranks::rank_without;
use super::verdict::{Encounter, Relation, Side, Verdict, decide};
use super::{Output, Peer, Tick};
use crate::codec::{Card, Envelope, Notice};
use crate::identity::{Mismatch, Standing};
use crate::rank::Rank;
use crate::{RaftError, is_replacement_id};

/// How long a member yields before it stops, in election timeouts. A follower takes up to two to notice that its leader
/// is gone, and a member that has just started needs one to hear its peers.
const YIELD_TIMEOUTS: Tick = 3;

/// A verdict that has stood without a break.
pub(super) struct Dispute {
    verdict: Verdict,
    since: Tick,
    until: Tick,
}

impl Peer {
    /// Handles a message that does not fit this member's stores, and tells its sender.
    pub(super) fn refuse(
        &mut self,
        from: MemberId,
        envelope: &Envelope,
        mismatch: Mismatch,
    ) -> Result<(), RaftError> {
        let Some(card) = &envelope.card else {
            // The sender's next gossip has a card.
            return Ok(());
        };
        let relation = self.relation(envelope, card, mismatch);
        if let Some(relation) = relation {
            let rank = self.rank_of(envelope, relation);
            let mut encounter = self.encounter(relation, Side { standing: card.standing, rank });
            encounter.is_dialled = self.is_dialled(from, envelope, card, mismatch);
            if relation != Relation::Newer {
                encounter.is_contested = self.is_expected(envelope, encounter);
            } else if let Some(voter) = self.displaced_voter(from, envelope) {
                encounter.is_contested = true;
                encounter.own.rank = self.ranks.without(voter);
                // The verdict on a group with writes must be the same after a restart.
                if rank > Rank::Nothing {
                    self.raise_rank_without(voter, encounter.own.rank);
                }
            }
            self.meet(from, encounter)?;
        } else if mismatch != Mismatch::Earlier {
            self.contacts.warn(self.now, from.0, OTHER_STORE);
        }
        if let Some(store) = envelope.stores.by_member.get(&from.0)
            && envelope.refused().is_none()
            && self.may_notify(from)
        {
            let refusal = Some(Notice::Refusal(*store));
            let reply = self.encode_gossip(from.0, refusal);
            self.outbox.push(Output::Reply(from, reply));
        }
        Ok(())
    }

    /// An encounter with a process that this member has not dialled, and that contests nothing.
    fn encounter(&self, relation: Relation, other: Side) -> Encounter {
        let rank = self.ranks.own();
        let standing = if rank == Rank::Nothing && self.founding.origin.is_none() {
            Standing::Empty
        } else if relation != Relation::Own && self.is_vouched_for() {
            Standing::Electing
        } else {
            self.standing()
        };
        let own = Side { standing, rank };
        Encounter { own, other, relation, is_dialled: false, is_contested: false }
    }

    /// Carries out the verdict on a refused process.
    fn meet(&mut self, from: MemberId, encounter: Encounter) -> Result<(), RaftError> {
        let verdict = decide(encounter);
        let mut warning = warning(encounter);
        let Side { standing, rank } = encounter.other;
        let may_have_locks = standing >= Standing::Electing || rank > Rank::Nothing;
        if may_have_locks && matches!(verdict, Verdict::Wait | Verdict::Yield) {
            self.restart_holder_wait();
        }
        let stops = match verdict {
            Verdict::Warn => {
                if encounter.is_split() {
                    self.admission.split_until = self.evidence_deadline();
                }
                false
            }
            Verdict::Wait => {
                let has_lasted = self.stand_back(verdict);
                if has_lasted {
                    warning = choices(encounter);
                }
                false
            }
            Verdict::Yield => self.stand_back(verdict),
            Verdict::Count => {
                self.contacts.handle_refusal(from.0, self.evidence_deadline());
                let voters = &self.voters().members.voters;
                2 * voters.iter().filter(|id| self.contacts.refuses(self.now, **id)).count()
                    >= voters.len()
            }
            Verdict::Stop => true,
        };
        if !stops {
            self.contacts.warn(self.now, from.0, warning);
            return Ok(());
        }
        Err(match (encounter.relation, verdict) {
            (Relation::Older, Verdict::Yield) => RaftError::StillServing(from),
            (Relation::Newer, Verdict::Yield) => RaftError::Superseded(from),
            (_, Verdict::Stop) if !encounter.is_dialled => RaftError::StoreLost(from),
            (Relation::Own, _) | (Relation::Namesake, Verdict::Stop) => {
                RaftError::StoreMismatch { peer: from, member: self.settings.member }
            }
            _ => RaftError::GroupMismatch(from),
        })
    }

    /// Keeps this member from leading and voting. Returns whether the verdict has stood for [`YIELD_TIMEOUTS`].
    fn stand_back(&mut self, verdict: Verdict) -> bool {
        let until = self.evidence_deadline();
        self.admission.waits_until = until;
        if self.leads() {
            self.node.raft.become_follower(self.node.raft.term, INVALID_ID);
            self.track_leadership();
        }
        let disputes = &mut self.admission.disputes;
        disputes.retain(|dispute| self.now < dispute.until);
        let ongoing = disputes.extract_if(.., |dispute| dispute.verdict == verdict).next();
        let since = ongoing.map_or(self.now, |dispute| dispute.since);
        disputes.push(Dispute { verdict, since, until });
        self.now - since >= YIELD_TIMEOUTS * self.election_timeout()
    }

    /// The rank of the sender's group. That of an older one depends on the member whose place this one has taken.
    fn rank_of(&self, envelope: &Envelope, relation: Relation) -> Rank {
        let Some(claim) = &envelope.claim else { return Rank::Nothing };
        if relation == Relation::Older {
            let displaced = self.listed_here(envelope).unwrap_or(claim.to);
            rank_without(displaced, &claim.outlived, &claim.without)
        } else {
            claim.own
        }
    }

    /// Returns how the sender's group relates to this member, or `None` if the sender has no objection to this member.
    fn relation(&self, envelope: &Envelope, card: &Card, mismatch: Mismatch) -> Option<Relation> {
        let stores = &self.outbox.stores;
        let lineage = &self.founding.lineage;
        if stores.is_same_group(&envelope.stores) {
            return (mismatch == Mismatch::DeniesThisStore).then_some(Relation::Own);
        }
        let are_related = lineage.descends_from(&envelope.stores, &card.lineage)
            || card.lineage.descends_from(stores, lineage);
        if are_related && card.lineage.founded_at != lineage.founded_at {
            let is_older = card.lineage.founded_at < lineage.founded_at;
            return Some(if is_older { Relation::Older } else { Relation::Newer });
        }
        match mismatch {
            Mismatch::OtherGroup => Some(Relation::Unrelated),
            Mismatch::DeniesThisStore => Some(Relation::Namesake),
            Mismatch::OtherStore | Mismatch::Earlier => None,
        }
    }

    fn is_dialled(
        &self,
        from: MemberId,
        envelope: &Envelope,
        card: &Card,
        mismatch: Mismatch,
    ) -> bool {
        if card.standing != Standing::Empty && self.is_bystander(from, envelope) {
            return false;
        }
        if self.voters().all().next().is_none() {
            // A joiner has no voter to dial. It believes a serving group that knows its ID with another store.
            return mismatch == Mismatch::DeniesThisStore
                && card.standing == Standing::Serving
                && envelope.is_for(self.settings.member.0);
        }
        envelope.refused().is_some()
            && self.voters().votes(from.0)
            && !self.is_running(from.0)
            && self.stands_in_for(from.0, from, envelope)
    }

    /// Whether the sender has nothing of a configured member but its ID: it advertises another address, and its group
    /// does not list this member's. A new member reaches such a process after a wrong name look-up, or because the
    /// transport dials back whoever connects. A committed address takes precedence over the configured one.
    fn is_bystander(&self, from: MemberId, envelope: &Envelope) -> bool {
        let addresses = self.founding.addresses.get(&from).zip(envelope.address());
        addresses.is_some_and(|(configured, advertised)| configured != advertised)
            && self.directory.address(from.0).is_none()
            && self.listed_here(envelope).is_none()
    }

    /// Whether the sender advertises the address of `member` or, if an address is unknown, has its ID.
    fn stands_in_for(&self, member: u64, from: MemberId, envelope: &Envelope) -> bool {
        let addresses = self.directory.address(member).zip(envelope.address());
        addresses.map_or(member == from.0, |(listed, advertised)| listed == advertised)
    }

    /// The member that the sender's group lists at this member's address.
    fn listed_here(&self, envelope: &Envelope) -> Option<u64> {
        envelope.directory()?.at(self.contacts.address(self.settings.member.0)?)
    }

    /// The voter whose address the sender advertises, unless that voter still runs. The sender must have replied to
    /// this member, because a group in another DNS domain may advertise the same names.
    fn displaced_voter(&self, from: MemberId, envelope: &Envelope) -> Option<u64> {
        let is_displaced = |voter: &u64| self.stands_in_for(*voter, from, envelope);
        let voter = self.voters().members.voters.iter().copied().find(is_displaced)?;
        let is_absent = voter != self.settings.member.0 && !self.is_running(voter);
        (envelope.refused().is_some() && is_absent).then_some(voter)
    }

    /// Whether the sender's group expects one of its members where this member runs.
    fn is_expected(&self, envelope: &Envelope, encounter: Encounter) -> bool {
        let own = self.settings.member.0;
        let directory = envelope.directory();
        let listed = self.listed_here(envelope);
        if encounter.relation == Relation::Older && encounter.own.standing != Standing::Empty {
            // Without a committed address, only a message that was meant for this member shows that.
            let is_unlisted =
                directory.is_none_or(|it| it.address(own).is_none() && !it.is_removed(own));
            return listed.is_some()
                || is_unlisted && envelope.is_for(own) && envelope.refused().is_none();
        }
        // A member with other voters dials them. The only voter learns of its former group when that dials it. A
        // replacement's ID is lost with its disk, so any name may have had it.
        let may_have_been =
            |id| is_replacement_id(MemberId(id)) || envelope.stores.by_member.contains_key(&own);
        listed.is_some_and(may_have_been) && self.voters().all().eq([own])
    }
}

const OTHER_STORE: &str =
    "ignoring a process with a member's ID: it has another store than that member had";

fn warning(encounter: Encounter) -> &'static str {
    match (encounter.relation, encounter.own.standing) {
        (Relation::Own, _) => {
            "ignoring a process with a member's ID: it knows another store of this member, so one of the two is a copy"
        }
        (Relation::Older, _) => {
            "ignoring a process of the group from before a recovery; only one of the two may serve your clients"
        }
        (Relation::Newer, _) => {
            "ignoring a process of a group that was recovered from this one; only one of the two may serve your clients"
        }
        (Relation::Namesake | Relation::Unrelated, Standing::Founding) => {
            "ignoring a founder: it is of another group; if its address is right, stop it and restore the same backup there"
        }
        (Relation::Namesake | Relation::Unrelated, _) => {
            "ignoring a process with a member's ID: it is of another group; check the addresses"
        }
    }
}

/// What the operator must decide, when this member waits for a related group.
fn choices(Encounter { own, relation, .. }: Encounter) -> &'static str {
    if relation == Relation::Older && own.rank == Rank::Nothing {
        "not serving, because the group from before this member's recovery runs. Going on with the recovery at all its members \
        loses the writes that only they have; replacing this member loses what only its store has"
    } else if relation == Relation::Older {
        "not serving, because the group from before this member's recovery runs, and both have acknowledged writes. \
        Stop one side now, or this one takes over when the other restarts. \
        Stopping all old members loses the writes that only they have; replacing this member loses the writes since its recovery"
    } else {
        "not serving, because a group that was recovered from this one runs, and this one has gone on without that member. \
        Stop one side now, or this one takes over when the other restarts. \
        Stopping the recovered group loses the writes since its recovery; joining it loses the writes that only this group has"
    }
}
