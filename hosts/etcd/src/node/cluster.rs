//! The member list and the figures for monitoring.

use super::Node;
use crate::Error;
use crate::key_space::{READ_INDEX, View};
use crate::proto::etcdserverpb::{Member, MemberListRequest, MemberListResponse};
use crate::proto::store::command::Kind;
use crate::proto::store::{Membership, Publish};

/// The size of a member's key space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Usage {
    /// The keys that exist.
    pub keys: u64,
    /// The leases that exist.
    pub leases: u64,
    /// The leases that were granted since the replica was created, except in snapshots.
    pub granted: u64,
    /// What counts towards the [quota](super::Settings::quota), history included.
    pub bytes: u64,
    /// The oldest revision that can be read.
    pub compacted: i64,
    /// Whether the quota refuses writes.
    pub is_full: bool,
    /// The least quota that has room for the keys, leases and items. Only for `lessor-server`; not a stable API.
    #[doc(hidden)]
    pub needed_quota: u64,
}

impl Node {
    /// Lists the members. A member that has never run has only its ID.
    pub async fn member_list(
        &self,
        request: MemberListRequest,
    ) -> Result<MemberListResponse, Error> {
        if request.linearizable {
            self.sync().await?;
        }
        let members = self.read(|_, space| space.members().to_vec()).await?;
        Ok(MemberListResponse { header: self.header(), members })
    }

    /// Replicates a member's name and URLs.
    pub async fn publish(&self, member: Member) -> Result<(), Error> {
        let cluster_id = self.0.handle.executor().random().max(1);
        self.propose(Kind::Publish(Publish { member: Some(member), cluster_id })).await.map(drop)
    }

    /// Replicates the set of members. Only their IDs and learner flags are used.
    pub async fn set_membership(&self, members: Vec<Member>) -> Result<(), Error> {
        self.propose(Kind::Membership(Membership { members })).await.map(drop)
    }

    /// Measures this member's key space.
    pub async fn usage(&self) -> Result<Usage, Error> {
        self.read(|View { history, .. }, space| Usage {
            keys: history.live_keys(),
            leases: space.leases().len() as u64
                - u64::from(space.leases().contains(&READ_INDEX.lease().get())),
            granted: self.0.replica.granted(),
            bytes: space.live_bytes() + history.dead_bytes(),
            compacted: history.compacted().max(0),
            needed_quota: space.needed_quota(),
            is_full: space.has_refused() || !space.has_room_for_lease(self.0.settings.quota),
        })
        .await
    }
}
