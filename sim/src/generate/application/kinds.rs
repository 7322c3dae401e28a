//! The names by which a test leaves out a kind of fault.

use strum::VariantArray as _;

use super::Deployed;
use super::targeted::member_faults;
use crate::scenario::client_fault::ClientAction;
use crate::scenario::operation::{Activity, Disruption, Procedure};
use crate::scenario::{FaultKind, Instruction};

impl Deployed {
    /// Returns the names of all kinds of faults that the application's seeds may have.
    pub(crate) fn kinds(&self) -> Vec<&'static str> {
        let mut kinds = Vec::from_iter(ClientAction::VARIANTS.iter().map(<&str>::from));
        kinds.extend(member_faults().map(FaultKind::name));
        if self.has_servers {
            kinds.extend([FaultKind::LoseAnswers, FaultKind::LoseRequests].map(FaultKind::name));
            kinds.extend(["compact", "reset", "throttle"]);
        }
        kinds.extend(self.behaviours.iter().map(|behaviour| behaviour.name));
        kinds
    }
}

pub(crate) fn kind_of(instruction: &Instruction) -> Option<&str> {
    if let Some(fault) = instruction.fault() {
        return Some(fault.kind().name());
    }
    Some(match &instruction.operation()?.what {
        Activity::Fault(Disruption::Client(fault)) => fault.action.into(),
        Activity::Admin(Procedure::Imitate { behaviour }) => behaviour,
        activity @ (Activity::Client(_) | Activity::Admin(_) | Activity::Fault(_)) => {
            activity.name()
        }
    })
}
