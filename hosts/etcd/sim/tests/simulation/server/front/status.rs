//! The codes and texts by which etcd's clients tell errors apart.

use lessor_etcd::Error;
use lessor_server::internal::knobs::{
    MAX_ADMIN_CALLS, MAX_CALLS, MAX_RECEIVED_BYTES, MAX_TOTAL_UNSENT_BYTES, MAX_UNSENT_BYTES,
};
use prost_reflect::MethodDescriptor;
use tonic::{Code, Status};

use crate::server::program::Server;

#[rustfmt::skip]
const ERRORS: [(Code, &[Error]); 7] = {
    use Error::*;
    [
        (Code::Unknown, &[SessionExpired, NotElected, NoneElected, MissingLeaderKey]),
        (Code::InvalidArgument, &[
            EmptyKey, KeyNotFound, ValueProvided, LeaseProvided, TooManyOperations, TooComplex, DuplicateKey,
            InvalidSort, RequestTooLarge,
        ]),
        (Code::NotFound, &[LeaseNotFound]),
        (Code::ResourceExhausted, &[NoSpace, TooExpensive, TooManyRequests]),
        (Code::FailedPrecondition, &[LeaseExists]),
        (Code::OutOfRange, &[Compacted, FutureRevision, TtlTooLarge]),
        (Code::Unavailable, &[NoLeader, Timeout, Lagging, Stopped]),
    ]
};

pub(crate) fn error_of(status: &Status) -> Option<Error> {
    let (_, errors) = ERRORS.iter().find(|(code, _)| *code == status.code())?;
    errors.iter().copied().find(|error| error.to_string() == status.message())
}

/// Returns the HTTP status that etcd's gateway uses for a gRPC code.
#[expect(clippy::wildcard_enum_match_arm, reason = "the others are failures of the server")]
pub(crate) fn http_status(code: Code) -> u16 {
    match code {
        Code::InvalidArgument | Code::OutOfRange => 400,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::DeadlineExceeded | Code::Cancelled => 408,
        Code::FailedPrecondition => 412,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        _ => 500,
    }
}

/// Returns the status of a call that may have taken effect.
pub(super) fn unknown() -> Status {
    Status::unavailable(Error::Timeout.to_string())
}

pub(super) fn refused() -> Status {
    Status::resource_exhausted(Error::TooManyRequests.to_string())
}

pub(super) fn is_too_large(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted && status.message().contains("larger than max")
}

/// Whether the server has refused the call to shed load.
pub(crate) fn is_shed(status: &Status) -> bool {
    let names_limit =
        ["--max-streams", "unread responses"].iter().any(|it| status.message().contains(it));
    error_of(status) == Some(Error::TooManyRequests)
        || status.code() == Code::Unavailable && names_limit
}

/// Whether the clients can reach the limit that has refused a call. The audit finds the exact limits.
pub(super) fn may_shed(status: &Status, method: &MethodDescriptor, server: &Server) -> bool {
    if status.message().contains("--max-streams") {
        let waits = method.is_server_streaming() || ["Lock", "Campaign"].contains(&method.name());
        waits && server.flags.max_streams < 100
    } else if status.message().contains("unread responses") {
        MAX_UNSENT_BYTES.get().min(MAX_TOTAL_UNSENT_BYTES.get()) < 1 << 20
    } else {
        // A streaming call must not get this code, because etcd's Go client then gives up its watches and keep-alives.
        let calls = if method.name() == "Check" { MAX_ADMIN_CALLS } else { MAX_CALLS };
        !method.is_client_streaming() && (calls.get() < 64 || MAX_RECEIVED_BYTES.get() < 1 << 16)
    }
}
