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
