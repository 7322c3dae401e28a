//! S28a, current leader: what `Election::leader` or an observation returns, including "no leader",
//! was true in the log at some index between the call and the result. An observation moves forward,
//! and reports only changes. A candidate is elected with the value that it gave.

use std::collections::BTreeMap;

use lessor::LogIndex;

use super::{Active, Calls, Rule, fail};
use crate::judge::{Check, PropertyDef};
use crate::model::queue::{Place, Queue};
use crate::model::recipe::{Leader, Method, Outcome};

#[derive(Default)]
pub(crate) struct CurrentLeader {
    /// Each observation's last result, and the first index at which that can have been read.
    cursors: BTreeMap<u64, (LogIndex, Option<Leader>)>,
}

impl Rule for CurrentLeader {
    const PROPERTY: PropertyDef = PropertyDef::safety("S28a", "current leader").rare();

    fn on_result(&mut self, calls: &Calls, call: &Active, outcome: &Outcome<'_>) -> Check {
        let (queue, leader) = match (&call.call.method, outcome, call.call.lease) {
            (Method::Leader(queue) | Method::Observe(queue), Outcome::Leader(leader), _) => {
                (queue, leader.cloned())
            }
            (Method::Campaign(queue, value), &Outcome::Acquired(token), Some(lease))
                if calls.is_intact(call) =>
            {
                (queue, Some(Leader { token, lease, value: value.clone() }))
            }
            _ => return Check::skip(),
        };
        let from = match self.cursors.remove(&call.id) {
            Some((_, last)) if last == leader => return fail("a change", call, outcome, None),
            Some((index, _)) => index,
            None => call.began.index,
        };
        let terms = calls.history.terms(queue);
        let leader_at =
            |index| terms.iter().find(|(_, term)| term.contains(&index)).map(|it| &it.0);
        // An observation follows the announcements, which can outlast their tickets.
        let needs_ticket = !matches!(call.call.method, Method::Observe(_));
        let is_true_at = |index: &LogIndex| match (leader_at(*index), &leader) {
            (Some(actual), _) => Some(actual) == leader.as_ref(),
            (None, Some(leader)) => is_announced(calls, queue, leader, *index, needs_ticket),
            (None, None) => true,
        };
        if let Some(index) = calls.history.changes(queue, from).into_iter().find(is_true_at) {
            self.cursors.insert(call.id, (index, leader));
            return Check::pass();
        }
        let to = calls.history.applied();
        let actual = leader_at(calls.history.applied());
        let expected = format_args!(
            "a state of {queue} from {from} to {to}, such as {}",
            Outcome::Leader(actual)
        );
        fail(expected, call, outcome, actual.map(|leader| leader.lease))
    }
}

/// Whether `leader` is announced at `index`. Between two terms, a delayed duplicate of a claim can briefly restore an
/// earlier leader's items.
fn is_announced(
    calls: &Calls,
    queue: &Queue,
    leader: &Leader,
    index: LogIndex,
    needs_ticket: bool,
) -> bool {
    let tenures = || calls.history.since(queue, index);
    tenures().any(|it| it.during.contains(&index) && it.leader().as_ref() == Some(leader))
        && (!needs_ticket || tenures().any(|it| it.place() == Place::Ticket(leader.token)))
}
