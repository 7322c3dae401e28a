//! S28, mutual exclusion: no two live sessions hold one lock or lead one election, and a leader
//! reads itself as the leader.
//!
//! S29, rising tokens: each holder's token is larger than those before. Observers see rising tokens,
//! each with its leader's value.
//!
//! S30, fairness: no client overtakes one that was queued before it called.

use std::collections::BTreeMap;

use lessor::LogIndex;

use super::{Rule, Sessions};
use crate::judge::{Check, PropertyDef, RecipeEvent};

#[derive(Default)]
pub(crate) struct Exclusion;

impl Rule for Exclusion {
    const PROPERTY: PropertyDef = PropertyDef::safety("S28", "mutual exclusion");

    fn on_recipe(&mut self, sessions: &Sessions, client: &str, event: &RecipeEvent<'_>) -> Check {
        let Some(own) = sessions.attempt(client) else { return Check::skip() };
        match event {
            RecipeEvent::Acquired(_) => {
                match sessions.rivals(client, own).find(|(_, it)| it.token.is_some()) {
                    Some((holder, _)) => {
                        Check::fail("one holder", format_args!("{holder} and {client}"))
                    }
                    None => Check::pass(),
                }
            }
            RecipeEvent::ReadLeader(token) if *token != own.token => {
                Check::fail(format_args!("{client} as the leader"), format_args!("token {token:?}"))
            }
            _ => Check::skip(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Tokens {
    /// Of the lock and of the election.
    acquired: [LogIndex; 2],
    observed: BTreeMap<String, LogIndex>,
}

impl Rule for Tokens {
    const PROPERTY: PropertyDef = PropertyDef::safety("S29", "rising tokens");

    fn on_recipe(&mut self, sessions: &Sessions, client: &str, event: &RecipeEvent<'_>) -> Check {
        let (last, token) = match (event, sessions.attempt(client)) {
            (RecipeEvent::Acquired(token), Some(own)) => {
                (&mut self.acquired[usize::from(own.is_election)], token)
            }
            (RecipeEvent::Observed { is_intact: false, token }, _) => {
                return Check::fail(
                    format_args!("the value of the leader with token {token}"),
                    "another",
                );
            }
            (RecipeEvent::Observed { token, .. }, _) => {
                (self.observed.entry(client.to_owned()).or_default(), token)
            }
            (RecipeEvent::Exited, _) => {
                self.observed.remove(client);
                return Check::skip();
            }
            _ => return Check::skip(),
        };
        if token <= last {
            return Check::fail(format_args!("a token above {last} at {client}"), token);
        }
        *last = *token;
        Check::pass()
    }
}

#[derive(Default)]
pub(crate) struct Fairness;

impl Rule for Fairness {
    const PROPERTY: PropertyDef = PropertyDef::safety("S30", "fairness");

    fn on_recipe(&mut self, sessions: &Sessions, client: &str, event: &RecipeEvent<'_>) -> Check {
        let (RecipeEvent::Acquired(_), Some(own)) = (event, sessions.attempt(client)) else {
            return Check::skip();
        };
        let mut waiters = sessions
            .rivals(client, own)
            .filter(|(_, rival)| rival.token.is_none() && !rival.is_try);
        match waiters.find(|(_, rival)| rival.queued.is_some_and(|queued| queued < own.called)) {
            Some((first, _)) => {
                Check::fail(format_args!("{first}, which was queued first"), client)
            }
            None => Check::pass(),
        }
    }
}
