//! S9b for a store that can lose its lock: another engine may have it then, so this one must serve no renew or read.

use std::ops::Range;
use std::time::Duration;

use lessor::{MemberId, Request};

use super::Oracle;
use crate::judge::{Finding, PropertyDef, Subject};

impl Oracle {
    pub(crate) fn lock_is_lost(&mut self, member: MemberId, period: Range<Duration>) {
        self.lost_locks.push((member, period));
    }

    /// Checks a request that arrived at `came`, and that the member has just served.
    pub(super) fn check_lock(
        &mut self,
        now: Duration,
        member: MemberId,
        came: Duration,
        request: &Request,
    ) {
        let is_within = |(of, lost): &(MemberId, Range<Duration>)| {
            *of == member && lost.start < came && now < lost.end
        };
        let needs_lock = matches!(
            request,
            Request::Renew { .. }
                | Request::Lookup { .. }
                | Request::TimeToLive { .. }
                | Request::Items { .. }
                | Request::Leases { .. }
                | Request::LeaseOf { .. }
        );
        if needs_lock && self.lost_locks.iter().any(is_within) {
            let what = format!(
                "expected a store that has lost its lock to stop its member, but it served \"{request}\""
            );
            let finding = Finding::new(PropertyDef::S9b, what).with([Subject::Event(came)]);
            self.report_violation(now, member, finding);
        }
    }
}
