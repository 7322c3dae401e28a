//! S43, no spurious exit: a host returns an error only after its disk has failed or was corrupted.
//! If it uses the testbed's store, that store is the usual cause, and the violation is one of S4, or
//! of S4b if the member cannot start.

use twox_hash::XxHash3_128;

use crate::env::disk::DiskFailures;
use crate::judge::{Finding, PropertyDef};

pub(crate) const SPURIOUS_EXIT: PropertyDef = PropertyDef::safety("S43", "no spurious exit");

/// A host has returned an error.
pub(crate) struct Exit<'a> {
    pub(crate) error: &'a str,
    pub(crate) failures: DiskFailures,
    pub(crate) is_corrupt: bool,
    pub(crate) uses_store: bool,
    pub(crate) is_starting: bool,
}

impl Exit<'_> {
    pub(crate) fn check(&self) -> Result<(), Finding> {
        if self.failures != DiskFailures::default() || self.is_corrupt {
            return Ok(());
        }
        if self.uses_store && self.is_starting {
            return Err(unrecoverable(self.error));
        }
        let property = if self.uses_store { PropertyDef::S4 } else { SPURIOUS_EXIT };
        let message = format!("the member failed on a healthy disk: {}", self.error);
        Err(Finding::new(property, message))
    }

    /// A hash of the error's words. It omits numbers and digests, which differ from seed to seed.
    pub(crate) fn reason(&self) -> u32 {
        let is_number = |word: &str| {
            word.contains(|c: char| c.is_ascii_digit())
                || word.len() >= 8 && word.chars().all(|c| c.is_ascii_hexdigit())
        };
        let words = self.error.split(|c: char| !c.is_alphanumeric());
        let words = Vec::from_iter(words.filter(|word| !word.is_empty() && !is_number(word)));
        (XxHash3_128::oneshot(words.join(" ").as_bytes()) >> 96) as u32
    }
}

pub(crate) fn unrecoverable(error: &str) -> Finding {
    let message = format!("the member cannot recover from its intact disk: {error}");
    Finding::new(PropertyDef::S4b, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::is_disabled;

    #[test]
    fn canary_exit_on_healthy_disk() {
        let id = |exit: Exit<'_>| {
            Some(exit.check().err()?.id.into_string()).filter(|id| !is_disabled(id))
        };
        let failures = DiskFailures::default();
        let exit = Exit {
            error: "no",
            failures,
            is_corrupt: false,
            uses_store: false,
            is_starting: false,
        };
        assert_eq!(id(Exit { is_corrupt: true, ..exit }), None);
        assert_eq!(id(Exit { failures: DiskFailures { refused: 1, ..failures }, ..exit }), None);
        assert_eq!(id(Exit { uses_store: true, ..exit }).as_deref(), Some("S4"));
        assert_eq!(id(Exit { uses_store: true, is_starting: true, ..exit }).unwrap(), "S4b");
        assert_eq!(id(exit).as_deref(), Some("S43"));
    }
}
