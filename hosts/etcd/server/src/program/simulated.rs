//! The program on a simulated machine.

use std::sync::Arc;

use clap::Parser as _;
use lessor_raft::internal::Platform;

use super::flags::Args;
use super::metrics::Metrics;
use super::{config, extensions, json};
use crate::Failure;
use crate::embedded::Options;
use crate::machine::SimulatedMachine;

impl Options {
    /// Initialises what all servers of a process share. Otherwise the first of them does, and its run differs from the
    /// others.
    pub fn preload() {
        json::load_schema();
        drop(Metrics::new());
    }

    /// Returns the options of the program with these flags. The error is the one with which the program would exit.
    pub fn from_flags(platform: Arc<dyn Platform>, flags: &str) -> Result<Self, Failure> {
        let words = ["lessor-server"].into_iter().chain(flags.split_whitespace());
        let args = Args::try_parse_from(words).map_err(|error| error.to_string())?;
        let (mut config, _) = config::configure(args, platform, &mut Vec::new())?;
        // Blocking reads need threads.
        config.node.blocking_reads = 0;
        let process = extensions::process(Arc::new(SimulatedMachine), None);
        Ok(Self { config, process, member: None })
    }

    /// Makes `/metrics` show the server's own metrics.
    pub fn enable_metrics(&mut self) {
        self.process = extensions::process(Arc::new(SimulatedMachine), Some(Metrics::new()));
    }
}
