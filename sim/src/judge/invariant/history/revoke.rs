//! S39, lasting revoke: once a response has shown that a lease has ended, no later response shows the lease, unless a
//! client may have granted it again. Nor does a response show the lease with an item that it held before its end or has
//! detached, unless a client may have attached that item again.

use lessor::{Item, LeaseId};

use super::{all, contradiction};
use crate::judge::history::{Call, Evidence, History, Interval};
use crate::judge::{Check, Checker, PropertyDef};

pub(crate) struct LastingRevoke;

impl Checker for LastingRevoke {
    const PROPERTY: PropertyDef = PropertyDef::safety("S39", "lasting revoke");
    const READS_HISTORY: bool = true;

    fn on_response(&mut self, history: &History, call: Call<'_>) -> Check {
        all(call.evidence().filter_map(|evidence| match evidence {
            Evidence::Missing(id) => final_end(history, id, call).map(|_| Check::pass()),
            Evidence::Exists(id) => final_end(history, id, call).map(|end| {
                let expected = format_args!("lease {id} to stay gone, as it was at {end}");
                contradiction(expected, call, end).with_lease(id)
            }),
            Evidence::Holder(item, holder) => {
                let id = holder?;
                let release = final_release(history, item, id, call)?;
                let expected =
                    format_args!("lease {id} to stay without {item}, as it was at {release}");
                Some(contradiction(expected, call, release).with_lease(id))
            }
        }))
    }
}

/// An earlier call which showed that the lease had ended, and which no grant can follow.
fn final_end(history: &History, id: LeaseId, call: Call<'_>) -> Option<Interval> {
    history.ends(id, call.during).find(|end| !history.may_be_granted_after(id, *end))
}

/// An earlier call which showed that the lease had lost the item, and which no attach can follow.
fn final_release(history: &History, item: &Item, id: LeaseId, call: Call<'_>) -> Option<Interval> {
    let detaches = history.detaches(item, call.during).filter(|(_, from)| *from == id);
    let mut releases = detaches.map(|(detach, _)| detach).chain(history.ends(id, call.during));
    releases.find(|release| !history.may_be_attached_after(item, id, *release))
}
