//! The requests that were sent to a member and are not admitted yet. A burst has tens of thousands, so they are
//! indexed, not scanned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{LeaseId, Request};

/// The waiting requests, numbered in the order in which they were sent.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    sent: u64,
    all: BTreeMap<u64, Sent>,
    by_call: BTreeSet<(u64, u64)>,
    by_lease: ByLease,
    /// The requests that cannot have been admitted in place of an identical one.
    certain: ByLease,
    certain_renews: BTreeSet<u64>,
    /// The requests that need a permit, which are all but the renews.
    needing_permits: BTreeSet<u64>,
}

type ByLease = BTreeSet<(Option<LeaseId>, u64)>;

#[derive(Debug)]
pub(super) struct Sent {
    call: u64,
    pub(super) request: Request,
    pub(super) at: Duration,
}

impl Waiting {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn push(&mut self, now: Duration, call: u64, request: &Request) {
        self.sent += 1;
        self.by_call.insert((call, self.sent));
        self.by_lease.insert((request.lease(), self.sent));
        self.certain.insert((request.lease(), self.sent));
        let class =
            if is_renew(request) { &mut self.certain_renews } else { &mut self.needing_permits };
        class.insert(self.sent);
        self.all.insert(self.sent, Sent { call, request: request.clone(), at: now });
    }

    /// Removes the call's waiting requests, and returns whether there were any.
    pub(crate) fn remove_call(&mut self, call: u64) -> bool {
        let before = self.len();
        while let Some(&(_, number)) = self.by_call.range((call, 0)..=(call, u64::MAX)).next() {
            self.remove(number);
        }
        self.len() < before
    }

    /// Removes the oldest waiting request that equals `request`, and returns its call.
    pub(crate) fn admit(&mut self, request: &Request) -> Option<u64> {
        let number = self.identical(&self.by_lease, request).next()?;
        let call = self.all[&number].call;
        // If the oldest request was already admitted, the one admitted now is another of the identical requests.
        if !self.certain.contains(&(request.lease(), number)) {
            self.mark_ambiguous(request);
        }
        self.remove(number);
        Some(call)
    }

    /// Records that it is no longer known which of the requests equal to `request` are still waiting.
    pub(super) fn mark_ambiguous(&mut self, request: &Request) {
        for number in Vec::from_iter(self.identical(&self.certain, request)) {
            self.certain.remove(&(request.lease(), number));
            self.certain_renews.remove(&number);
        }
    }

    /// The oldest renew that certainly waits.
    pub(super) fn first_renew(&self) -> Option<&Sent> {
        self.all.get(self.certain_renews.first()?)
    }

    /// The request that gets the next permit, if it certainly waits.
    pub(super) fn head(&self) -> Option<&Sent> {
        let number = *self.needing_permits.first()?;
        self.all.get(&number).filter(|sent| self.certain.contains(&(sent.request.lease(), number)))
    }

    fn identical(&self, among: &ByLease, request: &Request) -> impl Iterator<Item = u64> {
        let lease = request.lease();
        let numbers = among.range((lease, 0)..=(lease, u64::MAX)).map(|(_, number)| *number);
        numbers.filter(move |number| self.all[number].request == *request)
    }

    fn remove(&mut self, number: u64) {
        let Sent { call, request, .. } = self.all.remove(&number).expect("the indexes agree");
        self.by_call.remove(&(call, number));
        self.by_lease.remove(&(request.lease(), number));
        self.certain.remove(&(request.lease(), number));
        self.certain_renews.remove(&number);
        self.needing_permits.remove(&number);
    }
}

pub(super) fn is_renew(request: &Request) -> bool {
    matches!(request, Request::Renew { .. })
}
