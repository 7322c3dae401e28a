//! Bugs to be found: each is planted between what is tested and what judges it.

use std::sync::OnceLock;

/// A bug that a target must find, to show that it can find one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Planted {
    Nothing,
    /// An item is not written.
    LostWrite,
    /// A recovered state lacks its last lease.
    LostLease,
    /// A refused snapshot has left something behind.
    HalfRecovered,
    /// A damaged store is read as if it were empty.
    SilentLoss,
    /// A refused file was changed.
    TouchedFile,
    /// What was stored last is not there when the store is opened again.
    LostCommit,
    /// A written scenario lacks its last line.
    LostLine,
    /// A refusal has two lines.
    LongRefusal,
    /// A refusal names a line that is not there.
    WrongLine,
}

impl Planted {
    const BY_NAME: [(&str, Self); 9] = [
        ("lost-write", Self::LostWrite),
        ("lost-lease", Self::LostLease),
        ("half-recovered", Self::HalfRecovered),
        ("silent-loss", Self::SilentLoss),
        ("touched-file", Self::TouchedFile),
        ("lost-commit", Self::LostCommit),
        ("lost-line", Self::LostLine),
        ("long-refusal", Self::LongRefusal),
        ("wrong-line", Self::WrongLine),
    ];

    /// The bug that `LESSOR_FUZZ_PLANTED` names, or none if it is not set.
    ///
    /// Another name ends the process, and not by a panic: that would pass for a bug that is found.
    #[expect(clippy::disallowed_methods, reason = "libFuzzer owns the command line")]
    pub fn from_environment() -> Self {
        static PLANTED: OnceLock<Planted> = OnceLock::new();
        *PLANTED.get_or_init(|| {
            let Ok(name) = std::env::var("LESSOR_FUZZ_PLANTED") else { return Self::Nothing };
            let found = Self::BY_NAME.iter().find(|(known, _)| *known == name);
            found.map_or_else(
                || {
                    eprintln!("LESSOR_FUZZ_PLANTED is {name}, but there is no such bug");
                    std::process::exit(2);
                },
                |(_, planted)| *planted,
            )
        })
    }
}
