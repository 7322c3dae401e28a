//! The simulator's command line, on the default testbed.

use std::path::Path;
use std::process::ExitCode;

use lessor_sim::host::Testbed;

fn main() -> ExitCode {
    let testbed = Testbed::new();
    lessor_sim::main(if runs_through_alias() { testbed.called("cargo sim") } else { testbed })
}

/// Whether Cargo started this program, in a directory where `cargo sim` is defined.
#[expect(clippy::disallowed_methods, reason = "it affects help and hints, but no replay")]
fn runs_through_alias() -> bool {
    std::env::var("CARGO_PKG_NAME").is_ok_and(|name| name == env!("CARGO_PKG_NAME"))
        && std::env::current_dir().is_ok_and(|here| here.ancestors().any(defines_alias))
}

fn defines_alias(folder: &Path) -> bool {
    let text = std::fs::read_to_string(folder.join(".cargo/config.toml")).unwrap_or_default();
    let config: toml::Table = text.parse().unwrap_or_default();
    config.get("alias").is_some_and(|aliases| aliases.get("sim").is_some())
}
