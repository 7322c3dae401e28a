//! What the user's Cargo configuration and manifest define, for the commands that a failure suggests.

use std::path::Path;

use toml::{Table, Value};

/// The name of the profile that rebuilds within seconds, and of the alias that runs the simulator with it.
pub(crate) const DEBUG_BUILD: &str = "sim-debug";

/// Whether a `.cargo/config.toml` in the directory or above it has this key in this table.
pub(crate) fn defines(directory: &Path, table: &str, key: &str) -> bool {
    directory.ancestors().any(|directory| {
        let config = read(&directory.join(".cargo/config.toml"));
        config.get(table).is_some_and(|table| table.get(key).is_some())
    })
}

/// The packages with the user's code: the one in the directory, and those that it depends on by path, as the package
/// of a simulation's own workspace does. Those of lessor are left out.
pub(crate) fn user_packages(directory: &Path) -> Vec<String> {
    let manifest = read(&directory.join("Cargo.toml"));
    let own = manifest.get("package").and_then(|package| package.get("name")?.as_str());
    let dependencies = manifest.get("dependencies").and_then(Value::as_table).into_iter().flatten();
    let local = dependencies
        .filter(|(_, source)| source.get("path").is_some())
        .map(|(name, source)| source.get("package").and_then(Value::as_str).unwrap_or(name));
    let is_users = |name: &&str| *name != "lessor" && !name.starts_with("lessor-");
    own.into_iter().chain(local).filter(is_users).map(str::to_owned).collect()
}

fn read(file: &Path) -> Table {
    std::fs::read_to_string(file).unwrap_or_default().parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_packages_leave_out_lessor() {
        let directory = tempfile::tempdir().unwrap();
        let manifest = "package.name = 'simulation'
            [dependencies]
            app = { path = '..', package = 'my-app' }
            lessor.path = '../../lessor/lessor'
            lessor-sim.path = '../../lessor/sim'
            tokio = '1'";
        std::fs::write(directory.path().join("Cargo.toml"), manifest).unwrap();
        assert_eq!(user_packages(directory.path()), ["simulation", "my-app"]);
        assert!(user_packages(env!("CARGO_MANIFEST_DIR").as_ref()).is_empty());
    }
}
