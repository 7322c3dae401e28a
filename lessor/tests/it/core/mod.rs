//! The sans-IO core.

mod allocations;
mod bugs;
mod conformance;
mod fuzzer;
mod harness;
mod reads;
mod values;
mod words;
