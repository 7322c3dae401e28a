//! A member's state when a fault hits it.

use std::fmt;

use strum::{IntoStaticStr, VariantArray};

/// A member's role and activity.
#[expect(missing_docs, reason = "some variants are self-explanatory")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Situation {
    Down,
    /// The member is loading its store.
    Opening,
    Running(Role, Doing),
}

/// A running member's role.
#[expect(missing_docs, reason = "some variants are self-explanatory")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    Primary,
    /// The member leads, but is not yet promoted.
    Leader,
    Follower,
}

/// A running member's activity: the first that applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum Doing {
    /// The process is paused.
    Paused,
    /// A graceful stop is in progress.
    Stopping,
    /// A commit is in flight.
    Committing,
    /// Requests are pending.
    Asked,
    /// No work is in progress.
    Idle,
}

impl Situation {
    /// Every situation.
    pub fn all() -> impl Iterator<Item = Self> {
        let running = Role::VARIANTS
            .iter()
            .flat_map(|role| Doing::VARIANTS.iter().map(|doing| Self::Running(*role, *doing)));
        [Self::Down, Self::Opening].into_iter().chain(running)
    }
}

impl fmt::Display for Situation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Down => f.write_str("down"),
            Self::Opening => f.write_str("opening"),
            Self::Running(role, doing) => {
                write!(f, "{} {}", <&str>::from(role), <&str>::from(doing))
            }
        }
    }
}
