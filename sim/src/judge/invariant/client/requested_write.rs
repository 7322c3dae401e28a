//! S44, requested write: a member receives a remote client's write at most as often as the caller issued it, and each
//! item that enters the log was in a request.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{Command, HostCommand, Item, Request};

use super::denied_write::Write;
use crate::judge::{Check, Checker, Event, Fact, Kind, PropertyDef, Scene};
use crate::scenario::{PartName, Script};

#[derive(Default)]
pub(crate) struct RequestedWrite {
    /// False for a custom host, which may issue writes of its own.
    applies: bool,
    /// The calls that no member has received yet.
    in_flight: BTreeMap<Write, u32>,
    items: BTreeSet<Item>,
}

impl RequestedWrite {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self { applies: scenario.host == PartName::DRIVER, ..Self::default() }
    }
}

impl Checker for RequestedWrite {
    const PROPERTY: PropertyDef = PropertyDef::safety("S44", "requested write");

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        let (Kind::Called(request) | Kind::Relayed(request)) = event.kind else {
            return Check::skip();
        };
        let Some(write) = Write::of(request) else { return Check::skip() };
        let count = self.in_flight.entry(write).or_default();
        match (&event.kind, *count) {
            (Kind::Called(_), _) => *count += 1,
            (_, 1..) => *count -= 1,
            (_, 0) => {
                let expected = format_args!("a client to send \"{request}\" once for each call");
                return Check::fail(expected, "another copy").with_lease(request.lease());
            }
        }
        Check::pass()
    }

    fn on_fact(&mut self, _: &Scene<'_>, fact: &Fact<'_>) -> Check {
        use Request::{Attach, Claim, Detach, Host};
        let entry = match fact {
            Fact::RequestSent {
                request:
                    Attach { items, .. }
                    | Detach { items, .. }
                    | Claim { items, .. }
                    | Host(HostCommand { items, .. }),
            } => {
                self.items.extend(items.iter().cloned());
                return Check::skip();
            }
            Fact::EntryCommitted { entry, .. } => entry,
            _ => return Check::skip(),
        };
        let items = match entry.proposal.as_ref().map(|it| &it.command) {
            Some(
                Command::Attach { items, .. }
                | Command::Detach { items, .. }
                | Command::Claim { items, .. },
            ) => items,
            Some(Command::Host(host)) => &host.items,
            _ => return Check::skip(),
        };
        items.iter().find(|item| !self.items.contains(*item)).map_or(Check::pass(), |item| {
            Check::fail(
                "only items that a client has sent",
                format_args!("item {item} at {}", entry.index),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::judge::invariant::harness::{Observed, entry, fails, lease};

    fn attach() -> Request {
        Request::Attach { id: lease(7), items: vec!["a".into()] }
    }

    #[test]
    fn canary_write_sent_twice() {
        let mut checker = RequestedWrite::default();
        let request = &attach();
        let events = [Kind::Called, Kind::Relayed, Kind::Relayed];
        let checks = events.map(|it| {
            let clock = lessor::Instant::ZERO;
            checker.on_event(&Event { now: Duration::ZERO, member: None, clock, kind: it(request) })
        });
        assert_eq!(checks.each_ref().map(fails::<RequestedWrite>), [false, false, true]);
    }

    #[test]
    fn canary_item_without_request() {
        let mut run = Observed::new(RequestedWrite::default());
        run.fact(&Fact::RequestSent { request: &attach() });
        for (index, item) in [(1, "a"), (2, "b")] {
            let entry = &entry(index, Command::Attach { id: lease(7), items: vec![item.into()] });
            let applied = &run.state.apply(entry);
            assert_eq!(run.fact(&Fact::EntryCommitted { entry, applied }), item == "b");
        }
    }
}
