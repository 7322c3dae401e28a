//! A deterministic simulator for [`lessor`]: it replays seeded scenarios of promotion, demotion, crash
//! and recovery against the real core, the real driver and the real redb, and judges them by an
//! oracle of its own.
//!
//! A seed becomes a scenario, a scenario unfolds as a world, a host runs its members under madsim, judges
//! look at every event, and a report says what came of it. Each has a module, which imports
//! only those above it:
//!
//! | module | contents |
//! |---|---|
//! | `model/` | state, store, clock: nouns that know only `lessor` |
//! | `scenario/` | the input as data: read, checked, written |
//! | `generate/` | a scenario from a seed |
//! | `env/` | what surrounds a member: disk, journal, Raft, lasting faults, lessees |
//! | `judge/` | the properties, and the oracle that asks them |
//! | `fault/` | faults registered by name |
//! | `record/` | what is written down: trace, coverage, report |
//! | `world/` | a scenario as it unfolds |
//! | `host/` | how the process of a member is run |
//! | `campaign/` | many seeds and files, shrinking, injected bugs |
//! | `cli/` | a verb a file |
//! | `simulation/` | an application as a `#[test]`: [`Simulation`] |
//!
//! The world decides everything and owns no clock, thread or socket. Only `host/` and `cli/` name madsim.

#[cfg(not(madsim))]
compile_error!(concat!(
    "the simulator needs `--cfg madsim` for the whole build. To install it, run:\n\n    \
     RUSTFLAGS='--cfg madsim' cargo install --locked --git ",
    env!("CARGO_PKG_REPOSITORY"),
    " lessor-sim\n\n\
     To use it as a dependency, put `[build] rustflags = [\"--cfg\", \"madsim\"]` into .cargo/config.toml of a \
     separate workspace for simulations, run cargo in its directory, and unset RUSTFLAGS, which overrides that file."
));

#[cfg(madsim)]
pub mod campaign;
#[cfg(madsim)]
mod cli;
mod compat;
pub mod env;
pub mod fault;
pub mod generate;
#[cfg(madsim)]
pub mod host;
pub mod judge;
pub mod model;
pub mod record;
pub mod scenario;
#[cfg(madsim)]
mod simulation;
#[cfg(madsim)]
mod stopwatch;
mod world;

#[cfg(madsim)]
pub use self::cli::main;
#[cfg(madsim)]
pub use self::host::app::{Client, ClientError};
#[cfg(madsim)]
pub use self::simulation::{Failure, Simulation};
