//! Steps that start and disturb the clients of an application.

use serde::{Deserialize, Serialize};

use super::injector::{Context, Injector};
use super::operation::Operation;
use crate::scenario::Scenario;
use crate::scenario::client_fault::ClientFault;
use crate::scenario::recipe::{CLIENTS, Recipe};

/// Gives the built-in clients operations that are drawn from the seed.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Recipes {}

impl Injector for Recipes {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::DrawRecipes);
    }
}

/// Holds back an application's clients that have not started yet, until the cluster has a leader.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AwaitLeader {}

impl Injector for AwaitLeader {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::AwaitLeader);
    }
}

/// An operator compacts the history of an etcd application's servers, up to the present revision.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Compact {}

impl Injector for Compact {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Compact);
    }
}

impl Injector for Recipe {
    fn validate(&self, _: &Scenario) -> Result<(), String> {
        let known = || format!("`client` must be one of {}", CLIENTS.join(", "));
        self.client().map(drop).ok_or_else(known)
    }

    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Recipe(self.clone()));
    }
}

impl Injector for ClientFault {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Client(self.clone()));
    }
}
