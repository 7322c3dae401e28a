//! S25, resource bounds: messages, entries in flight to a disk, and the applied log stay within
//! what `max_log_bytes` allows. No entry exceeds `max_request_bytes`, and no smaller request is
//! rejected for its size.

use lessor::{Command, Error, Request, RequestError};
use lessor_raft::internal::Stats;
use postcard::ser_flavors::Size;

use super::{entry_bytes, message_bytes, within};
use crate::judge::{Check, Checker, Event, Kind, PropertyDef, Topic};
use crate::scenario::Script;

#[derive(Default)]
pub(crate) struct Resources {
    applies: bool,
    largest_entry: u64,
    max_log_bytes: u64,
}

impl Resources {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self { applies: scenario.runs_raft_host(), ..Self::default() }
    }

    fn check_sample(&self, stats: Stats) -> Check {
        let message = message_bytes(self.max_log_bytes);
        within([
            (
                "bytes in a message",
                stats.largest_message,
                message + self.largest_entry + HEADER_BYTES,
            ),
            // A member can hold two windows of 16 messages from its own time as leader, and one from its successor.
            (
                "bytes of unsaved entries",
                stats.unsaved_bytes,
                48 * message + 4 * (self.largest_entry + HEADER_BYTES),
            ),
            (
                "bytes of applied entries",
                stats.log_bytes - stats.unapplied_bytes,
                self.max_log_bytes.saturating_mul(3),
            ),
        ])
    }
}

impl Checker for Resources {
    const PROPERTY: PropertyDef =
        PropertyDef::safety("S25", "resource bounds").rare().showing(&[Topic::Message]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        if let Kind::Answered {
            request, answer: Err(RequestError::Refused(Error::EmptyItem)), ..
        } = event.kind
            && is_valid(request)
        {
            return Check::fail(
                format_args!("{request} to be accepted"),
                "a rejection of its size",
            );
        }
        let proposal = match event.kind {
            Kind::Proposed(proposal) => proposal,
            Kind::Sample { stats, .. } => return self.check_sample(stats),
            Kind::Health(health) => {
                self.max_log_bytes = health.max_log_bytes;
                return Check::skip();
            }
            _ => return Check::skip(),
        };
        self.largest_entry = self.largest_entry.max(entry_bytes(Some(proposal)));
        match &proposal.command {
            Command::Attach { items, .. }
                if items.iter().any(|item| item.key().len() >= 8 << 20) =>
            {
                Check::fail("a request over 8 MiB to be refused", "a proposal")
            }
            _ => Check::skip(),
        }
    }
}

/// Whether the request has no empty key, and is far below the size limit.
fn is_valid(request: &Request) -> bool {
    let items = match request {
        Request::Attach { items, .. }
        | Request::Detach { items, .. }
        | Request::Claim { items, .. } => &items[..],
        Request::Host(command) => &command.items,
        _ => &[],
    };
    let size = postcard::serialize_with_flavor(request, Size::default());
    items.iter().all(|item| !item.key().is_empty()) && size.is_ok_and(|size| size < 4 << 20)
}

const HEADER_BYTES: u64 = 1 << 10;
