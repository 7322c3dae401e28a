//! The gRPC status of a call that fails.

use lessor_etcd::Error;
use tonic::{Code, Status};

pub(crate) fn status(error: Error) -> Status {
    Status::new(Code::from_i32(error.code()), error.to_string())
}

/// Returns the status for a method that the server lacks. `path` is the call's gRPC or JSON path.
pub(crate) fn unimplemented(path: &str) -> Status {
    let alternatives = [
        ("auth", "there are no users or roles; restrict access with --trusted-ca-file"),
        ("promote", "a new member becomes a voter by itself when it has caught up"),
        ("update", "restart the member with its new --initial-advertise-peer-urls"),
        ("hash", "use HashKV (`etcdctl endpoint hashkv`)"),
        ("downgrade", "restore a backup from before the upgrade"),
        ("rangestream", "use Range with a limit"),
    ];
    let name = path.to_lowercase();
    let alternative = alternatives.iter().find(|(word, _)| name.contains(word));
    let alternative =
        alternative.map_or("docs/reference/etcd-compatibility.md lists the methods", |(_, it)| it);
    Status::unimplemented(format!("lessor-server does not implement {path}; {alternative}"))
}

pub(crate) fn too_large(limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({limit} bytes); send less at a time"
    ))
}
