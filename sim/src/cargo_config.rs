//! What the user's Cargo configuration defines, for the commands that a failure suggests.

use std::path::Path;

/// The name of the profile that rebuilds within seconds, and of the alias that runs the simulator with it.
pub(crate) const DEBUG_BUILD: &str = "sim-debug";

/// Whether a `.cargo/config.toml` in the directory or above it has this key in this table.
pub(crate) fn defines(directory: &Path, table: &str, key: &str) -> bool {
    directory.ancestors().any(|directory| {
        let text =
            std::fs::read_to_string(directory.join(".cargo/config.toml")).unwrap_or_default();
        let config: toml::Table = text.parse().unwrap_or_default();
        config.get(table).is_some_and(|table| table.get(key).is_some())
    })
}
