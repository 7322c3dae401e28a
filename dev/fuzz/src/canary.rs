//! Bugs that are injected between the code under test and its checks.

use std::sync::OnceLock;

/// An injected bug that a target must detect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Canary {
    None,
    /// An item is not written.
    LostWrite,
    /// A recovered state lacks its last lease.
    LostLease,
    /// A rejected snapshot changes the state.
    HalfRecovered,
    /// A corrupt store loads as empty.
    SilentLoss,
    /// A rejected file is modified.
    TouchedFile,
    /// The last commit is missing when the store is reopened.
    LostCommit,
    /// A written scenario lacks its last line.
    LostLine,
    /// An error has two lines.
    MultilineError,
    /// An error cites a line that does not exist.
    WrongLine,
}

impl Canary {
    const BY_NAME: [(&str, Self); 9] = [
        ("lost-write", Self::LostWrite),
        ("lost-lease", Self::LostLease),
        ("half-recovered", Self::HalfRecovered),
        ("silent-loss", Self::SilentLoss),
        ("touched-file", Self::TouchedFile),
        ("lost-commit", Self::LostCommit),
        ("lost-line", Self::LostLine),
        ("multiline-error", Self::MultilineError),
        ("wrong-line", Self::WrongLine),
    ];

    /// The bug that `LESSOR_FUZZ_CANARY` names, or none if it is not set.
    ///
    /// An unknown name exits the process, because a panic would count as a detected bug.
    #[expect(clippy::disallowed_methods, reason = "libFuzzer owns the command line")]
    pub fn from_environment() -> Self {
        static CANARY: OnceLock<Canary> = OnceLock::new();
        *CANARY.get_or_init(|| {
            let Ok(name) = std::env::var("LESSOR_FUZZ_CANARY") else { return Self::None };
            let found = Self::BY_NAME.iter().find(|(known, _)| *known == name);
            found.map_or_else(
                || {
                    eprintln!("LESSOR_FUZZ_CANARY is {name}, but there is no such bug");
                    std::process::exit(2);
                },
                |(_, canary)| *canary,
            )
        })
    }
}
