//! When arrays give memory back.

/// To how many entries an array of `len` is to be shrunk, if three quarters of its room are empty. So
/// memory comes back, and no sequence of grants and revokes moves everything again and again.
pub(crate) fn shrink_target(capacity: usize, len: usize) -> Option<usize> {
    (capacity > 4 * len.max(64)).then_some(2 * len)
}
