//! The message with which a member exits: the condition, and one remedy in the server's terms.

use lessor::backend::BackendError;
use lessor::driver::{DriverError, LogError};
use lessor_raft::machine::naming_store;
use lessor_raft::{OpenError, RaftError, Remedy};

use crate::config::Config;

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
pub(crate) fn of_open(error: &OpenError, config: &Config) -> String {
    let message = error.to_string();
    match error {
        OpenError::Log { error: cause, .. } | OpenError::Engine(DriverError::Log(cause)) => {
            of_log(message, cause, config)
        }
        // In a data directory only the store has this file name, so a file that looks foreign is truncated or corrupt.
        OpenError::Backend(BackendError::Foreign { .. }) => {
            advise(message, Remedy::Replace, config)
        }
        // This process may hold the lock itself, if it failed to close the store for a defragmentation.
        OpenError::Backend(BackendError::Locked { path, .. }) => format!(
            "{}: the lease store is open elsewhere; stop any other process that uses it, and restart this member",
            path.display()
        ),
        OpenError::Listen { .. } => message,
        error => advise(message, error.remedy(), config),
    }
}

pub(crate) fn of_exit(error: &DriverError, config: &Config) -> String {
    let message = naming_store(&error.to_string(), &config.raft.path);
    if let DriverError::Log(cause) = error {
        of_log(message, cause, config)
    } else {
        advise(message, Remedy::of(error), config)
    }
}

fn of_log(message: String, cause: &LogError, config: &Config) -> String {
    match cause.downcast_ref() {
        Some(RaftError::Journal { file, why }) => format!(
            "the store's last writes are in {file}, which {why}; put the right file there. If it is lost, replace this member \
            once the others have a leader, or without such a majority start it alone with `--force-new-cluster --salvage`"
        ),
        Some(
            error @ (RaftError::Corrupt(_)
            | RaftError::Truncated { .. }
            | RaftError::WrongMember { .. }),
        ) => advise(message, error.remedy(), config),
        // An emptied member founds a cluster of all listed members, which differs from one that was restored or has grown.
        Some(RaftError::GroupMismatch(_)) => {
            format!(
                "{message}. If the cluster has served before and this member has lost its store, replace this member"
            )
        }
        Some(_) => message,
        None => advise(message, Remedy::Restart, config),
    }
}

/// The library's remedy, after the last semicolon, is for a program that embeds it. This puts the server's in its place.
#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
fn advise(message: String, remedy: Remedy, config: &Config) -> String {
    let condition = message.rsplit_once("; ").map_or(&*message, |(condition, _)| condition);
    match remedy {
        Remedy::Replace => format!(
            "{condition}; keep the files in {}, and replace this member once the others have a leader. If no member can be \
            recovered, run `lessor-raft restore` on a backup",
            config.directory().display()
        ),
        Remedy::Reconfigure => {
            format!("{condition}; check --name, --data-dir and --initial-cluster")
        }
        Remedy::Upgrade => message,
        _ => format!("{message}; restart this member once the cause is gone"),
    }
}
