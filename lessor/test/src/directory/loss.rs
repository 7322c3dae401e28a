//! What a power cut has lost, in words.

use std::fmt;

/// A change that a power cut has undone. It displays with the reason, such as "`new` was renamed to `state`, and its
/// directory was not synced".
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loss(pub(super) String);

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
