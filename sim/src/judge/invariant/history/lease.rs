//! S38, lasting lease: after an acknowledged grant or renew, no response shows the lease missing
//! until its TTL has passed on the client's clock, less drift, unless a client may have revoked it.
//! Crashes and failovers change nothing about that.

use super::{all, contradiction};
use crate::judge::history::{Call, Evidence, History};
use crate::judge::{Check, Checker, PropertyDef};

pub(crate) struct LastingLease;

impl Checker for LastingLease {
    const PROPERTY: PropertyDef = PropertyDef::safety("S38", "lasting lease");
    const READS_HISTORY: bool = true;

    fn on_response(&mut self, history: &History, call: Call<'_>) -> Check {
        all(call.evidence().filter_map(|evidence| match evidence {
            Evidence::Exists(id) => history.promise(id, call.during).map(|_| Check::pass()),
            Evidence::Missing(id) => history.promise(id, call.during).map(|(promised, ttl)| {
                let expected =
                    format_args!("lease {id} to last {ttl} from its grant or renew at {promised}");
                contradiction(expected, call, promised).with_lease(id)
            }),
            Evidence::Holder(..) => None,
        }))
    }
}
