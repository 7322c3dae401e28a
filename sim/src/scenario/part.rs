//! Names of testbed parts: the host that runs a member, the store that keeps its leases, and the
//! log.
//!
//! A scenario holds only the names. The testbed that replays it resolves them.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, Unexpected};

/// The name of a part: 1 to 32 of the characters `a` to `z`, `0` to `9` and `-`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize)]
pub struct PartName(Cow<'static, str>);

impl PartName {
    /// The store `RedbBackend`.
    pub const REDB: Self = Self(Cow::Borrowed("redb"));
    /// The redb store, with the host's keys beside the items.
    pub const REDB_KEYS: Self = Self(Cow::Borrowed("redb-keys"));
    /// A journal store, which is cheaper than redb and has the same crash behaviour.
    pub const JOURNAL: Self = Self(Cow::Borrowed("journal"));
    /// The store that a [`Simulation`](crate::Simulation) defines, with the application's own host commands.
    pub(crate) const APPLICATION: Self = Self(Cow::Borrowed("application"));
    /// The host that runs the production driver.
    pub const DRIVER: Self = Self(Cow::Borrowed("driver"));

    /// The modelled log, which scenarios can script.
    pub const MODELLED: Self = Self(Cow::Borrowed("modelled"));

    /// The log that `lessor-raft` runs in production.
    pub const RAFT: Self = Self(Cow::Borrowed("raft"));

    /// The log of a standalone member, as [`lessor::open`] uses it.
    pub const LOCAL: Self = Self(Cow::Borrowed("local"));

    /// Whether this log shares the leases' store, so that a disk cannot hold one without the other.
    pub(crate) fn is_beside_the_leases(&self) -> bool {
        [Self::RAFT, Self::LOCAL].contains(self)
    }

    pub(crate) fn is_built_in_store(&self) -> bool {
        [Self::REDB, Self::REDB_KEYS, Self::JOURNAL, Self::APPLICATION].contains(self)
    }

    /// Returns `None` if the name is invalid.
    #[must_use]
    pub fn new(name: &str) -> Option<Self> {
        let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let fits = (1..=LONGEST).contains(&name.len()) && name.chars().all(allowed);
        fits.then(|| Self(Cow::Owned(name.to_owned())))
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for PartName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for PartName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let wanted = "a name of 1 to 32 characters of `a` to `z`, `0` to `9` and `-`";
        Self::new(&name).ok_or_else(|| D::Error::invalid_value(Unexpected::Str(&name), &wanted))
    }
}

const LONGEST: usize = 32;
