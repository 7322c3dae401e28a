//! Released names that have been replaced.
#![expect(missing_docs, reason = "each deprecation names the documented replacement")]

use core::num::NonZeroU32;
use core::time::Duration;

use crate::{Config, Error, Instant, LeaseId, LeaseOrder, Lessor, Member, Ticket, Ttl};

impl Lessor {
    #[deprecated = "renamed to `resume_apply`"]
    pub fn go_on(&mut self, now: Instant) -> Result<bool, Error> {
        self.resume_apply(now)
    }

    #[deprecated = "renamed to `try_renew`"]
    pub fn renew_at_once(&mut self, now: Instant, id: LeaseId) -> Option<Ttl> {
        self.try_renew(now, id)
    }

    #[deprecated = "renamed to `renew_received_at`"]
    pub fn renew_asked(&mut self, now: Instant, asked: Instant, ticket: Ticket, id: LeaseId) {
        self.renew_received_at(now, asked, ticket, id);
    }

    #[deprecated = "renamed to `prepare_listing`"]
    pub fn put_in_order(&mut self, now: Instant, order: LeaseOrder) -> bool {
        self.prepare_listing(now, order)
    }
}

impl Member {
    #[deprecated = "renamed to `resume_apply`"]
    pub fn go_on(&mut self, now: Instant) {
        self.resume_apply(now);
    }
}

impl Config {
    #[deprecated = "renamed to `with_chunk_size`"]
    #[must_use]
    pub fn with_piece(self, piece: NonZeroU32) -> Self {
        self.with_chunk_size(piece)
    }

    #[deprecated = "renamed to `with_subscriber_timeout`"]
    #[must_use]
    pub fn with_subscriber_patience(self, patience: Duration) -> Self {
        self.with_subscriber_timeout(patience)
    }
}

#[cfg(feature = "tokio")]
#[deprecated = "renamed to `LogChecker`"]
pub type LogJudge = crate::testing::log::LogChecker;
// A re-export, because variants cannot be imported through a type alias.
#[cfg(feature = "tokio")]
pub use crate::testing::log::LogViolation as LogBreach;
