//! What an expectation wants and what it finds, in words.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use lessor::{LeaseId, MemberId};

use crate::model::text;
use crate::scenario::{Condition, Herd, LockHolders, ScriptExpect, Span, Start};
use crate::world::World;
use crate::world::parts::guarantees::{Lapse, Renewer};

impl World {
    /// A clause that describes the state that a condition is about.
    pub(super) fn found(&self, condition: &Condition, member: Option<MemberId>) -> String {
        let state = self.store_of(member);
        let lease = |id: &LeaseId| state?.leases.get(id);
        match condition {
            Condition::Present(id, _) => format!("lease {id} is {}", presence(lease(id).is_some())),
            Condition::Items(id, _) => match lease(id) {
                Some(lease) => {
                    format!("lease {id} holds {}", text::keys(&Vec::from_iter(lease.items.clone())))
                }
                None => format!("lease {id} is absent"),
            },
            Condition::Holder(item, _) => {
                let holder = state.and_then(|state| state.holders.get(item));
                format!("{item} is held by {}", one_or_no("lease", holder))
            }
            Condition::Key(key, _) => {
                format!("the key {key} is {}", presence(self.has_key(key, member)))
            }
            Condition::Leases(_) => {
                format!(
                    "the cluster has {}",
                    text::leases(state.map_or(0, |state| state.leases.len()))
                )
            }
            Condition::Primary | Condition::OtherPrimary => {
                format!("{} is primary", one_or_no("member", self.acting_primary()))
            }
            Condition::Lock(lock, _) => match &self.clients.holders_of(lock)[..] {
                [] => format!("no client holds {lock}"),
                [client] => format!("{client} holds {lock}"),
                clients => format!("{} hold {lock}", clients.join(" and ")),
            },
            Condition::Lapsed(_) => {
                let Some(Lapse { at, client, lease }) = self.guarantees().first_lapse() else {
                    return "no client has lapsed".to_owned();
                };
                let name = match client {
                    Renewer::Herd(_) => {
                        let herd = self.scenario.herd_of(lease).map_or("", |herd| &herd.name);
                        format!("the holder of lease {lease} in {herd}")
                    }
                    Renewer::Client(client) => self.clients.name(client).to_owned(),
                };
                let lapsed = clients(self.guarantees().lapsed_clients());
                let is_stuck = !self.scenario.forwards
                    && self.scenario.members > 1
                    && self.parts().has_handle
                    && self.scenario.herd_of(lease).is_some_and(|herd| herd.keep_alive);
                let hint = if is_stuck {
                    "; its guard stays at one member, which serves it as a follower only with `forwards = true`"
                } else {
                    ""
                };
                format!(
                    "{lapsed} could not renew in time; the first was {name}, at {}{hint}",
                    text::moment(at)
                )
            }
            Condition::Remaining { .. } | Condition::Expired { .. } => {
                unreachable!("the condition is not on state")
            }
        }
    }

    /// Says so if a missed expectation would be met once the leases that nothing renews have expired.
    pub(super) fn hint_at_expiry(&self, expect: &ScriptExpect) -> Option<String> {
        let Start::AfterEnd(_) = expect.start else { return None };
        let state = self.store_of(expect.member)?;
        #[expect(clippy::wildcard_enum_match_arm, reason = "an expiry brings only an absence")]
        let leases = match &expect.condition {
            Condition::Present(id, false) => BTreeSet::from([*id]),
            Condition::Holder(item, None) | Condition::Key(item, false) => {
                [*state.holders.get(item)?].into()
            }
            Condition::Leases(0) => state.leases.keys().copied().collect(),
            _ => return None,
        };
        let is_renewed = |id: &LeaseId| self.scenario.herd_of(*id).is_some_and(Herd::renews);
        let primary = self.running_primary().filter(|_| !leases.iter().any(is_renewed))?;
        let deadlines = self.observers.oracle().latest_deadlines(primary);
        let (id, deadline) =
            deadlines.filter(|(id, _)| leases.contains(id)).max_by_key(|it| it.1)?;
        let left = deadline.saturating_since(self.clock(primary).read(self.now()));
        let left = Span(Duration::from_secs(left.as_secs() + 1));
        Some(format!(
            "; lease {id} has up to {left} left; to ask whether it expires, add `eventually = true` and state no time"
        ))
    }
}

/// What an expectation wants, as the object of "expected".
pub(super) fn wanted(ScriptExpect { condition, member, .. }: &ScriptExpect) -> String {
    match condition {
        Condition::Present(id, present) => format!("lease {id} to be {}", presence(*present)),
        Condition::Items(id, items) => format!("lease {id} to hold {}", text::keys(items)),
        Condition::Holder(item, holder) => {
            format!("{} to hold {item}", one_or_no("lease", *holder))
        }
        Condition::Key(key, present) => format!("the key {key} to be {}", presence(*present)),
        Condition::Leases(count) => text::leases(*count),
        Condition::Primary => format!("{} to be primary", one_or_no("member", *member)),
        Condition::OtherPrimary => member
            .map_or("a primary".to_owned(), |old| format!("a primary other than member {old}")),
        Condition::Lock(lock, LockHolders::None) => format!("no client to hold {lock}"),
        Condition::Lock(lock, LockHolders::Any) => format!("a client to hold {lock}"),
        Condition::Lock(lock, LockHolders::Only(client)) => {
            format!("{client} alone to hold {lock}")
        }
        Condition::Lock(lock, LockHolders::AtMost(most)) => {
            format!("at most {} to hold {lock}", clients(*most))
        }
        Condition::Lapsed(count) => format!("{} to have lapsed", clients(*count)),
        Condition::Remaining { lease, at_least, at_most } => {
            format!("lease {lease} to have {} left", bounds(at_least.map(Span), at_most.map(Span)))
        }
        Condition::Expired { at_least, at_most, .. } => {
            format!("{} expiries", bounds(*at_least, *at_most))
        }
    }
}

pub(super) fn clients(count: usize) -> String {
    format!("{count} {}", if count == 1 { "client" } else { "clients" })
}

fn presence(is_present: bool) -> &'static str {
    if is_present { "present" } else { "absent" }
}

fn one_or_no(noun: &str, id: Option<impl Display>) -> String {
    id.map_or_else(|| format!("no {noun}"), |id| format!("{noun} {id}"))
}

fn bounds<T: Display>(at_least: Option<T>, at_most: Option<T>) -> String {
    let least = at_least.map(|least| format!("at least {least}"));
    let most = at_most.map(|most| format!("at most {most}"));
    Vec::from_iter(least.into_iter().chain(most)).join(" and ")
}
