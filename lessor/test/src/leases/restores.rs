//! What holds across a restore, although the history before it is void.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::{LeaseId, LogIndex, Request, Response, Ttl};

use crate::failure::Violation;
use crate::history::{Call, RULES, moment};

/// The default wait after a restore covers the leases up to this TTL, even if the backup lacks them.
const SESSION_TTL: Ttl = Ttl::from_secs(60);

/// What clients have been told.
#[derive(Clone, Default)]
struct Told {
    ids: BTreeSet<LeaseId>,
    token: Option<LogIndex>,
    /// Until this time a client may rely on a lease.
    promised_until: Duration,
}

#[derive(Default)]
pub(super) struct Restores {
    so_far: Told,
    before_restore: Told,
}

impl Restores {
    pub(super) fn handle_restore(&mut self) {
        self.before_restore = self.so_far.clone();
    }

    pub(super) fn check(&mut self, call: Call<'_>) -> Result<(), Violation> {
        let broken = |rule: usize, expected| {
            Err(Violation::new((RULES[rule].id, RULES[rule].title), expected, call))
        };
        let Told { ids, token, promised_until } = &self.before_restore;
        let is_operator = matches!(call.request, Request::Promote | Request::Demote);
        if call.during.answered < *promised_until && call.answer.is_ok() && !is_operator {
            let until = moment(*promised_until);
            return broken(
                0,
                format!(
                    "a wait after the restore, since a client relies on its lease until {until}"
                ),
            );
        }
        match (call.request, call.answer) {
            (Request::Claim { .. }, &Ok(Response::Applied { index })) => {
                if let Some(token) = token.filter(|token| index <= *token) {
                    return broken(
                        3,
                        format!("a token above {token}, which was issued before the restore"),
                    );
                }
                self.so_far.token = self.so_far.token.max(Some(index));
            }
            (Request::Grant { id: None, .. }, &Ok(Response::Granted { id, .. })) => {
                if ids.contains(&id) {
                    return broken(4, "an ID that was not generated before the restore".to_owned());
                }
                self.so_far.ids.insert(id);
            }
            _ => {}
        }
        if let Ok(Response::Granted { ttl, .. } | Response::Renewed { ttl }) = *call.answer
            && ttl <= SESSION_TTL
        {
            let end = call.during.sent + ttl.as_duration();
            self.so_far.promised_until = self.so_far.promised_until.max(end);
        }
        Ok(())
    }
}
