//! The rank of a group's divergent writes, which it would lose if it gave way to a related one.

use serde::{Deserialize, Serialize};

/// How much depends on a group. Of two related groups, the one with the lower rank gives way, or the older one at
/// a tie of writes. Stored and sent in this layout.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub(crate) enum Rank {
    #[default]
    Nothing,
    /// The group may have acknowledged a client's write.
    Writes,
    /// The operator has chosen the group, by giving it more members, by resuming it, or by never stopping it.
    Chosen,
}
