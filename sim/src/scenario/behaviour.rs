//! A way in which a simulated server imitates etcd.

/// The step `imitate` switches it on.
#[derive(Clone, Copy)]
pub struct Behaviour {
    /// Its name in scenarios.
    pub name: &'static str,
    /// When seeds have it.
    pub occurrence: Occurrence,
}

/// When seeds have a [`Behaviour`].
#[derive(Clone, Copy)]
pub enum Occurrence {
    /// etcd never behaves otherwise.
    Always,
    /// In three of four seeds, for the whole run.
    Often,
    /// In half of the seeds, for a while before the faults end.
    Transient,
}
