//! Steps that start and disturb the clients of an application.

use serde::{Deserialize, Serialize};

use super::injector::{Context, Injector};
use super::operation::Operation;
use crate::scenario::client_fault::ClientFault;

/// Starts the built-in clients, which use locks, elections and watches.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Recipes {}

impl Injector for Recipes {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::StartClients);
    }
}

impl Injector for ClientFault {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Client(self.clone()));
    }
}
