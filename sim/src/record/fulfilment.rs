//! What became of the steps and expectations of a scenario file in one run.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

use lessor::LeaseId;

use super::report::Unmet;
use crate::model::text::moment;
use crate::scenario::AnswerKind;

#[derive(Clone, Debug, Default)]
pub(crate) struct Fulfilment {
    /// The virtual time from which the scenario's times count.
    pub(crate) origin: Duration,
    /// The positions of the steps that took effect.
    pub(crate) effective: BTreeSet<usize>,
    /// The lines of the expectations that were checked and met.
    pub(crate) met: BTreeSet<usize>,
    /// The failed expectations, the earliest first.
    pub(crate) missed: Vec<Miss>,
}

/// A failed expectation.
#[derive(Clone, Debug)]
pub(crate) struct Miss {
    /// The line in the file, or 0 in a scenario that was built in code.
    pub(crate) line: usize,
    pub(crate) at: Duration,
    pub(crate) lease: Option<LeaseId>,
    /// The object of "expected".
    pub(crate) expected: String,
    /// A clause that says what was the case.
    pub(crate) found: String,
    pub(crate) actual: Actual,
}

/// How an expectation has failed, without the IDs, times and counts that shrinking changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Actual {
    Answer(AnswerKind),
    /// A lease has expired, rather than never being granted.
    Expired,
    /// A lease, a holder or a member is missing.
    Absent,
    /// Another lease, item or member is there.
    Different,
    /// How a count or a time compares with the expected one.
    Amount(Ordering),
}

impl From<&Miss> for Unmet {
    fn from(&Miss { line, at, lease, ref expected, ref found, .. }: &Miss) -> Self {
        let location = if line == 0 { String::new() } else { format!("line {line}: ") };
        let words = format!("{location}at {} expected {expected}, but {found}", moment(at));
        Self { line, at, lease, words }
    }
}
