//! The simulations that look for an injected bug, and the manifest in which a bank names its own.

use std::path::Path;

use serde::Deserialize;

use crate::campaign::bank::Bug;

/// The name of the manifest file beside a bank's patches. A bank without one runs `fuzz`.
pub(super) const MANIFEST: &str = "bank.json";

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Manifest {
    /// The `--log` argument of the bank's campaigns.
    pub(super) log: Option<String>,
    /// The test that runs in place of `fuzz`.
    pub(super) test: Option<Test>,
    /// The default of `--seeds`.
    pub(super) seeds: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Simulation {
    /// A `fuzz` campaign.
    Campaign,
    Test(Test),
}

/// A test that runs a [`Simulation`](crate::Simulation).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Test {
    /// The name by which `--simulation` selects the test.
    pub(super) name: String,
    pub(super) package: String,
    pub(super) target: String,
    pub(super) function: String,
}

impl Manifest {
    pub(super) fn load(directory: &Path) -> Result<Self, String> {
        let path = directory.join(MANIFEST);
        let manifest = match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| error.to_string()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error.to_string()),
        };
        manifest.map_err(|error| format!("{}: {error}", path.display()))
    }
}

impl Simulation {
    pub(super) fn name(&self) -> &str {
        self.test().map_or("campaign", |test| &test.name)
    }

    pub(super) fn test(&self) -> Option<&Test> {
        if let Self::Test(test) = self { Some(test) } else { None }
    }

    /// The shipped crates that this simulation runs.
    pub(super) fn packages(&self) -> &'static [&'static str] {
        let all = &["lessor", "lessor-raft", "lessor-etcd", "lessor-server"];
        if *self == Self::Campaign { &all[..2] } else { all }
    }

    pub(super) fn can_reach(&self, bug: &Bug) -> bool {
        *self != Self::Campaign
            || !bug.files().iter().all(|file| file.starts_with(Path::new("hosts/etcd")))
    }
}

/// The failing seed in a test's output, and the rest of its line.
pub(super) fn failing_seed(output: &str) -> Option<(u64, &str)> {
    output.split_inclusive('\n').find_map(|line| {
        let (seed, what) = line.strip_prefix("seed ")?.strip_suffix('\n')?.split_once(": ")?;
        Some((seed.parse().ok()?, what))
    })
}

/// The title and the ID of the property that a finding names.
pub(super) fn violated_property(finding: &str) -> Option<(&str, &str)> {
    let (title, rest) = finding.rsplit_once("; violates ")?.1.split_once(" (")?;
    Some((title, rest.split_once(')')?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_failing_seed() {
        let finding = "Single fell; violates Rising (A3) at 3.000";
        let output = format!("running 1 test\nseed of doubt: none\nseed 17: {finding}\nseed 18: x");
        assert_eq!(failing_seed(&output), Some((17, finding)));
        assert_eq!(violated_property(finding), Some(("Rising", "A3")));
        assert_eq!(failing_seed("test result: ok\nseed 18: half a li"), None);
    }
}
