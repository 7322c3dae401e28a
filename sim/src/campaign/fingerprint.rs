//! Identifies kinds of failure.

use crate::record::report::{Report, Verdict};
use crate::record::source_path::portable;

/// The first violated property, with its clause as in `SPEC-response`, or the location of the panic.
/// Empty if nothing failed.
#[must_use]
pub fn fingerprint(report: &Report) -> String {
    let fails = match report.verdict() {
        Verdict::Clean | Verdict::Stopped | Verdict::Vacuous => false,
        Verdict::Liveness | Verdict::Safety | Verdict::Nondeterminism | Verdict::Testbed => true,
    };
    match (&report.panic, report.violations.first()) {
        _ if !fails => String::new(),
        (Some(panic), _) => {
            format!("panic-{}-{}", portable(&panic.file).replace('/', "-"), panic.line)
        }
        (None, Some(violation)) => match violation.deviation_parts() {
            Some((_, clause)) => format!("SPEC-{}", clause.name()),
            None => violation.id().to_owned(),
        },
        (None, None) => "expectation".to_owned(),
    }
}

/// The ID of a fingerprint's property.
pub(crate) fn property_of(fingerprint: &str) -> &str {
    match fingerprint.split_once('-') {
        Some(("panic", _)) => "S15",
        Some(("SPEC", _)) => "SPEC",
        _ => fingerprint,
    }
}
