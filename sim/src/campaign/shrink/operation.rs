//! Simpler forms of a step with many parameters: without an optional one or a list element, or with a shorter time.

use std::time::Duration;

use crate::scenario::operation::{Activity, Operation, Procedure, Workload};
use crate::scenario::{Fault, Span};

/// Lists copies of `$of`, each with one field unset or changed, and passes each through `$wrap`.
macro_rules! vary {
    ($wrap:expr, $of:ident: $($unset:ident)*; $($field:ident in $values:expr),*) => {{
        let mut all = Vec::new();
        let mut add = |change: &dyn Fn(&mut _)| {
            let mut copy = $of.to_owned();
            change(&mut copy);
            all.extend((copy != *$of).then(|| $wrap(copy)));
        };
        $(add(&|copy| copy.$unset = Default::default());)*
        $($values.into_iter().for_each(|value| add(&|copy| copy.$field = value.to_owned()));)*
        all
    }};
}

pub(super) fn simpler(operation: &Operation) -> Vec<Operation> {
    let activities = match &operation.what {
        Activity::Client(Workload::Recipe(it)) => vary!(
            |copy| Activity::Client(Workload::Recipe(copy)),
            it: cancel cancel_at client hold interrupt name name_bytes observe release ttl value_bytes;
            hold in it.hold.map(|_| Some(Span(Duration::ZERO))),
            hold in it.hold.and_then(half).map(Some), cancel in it.cancel.and_then(half).map(Some)
        ),
        Activity::Admin(Procedure::Rebuild(it)) => {
            vary!(|copy| Activity::Admin(Procedure::Rebuild(copy)), it: edit_log;)
        }
        Activity::Client(_) | Activity::Admin(_) => Vec::new(),
    };
    let mut all =
        Vec::from_iter(activities.into_iter().map(|what| Operation { what, ..*operation }));
    let shorter = operation.span.filter(|span| span.0.as_secs() > 1).map(super::half);
    all.extend(shorter.map(|span| Operation { span: Some(span), ..operation.clone() }));
    all
}

pub(super) fn simpler_fault(fault: &Fault) -> Vec<Fault> {
    match fault {
        Fault::Client(it) => {
            vary!(Fault::Client, it: call client from holder on skip; lasts in half(it.lasts))
        }
        Fault::Trigger(it) => vary!(
            Fault::Trigger,
            it: faults gap hold requests restart_after role snapshot times;
            faults in without_one(&it.faults), requests in without_one(&it.requests)
        ),
        _ => Vec::new(),
    }
}

fn half(span: Span) -> Option<Span> {
    let millis = u64::try_from(span.0.as_millis() / 2).ok().filter(|half| *half > 0)?;
    Some(Span(Duration::from_millis(millis)))
}

fn without_one<T: Clone>(list: &[T]) -> impl Iterator<Item = Vec<T>> {
    (0..list.len()).filter(|_| list.len() > 1).map(|at| [&list[..at], &list[at + 1..]].concat())
}
