//! S41, token order: a claim's fencing token exceeds that of every claim of the same item that was
//! acknowledged before it was sent.

use lessor::{Request, Response};

use super::{all, contradiction};
use crate::judge::history::{Call, History};
use crate::judge::{Check, Checker, PropertyDef};

pub(crate) struct TokenOrder;

impl Checker for TokenOrder {
    const PROPERTY: PropertyDef = PropertyDef::safety("S41", "token order");
    const READS_HISTORY: bool = true;

    fn on_response(&mut self, history: &History, call: Call<'_>) -> Check {
        let (Request::Claim { id, items }, Ok(Response::Applied { index })) =
            (call.request, call.answer)
        else {
            return Check::skip();
        };
        all(items.iter().filter_map(|item| {
            let (claimed, token) = history.tokens(item, call.during).max_by_key(|(_, it)| *it)?;
            Some(if *index > token {
                Check::pass()
            } else {
                let expected = format_args!("a token above {token}, which {item} got at {claimed}");
                contradiction(expected, call, claimed).with_lease(*id)
            })
        }))
    }
}
