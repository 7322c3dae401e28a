//! The lines that have changed what a failure is about.

use std::collections::BTreeSet;

use lessor::LogIndex;

use super::{Annotated, Failure};
use crate::judge::{Subject, Topic};

/// The most lines of one topic.
const MOST_LINES: usize = 12;

/// Returns positions in the trace.
pub(super) fn find(failure: &Failure, lines: &[Annotated<'_>]) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    for subject in &failure.subjects {
        if let Subject::Change(index) = subject {
            found.extend(of_entry(*index, lines));
        } else if let Subject::Changes(topic) = subject {
            let has_data = failure.subjects.iter().any(Subject::is_data);
            let is_change = |at: &usize| {
                let tag = &lines[*at].1.tag;
                tag.topic == *topic && (!has_data || tag.names_any(&failure.subjects))
            };
            found.extend((0..lines.len()).rev().filter(is_change).take(MOST_LINES));
        }
    }
    if failure.has(Topic::Disk) {
        // A torn write may show only after another restart.
        let is_tearing = |at: &usize| lines[*at].1.tag.hits_writes && failure.is_local(lines[*at]);
        found.extend((0..lines.len()).rev().filter(is_tearing).take(MOST_LINES));
    }
    found
}

/// The line at which an entry was first applied. If it ends an expired lease, the expiry and the deadline come with it.
fn of_entry(index: LogIndex, lines: &[Annotated<'_>]) -> Vec<usize> {
    let tag = |at: usize| &lines[at].1.tag;
    let is_applied =
        |at: &usize| tag(*at).topic == Topic::Entry && tag(*at).names_any(&[Subject::Entry(index)]);
    let Some(applied) = (0..lines.len()).find(is_applied) else { return Vec::new() };
    let last_before = |end: usize, topics: &[Topic]| {
        (0..end).rfind(|at| {
            topics.contains(&tag(*at).topic) && tag(*at).names_any(&tag(applied).subjects)
        })
    };
    let expiry = last_before(applied, &[Topic::Expiry, Topic::Entry])
        .filter(|at| tag(*at).topic == Topic::Expiry);
    let deadline = expiry.and_then(|expiry| last_before(expiry, &[Topic::Deadline]));
    [deadline, expiry, Some(applied)].into_iter().flatten().collect()
}
