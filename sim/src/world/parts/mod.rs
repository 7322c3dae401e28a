//! The parts of the world. Each keeps its own state private, and none knows the world.

pub(super) mod action;
pub(super) mod agenda;
pub(super) mod calls;
pub(super) mod deployment;
pub(super) mod expectations;
pub(super) mod failures;
pub(super) mod faults;
pub(super) mod guarantees;
pub(super) mod health;
pub(super) mod herds;
pub(super) mod log;
pub(super) mod machines;
pub(super) mod network;
pub(super) mod observers;
pub(super) mod outcomes;
pub(super) mod pipe;
pub(super) mod process;
mod random;
pub(super) mod roles;
pub(super) mod run;
pub(super) mod steps;
pub(super) mod storage;
