//! Counts of checks.

use std::collections::BTreeMap;

use super::{Broken, Finding, Property};

/// How often each property was checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Judgements {
    fixed: [u64; Property::ALL.len()],
    open: BTreeMap<&'static str, u64>,
}

impl Default for Judgements {
    fn default() -> Self {
        Self { fixed: [0; Property::ALL.len()], open: BTreeMap::new() }
    }
}

impl Judgements {
    /// Counts a passed check of each property.
    ///
    /// # Errors
    ///
    /// Never; the type lets `Invariant::observe` return it.
    pub fn hold(&mut self, properties: &[Property]) -> Result<(), Broken> {
        for property in properties {
            self.add_one(*property);
        }
        Ok(())
    }

    /// Like [`hold`](Self::hold), for the built-in checkers.
    #[expect(clippy::unnecessary_wraps, reason = "checkers return the result")]
    pub(super) fn pass(&mut self, properties: &[Property]) -> Result<(), Finding> {
        properties.iter().for_each(|property| self.add_one(*property));
        Ok(())
    }

    /// Counts one check.
    pub fn add_one(&mut self, property: Property) {
        self.fixed[property as usize] += 1;
    }

    /// The count for each [`Property`]. See also [`by_id`](Self::by_id).
    pub fn iter(&self) -> impl Iterator<Item = (Property, u64)> {
        Property::ALL.into_iter().zip(self.fixed)
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (sum, count) in self.fixed.iter_mut().zip(other.fixed) {
            *sum += count;
        }
        for (id, count) in &other.open {
            self.add_open(id, *count);
        }
    }

    /// The count for each property ID, including those of [`Checker`](super::Checker)s.
    pub fn by_id(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let fixed = self.iter().map(|(property, count)| (property.id(), count));
        fixed.chain(self.open.iter().map(|(id, count)| (*id, *count)))
    }

    /// The count for one property ID.
    pub(crate) fn of(&self, id: &str) -> u64 {
        self.by_id().find(|(other, _)| *other == id).map_or(0, |(_, count)| count)
    }

    /// Makes sure that a violated property counts as checked.
    pub(super) fn count_violation(&mut self, id: &str) {
        let released = Property::of_id(id).map(|property| &mut self.fixed[property as usize]);
        if let Some(count) = released.or_else(|| self.open.get_mut(id)) {
            *count = (*count).max(1);
        }
    }

    pub(super) fn add_open(&mut self, id: &'static str, count: u64) {
        *self.open.entry(id).or_default() += count;
    }
}
