//! etcd's messages and writes as lines of a trace. Not a stable API.

use lessor::LeaseId;
pub(crate) use lessor_etcd::internal::describe::{
    Subject, decode, header, key, keys, request, response, token,
};
use lessor_etcd::internal::describe::{list, verb, with_lease};
use lessor_etcd::proto::mvccpb::{Event, KeyValue};
use lessor_sim::internal::server::{KeyRange, Note, NoteKind};

/// The line for the events of one revision.
#[must_use]
pub fn write(revision: i64, events: &[Event]) -> Note {
    let changed = || events.iter().filter_map(|event| event.kv.as_ref());
    let change = |event: &Event| {
        let KeyValue { key: changed, lease, .. } = event.kv.clone().unwrap_or_default();
        format!("{} {}{}", verb(event), key(&changed), with_lease(lease))
    };
    Note {
        text: format!(
            "etcd applies revision {revision}: {}",
            list(events.iter().map(change), "nothing")
        ),
        kind: NoteKind::Write,
        keys: changed().map(|kv| KeyRange::new(&kv.key, &[])).collect(),
        leases: changed().filter_map(|kv| LeaseId::new(kv.lease)).collect(),
    }
}
