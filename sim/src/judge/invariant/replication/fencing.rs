//! S11, term fencing: a proposal commits in its own term or never, so a stale primary has no
//! effect.
//!
//! S7a, at-most-once commit: no proposal commits twice.

use std::collections::BTreeSet;

use lessor::Term;

use crate::judge::Subject;
use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

/// The last term, and what was committed in it.
#[derive(Debug, Default)]
pub(crate) struct Fencing {
    term: Term,
    sequences: BTreeSet<u64>,
}

impl FactCheck for Fencing {
    wants!(EntryCommitted);

    fn observe(
        &mut self,
        _: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        let Fact::EntryCommitted { entry, .. } = fact else { return Ok(()) };
        if entry.term < self.term {
            let term = entry.term;
            let last = self.term;
            let what =
                format!("expected term {last} or later for entry {}, got {term}", entry.index);
            return Err(Finding::new(PropertyDef::S11, what).with([Subject::Entry(entry.index)]));
        }
        if entry.term > self.term {
            self.sequences.clear();
            self.term = entry.term;
        }
        let Some(proposal) = &entry.proposal else { return Ok(()) };
        if proposal.term != entry.term {
            let from = proposal.term;
            let to = entry.term;
            let what = format!("expected a proposal to commit in its term {from}, got term {to}");
            return Err(Finding::new(PropertyDef::S11, what).with([Subject::Entry(entry.index)]));
        }
        if !self.sequences.insert(proposal.sequence) {
            let what = format!(
                "expected proposal {} of term {} once, got it twice",
                proposal.sequence, self.term
            );
            return Err(Finding::new(PropertyDef::S7a, what).with([Subject::Entry(entry.index)]));
        }
        checks.pass(&[PropertyDef::S11, PropertyDef::S7a])
    }
}

#[cfg(test)]
mod tests {
    use lessor::Entry;

    use super::*;
    use crate::judge::invariant::harness::Broken;
    use crate::judge::invariant::harness::{Checked, History, entry, revoked};
    use crate::model::Applied;

    fn agree(history: &mut History<Fencing>, entry: &Entry) -> Result<Checked, Broken> {
        history.check(Fact::EntryCommitted { entry, applied: &Applied::default() })
    }

    #[test]
    fn canary_stale_proposal_commits() {
        let mut history = History::<Fencing>::default();
        let mut late = entry(1, revoked(7));
        late.term = Term(2);
        assert_eq!(agree(&mut history, &late).map_err(|b| b.property), Err(PropertyDef::S11));
    }

    #[test]
    fn canary_proposal_commits_twice() {
        let mut history = History::<Fencing>::default();
        assert_eq!(agree(&mut history, &entry(1, revoked(7))), Ok(Checked::Holds));
        let again = Entry { index: lessor::LogIndex(2), ..entry(1, revoked(7)) };
        assert_eq!(agree(&mut history, &again).map_err(|b| b.property), Err(PropertyDef::S7a));
    }

    #[test]
    fn canary_term_decreases() {
        let mut history = History::<Fencing>::default();
        let mut newer = entry(1, revoked(7));
        newer.term = Term(2);
        newer.proposal = None;
        agree(&mut history, &newer).expect("it is fine");
        assert_eq!(
            agree(&mut history, &entry(2, revoked(7))).map_err(|b| b.property),
            Err(PropertyDef::S11)
        );
    }
}
