//! The clients of herds, and their keep-alive guards.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;
use lessor::driver::CallError;

use crate::env::lessee::{Lessee, Next};

#[derive(Default)]
pub(crate) struct Herds {
    clients: Vec<Lessee>,
    /// For each client with a guard, the call that created it and its member.
    guards: BTreeMap<usize, (u64, MemberId)>,
}

impl Herds {
    /// Returns the client's number.
    pub(crate) fn add(&mut self, client: Lessee) -> usize {
        self.clients.push(client);
        self.clients.len() - 1
    }

    pub(crate) fn client(&self, number: usize) -> &Lessee {
        &self.clients[number]
    }

    pub(crate) fn client_mut(&mut self, number: usize) -> &mut Lessee {
        &mut self.clients[number]
    }

    pub(crate) fn has_guard(&self, number: usize) -> bool {
        self.guards.contains_key(&number)
    }

    pub(crate) fn start_guard(&mut self, number: usize, call: u64, member: MemberId) -> Next {
        self.guards.insert(number, (call, member));
        self.clients[number].kept(member)
    }

    /// Returns `None` if the client has just dropped its guard.
    pub(crate) fn lose_guard(
        &mut self,
        now: Duration,
        number: usize,
        call: u64,
        why: &CallError,
    ) -> Option<Next> {
        let (created_by, member) = self.guards.remove(&number)?;
        debug_assert_eq!(created_by, call, "a client has one guard at a time");
        Some(self.clients[number].lost(now, member, why.clone().into()))
    }

    /// Drops the guard of a client that has vanished. Returns the call that created it.
    pub(crate) fn drop_guard_if_vanished(&mut self, now: Duration, number: usize) -> Option<u64> {
        self.clients[number].has_vanished(now).then(|| self.guards.remove(&number))?.map(|it| it.0)
    }
}
