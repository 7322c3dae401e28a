//! A member restarts on a store whose rows another program has changed.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::VariantArray;

use super::{Context, Injector, Operation, Rng};
use crate::env::store_edit::{Edit, is_editable};
use crate::scenario::{Fault, Scenario, Script};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EditStore {
    edit: Edit,
    #[serde(skip)]
    stage: Stage,
}

#[derive(Clone, Copy, Default)]
enum Stage {
    #[default]
    Kill,
    Edit,
}

impl Injector for EditStore {
    fn generate(rng: &mut Rng, scenario: &Scenario) -> Option<Self> {
        let scenario = &Script::from(scenario);
        // Only `RedbBackend::with_storage` leaves the validation to the driver, and few seeds open their stores so.
        let percent = if scenario.opens_custom_storage() { 40 } else { 10 };
        let is_drawn = is_editable(scenario) && rng.chance(percent);
        is_drawn.then(|| Self { edit: rng.0.pick(Edit::VARIANTS), stage: Stage::Kill })
    }

    fn on_wake(&mut self, context: &mut Context) {
        let member = context.member();
        match std::mem::replace(&mut self.stage, Stage::Edit) {
            Stage::Kill => {
                context.inject(Fault::Kill { member });
                context.wake_after(Duration::from_millis(10));
            }
            Stage::Edit => {
                context.operation = Some(Operation::EditStore(self.edit));
                context.inject(Fault::Restart { member });
            }
        }
    }
}
