//! The shrink policy for arrays.

/// The capacity to shrink to, if an array is three quarters empty. The hysteresis frees memory without letting grants
/// and revokes cause repeated reallocation.
pub(crate) fn shrink_target(capacity: usize, len: usize) -> Option<usize> {
    (capacity > 4 * len.max(64)).then_some(2 * len)
}
