//! The simulations that look for an injected bug.

use std::path::Path;

use clap::ValueEnum;

use crate::campaign::bank::Bug;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub(super) enum Simulation {
    /// `fuzz`
    Campaign,
    /// The model of etcd, against lessor-server
    Server,
    /// The procedures of docs/RECOVERY.md
    Recovery,
}

/// A simulation that is a test. `LESSOR_SIM_SEEDS` selects its seeds, and it prints `seed N: …` for the first that fails.
pub(super) struct Test {
    pub(super) package: &'static str,
    pub(super) target: &'static str,
    pub(super) function: &'static str,
}

impl Simulation {
    pub(super) fn test(self) -> Option<Test> {
        let (package, target, function) = match self {
            Self::Campaign => return None,
            Self::Server => ("lessor-etcd", "simulation", "server_properties"),
            Self::Recovery => ("lessor-server", "recovery", "recovery_rules"),
        };
        Some(Test { package, target, function })
    }

    /// The shipped crates that it runs.
    pub(super) fn packages(self) -> &'static [&'static str] {
        let all = &["lessor", "lessor-raft", "lessor-etcd", "lessor-server"];
        if self == Self::Campaign { &all[..2] } else { all }
    }

    pub(super) fn can_reach(self, bug: &Bug) -> bool {
        self != Self::Campaign
            || !bug.files().iter().all(|file| file.starts_with(Path::new("hosts/etcd")))
    }
}

/// The failing seed in a test's output, and the rest of its line.
pub(super) fn failing_seed(output: &str) -> Option<(u64, &str)> {
    output.lines().find_map(|line| {
        let (seed, what) = line.strip_prefix("seed ")?.split_once(": ")?;
        Some((seed.parse().ok()?, what))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_failing_seed() {
        let output =
            "running 1 test\nseed of doubt: none\nseed 17: Rising at 3s: it fell\nseed 18: x";
        assert_eq!(failing_seed(output), Some((17, "Rising at 3s: it fell")));
        assert_eq!(failing_seed("test result: ok"), None);
    }
}
