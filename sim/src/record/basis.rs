//! The sources of information on which a verdict is based.

use std::fmt;

/// The sources that the checkers could use besides the clients' histories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Basis {
    log: bool,
    stores: bool,
    tap: bool,
}

impl Basis {
    /// Reads the sources from what is hidden, because a stored campaign has no other record of its host's parts. Each
    /// source has a property that the parts never hide while it is available.
    pub(crate) fn new(is_hidden: impl Fn(&str) -> bool) -> Self {
        let shows = |ids: &[&str]| ids.iter().any(|id| !is_hidden(id));
        Self { log: shows(&["S5"]), stores: shows(&["S4b"]), tap: shows(&["S6b", "SPEC", "S21"]) }
    }

    pub(crate) fn is_complete(self) -> bool {
        self.log && self.stores && self.tap
    }

    /// Whether the members' inputs and outputs were checked.
    pub(crate) fn has_tap(self) -> bool {
        self.tap
    }
}

impl fmt::Display for Basis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sources =
            [("the log", self.log), ("the stores", self.stores), ("the observer", self.tap)];
        let sources: Vec<_> = sources.iter().filter(|(_, is_used)| *is_used).collect();
        f.write_str("from client histories")?;
        let Some(((last, _), others)) = sources.split_last() else { return f.write_str(" alone") };
        others.iter().try_for_each(|(source, _)| write!(f, ", {source}"))?;
        write!(f, " and {last}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_visible_sources() {
        let text = |shown: &[&str]| Basis::new(|id| !shown.contains(&id)).to_string();
        assert_eq!(text(&[]), "from client histories alone");
        assert_eq!(text(&["S5"]), "from client histories and the log");
        let all = "from client histories, the log, the stores and the observer";
        assert_eq!(text(&["S5", "S4b", "S6b"]), all);
    }
}
