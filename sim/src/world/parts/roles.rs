//! Picks the members that a scenario names by role, and remembers the names that its steps give them.

use std::collections::BTreeMap;
use std::fmt;

use lessor::MemberId;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng as _;

use super::random::Stream;
use crate::scenario::trigger::RoleFilter;
use crate::scenario::variables::{Selector, Variables, placeholder_position};

pub(crate) struct Roles {
    names: BTreeMap<String, MemberId>,
    random: ChaCha8Rng,
}

/// The members that have each role now.
pub(crate) struct Holders {
    pub(crate) leader: Option<MemberId>,
    pub(crate) primary: Option<MemberId>,
    pub(crate) followers: Vec<MemberId>,
    pub(crate) running: Vec<MemberId>,
}

/// A selector that matches no member.
pub(crate) struct Vacant(pub(crate) Selector);

impl Roles {
    pub(crate) fn new(seed: u64) -> Self {
        Self { names: BTreeMap::new(), random: Stream::Roles.of(seed) }
    }

    pub(crate) fn reseed(&mut self, seed: u64) {
        self.random = Stream::Roles.of(seed);
    }

    /// Replaces the placeholders among `members`, and describes the choice. On failure it replaces and names none.
    pub(crate) fn resolve(
        &mut self,
        variables: &Variables,
        members: Vec<&mut MemberId>,
        holders: &Holders,
    ) -> Result<String, Vacant> {
        let mut taken = Vec::from_iter(members.iter().map(|member| **member));
        let mut chosen = BTreeMap::new();
        // The seed picks among the members that the step names in no other way, so those come first.
        let mut selectors = Vec::from_iter(variables.members.iter().enumerate());
        selectors.sort_by_key(|(_, it)| {
            (it.is_ambiguous(), matches!(it, Selector::Role(RoleFilter::Any, _)))
        });
        for (position, selector) in selectors {
            let named = |name: &String| {
                self.named(name).ok_or_else(|| Vacant(Selector::Name(name.clone())))
            };
            let member = match selector {
                Selector::Name(name) => Some(named(name)?),
                Selector::Role(role, excluded) => {
                    let excluded: Vec<_> = excluded.iter().map(named).collect::<Result<_, _>>()?;
                    let unavailable = [&taken[..], &excluded].concat();
                    let member = match role {
                        RoleFilter::Leader => holders.leader,
                        RoleFilter::Primary => holders.primary,
                        RoleFilter::Follower => self.pick(&holders.followers, &unavailable),
                        RoleFilter::Any => self.pick(&holders.running, &unavailable),
                    };
                    member.filter(|member| !excluded.contains(member))
                }
            };
            let member = member.ok_or_else(|| Vacant(selector.clone()))?;
            taken.push(member);
            chosen.insert(position, member);
        }
        for member in members {
            *member = placeholder_position(*member).map_or(*member, |position| chosen[&position]);
        }
        let mut names = variables.names.iter();
        let mut clauses = Vec::new();
        for (selector, member) in variables.members.iter().zip(chosen.into_values()) {
            let name = if let Selector::Role(..) = selector { names.next() } else { None };
            self.names.extend(name.map(|name| (name.clone(), member)));
            let named = name.map(|name| format!(", named \"{name}\"")).unwrap_or_default();
            clauses.push(format!("{selector} is member {member}{named}"));
        }
        Ok(clauses.join("; "))
    }

    pub(crate) fn named(&self, name: &str) -> Option<MemberId> {
        self.names.get(name).copied()
    }

    fn pick(&mut self, among: &[MemberId], taken: &[MemberId]) -> Option<MemberId> {
        let free = Vec::from_iter(among.iter().copied().filter(|it| !taken.contains(it)));
        Some(free[(self.random.next_u32() as usize).checked_rem(free.len())?])
    }
}

impl fmt::Display for Vacant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            selector @ Selector::Role(_, excluded) if !excluded.is_empty() => {
                write!(f, "no member matches {selector}")
            }
            Selector::Role(RoleFilter::Any, _) => f.write_str("too few members run"),
            Selector::Role(RoleFilter::Follower, _) => f.write_str("there are too few followers"),
            Selector::Role(role, _) => write!(f, "there is no {role}"),
            name @ Selector::Name(_) => write!(f, "no member was named {name}"),
        }
    }
}
