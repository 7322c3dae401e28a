//! The names by which a test leaves out a kind of fault.

use strum::VariantArray as _;

use super::Deployed;
use super::targeted::member_faults;
use crate::scenario::client_fault::ClientAction;
use crate::scenario::operation::{Activity, Operation, Procedure};
use crate::scenario::{Fault, FaultKind, Instruction};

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
    match instruction {
        Instruction::Fault(Fault::Client(fault)) => Some(fault.action.into()),
        Instruction::Operation(Operation {
            what: Activity::Admin(Procedure::Imitate { behaviour }),
            ..
        }) => Some(behaviour),
        Instruction::Fault(_) | Instruction::Operation(_) => Some(instruction.name()),
        Instruction::Request { .. } | Instruction::Inject(_) => None,
    }
}
