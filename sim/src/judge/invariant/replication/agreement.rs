//! S5, agreement: members at the same index have applied the same entries and have equal digests. A term has one
//! leader, which has every entry committed before that term, and entries arrive without gaps. A standalone member
//! restarts in a new term.

use std::collections::BTreeMap;

use lessor::{Digest, Entry, LogIndex, MemberId, Term};

use crate::judge::Subject;
use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

/// The first value seen at each index and term.
#[derive(Debug, Default)]
pub(crate) struct Agreement {
    entries: BTreeMap<LogIndex, Entry>,
    digests: BTreeMap<LogIndex, (MemberId, Digest)>,
    leaders: BTreeMap<Term, MemberId>,
    /// A standalone member's last stored term, until it leads again.
    past: Option<Term>,
}

impl FactCheck for Agreement {
    wants!(DigestReported Elected EntriesLost EntryApplied EntryMisdelivered);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match fact {
            Fact::EntryApplied { entry, .. } => {
                let first = self.entries.entry(entry.index).or_insert_with(|| (*entry).clone());
                if first == *entry {
                    return checks.pass(&[PropertyDef::S5]);
                }
                let what = format!(
                    "expected all members to apply the same entry {}, but it differs",
                    entry.index
                );
                Err(Finding::new(PropertyDef::S5, what).with([Subject::Entry(entry.index)]))
            }
            Fact::DigestReported { applied, digest } => {
                let &mut (member, first) =
                    self.digests.entry(*applied).or_insert((scene.member, *digest));
                if first == *digest {
                    return checks.pass(&[PropertyDef::S5]);
                }
                let what = format!(
                    "expected member {member}'s digest {first} at index {applied}, got \
                         {digest}"
                );
                let compared = [Subject::Member(member), Subject::Entry(*applied)];
                Err(Finding::new(PropertyDef::S5, what).with(compared))
            }
            Fact::Elected { term, leader } => {
                if let Some(past) = self.past.take().filter(|past| past >= term) {
                    let what =
                        format!("expected a term above {past} after the restart, got {term}");
                    return Err(Finding::new(PropertyDef::S5, what).of(*leader));
                }
                let first = *self.leaders.entry(*term).or_insert(*leader);
                if first == *leader {
                    return checks.pass(&[PropertyDef::S5]);
                }
                let what =
                    format!("expected one leader in term {term}, got members {first} and {leader}");
                Err(Finding::new(PropertyDef::S5, what).of(*leader).with([Subject::Member(first)]))
            }
            Fact::EntryMisdelivered { entry, agreed } => match agreed {
                Some(agreed) if agreed == entry => checks.pass(&[PropertyDef::S5]),
                Some(_) => {
                    let what = format!(
                        "expected the committed entry {}, got a different one",
                        entry.index
                    );
                    Err(Finding::new(PropertyDef::S5, what))
                }
                None => {
                    let what =
                        format!("expected consecutive entries, got {} after a gap", entry.index);
                    Err(Finding::new(PropertyDef::S5, what))
                }
            },
            Fact::EntriesLost { after } => {
                self.entries.retain(|index, _| index <= after);
                self.digests.retain(|index, _| index <= after);
                self.past = self.entries.values().next_back().map(|entry| entry.term);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Leader completeness: the barrier of a new leader covers the last entry that an earlier term has committed.
pub(crate) fn check_barrier(
    last: Option<&Entry>,
    term: Term,
    barrier: LogIndex,
) -> Result<(), Finding> {
    let Some(Entry { index, .. }) = last.filter(|last| last.term < term && last.index > barrier)
    else {
        return Ok(());
    };
    let what = format!(
        "expected the leader of term {term} to have the committed entry {index}, got barrier {barrier}"
    );
    Err(Finding::new(PropertyDef::S5, what).with([Subject::Entry(*index)]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::{Checked, History, entry, granted};
    use crate::model::Applied;

    #[test]
    fn canary_digests_diverge() {
        let mut history = History::<Agreement>::default();
        let stands = |digest| Fact::DigestReported {
            applied: LogIndex(4),
            digest: Digest::from_u64(digest),
        };
        history.on(1);
        assert_eq!(history.check(stands(1)), Ok(Checked::Holds));
        history.on(2);
        assert_eq!(history.check(stands(1)), Ok(Checked::Holds));
        assert_eq!(history.check(stands(2)).map_err(|b| b.property), Err(PropertyDef::S5));
    }

    #[test]
    fn canary_restart_in_old_term() {
        for (term, holds) in [(1, false), (2, true)] {
            let mut history = History::<Agreement>::default();
            let elected = |term| Fact::Elected { term: Term(term), leader: MemberId(1) };
            history.holds(elected(1));
            history.log(1, granted(7, 10_000));
            history.log(2, granted(8, 10_000));
            history.holds(Fact::EntriesLost { after: LogIndex(1) });
            assert_eq!(history.check(elected(term)).is_ok(), holds);
            // A new entry replaces the lost one.
            assert_eq!(history.try_log(2, granted(9, 10_000)), Ok(Checked::Holds));
            assert!(history.try_log(1, granted(9, 10_000)).is_err());
        }
    }

    #[test]
    fn canary_two_leaders_in_term() {
        let mut history = History::<Agreement>::default();
        let elected = |leader| Fact::Elected { term: Term(3), leader: MemberId(leader) };
        assert_eq!(history.check(elected(1)), Ok(Checked::Holds));
        assert_eq!(history.check(elected(1)), Ok(Checked::Holds));
        assert_eq!(history.check(elected(2)).map_err(|b| b.property), Err(PropertyDef::S5));
    }

    #[test]
    fn canary_wrong_or_skipped_entry() {
        let mut history = History::<Agreement>::default();
        let one = &entry(1, granted(7, 10_000));
        let other = &entry(1, granted(8, 10_000));
        let handed = |agreed| Fact::EntryMisdelivered { entry: one, agreed };
        assert_eq!(history.check(handed(Some(one))), Ok(Checked::Holds));
        for agreed in [Some(other), None] {
            assert_eq!(history.check(handed(agreed)).map_err(|b| b.property), Err(PropertyDef::S5));
        }
    }

    #[test]
    fn canary_applied_entries_diverge() {
        let mut history = History::<Agreement>::default();
        let applied = Applied::default();
        let one = entry(1, granted(7, 10_000));
        let other = entry(1, granted(8, 10_000));
        history.holds(Fact::EntryApplied { entry: &one, applied: &applied });
        let other = Fact::EntryApplied { entry: &other, applied: &applied };
        assert_eq!(history.check(other).map_err(|b| b.property), Err(PropertyDef::S5));
    }
}
