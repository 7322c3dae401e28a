//! The [thresholds](lessor::knobs) that a simulation lowers. Not a stable API.

lessor::define_knobs! {
    /// Renews of one stream that are in flight together. They share a ReadIndex round.
    PIPELINED_RENEWS = 4_096, least 1;
    /// Writes in flight that return keys. Their responses cannot be refused, so this bounds the excess over the budget.
    MAX_READING_WRITES = 128, least 1;
}
