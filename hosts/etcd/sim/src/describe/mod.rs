//! etcd's messages and writes as lines of a trace. Not a stable API.

use lessor::LeaseId;
use lessor_etcd::proto::mvccpb::{Event, KeyValue};
use lessor_sim::server::{KeyRange, Note, NoteKind};

pub(crate) use self::messages::{Subject, decode, header, key, keys, request, response, token};
use self::messages::{list, verb, with_lease};

mod messages;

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
