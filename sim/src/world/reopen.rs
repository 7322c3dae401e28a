//! Checks what a power cut of the whole cluster would leave: each store opens at a state of the log, and a majority has
//! every committed entry.

use lessor::backend::Stored;
use lessor::{LogIndex, MemberId};

use super::World;
use crate::env::disk::FaultyDisk;
use crate::judge::{Broken, Property};
use crate::model::{HostData, text};

/// A store as it is, and with the rest of its log applied.
type Recovered = Result<[(Stored, Option<HostData>); 2], String>;

impl World {
    pub(crate) fn check_crash_images(&mut self, recover: impl Fn(&FaultyDisk) -> Recovered) {
        if let Err(broken) = self.verify_crash_images(recover) {
            self.report_violation(broken);
        }
    }

    fn verify_crash_images(
        &mut self,
        recover: impl Fn(&FaultyDisk) -> Recovered,
    ) -> Result<(), Broken> {
        let committed = self.observers.oracle().last_committed();
        let (mut holders, mut ends) = (0, Vec::new());
        for member in self.members() {
            let image = self.disk(member).crash_image(self.machines.draw_for_disk());
            let Some(image) = image.filter(|_| !self.machines.storage(member).has_lost_log())
            else {
                continue;
            };
            let [(stored, data), (end, end_data)] = recover(&image)
                .map_err(|error| broken(Property::S4b, member, "would not recover", &error))?;
            if let Some(what) = self.difference_from_log(&stored, data.as_ref(), stored.applied) {
                return Err(broken(Property::S4, member, "would differ from the log", &what));
            }
            // A longer log ends with entries that the model does not know.
            let is_equal =
                || self.difference_from_log(&end, end_data.as_ref(), committed).is_none();
            holders +=
                usize::from(end.applied > committed || end.applied == committed && is_equal());
            ends.push(format!("member {member} at {}", end.applied));
        }
        // Entry 1 is on no disk, and an earlier configuration has other majorities.
        let is_owed = committed > LogIndex(1) && !self.health.was_reconfigured();
        if is_owed && 2 * holders <= self.deployment.voters().len() {
            let ends = text::list(&ends, "none");
            let what = format!(
                "after a power cut no majority would have the committed entries up to {committed}; the logs would end: {ends}"
            );
            return Err(Broken::new(Property::S4a, what));
        }
        Ok(())
    }
}

fn broken(property: Property, member: MemberId, outcome: &str, detail: &str) -> Broken {
    let what = format!("after a power cut the store of member {member} {outcome}: {detail}");
    Broken { member: Some(member), ..Broken::new(property, what) }
}
