//! Settings in environment variables. Those for a feature of etcd that this server lacks are refused.
#![expect(clippy::disallowed_methods, reason = "the environment is part of the command line")]

use clap::{CommandFactory as _, FromArgMatches as _};
use tracing::warn;

use crate::args::Args;

/// The beginnings of etcd's other flags. Unknown variables get only a warning.
const UNSUPPORTED: &str = "AUTH_ AUTO_ BACKEND_ BCRYPT_ CIPHER_ CLIENT_ COMPACT CONFIG_FILE CORRUPT_ CORS DISCOVERY \
    ENABLE_ EXPERIMENTAL_ FEATURE_ GRPC_ HOST_WHITELIST INITIAL_ LISTEN_ LOG MAX_ METRICS PEER_ PRE_VOTE PROXY RAFT_ \
    SELF_SIGNED_ SNAPSHOT_ SOCKET_ STRICT_ TLS_ UNSAFE_ V2_ WAL_DIR WARNING_ WATCH_";

/// As in etcd, an empty variable is not set.
pub(crate) fn parse_args() -> Args {
    let command = Args::command().mut_args(|argument| {
        let is_empty =
            argument.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
        if is_empty { argument.env(None) } else { argument }
    });
    Args::from_arg_matches(&command.get_matches()).unwrap_or_else(|error| error.exit())
}

pub(crate) fn check() -> Result<(), String> {
    let (command, mut unsupported) = (Args::command(), Vec::new());
    for (name, value) in std::env::vars_os().filter(|(_, value)| !value.is_empty()) {
        let Some(setting) = name.to_str().and_then(|name| name.strip_prefix("ETCD_")) else {
            continue;
        };
        if command.get_arguments().any(|argument| argument.get_env() == Some(&name)) {
            // A misread data directory would start an empty store.
            let value = value.to_string_lossy();
            if value.contains(char::is_control) || value.starts_with(['"', '\'']) {
                return Err(format!(
                    "ETCD_{setting} is {value:?}; remove its quotes or control characters"
                ));
            }
        } else if is_service_link(setting) {
        } else if UNSUPPORTED.split_whitespace().any(|start| setting.starts_with(start)) {
            unsupported.push(format!("ETCD_{setting}"));
        } else {
            warn!("ETCD_{setting} is not a known setting");
        }
    }
    if unsupported.is_empty() {
        return Ok(());
    }
    Err(format!(
        "not supported: {}; unset that, and see --help for what is",
        unsupported.join(", ")
    ))
}

/// Kubernetes sets variables such as `ETCD_CLIENT_PORT` for each service.
fn is_service_link(setting: &str) -> bool {
    setting != "SOCKET_REUSE_PORT"
        && setting.split('_').any(|word| word == "PORT" || word == "SERVICE")
}
