//! Calls to a member: forwarded requests and administration. A frame is a call ID and a [`Call`] or a [`Reply`], in
//! postcard. Replies come in any order. New variants go at the end, with a new protocol number.

use lessor::{LogIndex, MemberId, Request, RequestError, Response, Term};
use serde::{Deserialize, Serialize};

use crate::codec::{Checksummed, to_postcard};
use crate::{GroupError, GroupMember, MemberState, Roster, RosterEntry, Status, Wait};

pub(crate) mod client;
pub(crate) mod forward;
pub(crate) mod server;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    Request(Request),
    Status,
    /// The caller no longer waits for the call with this ID.
    Cancel,
    Add(MemberId),
    Remove(MemberId),
    /// Requests a chunk of a backup. The first such call on a connection takes the backup, and an empty chunk ends it.
    Backup {
        offset: u64,
    },
    Roster,
    Register(MemberId, String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Response(Result<Response, RequestError>),
    /// `None` while the member starts or stops.
    Status(Option<StatusRecord>),
    Changed(Result<(), GroupErrorRecord>),
    Backup(Result<Checksummed, String>),
    /// `None` while the member starts or stops.
    Roster(Option<RosterRecord>),
    /// Why the port does not serve the call. It needs no protocol of its own: a caller that cannot decode it fails too.
    Forbidden(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RosterRecord {
    member: MemberId,
    leader: Option<MemberId>,
    committed: LogIndex,
    /// Each member's ID, whether it votes, its address, and whether its store is known.
    members: Vec<(MemberId, bool, Option<String>, bool)>,
    retired: Vec<MemberId>,
    /// The IDs of the group's stores.
    stores: Vec<u32>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StatusRecord {
    member: MemberId,
    leader: Option<MemberId>,
    term: Term,
    committed: LogIndex,
    applied: LogIndex,
    /// Each member's ID, whether it votes, whether it responds, and its lag.
    members: Vec<(MemberId, bool, bool, u64)>,
    state: MemberState,
    last_term: Term,
    last_index: LogIndex,
    /// It is appended to the frame without a tag, so a caller that does not know it still reads the rest.
    #[serde(skip)]
    wait: Option<WaitRecord>,
}

#[derive(Debug, Serialize, Deserialize)]
enum WaitRecord {
    Holders(u64),
    Founders(Vec<String>),
    Conflict,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GroupErrorRecord {
    NotLeader(Option<MemberId>),
    Leads,
    NoMajority(MemberId),
    Zero,
    Stopped,
    Removed(MemberId),
}

impl Call {
    pub(crate) fn encode(&self, id: u64) -> Vec<u8> {
        to_postcard(&(id, self))
    }

    pub(crate) fn decode(frame: &[u8]) -> Option<(u64, Self)> {
        postcard::from_bytes(frame).ok()
    }
}

impl Reply {
    pub(crate) fn encode(&self, id: u64) -> Vec<u8> {
        if let Self::Status(Some(StatusRecord { wait: Some(wait), .. })) = self {
            return to_postcard(&(id, self, wait));
        }
        to_postcard(&(id, self))
    }

    pub(crate) fn decode(frame: &[u8]) -> Option<(u64, Self)> {
        let ((id, mut reply), rest) = postcard::take_from_bytes(frame).ok()?;
        if let Self::Status(Some(status)) = &mut reply {
            status.wait = postcard::from_bytes(rest).ok();
        }
        Some((id, reply))
    }
}

impl From<Status> for StatusRecord {
    fn from(
        Status {
            member,
            leader,
            term,
            committed,
            applied,
            members,
            state,
            last_term,
            last_index,
            wait,
        }: Status,
    ) -> Self {
        let members =
            members.iter().map(|of| (of.member, of.votes, of.is_heard, of.behind)).collect();
        let wait = wait.map(|wait| match wait {
            Wait::Holders { seconds } => WaitRecord::Holders(seconds),
            Wait::Founders { absent } => WaitRecord::Founders(absent),
            Wait::Conflict => WaitRecord::Conflict,
        });
        Self {
            member,
            leader,
            term,
            committed,
            applied,
            members,
            state,
            last_term,
            last_index,
            wait,
        }
    }
}

impl From<StatusRecord> for Status {
    fn from(
        StatusRecord {
            member,
            leader,
            term,
            committed,
            applied,
            members,
            state,
            last_term,
            last_index,
            wait,
        }: StatusRecord,
    ) -> Self {
        let members = members.into_iter().map(|(member, votes, is_heard, behind)| GroupMember {
            member,
            votes,
            is_heard,
            behind,
        });
        Self {
            member,
            leader,
            term,
            committed,
            applied,
            members: members.collect(),
            state,
            last_term,
            last_index,
            wait: wait.map(|wait| match wait {
                WaitRecord::Holders(seconds) => Wait::Holders { seconds },
                WaitRecord::Founders(absent) => Wait::Founders { absent },
                WaitRecord::Conflict => Wait::Conflict,
            }),
        }
    }
}

impl From<Roster> for RosterRecord {
    fn from(Roster { member, leader, committed, members, retired, stores }: Roster) -> Self {
        let members = members.into_iter().map(|of| (of.member, of.votes, of.address, of.has_store));
        Self { member, leader, committed, members: members.collect(), retired, stores }
    }
}

impl From<RosterRecord> for Roster {
    fn from(
        RosterRecord { member, leader, committed, members, retired, stores }: RosterRecord,
    ) -> Self {
        let entry =
            |(member, votes, address, has_store)| RosterEntry { member, votes, address, has_store };
        Self {
            member,
            leader,
            committed,
            members: members.into_iter().map(entry).collect(),
            retired,
            stores,
        }
    }
}

impl From<GroupError> for GroupErrorRecord {
    fn from(error: GroupError) -> Self {
        match error {
            GroupError::NotLeader { leader } => Self::NotLeader(leader),
            GroupError::Leads => Self::Leads,
            GroupError::NoMajority(member) => Self::NoMajority(member),
            GroupError::Zero => Self::Zero,
            GroupError::Stopped => Self::Stopped,
            GroupError::Removed(member) => Self::Removed(member),
        }
    }
}

impl From<GroupErrorRecord> for GroupError {
    fn from(record: GroupErrorRecord) -> Self {
        match record {
            GroupErrorRecord::NotLeader(leader) => Self::NotLeader { leader },
            GroupErrorRecord::Leads => Self::Leads,
            GroupErrorRecord::NoMajority(member) => Self::NoMajority(member),
            GroupErrorRecord::Zero => Self::Zero,
            GroupErrorRecord::Stopped => Self::Stopped,
            GroupErrorRecord::Removed(member) => Self::Removed(member),
        }
    }
}
