//! The result of a test that links a simulator before 0.1.6, which writes no [`Record`]. Its output no longer changes.

use crate::model::harness::Record;

/// Reads the standard output of a test that was asked for this many seeds.
pub(crate) fn record_of(output: &str, seeds: u64) -> Option<Record> {
    let failed = output.lines().find_map(|line| {
        let (seed, finding) = line.strip_prefix("seed ")?.split_once(": ")?;
        let (title, id) = violated_property(finding).unwrap_or_default();
        let seed = seed.parse().ok()?;
        Some(Record::Failed { seed, id: id.into(), title: title.into(), finding: finding.into() })
    });
    failed.or(output.contains(" 1 passed").then_some(Record::Clean { seeds }))
}

/// The title and the ID of the property that a finding names.
fn violated_property(finding: &str) -> Option<(&str, &str)> {
    let (title, rest) = finding.rsplit_once("; violates ")?.1.split_once(" (")?;
    Some((title, rest.split_once(')')?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_failure_a_pass_and_neither() {
        let finding = "Single fell; violates Rising (A3) at 3.000";
        let output = format!("running 1 test\nseed of doubt: none\nseed 17: {finding}\n");
        let failed = Record::Failed {
            seed: 17,
            id: "A3".into(),
            title: "Rising".into(),
            finding: finding.into(),
        };
        assert_eq!(record_of(&output, 20), Some(failed));
        let passed = "test result: ok. 1 passed; 0 failed";
        assert_eq!(record_of(passed, 20), Some(Record::Clean { seeds: 20 }));
        assert_eq!(record_of("test result: ok. 0 passed; 0 failed", 20), None);
    }
}
