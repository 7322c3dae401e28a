//! S17, exclusive claim: a claim succeeds only if no other lease holds any of its items at the
//! returned index. A rejected claim changes nothing and names a holder.
//!
//! S17a, fencing token: a claim's index is unique, and exceeds that of every claim of the same item
//! that was acknowledged before this one was sent.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Command, Error, Item, LeaseId, LogIndex, Request, RequestError, Response};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};
use crate::model::text;

#[derive(Debug, Default)]
pub(crate) struct Claims {
    holders: BTreeMap<Item, LeaseId>,
    /// Every lease that has ever held an item.
    held: BTreeMap<Item, Vec<LeaseId>>,
    claims: BTreeMap<LogIndex, Claim>,
    /// For each item: when a claim was acknowledged, and the largest token so far.
    acknowledged: BTreeMap<Item, Vec<(Duration, LogIndex)>>,
    /// The tokens returned to clients.
    tokens: BTreeMap<LogIndex, LeaseId>,
}

#[derive(Debug)]
struct Claim {
    id: LeaseId,
    items: Vec<Item>,
    /// A lease that held one of its items.
    conflict: Option<LeaseId>,
}

impl Invariant for Claims {
    wants!(Agreed Answered);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        match fact {
            Fact::Agreed { entry, applied } => {
                let proposal = entry.proposal.as_ref();
                if let Some(Command::Claim { id, items }) = proposal.map(|of| &of.command) {
                    let mut holders = items.iter().filter_map(|item| self.holders.get(item));
                    let conflict = holders.find(|holder| *holder != id).copied();
                    let claim = Claim { id: *id, items: items.clone(), conflict };
                    self.claims.insert(entry.index, claim);
                }
                for item in &applied.items {
                    match scene.state.holders.get(item) {
                        Some(holder) => {
                            self.holders.insert(item.clone(), *holder);
                            self.held.entry(item.clone()).or_default().push(*holder);
                        }
                        None => drop(self.holders.remove(item)),
                    }
                }
                Ok(())
            }
            Fact::Answered { request: Request::Claim { id, items }, began, answer, .. } => {
                match answer {
                    Ok(Response::Applied { index }) => {
                        self.check_success(*id, items, *index)?;
                        self.check_token(*id, items, *index, *began)?;
                        self.acknowledge(items, *index, scene.now);
                        checks.hold(&[Property::S17, Property::S17a])
                    }
                    Err(RequestError::Refused(Error::ItemHeld(by))) => {
                        self.check_rejection(*id, items, *by)?;
                        checks.hold(&[Property::S17])
                    }
                    Ok(_) | Err(_) => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}

impl Claims {
    fn check_success(&self, id: LeaseId, items: &[Item], index: LogIndex) -> Result<(), Broken> {
        let claim = self.claims.get(&index).filter(|claim| claim.id == id && claim.items == items);
        let what = match claim.map(|claim| claim.conflict) {
            Some(None) => return Ok(()),
            Some(Some(holder)) => {
                format!(
                    "expected lease {id}'s claim at {index} to fail, but it took an item of \
                     lease {holder}"
                )
            }
            None => {
                format!("expected lease {id}'s acknowledged claim at index {index}, found none")
            }
        };
        Err(Broken::new(Property::S17, what).about(id))
    }

    fn check_rejection(&self, id: LeaseId, items: &[Item], by: LeaseId) -> Result<(), Broken> {
        let held = |item| self.held.get(item).is_some_and(|held| held.contains(&by));
        if by != id && items.iter().any(held) {
            return Ok(());
        }
        let keys = text::keys(items);
        let what = format!(
            "expected lease {id}'s rejected claim to name another holder of {keys}, got lease \
             {by}"
        );
        Err(Broken::new(Property::S17, what).about(id))
    }

    fn check_token(
        &mut self,
        id: LeaseId,
        items: &[Item],
        index: LogIndex,
        began: Duration,
    ) -> Result<(), Broken> {
        if let Some(other) = self.tokens.insert(index, id) {
            let what = format!(
                "expected a unique token for lease {id}, got {index}, as did lease {other}"
            );
            return Err(Broken::new(Property::S17a, what).about(id));
        }
        for item in items {
            let acknowledged = self.acknowledged.get(item).map_or(&[][..], Vec::as_slice);
            let before = acknowledged.partition_point(|(at, _)| *at < began);
            let largest = before.checked_sub(1).map(|last| acknowledged[last].1);
            if let Some(largest) = largest.filter(|largest| *largest >= index) {
                let what = format!(
                    "expected a token above {largest} for lease {id} on {item}, got {index}"
                );
                return Err(Broken::new(Property::S17a, what).about(id));
            }
        }
        Ok(())
    }

    fn acknowledge(&mut self, items: &[Item], index: LogIndex, now: Duration) {
        for item in items {
            let acknowledged = self.acknowledged.entry(item.clone()).or_default();
            let largest = acknowledged.last().map_or(index, |(_, largest)| index.max(*largest));
            acknowledged.push((now, largest));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::{Checked, History, granted, lease, revoked};

    fn claimed(id: i64) -> Command {
        Command::Claim { id: lease(id), items: vec!["k".into()] }
    }

    /// Checks the response to a claim, which arrives after a millisecond.
    fn check_response(
        history: &mut History<Claims>,
        id: i64,
        at: u64,
        answer: &Result<Response, RequestError>,
    ) -> Result<Checked, Property> {
        history.at(at + 1);
        let request = Request::Claim { id: lease(id), items: vec!["k".into()] };
        let began = Duration::from_millis(at);
        let answered = Fact::Answered { request: &request, began, sent: began, answer };
        history.check(answered).map_err(|broken| broken.property)
    }

    fn at(index: u64) -> Result<Response, RequestError> {
        Ok(Response::Applied { index: LogIndex(index) })
    }

    fn held_by(id: i64) -> Result<Response, RequestError> {
        Err(RequestError::Refused(Error::ItemHeld(lease(id))))
    }

    /// Two leases: the first claims the item at index 3, and the second fails at index 4.
    fn claims() -> History<Claims> {
        let mut history = History::<Claims>::default();
        history.log(1, granted(7, 10_000));
        history.log(2, granted(8, 10_000));
        history.log(3, claimed(7));
        history.log(4, claimed(8));
        history
    }

    #[test]
    fn canary_claim_of_held_item() {
        let mut history = claims();
        assert_eq!(check_response(&mut history, 7, 0, &at(3)), Ok(Checked::Holds));
        assert_eq!(check_response(&mut history, 8, 0, &held_by(7)), Ok(Checked::Holds));
        assert_eq!(check_response(&mut history, 8, 0, &at(4)), Err(Property::S17));
    }

    #[test]
    fn canary_claim_missing_from_log() {
        assert_eq!(check_response(&mut claims(), 8, 0, &at(3)), Err(Property::S17));
        assert_eq!(check_response(&mut claims(), 7, 0, &at(2)), Err(Property::S17));
    }

    #[test]
    fn canary_rejection_names_wrong_holder() {
        assert_eq!(check_response(&mut claims(), 8, 0, &held_by(8)), Err(Property::S17));
        assert_eq!(check_response(&mut claims(), 8, 0, &held_by(9)), Err(Property::S17));
    }

    #[test]
    fn canary_token_does_not_rise() {
        let mut history = claims();
        history.log(5, revoked(7));
        history.log(6, claimed(8));
        history.log(7, claimed(8));
        assert_eq!(check_response(&mut history, 8, 2_000, &at(6)), Ok(Checked::Holds));
        // Sent before the larger token was returned.
        assert_eq!(check_response(&mut history, 7, 1_000, &at(3)), Ok(Checked::Holds));
        assert_eq!(check_response(&mut history, 8, 3_000, &at(6)), Err(Property::S17a));
        assert_eq!(check_response(&mut history, 8, 4_000, &at(7)), Ok(Checked::Holds));
        let mut history = claims();
        history.log(5, claimed(7));
        assert_eq!(check_response(&mut history, 7, 1_000, &at(5)), Ok(Checked::Holds));
        assert_eq!(check_response(&mut history, 7, 2_000, &at(3)), Err(Property::S17a));
    }
}
