//! The advice for the libraries' errors, in the server's terms.

use lessor::backend::BackendError;
use lessor::driver::{DriverError, LogError};
use lessor_raft::internal::{Advice, Diagnosis};
use lessor_raft::{OpenError, RaftError, Remedy};

use crate::Failure;
use crate::config::Config;

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
pub(crate) fn of_open(error: &OpenError, config: &Config) -> Failure {
    let diagnosis = match error {
        OpenError::Log { path, error } => of_log(error).in_file(path),
        OpenError::Engine(error) => of_driver(error),
        OpenError::Backend(cause) => of_backend(cause, error.remedy()),
        // These are about addresses and certificates, and their messages suit any program.
        _ => return error.to_string().into(),
    };
    Failure::new(&diagnosis, &config.raft.path)
}

pub(crate) fn of_exit(error: &DriverError, config: &Config) -> Failure {
    Failure::new(&of_driver(error), &config.raft.path)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
fn of_driver(error: &DriverError) -> Diagnosis {
    match error {
        DriverError::Log(cause) => of_log(cause),
        DriverError::Backend(cause) => of_backend(cause, Remedy::of(error)),
        _ => advise(&error.condition(), Remedy::of(error)),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
fn of_backend(error: &BackendError, remedy: Remedy) -> Diagnosis {
    match error {
        // In a data directory only the store has this file name, so a file that looks foreign is truncated or corrupt.
        BackendError::Foreign { .. } => advise(&error.condition(), Remedy::Replace),
        // This process may hold the lock itself, if it failed to close the store for a defragmentation.
        BackendError::Locked { .. } => Diagnosis::new(error.condition())
            .advise_after("stop any other process that uses it, and", Advice::Restart),
        _ => advise(&error.condition(), remedy),
    }
}

fn of_log(error: &LogError) -> Diagnosis {
    match error.downcast_ref() {
        // The server derives its member ID from its flags.
        Some(error @ RaftError::WrongMember { .. }) => {
            advise(Diagnosis::from(error).condition(), error.remedy())
        }
        Some(error) => error.into(),
        None => advise(&error.to_string(), Remedy::Restart),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
fn advise(condition: &str, remedy: Remedy) -> Diagnosis {
    let diagnosis = Diagnosis::new(condition);
    match remedy {
        Remedy::Replace => diagnosis.advise_replacement(),
        Remedy::Reconfigure => diagnosis
            .advise(Advice::Reconfigure("check --name, --data-dir and --initial-cluster".into())),
        Remedy::Upgrade => diagnosis.advise(Advice::Upgrade),
        _ => diagnosis.advise_after("once the cause is gone,", Advice::Restart),
    }
}

#[cfg(test)]
mod tests {
    use lessor::MemberId;

    use super::*;

    #[test]
    fn aborted_engine_gets_one_remedy() {
        let failure = Failure::new(&of_driver(&DriverError::Aborted), "store".as_ref());
        assert_eq!(failure.advice, [Advice::Restart]);
        assert_eq!(failure.message.matches("; ").count(), 1, "{failure:?}");
    }

    #[test]
    fn wording_decides_nothing() {
        let what = "a; restart this member; b";
        let damaged = BackendError::Damaged { path: "store".into(), what: what.into() };
        for error in [damaged.into(), DriverError::Log(RaftError::Corrupt(what.into()).into())] {
            let diagnosis = of_driver(&error);
            assert!(diagnosis.condition().ends_with(&format!("({what})")), "{diagnosis:?}");
            assert_eq!(diagnosis.advice(), [Advice::Replace, Advice::Restore]);
        }
    }

    #[test]
    fn group_mismatch_may_be_a_lost_store() {
        let diagnosis = of_log(&RaftError::GroupMismatch(MemberId(2)).into());
        assert_eq!(diagnosis.advice(), [Advice::Restart, Advice::ReplaceEmpty]);
    }
}
