//! S40, single holder: once a response has shown that a lease holds an item, no other lease's claim
//! of it succeeds, and no read shows it free or with another lease. That holds while the lease must
//! exist (S38), unless a client may have detached or moved the item.

use super::{all, contradiction};
use crate::judge::history::{Call, Evidence, History};
use crate::judge::{Check, Checker, PropertyDef};

pub(crate) struct SingleHolder;

impl Checker for SingleHolder {
    const PROPERTY: PropertyDef = PropertyDef::safety("S40", "single holder");
    const READS_HISTORY: bool = true;

    fn on_response(&mut self, history: &History, call: Call<'_>) -> Check {
        all(call.evidence().filter_map(|evidence| {
            let Evidence::Holder(item, shown) = evidence else { return None };
            let bound = history.holders(item, call.during).filter(|&(held, id)| {
                history.promise(id, call.during).is_some()
                    // Otherwise the promise may be that of a later lease with the same ID.
                    && !history.may_be_granted_after(id, held)
                    && !history.may_be_released_after(item, id, held)
            });
            let mut bound = bound.peekable();
            bound.peek()?;
            Some(bound.find(|(_, id)| shown != Some(*id)).map_or(Check::pass(), |(held, id)| {
                let expected = format_args!("lease {id} to hold {item}, as it did at {held}");
                contradiction(expected, call, held).with_lease(id)
            }))
        }))
    }
}
