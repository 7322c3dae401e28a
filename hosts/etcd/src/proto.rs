//! The messages of etcd's v3 protocol. etcd's API reference describes them.
//!
//! The generated code is committed, so that users need not build a protobuf compiler. A test keeps it current.
#![allow(missing_docs, clippy::all, reason = "generated code")]

/// The encoded `FileDescriptorSet` of all messages and services.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");

pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

pub mod health {
    include!("generated/grpc.health.v1.rs");
}

pub mod mvccpb {
    include!("generated/mvccpb.rs");
}

pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}

pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

/// The records of the log and the store.
pub(crate) mod store {
    include!("generated/store.rs");
}

use self::etcdserverpb::request_op::Request;
use self::etcdserverpb::{RequestOp, ResponseHeader, TxnRequest};

impl From<Request> for RequestOp {
    fn from(request: Request) -> Self {
        Self { request: Some(request) }
    }
}

/// A transaction of one operation.
impl From<Request> for TxnRequest {
    fn from(request: Request) -> Self {
        Self { success: vec![request.into()], ..Self::default() }
    }
}

/// A header with nothing but a revision, as inside a transaction's response.
pub(crate) fn header_at(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}
