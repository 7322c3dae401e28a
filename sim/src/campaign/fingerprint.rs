//! Identifies kinds of failure.

use crate::judge::Reported;
use crate::record::report::{Report, Unmet, Verdict};
use crate::record::source_path::portable;

const EXPECTATION: &str = "expectation";

/// The first violated property, with its clause as in `SPEC-response`, or the location of the panic.
/// Empty if nothing failed.
#[must_use]
pub fn fingerprint(report: &Report) -> String {
    let fails = match report.verdict() {
        Verdict::Clean | Verdict::Stopped | Verdict::Vacuous => false,
        Verdict::Liveness | Verdict::Safety | Verdict::Nondeterminism | Verdict::Testbed => true,
    };
    match (&report.panic, report.violated().next()) {
        _ if !fails => String::new(),
        (Some(panic), _) => {
            format!("panic-{}-{}", portable(&panic.file).replace('/', "-"), panic.line)
        }
        (None, Some(Reported { finding, .. })) => match finding.clause {
            Some(clause) => format!("SPEC-{}", clause.name()),
            None => finding.id.into(),
        },
        (None, None) => EXPECTATION.to_owned(),
    }
}

/// Whether `report` has the fingerprint `goal`. All unmet expectations share one, so `report` must also give the result
/// that `original` gave instead of the expected one. Numbers may differ, because shrinking changes IDs, times and counts.
pub(super) fn fails_like(report: &Report, goal: &str, original: &Report) -> bool {
    let result = |unmet: &Unmet| unmet.words.replace(|it: char| !it.is_alphabetic(), "");
    let is_repeated = |first: &Unmet| report.unmet.iter().any(|it| result(it) == result(first));
    fingerprint(report) == goal
        && (goal != EXPECTATION || original.unmet.first().is_none_or(is_repeated))
}

/// The ID of a fingerprint's property.
pub(crate) fn property_of(fingerprint: &str) -> &str {
    match fingerprint.split_once('-') {
        Some(("panic", _)) => "S15",
        Some(("SPEC", _)) => "SPEC",
        _ => fingerprint,
    }
}
