//! Finds the IDs of members that are given by name. A name keeps its first ID until its member is replaced.

use lessor::MemberId;
use lessor_raft::{Roster, is_replacement_id, member_id};

/// The IDs of the members on the command line, and what the group knows of others.
pub(crate) struct Names {
    listed: Vec<(String, MemberId)>,
    newest: Option<Roster>,
}

impl Names {
    /// `rosters` has the response of each member, if any.
    pub(crate) fn new(members: &[(String, String)], rosters: &[Option<Roster>]) -> Self {
        let newest = rosters.iter().flatten().max_by_key(|roster| roster.committed);
        let resolve = |((name, address), own): (&(String, String), &Option<Roster>)| {
            let first = member_id(name);
            let at_address =
                own.as_ref().map(|own| own.member).or_else(|| Some(newest?.at(address)?.member));
            let is_gone = newest.is_some_and(|roster| roster.get(first).is_none());
            (
                name.clone(),
                at_address.filter(|id| is_gone && is_replacement_id(*id)).unwrap_or(first),
            )
        };
        Self { listed: members.iter().zip(rosters).map(resolve).collect(), newest: newest.cloned() }
    }

    /// Returns the listed members' IDs, in the order of the command line.
    pub(crate) fn listed(&self) -> impl Iterator<Item = MemberId> {
        self.listed.iter().map(|(_, id)| *id)
    }

    /// Resolves a name, a decimal ID, or the ID of a current or removed member in hexadecimal, as `etcdctl` shows it.
    pub(crate) fn id(&self, member: &str) -> MemberId {
        if let Some((_, id)) = self.listed.iter().find(|(name, _)| name == member) {
            return *id;
        }
        let is_known = |id: &MemberId| {
            self.newest.as_ref().is_some_and(|it| it.get(*id).is_some() || it.retired.contains(id))
        };
        let hexadecimal = u64::from_str_radix(member.trim_start_matches("0x"), 16).map(MemberId);
        // A short number is decimal even if it is no member: `remove 10` must not hit member 16.
        let is_decimal = member.len() < 7 && member.parse::<u64>().is_ok();
        let id = member_id(member);
        hexadecimal.ok().filter(|it| !is_decimal && !is_known(&id) && is_known(it)).unwrap_or(id)
    }

    /// Checks a member whose ID is not in the group. Fails if it never was in the group, or if a replacement may now
    /// have its name.
    pub(crate) fn check_removed(&self, member: &str) -> Result<(), String> {
        let id = self.id(member);
        let is_listed = self.listed.iter().any(|(name, _)| name == member);
        // Without a roster, only the command line shows that the member exists.
        if !self.newest.as_ref().map_or(is_listed, |roster| roster.retired.contains(&id)) {
            return Err(format!(
                "the group knows no member {member:?}; check its name or ID with `lessor-raft status`"
            ));
        }
        let mut current = self.newest.iter().flat_map(|roster| &roster.members).map(|it| it.member);
        match current.find(|it| is_replacement_id(*it) && self.listed().all(|listed| listed != *it))
        {
            Some(unnamed) if !is_listed && id == member_id(member) && !is_replacement_id(id) => {
                Err(format!(
                    "the first ID of {member:?} is removed, but member {unnamed} may have that name now; add {member}=ADDRESS"
                ))
            }
            _ => Ok(()),
        }
    }
}
