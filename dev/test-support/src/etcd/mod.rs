//! What the key space's fuzzer shares with the server's simulation.
#![expect(missing_docs, reason = "the names are those of etcd's API")]

pub mod requests;
pub mod spec;
pub mod text;
