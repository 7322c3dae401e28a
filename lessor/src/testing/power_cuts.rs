//! The power cuts of the backend suite.

use super::backend_suite::{BackendViolation, Run, succeeds, violation};
use super::store_model::Model;
use crate::backend::Backend;
use crate::types::digest::mix;

const CUTS: u64 = 8;

/// The power of a store's files, which `lessor_test::Directory` implements. Not a stable API.
pub trait PowerSupply {
    /// Cuts the power after this many disk operations, or before the fsync that follows this many.
    fn cut_after(&self, operations: u32, counts_only_syncs: bool, seed: u64);
    /// Cuts the power now, unless it is off.
    fn cut(&self, seed: u64);
    /// Whether no cut has come since the last restore.
    fn is_on(&self) -> bool;
    /// Turns the power on, and says what the cut has lost.
    fn restore(&self) -> String;
    /// Whether any file has had data.
    fn was_written(&self) -> bool;
}

impl<'a, B: Backend> Run<'a, B> {
    pub(super) fn power_cuts(
        &mut self,
        power: &impl PowerSupply,
        seed: u64,
    ) -> Result<(), BackendViolation> {
        let mut in_flight = None;
        let mut cuts = Vec::new();
        for life in 0..=CUTS {
            let random = mix(seed, life);
            // Most is at stake just before an fsync, and few other cuts land there.
            let is_at_sync = life > 0 && random >> 63 == 1;
            // A third of the other cuts lose everything that is not synced.
            let fates = if !is_at_sync && random.is_multiple_of(3) { 0 } else { random };
            let most = if is_at_sync { 4 << (life % 3) } else { 8 << (life % 4) };
            let operations = if life == 0 { seed } else { (random >> 32) % most };
            // The last life only checks what the last cut has left.
            if life < CUTS {
                power.cut_after(operations.try_into().unwrap_or(u32::MAX), is_at_sync, fates);
            }
            let lived = self.live(power, &mut in_flight, fates, &mut cuts);
            lived.map_err(|found| {
                violation(found.rule(), &format!("{}\n{}", found.evidence, cuts.join("\n")))
            })?;
            cuts.push(power.restore());
        }
        Ok(())
    }

    /// Opens and checks the store, and commits until the power fails. `in_flight` is the state after a commit that has
    /// not returned in time, and `cuts` describes those since the last check.
    fn live(
        &mut self,
        power: &impl PowerSupply,
        in_flight: &mut Option<Model<'a>>,
        fates: u64,
        cuts: &mut Vec<String>,
    ) -> Result<(), BackendViolation> {
        let mut store = succeeds("durable", (self.open)())?;
        let applied = succeeds("durable", store.load())?.applied;
        if !power.is_on() {
            return Ok(());
        }
        let rule = if applied < self.model.applied { "durable" } else { "atomic" };
        if let Some(later) = in_flight.take().filter(|later| later.applied == applied) {
            self.model = later;
        }
        self.check(rule, &mut store)?;
        cuts.clear();
        for _ in 0..=fates % 5 {
            let mut later = self.model.clone();
            succeeds("apply", store.commit(later.transaction()))?;
            if !power.is_on() {
                *in_flight = Some(later);
                break;
            }
            self.model = later;
        }
        if power.is_on() && !power.was_written() {
            let evidence =
                "it has written nothing in the directory that loses power; open it there";
            return Err(violation("durable", evidence));
        }
        power.cut(fates);
        Ok(())
    }
}
