//! Refuses variables that configure a feature of etcd which this server lacks.

use clap::CommandFactory as _;
use tracing::warn;

use crate::args::Args;

/// The beginnings of etcd's other flags. Unknown variables get only a warning: Kubernetes, for one, sets `ETCD_PORT`.
const UNSUPPORTED: &str = "AUTH_ AUTO_ BACKEND_ BCRYPT_ CIPHER_ CLIENT_ COMPACT CONFIG_FILE CORRUPT_ CORS DISCOVERY \
    ENABLE_ EXPERIMENTAL_ FEATURE_ GRPC_ HOST_WHITELIST INITIAL_ LISTEN_ LOG MAX_ METRICS PEER_ PRE_VOTE PROXY RAFT_ \
    SELF_SIGNED_ SNAPSHOT_ SOCKET_ STRICT_ TLS_ UNSAFE_ V2_ WAL_DIR WARNING_ WATCH_";

#[expect(clippy::disallowed_methods, reason = "the environment is part of the command line")]
pub(crate) fn check() -> Result<(), String> {
    let command = Args::command();
    for (name, _) in std::env::vars_os() {
        let Some(setting) = name.to_str().and_then(|name| name.strip_prefix("ETCD_")) else {
            continue;
        };
        if command.get_arguments().any(|argument| argument.get_env() == Some(&name)) {
            continue;
        }
        if UNSUPPORTED.split_whitespace().any(|start| setting.starts_with(start)) {
            return Err(format!(
                "ETCD_{setting} is not supported; unset it, and see --help for what is"
            ));
        }
        warn!("ETCD_{setting} is not a known setting");
    }
    Ok(())
}
