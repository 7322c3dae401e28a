//! The sans-IO core.

mod allocations;
mod conformance;
mod random;
mod values;
