//! The messages of etcd's v3 protocol. etcd's API reference describes them.
#![allow(missing_docs, clippy::all, reason = "generated code")]

/// The encoded `FileDescriptorSet` of all messages and services.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

pub mod etcdserverpb {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
}

pub mod health {
    include!(concat!(env!("OUT_DIR"), "/grpc.health.v1.rs"));
}

pub mod mvccpb {
    include!(concat!(env!("OUT_DIR"), "/mvccpb.rs"));
}

pub mod v3electionpb {
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
}

pub mod v3lockpb {
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
}

/// The records of the log and the store. Public for the simulation's model only.
#[doc(hidden)]
pub mod store {
    include!(concat!(env!("OUT_DIR"), "/store.rs"));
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
