//! Parses and generates registered faults.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use strum::VariantNames;
use toml::Table;

use super::injector::{Injector, Rng};
use crate::generate::draw::Draw;
use crate::scenario::{
    Fault, Injection, Instruction, PartName, Scenario, Script, ScriptStep, Span,
};

/// The faults that `inject` steps may name.
#[derive(Clone, Default)]
pub(crate) struct Registry(BTreeMap<PartName, Entry>);

#[derive(Clone)]
struct Entry {
    name: &'static str,
    parse: fn(Table) -> Result<Box<dyn Injector>, toml::de::Error>,
    generate: fn(&mut Rng, &Scenario) -> Option<Table>,
}

impl Registry {
    pub(crate) fn with<I: Injector + Serialize + DeserializeOwned>(
        mut self,
        name: &'static str,
    ) -> Self {
        let key = PartName::new(name).unwrap_or_else(|| {
            panic!("invalid fault name {name:?}: use 1 to 32 of a-z, 0-9 and -")
        });
        let entry = Entry {
            name,
            parse: |parameters| Ok(Box::new(parameters.try_into::<I>()?)),
            generate: |rng, scenario| {
                let parameters = Table::try_from(I::generate(rng, scenario)?);
                Some(parameters.expect("a fault must be a struct with named fields"))
            },
        };
        let is_new = self.0.insert(key, entry).is_none() && !Fault::VARIANTS.contains(&name);
        assert!(is_new, "fault name {name} is already in use");
        self
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.0.keys().map(ToString::to_string).collect()
    }

    /// Returns the fault's name and a fresh instance.
    pub(crate) fn build(
        &self,
        injection: &Injection,
    ) -> Result<(&'static str, Box<dyn Injector>), String> {
        let Injection { fault, parameters, .. } = injection;
        let entry = self.0.get(fault).ok_or_else(|| {
            format!("unknown fault \"{fault}\"; this program has: {}", self.names().join(", "))
        })?;
        let injector = (entry.parse)(parameters.clone()).map_err(|error| {
            format!(
                "invalid parameters for \"{fault}\": {}",
                error.to_string().trim().replace('\n', " ")
            )
        })?;
        Ok((entry.name, injector))
    }

    /// Checks the names and parameters of all `inject` steps.
    pub(crate) fn validate(&self, scenario: &Script) -> Result<(), String> {
        let released = LazyCell::new(|| Scenario::from(scenario));
        for step in &scenario.steps {
            let validate = |injection| self.build(injection)?.1.validate(&released);
            if let Some(Err(error)) = step.action.injection().map(validate) {
                return Err(format!("{}: {}: {error}", scenario.name, step.location()));
            }
        }
        Ok(())
    }

    /// Adds `inject` steps to a generated scenario, unless it was meant to have no faults but elections.
    pub(crate) fn generate(&self, scenario: &mut Script) {
        if scenario.is_calm() {
            return;
        }
        let until = scenario.ending.as_ref().map_or(scenario.duration, |ending| ending.at);
        let mut released = Scenario::from(&*scenario);
        for (fault, entry) in &self.0 {
            let mut rng = Rng(Draw::stream(scenario.seed, &format!("inject/{fault}")));
            let Some(parameters) = (entry.generate)(&mut rng, &released) else { continue };
            let (at, member) = (rng.0.moment(until), rng.0.member(scenario.members));
            let span = Some(Span(rng.millis(2_000, 30_000)));
            let action =
                Instruction::Inject(Injection { fault: fault.clone(), member, span, parameters });
            let step = ScriptStep { at, line: 0, action };
            released.steps.push((&step).into());
            scenario.steps.push(step);
        }
        scenario.steps.sort_by_key(|step| step.at);
    }
}
