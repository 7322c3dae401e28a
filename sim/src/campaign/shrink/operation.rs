//! Simpler forms of an operation: without an optional parameter or a list element, or with a shorter time.

use std::time::Duration;

use crate::scenario::Span;
use crate::scenario::operation::{Activity, Disruption, Operation, Procedure, Workload};

pub(super) fn simpler(operation: &Operation) -> Vec<Operation> {
    let mut all = Vec::new();
    macro_rules! vary {
        ($class:ident, $variant:path, $of:ident: $($unset:ident)*; $($field:ident in $values:expr),*) => {{
            let mut add = |change: &dyn Fn(&mut _)| {
                let mut copy = $of.to_owned();
                change(&mut copy);
                all.push(Operation { what: Activity::$class($variant(copy)), ..*operation });
            };
            $(add(&|copy| copy.$unset = Default::default());)*
            $($values.into_iter().for_each(|value| add(&|copy| copy.$field = value.to_owned()));)*
        }};
    }
    match &operation.what {
        Activity::Client(Workload::Recipe(it)) => vary!(
            Client, Workload::Recipe,
            it: cancel cancel_at client hold interrupt name name_bytes observe release ttl value_bytes;
            hold in it.hold.and_then(half).map(Some), cancel in it.cancel.and_then(half).map(Some)
        ),
        Activity::Fault(Disruption::Client(it)) => {
            vary!(Fault, Disruption::Client, it: call client from holder on skip; lasts in half(it.lasts));
        }
        Activity::Fault(Disruption::Trigger(it)) => vary!(
            Fault, Disruption::Trigger,
            it: faults gap hold requests restart_after role snapshot times;
            faults in without_one(&it.faults), requests in without_one(&it.requests)
        ),
        Activity::Admin(Procedure::Rebuild(it)) => vary!(Admin, Procedure::Rebuild, it: edit_log;),
        Activity::Client(_) | Activity::Admin(_) | Activity::Fault(_) => {}
    }
    let shorter = operation.span.filter(|span| span.0.as_secs() > 1).map(super::half);
    all.extend(shorter.map(|span| Operation { span: Some(span), ..operation.clone() }));
    all.retain(|candidate| candidate != operation);
    all
}

fn half(span: Span) -> Option<Span> {
    let millis = u64::try_from(span.0.as_millis() / 2).ok().filter(|half| *half > 0)?;
    Some(Span(Duration::from_millis(millis)))
}

fn without_one<T: Clone>(list: &[T]) -> impl Iterator<Item = Vec<T>> {
    (0..list.len()).filter(|_| list.len() > 1).map(|at| [&list[..at], &list[at + 1..]].concat())
}
