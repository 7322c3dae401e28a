//! A way in which a simulated server imitates etcd.

/// A behaviour of etcd, which the step `imitate` switches on.
#[derive(Clone, Copy)]
pub struct Behaviour {
    /// The behaviour's name in scenarios.
    pub name: &'static str,
    /// Which seeds have the behaviour, and when.
    pub occurrence: Occurrence,
}

/// When seeds have a [`Behaviour`].
#[derive(Clone, Copy)]
pub enum Occurrence {
    /// In every seed, because etcd never behaves otherwise.
    Always,
    /// In three of four seeds, for the whole run.
    Often,
    /// In half of the seeds, for a while before the faults end.
    Transient,
}
