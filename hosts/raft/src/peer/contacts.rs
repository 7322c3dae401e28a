//! The senders of messages: when they were heard, and where they say they are.

use std::collections::BTreeMap;

use tracing::warn;

use super::Tick;

/// The time before a warning is repeated: a minute at the default tick.
const WARNING_INTERVAL: Tick = 600;

#[derive(Default)]
pub(super) struct Contacts(BTreeMap<u64, Contact>);

#[derive(Default)]
struct Contact {
    address: Option<String>,
    heard_until: Tick,
    refuses_until: Tick,
    last_notice: Option<Tick>,
    /// When each warning is due again.
    warnings: BTreeMap<&'static str, Tick>,
}

impl Contacts {
    pub(super) fn handle_accepted(&mut self, from: u64, heard_until: Tick) {
        let contact = self.0.entry(from).or_default();
        contact.heard_until = heard_until;
        contact.refuses_until = 0;
    }

    pub(super) fn handle_refusal(&mut self, from: u64, until: Tick) {
        self.0.entry(from).or_default().refuses_until = until;
    }

    pub(super) fn handle_unreachable(&mut self, member: u64) {
        self.0.entry(member).or_default().heard_until = 0;
    }

    pub(super) fn handle_address(&mut self, member: u64, address: Option<String>) {
        self.0.entry(member).or_default().address = address;
    }

    /// Whether to send a notice now. One per tick is enough, and the limit keeps two members from answering each
    /// other's notices in a tight loop.
    pub(super) fn poll_notice(&mut self, now: Tick, member: u64) -> bool {
        self.0.entry(member).or_default().last_notice.replace(now) != Some(now)
    }

    pub(super) fn warn(&mut self, now: Tick, member: u64, warning: &'static str) {
        let due = self.0.entry(member).or_default().warnings.entry(warning).or_default();
        if *due <= now {
            *due = now + WARNING_INTERVAL;
            warn!(member, "{warning}");
        }
    }

    pub(super) fn is_heard(&self, now: Tick, member: u64) -> bool {
        self.0.get(&member).is_some_and(|contact| now < contact.heard_until)
    }

    pub(super) fn refuses(&self, now: Tick, member: u64) -> bool {
        self.0.get(&member).is_some_and(|contact| now < contact.refuses_until)
    }

    pub(super) fn address(&self, member: u64) -> Option<&str> {
        self.0.get(&member)?.address.as_deref()
    }
}
