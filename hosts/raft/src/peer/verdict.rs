//! What a member does about a process that it has refused. docs/internals/raft.md has the same table, under "Who meets whom".

use crate::identity::Standing;

#[derive(Clone, Copy, Debug)]
pub(super) struct Encounter {
    pub(super) own: Standing,
    pub(super) other: Standing,
    pub(super) relation: Relation,
    /// Whether this member has dialled one of its voters, and reached that process instead.
    pub(super) is_in_peers_place: bool,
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
    /// The member takes no part in elections while the encounter lasts.
    Wait,
    /// The member waits, and stops unless its own group turns out to serve.
    Yield,
    /// The member stops if so many voters refuse it that it has no quorum.
    Count,
    Stop,
}

pub(super) fn decide(Encounter { own, other, relation, is_in_peers_place }: Encounter) -> Verdict {
    use Relation::{Namesake, Newer, Older, Own, Unrelated};
    use Standing::{Electing, Empty, Founding, Leaderless, Serving, Starting};
    match (own, relation, other) {
        (Founding | Starting, Older, Serving) => Verdict::Yield,
        (Founding | Starting, Older, Electing) => Verdict::Wait,
        _ if !is_in_peers_place => Verdict::Warn,
        (Empty, Unrelated, Empty) => Verdict::Count,
        (Empty, _, _) => Verdict::Stop,
        (_, _, Empty) => Verdict::Warn,
        (_, Own, _) | (Founding, _, Founding) | (Founding | Starting, Namesake | Unrelated, _) => {
            Verdict::Count
        }
        (Founding | Starting | Leaderless, Newer, Starting | Leaderless | Electing | Serving) => {
            Verdict::Yield
        }
        _ => Verdict::Warn,
    }
}

#[cfg(test)]
mod tests {
    use super::Relation::*;
    use super::Standing::*;
    use super::*;

    const STANDINGS: [Standing; 6] = [Empty, Founding, Starting, Leaderless, Electing, Serving];

    fn verdict(own: Standing, relation: Relation, other: Standing) -> Verdict {
        decide(Encounter { own, other, relation, is_in_peers_place: true })
    }

    #[test]
    fn no_other_group_stops_a_serving_member() {
        for other in STANDINGS {
            for relation in [Older, Newer, Namesake, Unrelated] {
                assert_eq!(verdict(Serving, relation, other), Verdict::Warn);
                assert_eq!(verdict(Electing, relation, other), Verdict::Warn);
            }
        }
    }

    #[test]
    fn one_of_two_related_groups_yields() {
        for (old, old_yields) in [(Starting, true), (Leaderless, true), (Serving, false)] {
            assert_eq!(verdict(old, Newer, Starting) == Verdict::Yield, old_yields);
            assert_eq!(verdict(Starting, Older, old) == Verdict::Yield, !old_yields);
        }
    }
}
