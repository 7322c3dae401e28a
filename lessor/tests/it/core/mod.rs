//! The sans-IO core.

mod allocations;
mod bugs;
mod conformance;
mod fuzzer;
mod harness;
mod manual;
mod reads;
mod recovery;
mod values;
mod words;
