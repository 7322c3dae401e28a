//! What a member does about a process that it has refused. docs/internals/raft.md has the same table, under "Who meets whom".

use crate::identity::Standing;
use crate::rank::Rank;

#[derive(Clone, Copy, Debug)]
pub(super) struct Encounter {
    pub(super) own: Side,
    pub(super) other: Side,
    pub(super) relation: Relation,
    /// Whether this member has dialled one of its voters, and reached a process that advertises its address.
    pub(super) is_dialled: bool,
    /// Whether the newer of the two advertises the address of a member of the older group. Only then do they compete
    /// for the same clients: a wrong name look-up does not change what a process advertises.
    pub(super) is_contested: bool,
}

impl Encounter {
    /// Whether two conflicting clusters both serve.
    pub(super) fn is_split(self) -> bool {
        self.is_contested
            && matches!(self.relation, Relation::Older | Relation::Newer)
            && self.own.standing >= Standing::Electing
            && self.other.standing == Standing::Serving
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Side {
    pub(super) standing: Standing,
    /// For the older of two related groups, this is its rank against the newer one.
    pub(super) rank: Rank,
}

/// How the other process's group relates to this member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Relation {
    /// This member's own group, which knows another store of this member, or a later start.
    Own,
    /// A group from before the recovery that founded this member's.
    Older,
    /// A group that was recovered from this member's, or later from the same ancestor.
    Newer,
    /// An unrelated group with the same list of founders. To an emptied member, its former group looks like one.
    Namesake,
    Unrelated,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// The member logs a warning and keeps running.
    Warn,
    /// The member takes no part in elections while the encounter lasts, unless its own group turns out to serve.
    Wait,
    /// The member steps down and waits, and stops if the verdict stands for a while.
    Yield,
    /// The member stops if so many voters refuse it that it has no quorum.
    Count,
    Stop,
}

pub(super) fn decide(encounter: Encounter) -> Verdict {
    use Rank::{Chosen, Writes};
    use Relation::{Newer, Older, Own, Unrelated};
    use Standing::{Electing, Empty, Founding, Serving};
    let Encounter { own, other, relation, is_dialled, is_contested } = encounter;
    let serves = own.standing >= Electing;
    let is_unranked = own.rank == Rank::Nothing;
    let ranks = (own.rank, other.rank);
    match (own.standing, relation, other.standing) {
        (Empty, Unrelated, Empty) if is_dialled => Verdict::Count,
        (Empty, _, _) if is_dialled || is_contested => Verdict::Stop,
        (_, _, Empty) => Verdict::Warn,
        (_, Own, _) | (Founding, _, Founding) if is_dialled => Verdict::Count,
        _ if !is_contested => Verdict::Warn,
        // A founder cannot serve without the others, so it needs no bar.
        (_, Older, Serving) if is_unranked && own.standing != Founding => Verdict::Yield,
        (_, Older, Electing | Serving) if !serves => Verdict::Wait,
        (_, Newer, _) if other.rank > own.rank => Verdict::Yield,
        (_, Newer, Founding) => Verdict::Warn,
        (_, Newer, _) if !serves && is_unranked => Verdict::Yield,
        (_, Newer, _) if !serves => Verdict::Wait,
        // Both serve. A recovery is the operator's choice, so it wins a tie, unless the old group was chosen too.
        // A loser that only waited would take over when the winner reboots.
        (_, Older, Electing | Serving) if ranks == (Writes, Chosen) => Verdict::Yield,
        (_, Newer, Electing | Serving) if ranks == (Writes, Writes) => Verdict::Yield,
        _ => Verdict::Warn,
    }
}

#[cfg(test)]
mod tests {
    use super::Rank::*;
    use super::Relation::*;
    use super::Standing::*;
    use super::*;

    /// Every state of a member that has data.
    fn sides() -> impl Iterator<Item = Side> {
        let with_ranks = |standing| [Nothing, Writes, Chosen].map(|rank| Side { standing, rank });
        [Founding, Starting, Leaderless, Electing, Serving].into_iter().flat_map(with_ranks)
    }

    fn pairs() -> impl Iterator<Item = (Side, Side)> {
        sides().flat_map(|own| sides().map(move |other| (own, other)))
    }

    fn verdict(own: Side, relation: Relation, other: Side, is_contested: bool) -> Verdict {
        decide(Encounter { own, other, relation, is_dialled: true, is_contested })
    }

    #[test]
    fn wrong_names_stop_no_group() {
        for (own, other) in pairs().filter(|(own, _)| own.standing != Founding) {
            for relation in [Older, Newer, Namesake, Unrelated] {
                assert_eq!(verdict(own, relation, other, false), Verdict::Warn);
            }
        }
    }

    #[test]
    fn writes_stop_only_for_a_higher_rank_unless_both_serve() {
        let one_is_down =
            pairs().filter(|(own, other)| own.standing.min(other.standing) < Electing);
        for (own, other) in one_is_down.filter(|(own, _)| own.rank > Nothing) {
            assert_ne!(verdict(own, Older, other, true), Verdict::Yield);
            let yields = verdict(own, Newer, other, true) == Verdict::Yield;
            assert!(!yields || other.rank > own.rank, "{own:?} yields to {other:?}");
        }
    }

    #[test]
    fn a_starting_member_does_not_serve_beside_a_conflicting_cluster() {
        for (own, other) in
            pairs().filter(|(own, it)| own.standing < Electing && it.standing == Serving)
        {
            for relation in [Older, Newer] {
                assert_ne!(verdict(own, relation, other, true), Verdict::Warn);
            }
        }
    }

    #[test]
    fn one_of_two_serving_clusters_goes_on_unless_both_are_chosen() {
        for (old, new) in pairs().filter(|(old, new)| [old.standing, new.standing] == [Serving; 2])
        {
            let verdicts = [verdict(old, Newer, new, true), verdict(new, Older, old, true)];
            let going_on = verdicts.iter().filter(|it| **it == Verdict::Warn).count();
            let expected = if [old.rank, new.rank] == [Chosen; 2] { 2 } else { 1 };
            assert_eq!(going_on, expected, "{old:?} and {new:?}");
            assert!(!verdicts.contains(&Verdict::Wait), "{old:?} and {new:?}");
        }
    }

    #[test]
    fn at_most_one_of_two_clusters_yields() {
        for (old, new) in pairs() {
            let verdicts = [verdict(old, Newer, new, true), verdict(new, Older, old, true)];
            assert_ne!(verdicts, [Verdict::Yield; 2], "{old:?} and {new:?}");
        }
    }
}
