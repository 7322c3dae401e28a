//! The order in which a client tries the members.

use lessor::{MemberId, RequestError, Response};

use super::lessee::Whom;

/// Follows one redirect, and if that fails goes on from the member that gave it. Otherwise a stale leader and its
/// follower could keep the client from ever reaching the majority.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rotation {
    redirected_by: Option<MemberId>,
}

impl Rotation {
    /// Returns the next target after this response from `member`.
    pub(crate) fn handle_response(
        &mut self,
        member: MemberId,
        response: &Result<Response, RequestError>,
    ) -> Whom {
        match Whom::told(member, response) {
            Whom::Member(served) if served == member => {
                *self = Self::default();
                Whom::Member(member)
            }
            Whom::Member(leader) => self.handle_failure(member, Some(leader)),
            Whom::Leader | Whom::After(_) => self.handle_failure(member, None),
        }
    }

    /// Returns the next target after `member` has not served a request, and perhaps named a leader.
    pub(crate) fn handle_failure(&mut self, member: MemberId, leader: Option<MemberId>) -> Whom {
        match (self.redirected_by.take(), leader) {
            (None, Some(leader)) => {
                self.redirected_by = Some(member);
                Whom::Member(leader)
            }
            (from, _) => Whom::After(from.unwrap_or(member)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn tries_every_member_under_any_redirects() {
        const MEMBERS: u32 = 5;
        let count = u64::from(MEMBERS);
        // Each digit is the leader that one member names; 0 is none.
        for digits in 0..(count + 1).pow(MEMBERS) {
            let named = Vec::from_iter(
                (0..MEMBERS).map(|place| digits / (count + 1).pow(place) % (count + 1)),
            );
            let mut rotation = Rotation::default();
            let mut member = MemberId(1);
            let mut tried = BTreeSet::new();
            for _ in 0..2 * MEMBERS {
                tried.insert(member.0);
                let leader = Some(MemberId(named[usize::try_from(member.0 - 1).unwrap()]))
                    .filter(|it| it.0 > 0);
                member = match rotation
                    .handle_response(member, &Err(RequestError::NotPrimary { leader }))
                {
                    Whom::Member(next) => next,
                    Whom::After(last) => MemberId(last.0 % count + 1),
                    Whom::Leader => unreachable!(),
                };
            }
            assert_eq!(tried, (1..=count).collect(), "the members name {named:?}");
        }
    }
}
