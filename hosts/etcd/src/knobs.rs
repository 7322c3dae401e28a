//! The [thresholds](lessor::knobs) that a simulation lowers. Not a stable API.

lessor::define_knobs! {
    /// Consecutive deletions share a row of about this size. A row for each would make a large revoke take seconds.
    PACKED_BYTES = 60 << 10, least 1;
    /// Beyond so many spans of erased keys, neighbours are merged. That can only make a watch look as if it had missed a change.
    ERASED_SPANS = 1_024, least 2;
    /// Erased keys that begin with the same so many bytes count as one.
    ERASED_KEY_BYTES = 128, least 1;
}
