//! Faults that had no effect. If a saved failure has more of them than when it was saved, it may pass although its bug
//! is back.

use serde::{Deserialize, Serialize};

use super::report::Report;

/// The prefix of the scenario comment that lists the faults known to have no effect, which the failure does not need.
const KNOWN: &str = "Known to have no effect: ";

/// The faults that had no effect in a run. Each entry counts one kind of fault, as in ``1 of 2 `crash` ``.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct IdleFaults(Vec<String>);

impl IdleFaults {
    pub(crate) fn of(report: &Report) -> Self {
        let idle = report.faults.iter().filter(|(name, count)| {
            report.may_miss && count.effective < count.ordered && !report.hidden.contains(*name)
        });
        Self(Vec::from_iter(idle.map(|(name, count)| {
            format!("{} of {} `{name}`", count.ordered - count.effective, count.ordered)
        })))
    }

    /// Lists these faults in the story of a scenario that is about to be saved.
    pub(crate) fn add_to(&self, story: &mut String) {
        if !self.0.is_empty() {
            *story += &format!("\n{KNOWN}{}", self.0.join(", "));
        }
    }

    /// Returns a warning about the faults that the scenario's comments do not list, if there are any.
    pub(crate) fn warning(&self, comments: &str) -> Option<String> {
        let lists = comments.lines().filter_map(|line| line.split_once(KNOWN));
        let known = Vec::from_iter(lists.flat_map(|(_, list)| list.split(',').map(str::trim)));
        let new = self.0.iter().map(String::as_str).filter(|fault| !known.contains(fault));
        let new = Vec::from_iter(new).join(", ");
        (!new.is_empty()).then(|| {
            format!(
                "faults had no effect, so it may no longer find its bug. Put the bug back: if it passes, \
                 save a new failure; if it fails, add this first line: # {KNOWN}{new}"
            )
        })
    }
}
