//! Shrinks a list further, by removing single elements until each of the others is needed.

use std::fmt::Debug;

use proptest::strategy::{NewTree, Strategy, ValueTree};
use proptest::test_runner::TestRunner;

/// By default proptest stops shrinking after 1,024 runs, of which the removals need some.
const INNER_RUNS: u32 = 600;

/// proptest removes whole scenes, in one pass, and before it has simplified any value.
#[derive(Debug)]
pub(super) struct Pruned<S>(pub(super) S);

pub(super) struct Tree<V: ValueTree> {
    /// `None` once it has no simpler value.
    inner: Option<V>,
    inner_runs: u32,
    /// The last list that has failed.
    failing: V::Value,
    /// The position that the current list leaves out, and how many others are still to be tried.
    position: usize,
    untried: usize,
}

impl<T: Clone + Debug, S: Strategy<Value = Vec<T>>> Strategy for Pruned<S> {
    type Tree = Tree<S::Tree>;
    type Value = Vec<T>;

    fn new_tree(&self, runner: &mut TestRunner) -> NewTree<Self> {
        Ok(Tree {
            inner: Some(self.0.new_tree(runner)?),
            inner_runs: 0,
            failing: Vec::new(),
            position: 0,
            untried: 0,
        })
    }
}

impl<T: Clone + Debug, V: ValueTree<Value = Vec<T>>> ValueTree for Tree<V> {
    type Value = Vec<T>;

    fn current(&self) -> Vec<T> {
        let mut list = self.inner.as_ref().map_or_else(|| self.failing.clone(), V::current);
        if self.untried > 0 {
            list.remove(self.position % list.len());
        }
        list
    }

    fn simplify(&mut self) -> bool {
        if self.inner.is_none() && self.untried == 0 {
            return false;
        }
        self.failing = self.current();
        self.inner_runs += 1;
        if self.inner_runs > INNER_RUNS || !self.inner.as_mut().is_some_and(V::simplify) {
            self.inner = None;
            self.untried = self.failing.len();
        }
        true
    }

    fn complicate(&mut self) -> bool {
        if let Some(inner) = &mut self.inner {
            self.inner_runs += 1;
            if self.inner_runs > INNER_RUNS || !inner.complicate() {
                self.inner = None;
                self.untried = self.failing.len();
            }
            return true;
        }
        let Some(untried) = self.untried.checked_sub(1) else { return false };
        self.untried = untried;
        self.position += 1;
        true
    }
}
