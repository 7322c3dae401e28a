//! A host without lessor's core, which deletes an expired lease only when a request meets it.

use std::collections::BTreeMap;
use std::path::Path;

use lessor::{Config, Error, Instant, Item, LeaseId, LogIndex, Request, Response, Ttl};
use lessor_test::{Call, Guarantees, Host, HostError, RequestKind, Step, check};

use crate::hosts::{assert_found, grant, search};

const CORRECT: u8 = 0;
/// A renew does not look at the deadline.
const REVIVES: u8 = 1;
/// A claim of an item whose lease has expired succeeds, but leaves the item with that lease.
const KEEPS_OLD_HOLDER: u8 = 2;

#[derive(Default)]
struct Lazy<const BUG: u8> {
    config: Config,
    index: LogIndex,
    leases: BTreeMap<LeaseId, (Ttl, Instant)>,
    items: BTreeMap<Item, LeaseId>,
}

impl<const BUG: u8> Lazy<BUG> {
    fn ttl_of(&mut self, now: Instant, id: LeaseId) -> Result<Ttl, Error> {
        if let Some((ttl, _)) = self.leases.get(&id).filter(|(_, deadline)| *deadline > now) {
            return Ok(*ttl);
        }
        self.leases.remove(&id);
        self.items.retain(|_, holder| *holder != id);
        Err(Error::LeaseNotFound)
    }

    fn holder_of(&self, now: Instant, item: &Item) -> Option<LeaseId> {
        self.items.get(item).copied().filter(|id| self.leases[id].1 > now)
    }

    fn serve(
        &mut self,
        now: Instant,
        arrived: Instant,
        request: Request,
    ) -> Result<Response, Error> {
        self.index = self.index.next();
        let index = self.index;
        #[expect(clippy::wildcard_enum_match_arm, reason = "the guarantees list the requests")]
        match request {
            Request::Grant { ttl, .. } if ttl > Ttl::MAX => Err(Error::TtlTooLarge),
            Request::Grant { id, ttl } => {
                let id = id.or(LeaseId::new((1 << 60) + index.0.cast_signed())).unwrap();
                let ttl = ttl.max(self.config.min_ttl);
                if self.ttl_of(now, id).is_ok() {
                    return Err(Error::LeaseExists);
                }
                self.leases.insert(id, (ttl, now.saturating_add(ttl.into())));
                Ok(Response::Granted { id, ttl, index })
            }
            Request::Renew { id } => {
                let ttl = self.ttl_of(if BUG == REVIVES { Instant::ZERO } else { arrived }, id)?;
                self.leases.insert(id, (ttl, now.saturating_add(ttl.into())));
                Ok(Response::Renewed { ttl })
            }
            Request::Claim { items, .. } if items.iter().any(|item| item.key().is_empty()) => {
                Err(Error::EmptyItem)
            }
            Request::Claim { id, items } => {
                self.ttl_of(now, id)?;
                let mut holders = items.iter().filter_map(|item| self.holder_of(now, item));
                if let Some(other) = holders.find(|holder| *holder != id) {
                    return Err(Error::ItemHeld(other));
                }
                for item in items {
                    if BUG != KEEPS_OLD_HOLDER || !self.items.contains_key(&item) {
                        self.items.insert(item, id);
                    }
                }
                Ok(Response::Applied { index })
            }
            Request::LeaseOf { item } => {
                let holder = self.items.get(&item).copied();
                Ok(Response::LeaseOf(holder.filter(|id| self.ttl_of(now, *id).is_ok())))
            }
            _ => unreachable!("the guarantees exclude {request}"),
        }
    }
}

impl<const BUG: u8> Host for Lazy<BUG> {
    fn guarantees() -> Guarantees {
        use RequestKind::{Claim, Grant, LeaseOf, Renew};
        let others = RequestKind::ALL
            .into_iter()
            .filter(|kind| ![Grant, Renew, Claim, LeaseOf].contains(kind));
        Guarantees::default().without_durability().without_requests(others)
    }

    fn start(_: Instant, config: &Config, _: &Path) -> Result<Self, HostError> {
        Ok(Self { config: config.clone(), ..Self::default() })
    }

    fn turn(&mut self, now: Instant, mut calls: Vec<Call>) -> Result<(), HostError> {
        // A renew that has arrived in time must not find its lease deleted by an earlier call.
        calls.sort_by_key(|call| !matches!(call.request, Request::Renew { .. }));
        for call in calls {
            call.reply.send(self.serve(now, call.arrived, call.request).map_err(Into::into));
        }
        Ok(())
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

#[test]
fn correct_host_passes() {
    assert_eq!(search::<Lazy<CORRECT>>(0), None);
}

#[test]
fn renew_revives_an_expired_lease() {
    assert_found::<Lazy<REVIVES>, Lazy<CORRECT>>("H2");
}

#[test]
fn claim_keeps_the_expired_holder() {
    assert_found::<Lazy<KEEPS_OLD_HOLDER>, Lazy<CORRECT>>("S40");
}

#[test]
fn probes_hide_the_revival() {
    let id = LeaseId::new(1).unwrap();
    let claim = Step::Call(Request::Claim { id, items: vec!["a".into()] });
    let steps = [
        Step::StopProbes,
        grant(1, 3),
        claim,
        Step::Wait(9_000),
        Step::Call(Request::Renew { id }),
    ];
    assert_eq!(check::<Lazy<REVIVES>>(&steps).unwrap_err().property(), "H2");
    check::<Lazy<REVIVES>>(&steps[1..]).unwrap();
}
