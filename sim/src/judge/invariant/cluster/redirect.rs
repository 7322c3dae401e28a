//! L18, forward release: a forwarded request returns as soon as its member learns that the leader
//! has changed.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{MemberId, MemberInput, Role};

use crate::judge::Topic;
use crate::judge::bound::{Bounds, Promise};
use crate::judge::{Check, Checker, Event, Kind, PropertyDef};
use crate::scenario::Script;

#[derive(Default)]
pub(crate) struct Redirect {
    applies: bool,
    bound: Duration,
    /// The last leader that each member learnt of, and when.
    known_leaders: BTreeMap<MemberId, (Option<MemberId>, Duration)>,
}

impl Redirect {
    pub(crate) fn new(scenario: &Script) -> Self {
        let bound = Bounds::new(scenario).of(Promise::Release);
        Self { applies: scenario.runs_raft_host() && scenario.forwards, bound, ..Self::default() }
    }
}

impl Checker for Redirect {
    const PROPERTY: PropertyDef =
        PropertyDef::liveness("L18", "forward release").rare().showing(&[Topic::Role]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        match (event.member, &event.kind) {
            (Some(member), Kind::Input(MemberInput::Role(role))) => {
                let leader = if let Role::Follower { leader } = role { *leader } else { None };
                self.known_leaders.insert(member, (leader, event.now));
            }
            (_, Kind::ForwardReturned { member, leader, sent }) => {
                let known = self.known_leaders.get(member);
                let changed = known.filter(|(other, at)| *other != Some(*leader) && at > sent);
                return match changed.map(|(_, at)| event.now - *at) {
                    None => Check::skip(),
                    Some(wait) if wait <= self.bound => Check::pass(),
                    Some(wait) => Check::fail(
                        format_args!("a request to return when member {leader} stopped leading"),
                        format_args!("a wait of {wait:?}"),
                    ),
                };
            }
            // A pause or a crash may come between the role change and the release.
            (Some(member), Kind::Fault { .. } | Kind::Down { .. }) => {
                self.known_leaders.remove(&member);
            }
            _ => {}
        }
        Check::skip()
    }
}
