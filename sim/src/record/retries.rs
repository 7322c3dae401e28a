//! Folds a trace for display. Consecutive repeats become one line with a count, and so do a request's attempts that fail
//! in the same way, even with other lines between them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::tag::CallStage;
use super::trace::{Annotation, Line, Run};
use crate::judge::Subject;

/// What a line says about one attempt at a request. `C` identifies the attempt, and `R` the request.
pub(crate) struct Attempt<C, R> {
    pub(crate) starts: Option<C>,
    pub(crate) ends: Option<C>,
    /// The request whose outcome the line gives.
    pub(crate) request: Option<R>,
    /// Whether a client retries after that outcome.
    pub(crate) is_retryable: bool,
}

const LONGEST_BACKOFF: Duration = Duration::from_secs(3);

pub(crate) fn fold(lines: &[(&Line, &Annotation)]) -> Vec<String> {
    fold_attempts(lines.iter().map(|&(line, Annotation { tag, .. })| {
        let ended = tag.call.filter(|call| call.stage != CallStage::Sent);
        let lease = |it: &Subject| if let Subject::Lease(id) = it { Some(*id) } else { None };
        let request = (ended.map(|call| call.operation), tag.subjects.iter().find_map(lease));
        let attempt = Attempt {
            starts: tag.call.filter(|call| call.stage == CallStage::Sent).map(|call| call.id),
            ends: ended.map(|call| call.id),
            request: (ended.is_some() || tag.is_retryable).then_some(request),
            is_retryable: tag.is_retryable,
        };
        (line, attempt)
    }))
}

pub(crate) fn fold_attempts<'a, C: Ord, R: Ord>(
    lines: impl Iterator<Item = (&'a Line, Attempt<C, R>)>,
) -> Vec<String> {
    let mut runs = Vec::<Run<'a>>::new();
    // These hold positions in `runs`: of the pending attempts, and of each request's failures since its last result.
    let mut pending = BTreeMap::<C, Vec<usize>>::new();
    let mut failures = BTreeMap::<Option<R>, Vec<usize>>::new();
    for (line, Attempt { starts, ends, request, is_retryable }) in lines {
        let attempt = ends.and_then(|call| pending.get_mut(&call)?.pop());
        let mut earlier = runs.len().checked_sub(1).filter(|last| runs[*last].line.repeats(line));
        if is_retryable {
            let failures = failures.entry(request).or_default();
            failures.retain(|run| line.at <= runs[*run].last + LONGEST_BACKOFF);
            earlier = failures.iter().copied().find(|run| runs[*run].line.repeats(line));
            match (earlier, attempt) {
                (None, _) => failures.push(runs.len()),
                (Some(_), Some(attempt)) => runs[attempt].count -= 1,
                (Some(_), None) => {}
            }
        } else {
            failures.remove(&request);
            earlier = earlier.filter(|run| runs[*run].count > 0);
            if let Some(call) = starts {
                pending.entry(call).or_default().push(earlier.unwrap_or(runs.len()));
            }
        }
        match earlier.map(|run| &mut runs[run]) {
            Some(run) => {
                run.count += 1;
                run.last = line.at;
            }
            None => runs.push(Run { line, count: 1, last: line.at }),
        }
    }
    runs.iter().filter(|run| run.count > 0).map(ToString::to_string).collect()
}
